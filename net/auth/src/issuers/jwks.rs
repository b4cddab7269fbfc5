//! Reads the public keys of an issuer, and chooses the key for a token.

use jsonwebtoken::DecodingKey;
use serde::Deserialize;
use weir_types::limits::{ISSUER_KEYS_MAX, KEY_ID_CHARS_MAX};

use crate::AuthError;
use crate::token::Signed;

/// Shortest modulus of an RSA key, in bytes (RFC 7518, 3.3).
const MODULUS_BYTES_MIN: usize = 256;

pub(super) struct PublicKey {
    id: Option<String>,
    /// As [`key_type`] names it.
    kind: String,
    algorithm: Option<String>,
    key: DecodingKey,
}

/// A document with public keys (RFC 7517). Keys of other kinds are passed over.
#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Key>,
}

#[derive(Deserialize)]
struct Key {
    #[serde(default)]
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    #[serde(default)]
    n: String,
    #[serde(default)]
    e: String,
    #[serde(default)]
    crv: String,
    #[serde(default)]
    x: String,
    #[serde(default)]
    y: String,
}

/// The key type or curve of each accepted algorithm. A token cannot choose HMAC and use the public key as the secret.
pub(super) fn key_type(algorithm: &str) -> Option<&'static str> {
    match algorithm {
        "RS256" | "RS384" | "RS512" | "PS256" | "PS384" | "PS512" => Some("RSA"),
        "ES256" => Some("P-256"),
        "ES384" => Some("P-384"),
        "ES512" => Some("P-521"),
        "EdDSA" | "Ed25519" => Some("Ed25519"),
        _ => None,
    }
}

/// The signing keys in a document. Fails if it has none.
pub(super) fn parse(document: &[u8]) -> Result<Vec<PublicKey>, AuthError> {
    let set: KeySet =
        serde_json::from_slice(document).map_err(|error| AuthError::PublicKey(error.to_string()))?;
    let keys = Vec::from_iter(set.keys.into_iter().filter_map(public_key).take(ISSUER_KEYS_MAX));
    if keys.is_empty() {
        let kinds = "RSA of 2048 bits or more, P-256, P-384, P-521 or Ed25519";
        return Err(AuthError::PublicKey(format!("expected a key for signatures: {kinds}")));
    }
    Ok(keys)
}

/// The key that a token's header names. The header is not verified yet, so it only chooses among known keys.
pub(super) fn choose<'k>(keys: &'k [PublicKey], token: &Signed<'_>) -> Option<&'k DecodingKey> {
    let (header, kind) = (&token.header, key_type(&token.header.alg)?);
    let mut keys = keys
        .iter()
        .filter(|key| key.kind == kind && key.algorithm.as_ref().is_none_or(|only| *only == header.alg));
    let found = match &header.kid {
        Some(id) if id.chars().count() > KEY_ID_CHARS_MAX => None,
        Some(_) => keys.find(|key| key.id == header.kid),
        // The only key of its type needs no ID (OpenID Connect Core, 10.1).
        None => keys.next().filter(|_| keys.next().is_none()),
    };
    found.map(|found| &found.key)
}

/// The key in the form that verifies signatures. `None` if it is of another kind or too short.
fn public_key(key: Key) -> Option<PublicKey> {
    // Three quarters of the text's length, because base64 has six bits per character.
    let is_long = key.n.len() * 3 / 4 >= MODULUS_BYTES_MIN;
    let (decoding, kind) = match (key.kty.as_str(), key.crv.as_str()) {
        ("RSA", _) if is_long => (DecodingKey::from_rsa_components(&key.n, &key.e), key.kty),
        ("EC", "P-256" | "P-384" | "P-521") => (DecodingKey::from_ec_components(&key.x, &key.y), key.crv),
        ("OKP", "Ed25519") => (DecodingKey::from_ed_components(&key.x), key.crv),
        _ => return None,
    };
    let signs = key.usage.is_none_or(|usage| usage == "sig")
        && key.alg.as_deref().is_none_or(|algorithm| key_type(algorithm) == Some(&kind));
    signs.then_some(PublicKey { id: key.kid, kind, algorithm: key.alg, key: decoding.ok()? })
}
