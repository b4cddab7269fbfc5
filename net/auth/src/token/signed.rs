//! The three parts of a token (RFC 7515, 7.1). `jsonwebtoken` refuses a header with a member that is no string, which
//! some issuers send. So this file reads the parts, and `jsonwebtoken` only verifies the signature.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::{Denied, signatures};

/// A token whose signature is not verified yet.
pub(crate) struct Signed<'t> {
    pub(crate) header: Header,
    /// The header and the claims, as they were signed.
    message: &'t str,
    claims: &'t str,
    signature: &'t str,
}

#[derive(Deserialize)]
pub(crate) struct Header {
    pub(crate) alg: String,
    pub(crate) kid: Option<String>,
    /// Extensions that a receiver must understand. This crate knows none.
    crit: Option<IgnoredAny>,
}

impl<'t> Signed<'t> {
    pub(crate) fn parse(text: &'t str) -> Result<Self, Denied> {
        let (message, signature) = text.rsplit_once('.').ok_or(Denied::Token)?;
        let (header, claims) = message.split_once('.').ok_or(Denied::Token)?;
        let header: Header = json(header)?;
        match header.crit {
            Some(_) => Err(Denied::Token),
            None => Ok(Self { header, message, claims, signature }),
        }
    }

    /// The claims, which anybody may have written until [`Self::verify`] has passed.
    pub(crate) fn claims<T: DeserializeOwned>(&self) -> Result<T, Denied> {
        json(self.claims)
    }

    /// Verifies the signature by the header's algorithm. A key of another family fails.
    pub(crate) fn verify(&self, key: &DecodingKey) -> Result<(), Denied> {
        let message = self.message.as_bytes();
        let by = |algorithm| {
            jsonwebtoken::crypto::verify(self.signature, message, key, algorithm).unwrap_or(false)
        };
        let is_valid = match self.header.alg.as_str() {
            "ES512" => URL_SAFE_NO_PAD
                .decode(self.signature)
                .is_ok_and(|signed| signatures::verify_es512(key, message, &signed).is_ok()),
            "Ed25519" => by(Algorithm::EdDSA),
            name => name.parse().is_ok_and(by),
        };
        is_valid.then_some(()).ok_or(Denied::Token)
    }
}

fn json<T: DeserializeOwned>(part: &str) -> Result<T, Denied> {
    let bytes = URL_SAFE_NO_PAD.decode(part).map_err(|_| Denied::Token)?;
    serde_json::from_slice(&bytes).map_err(|_| Denied::Token)
}
