//! Signs requests, in their `Authorization` header or in their query.

use hmac::Mac;
use sha2::{Digest, Sha256};
use time::OffsetDateTime;

use crate::canonical::words_into;
use crate::{ALGORITHM, HmacSha256, Scope, string_to_sign};

/// The parts of a request that every signature covers.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The method, in upper case.
    pub method: &'a str,
    /// The Host header.
    pub host: &'a str,
    /// The path in its canonical form.
    pub path: &'a str,
    /// The query in its canonical form, without the question mark.
    pub query: &'a str,
    /// SHA-256 of the body in hex, or [`UNSIGNED_PAYLOAD`](crate::UNSIGNED_PAYLOAD) where the service allows it.
    pub payload: &'a str,
}

/// The signing key of one secret for one scope.
pub struct Signer<'s> {
    scope: Scope<'s>,
    key: HmacSha256,
}

impl<'s> Signer<'s> {
    /// Derives the key. This costs more than a signature.
    pub fn new(secret: &[u8], scope: Scope<'s>) -> Self {
        Self { key: scope.signing_key(secret), scope }
    }

    /// The scope for which the key is valid.
    pub fn scope(&self) -> &Scope<'s> {
        &self.scope
    }

    /// Appends the value of `Authorization`. The signature covers the host and `headers`, whose names are in lower case.
    pub fn authorization_into<'h>(
        &self,
        out: &mut String,
        (key_id, stamp): (&str, &str),
        request: Request<'h>,
        headers: impl Iterator<Item = (&'h str, &'h str)>,
    ) {
        let mut signed = Vec::from_iter(headers.chain([("host", request.host)]));
        signed.sort_unstable();
        out.extend([ALGORITHM, " Credential=", key_id, "/"]);
        out.extend(self.scope.text());
        out.push_str(", SignedHeaders=");
        names_into(out, &signed);
        out.push_str(", Signature=");
        self.signature_into(out, stamp, request, &signed);
    }

    /// The value of `X-Amz-Credential`, before it is escaped.
    pub fn credential(&self, key_id: &str) -> String {
        [key_id, "/"].into_iter().chain(self.scope.text()).collect()
    }

    /// Appends the signature in hex. `signed` has all headers that it covers, sorted by their names.
    pub fn signature_into(
        &self,
        out: &mut String,
        stamp: &str,
        request: Request<'_>,
        signed: &[(&str, &str)],
    ) {
        let mut text = String::with_capacity(512);
        text.extend([request.method, "\n", request.path, "\n", request.query, "\n"]);
        for (name, value) in signed {
            text.extend([*name, ":"]);
            words_into(&mut text, value);
            text.push('\n');
        }
        text.push('\n');
        names_into(&mut text, signed);
        text.extend(["\n", request.payload]);
        let signature: [u8; 32] =
            self.mac(stamp, &Sha256::digest(text).into()).finalize().into_bytes().into();
        out.push_str(hex::Buffer::<32>::new().format(&signature));
    }

    /// The MAC of a request whose canonical form has this SHA-256.
    pub fn mac(&self, stamp: &str, request_hash: &[u8; 32]) -> HmacSha256 {
        let mut mac = self.key.clone();
        string_to_sign(&mut mac, ALGORITHM, stamp, &self.scope);
        mac.update(hex::Buffer::<32>::new().format(request_hash).as_bytes());
        mac
    }
}

fn names_into(out: &mut String, signed: &[(&str, &str)]) {
    out.extend(signed.iter().flat_map(|(name, _)| [";", *name]).skip(1));
}

/// A time in UTC as `20130524T000000Z`. The first eight characters are the date of its scope.
pub fn stamp(at: OffsetDateTime) -> String {
    let ((year, month, day), (hour, minute, second)) = (at.to_calendar_date(), at.to_hms());
    format!("{year:04}{:02}{day:02}T{hour:02}{minute:02}{second:02}Z", u8::from(month))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A case of AWS's test suite for this signature: a POST of a form (`post-x-www-form-urlencoded`).
    #[test]
    fn a_form_is_signed_as_published() {
        let stamp = stamp(OffsetDateTime::from_unix_timestamp(1_440_938_160).unwrap());
        let scope = Scope { date: stamp[..8].into(), region: "us-east-1".into(), service: "service".into() };
        let signer = Signer::new(b"wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY", scope);
        let payload = &hex::encode(Sha256::digest("Param1=value1"));
        let request =
            Request { method: "POST", host: "example.amazonaws.com", path: "/", query: "", payload };
        let headers = [("x-amz-date", &*stamp), ("content-type", "application/x-www-form-urlencoded")];
        let mut value = String::new();
        signer.authorization_into(&mut value, ("AKIDEXAMPLE", &stamp), request, headers.into_iter());
        let credential = "AKIDEXAMPLE/20150830/us-east-1/service/aws4_request";
        assert_eq!(signer.credential("AKIDEXAMPLE"), credential);
        let signature = "ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a";
        let names = "content-type;host;x-amz-date";
        assert_eq!(
            value,
            format!("AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={signature}")
        );
    }
}
