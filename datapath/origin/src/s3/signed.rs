//! Signature version 4 for requests with a body or with user metadata (S3 API reference, "Signature
//! calculations for the authorization header: transferring payload in a single chunk").

use std::sync::Arc;
use std::time::SystemTime;

use sha2::{Digest, Sha256};

use crate::config::{Keys, Signable, sigv4};
use crate::endpoint::Target;

/// Sent in place of the body's hash if the hash is not known when the request begins.
pub(super) const UNSIGNED: &str = "UNSIGNED-PAYLOAD";

/// The hash of a body in memory.
pub(super) fn hash(body: &[u8]) -> String {
    hex::encode(Sha256::digest(body))
}

/// Adds the header fields of the signature. `headers` has names in lower case. An anonymous request gets none.
pub(super) fn sign(
    (method, target, body): (&str, &Target, &str),
    headers: &mut Vec<(String, String)>,
    (region, now): (&str, SystemTime),
    keys: Option<Arc<Keys>>,
) {
    let Some(keys) = keys else { return };
    headers.push(("x-amz-content-sha256".to_owned(), body.to_owned()));
    // Runs of spaces count as one (AWS, "Create a canonical request").
    let canonical = |value: &str| value.split_whitespace().collect::<Vec<_>>().join(" ");
    let covered: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), canonical(value))).collect();
    let signable = Signable {
        method,
        host: &target.host,
        path: &target.path,
        query: &target.query,
        headers: &covered,
        payload: body,
        region: target.region.as_deref().unwrap_or(region),
        service: "s3",
        now,
    };
    let added = sigv4::sign(&signable, &keys);
    headers.extend(added.into_iter().map(|(name, value)| (name.to_owned(), value)));
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The example "PUT Object" of the S3 API reference ("Examples: signature calculations").
    #[test]
    fn the_published_signature_of_a_put() {
        let keys = Keys {
            id: "AKIAIOSFODNN7EXAMPLE".into(),
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into(),
            session: None,
            ends: None,
        };
        let target = Target {
            scheme: "https",
            host: "examplebucket.s3.amazonaws.com".into(),
            path: "/test%24file.text".into(),
            query: String::new(),
            region: None,
        };
        let fields =
            [("date", "Fri, 24 May 2013 00:00:00 GMT"), ("x-amz-storage-class", " REDUCED_REDUNDANCY")];
        let mut headers = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_369_353_600);
        let body = hash(b"Welcome to Amazon S3.");
        sign(("PUT", &target, &body), &mut headers, ("us-east-1", now), Some(Arc::new(keys)));
        let (_, value) = headers.last().unwrap();
        let signature = "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd";
        assert!(value.ends_with(&format!("Signature={signature}")), "{value}");
        let mut none = Vec::new();
        sign(("PUT", &target, &body), &mut none, ("us-east-1", now), None);
        assert!(none.is_empty());
    }
}
