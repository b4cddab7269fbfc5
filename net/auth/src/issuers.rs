//! Tokens of other issuers, such as AIS's AuthN server: JSON Web Tokens signed with a private key. The gate knows
//! only the public keys. The node fetches them, because this crate does no I/O.

mod fetches;
mod jwks;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use jsonwebtoken::DecodingKey;
use parking_lot::RwLock;
use serde_json::{Map, Value};

use crate::gate::trust::{Entry, fingerprint};
use crate::token::{Claims, Signed, Verified};
use crate::{AuthError, Denied, Provider, signatures};
pub use fetches::{Fetches, PendingFetch};
use jwks::PublicKey;

/// Issuers that a gate trusts, with their public keys. Clones share the keys, so the node can replace them
/// while the gates are in use.
#[derive(Clone)]
pub struct TokenIssuers {
    shared: Arc<Shared>,
}

struct Shared {
    /// Values of `iss`, with those of the providers. Each has its own keys.
    issuers: Vec<String>,
    providers: Vec<Provider>,
    /// Values of `aud`, one of which a token must have. If the list is empty, `aud` is not checked.
    audiences: Vec<String>,
    /// The configured public key. It verifies tokens whose issuer is not in `issuers`.
    fixed: Option<DecodingKey>,
    fixed_fingerprint: Option<String>,
    /// The keys of each issuer.
    keys: RwLock<HashMap<String, Vec<PublicKey>>>,
    /// Grows after keys were replaced. Gates then verify their tokens again, whose key may be gone.
    version: AtomicU64,
    /// In the order of `issuers`.
    fetches: Vec<Fetches>,
}

impl std::fmt::Debug for TokenIssuers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("TokenIssuers").field(&self.shared.issuers).finish()
    }
}

impl TokenIssuers {
    /// Trusts tokens whose `iss` is in `issuers`, once their keys are known. Also trusts tokens signed with
    /// the key in `public_key` (PEM), if there is one. With `audiences`, each token must be meant for one of
    /// them. Tokens of `providers` count only by the audiences and the mappings of their provider.
    pub fn new(
        mut issuers: Vec<String>,
        audiences: Vec<String>,
        public_key: Option<&[u8]>,
        providers: Vec<Provider>,
    ) -> Result<Self, AuthError> {
        issuers.extend(providers.iter().map(|provider| provider.issuer.clone()));
        signatures::install();
        let fixed = public_key.map(DecodingKey::from_rsa_pem).transpose();
        let fixed = fixed.map_err(|error| AuthError::PublicKey(error.to_string()))?;
        let fetches = issuers.iter().map(|_| Fetches::default()).collect();
        let shared = Shared {
            issuers,
            providers,
            audiences,
            fixed,
            fixed_fingerprint: public_key.map(|pem| fingerprint(pem.trim_ascii())),
            keys: RwLock::default(),
            version: AtomicU64::new(1),
            fetches,
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// The issuers whose keys must be fetched.
    pub fn names(&self) -> &[String] {
        &self.shared.issuers
    }

    /// The entries of the configuration that can admit a token of this user.
    pub(crate) fn entries(&self, user: &str) -> impl Iterator<Item = Entry> {
        let Shared { issuers, providers, fixed_fingerprint, .. } = &*self.shared;
        let plain = issuers.iter().filter(|name| providers.iter().all(|provider| provider.issuer != **name));
        let mappings = providers.iter().flat_map(move |provider| provider.entries(user));
        plain
            .cloned()
            .map(Entry::Issuer)
            .chain(mappings)
            .chain(fixed_fingerprint.clone().map(Entry::PublicKey))
    }

    /// Replaces the keys of an issuer with those of a document (JWKS). Returns their number.
    pub fn replace_keys(&self, issuer: &str, document: &[u8]) -> Result<usize, AuthError> {
        let keys = jwks::parse(document)?;
        let count = keys.len();
        self.change(|of| drop(of.insert(issuer.to_owned(), keys)));
        Ok(count)
    }

    /// Forgets the keys of an issuer, so that its tokens are not valid any more.
    pub fn forget_keys(&self, issuer: &str) {
        self.change(|of| drop(of.remove(issuer)));
    }

    fn change(&self, change: impl FnOnce(&mut HashMap<String, Vec<PublicKey>>)) {
        change(&mut self.shared.keys.write());
        self.shared.version.fetch_add(1, Ordering::Release);
    }

    /// The version of the keys, from 1. Read it before [`Self::verify`].
    pub(crate) fn version(&self) -> u64 {
        self.shared.version.load(Ordering::Acquire)
    }

    /// The fetches of each issuer, in the order of [`Self::names`].
    pub fn fetches(&self) -> &[Fetches] {
        &self.shared.fetches
    }

    /// Asks for the keys of a token's issuer, unless a known key verifies the token (OpenID Connect Core, 10.1.1).
    pub(crate) fn request_keys(&self, token: &Signed<'_>) -> Option<PendingFetch<'_>> {
        let (issuer, fetches) = self.issuer_of(&token.claims().ok()?)?;
        (Self::is_for(token) && !self.is_signed_by(issuer, token)).then(|| fetches.request())
    }

    /// Whether the token's header names an algorithm that is allowed for the keys of issuers.
    pub(crate) fn is_for(token: &Signed<'_>) -> bool {
        jwks::key_type(&token.header.alg).is_some()
    }

    /// Verifies the signature and the issuer. The caller checks the times, and the audience of a provider's token.
    pub(crate) fn verify(&self, token: &Signed<'_>) -> Result<Verified<'_>, Denied> {
        let all: Map<String, Value> = token.claims()?;
        let provider = match self.issuer_of(&all) {
            Some((issuer, _)) if self.is_signed_by(issuer, token) => self.provider(issuer),
            Some((_, fetches)) if fetches.error().is_some() => return Err(Denied::IssuerUnreachable),
            Some(_) => return Err(Denied::Token),
            None => token.verify(self.shared.fixed.as_ref().ok_or(Denied::Token)?).map(|()| None)?,
        };
        // Such a token has the key and the audience of an ID token (RFC 8417).
        if all.get("events").is_some_and(Value::is_object) {
            return Err(Denied::WebIdentity("it reports a logout or another security event".into()));
        }
        if let Some(provider) = provider {
            return Ok(Verified::Provider(provider, all));
        }
        let (claims, audiences) = (token.claims::<Claims>()?, &self.shared.audiences);
        if !audiences.is_empty() && claims.audience(audiences).is_none() {
            return Err(Denied::Token);
        }
        Ok(Verified::Issuer(claims))
    }

    /// The configured issuer that these claims name. A provider may omit the scheme, as Google does.
    pub(crate) fn issuer_of(&self, claims: &Map<String, Value>) -> Option<(&String, &Fetches)> {
        let named = claims.get("iss")?.as_str()?;
        self.names().iter().zip(self.fetches()).find(|(issuer, _)| {
            *issuer == named
                || issuer.strip_prefix("https://") == Some(named) && self.provider(issuer).is_some()
        })
    }

    fn provider(&self, issuer: &str) -> Option<&Provider> {
        self.shared.providers.iter().find(|provider| provider.issuer == issuer)
    }

    fn is_signed_by(&self, issuer: &str, token: &Signed<'_>) -> bool {
        let key = self.shared.keys.read().get(issuer).and_then(|keys| jwks::choose(keys, token)).cloned();
        key.is_some_and(|key| token.verify(&key).is_ok())
    }
}
