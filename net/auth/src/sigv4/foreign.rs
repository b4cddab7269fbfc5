//! The signature of a request to another server, whose secret the caller may know.

use hmac::Mac as _;
use weir_http::Head;

use super::claim::{Claim, Scope};
use super::{Service, canonical, keys, only, stamp, string_to_sign};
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
    pub fn is_made_with(&self, secret: &Secret) -> bool {
        let mut mac = keys::derive(secret, &self.scope);
        string_to_sign(&mut mac, "AWS4-HMAC-SHA256", &self.stamp, &self.scope);
        mac.update(hex::encode(self.request_hash).as_bytes());
        mac.verify_slice(&self.signature).is_ok()
    }
}
