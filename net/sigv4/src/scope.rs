//! The scope of a signature, and the key that is derived for it.

use std::borrow::Cow;

use hmac::{Hmac, Mac};
use sha2::Sha256;

/// The MAC of all signatures.
pub type HmacSha256 = Hmac<Sha256>;

/// The scope of a signing key.
#[derive(Clone, PartialEq, Eq)]
pub struct Scope<'h> {
    /// The day, as `20130524`.
    pub date: Cow<'h, str>,
    /// The region, as `us-east-1`.
    pub region: Cow<'h, str>,
    /// The service, as `s3`.
    pub service: Cow<'h, str>,
}

impl Scope<'_> {
    /// A copy that owns its text.
    pub fn to_static(&self) -> Scope<'static> {
        let own = |text: &str| Cow::Owned(text.to_owned());
        Scope { date: own(&self.date), region: own(&self.region), service: own(&self.service) }
    }

    /// The pieces of `DATE/REGION/SERVICE/aws4_request`.
    pub(crate) fn text(&self) -> [&str; 6] {
        [&self.date, "/", &self.region, "/", &self.service, "/aws4_request"]
    }

    /// An HMAC with the signing key of a secret.
    pub fn signing_key(&self, secret: &[u8]) -> HmacSha256 {
        let start = zeroize::Zeroizing::new([b"AWS4".as_slice(), secret].concat());
        let steps = [&*self.date, &*self.region, &*self.service, "aws4_request"];
        steps.iter().fold(keyed(&start), |mac, step| keyed(&mac.chain_update(step).finalize().into_bytes()))
    }
}

/// An HMAC with this key, which may have any length.
pub fn keyed(key: &[u8]) -> HmacSha256 {
    HmacSha256::new_from_slice(key).unwrap_or_else(|_| unreachable!("HMAC takes keys of any length"))
}

/// Writes the three lines with which every string to sign starts.
pub fn string_to_sign(mac: &mut HmacSha256, algorithm: &str, stamp: &str, scope: &Scope<'_>) {
    for part in [algorithm, "\n", stamp, "\n"].into_iter().chain(scope.text()).chain(["\n"]) {
        mac.update(part.as_bytes());
    }
}
