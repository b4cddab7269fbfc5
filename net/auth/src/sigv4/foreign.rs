//! The signature of a request to another server, whose secret the caller may know.

use hmac::Mac as _;
use weir_http::Head;
use weir_sigv4::{Scope, Signer};

use super::claim::Claim;
use super::{Service, canonical, only, stamp};
use crate::Secret;

/// The signature in the `Authorization` header of an S3 request.
pub struct ForeignSignature {
    /// The access key that the request names.
    pub key_id: String,
    scope: Scope<'static>,
    stamp: String,
    request_hash: [u8; 32],
    signature: [u8; 32],
}

impl ForeignSignature {
    /// `None` unless the request has a well-formed signature of version 4.
    pub fn of(head: &Head<'_>) -> Option<Self> {
        let value = only(head, "authorization").ok()??.strip_prefix("AWS4-HMAC-SHA256 ")?;
        let claim = Claim::from_header(value, Service::S3).ok()?;
        let payload = only(head, "x-amz-content-sha256").ok()??;
        Some(Self {
            key_id: claim.key_id.to_string(),
            scope: claim.scope.to_static(),
            stamp: stamp(head).ok()?.text.into_owned(),
            request_hash: canonical::request_hash(head, &claim, payload).ok()?,
            signature: claim.signature,
        })
    }

    /// Whether the client has signed with this secret. The time and the region are the other server's to judge.
    pub fn is_made_with(&self, known: &mut ForeignSecret) -> bool {
        known.latest.take_if(|signer| *signer.scope() != self.scope);
        let signer =
            known.latest.get_or_insert_with(|| Signer::new(known.secret.expose(), self.scope.clone()));
        signer.mac(&self.stamp, &self.request_hash).verify_slice(&self.signature).is_ok()
    }
}

/// A secret of another server. It keeps the signing key of the latest scope, which the next request usually has too.
pub struct ForeignSecret {
    secret: Secret,
    latest: Option<Signer<'static>>,
}

impl ForeignSecret {
    /// Stores the secret of an access key.
    pub fn new(secret: String) -> Self {
        Self { secret: Secret::new(secret), latest: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kept_key_follows_the_scope() {
        let signed = |secret: &str, date: &'static str| {
            let scope = Scope { date: date.into(), region: "r".into(), service: "s3".into() };
            let (stamp, request_hash) = (format!("{date}T000000Z"), [7; 32]);
            let mac = Signer::new(secret.as_bytes(), scope.clone()).mac(&stamp, &request_hash);
            let signature = mac.finalize().into_bytes().into();
            ForeignSignature { key_id: "id".into(), scope, stamp, request_hash, signature }
        };
        let mut known = ForeignSecret::new("own".into());
        for date in ["20130524", "20130524", "20130525", "20130524"] {
            assert!(signed("own", date).is_made_with(&mut known), "{date}");
            assert!(!signed("other", date).is_made_with(&mut known), "{date}");
        }
    }
}
