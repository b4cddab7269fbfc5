//! AWS Signature Version 4 as S3 uses it: in `Authorization`, in a presigned query, and on the chunks of a
//! body.

mod canonical;
mod chunk;
mod claim;
mod foreign;
mod keys;

use std::borrow::Cow;

use hmac::Mac;
use weir_http::{Head, QueryPairs};
use weir_sigv4::{ALGORITHM, string_to_sign};
use weir_types::limits::SIGNATURE_SKEW_SECONDS_MAX;

use crate::body::PayloadMode;
use crate::{BodyRule, Denied, Grant, date};

use canonical::PayloadLine;
use claim::Claim;

pub use chunk::ChunkSigner;
pub use foreign::{ForeignSecret, ForeignSignature};
pub(crate) use keys::AccessKeys;
pub(crate) use weir_sigv4::keyed;

/// The parameter of a presigned URL with the token of a session.
const TOKEN_PARAMETER: &str = "X-Amz-Security-Token";

/// The service that a request is for.
#[derive(Clone, Copy)]
pub(crate) enum Service<'d> {
    S3,
    /// STS, with the SHA-256 of the body in hex. Its clients sign that digest without sending it. It also takes signatures for S3.
    Sts(&'d str),
}

/// The token of a session in a presigned URL.
pub(crate) fn token_in_query(query: &str) -> Option<String> {
    weir_http::query_pairs(query)
        .flatten()
        .find(|(name, _)| name == TOKEN_PARAMETER)
        .map(|(_, token)| token.into_owned())
}

/// The single value of a header. Several values are an error, because it is unclear which one the client
/// means.
pub(crate) fn only<'h>(head: &Head<'h>, name: &str) -> Result<Option<&'h str>, Denied> {
    let mut values = head.headers(name);
    let first = values.next();
    match values.next() {
        Some(_) => Err(Denied::Ambiguous),
        None => Ok(first),
    }
}

/// Whether a query has any part of a presigned credential.
pub fn in_query(query: &str) -> bool {
    let mut pairs = QueryPairs::with_plus(query, weir_http::Plus::Space);
    std::iter::from_fn(|| pairs.next_raw()).any(|(name, _)| {
        matches!(name, "X-Amz-Algorithm" | "X-Amz-Credential" | "X-Amz-Signature")
            // Percent-encoded spellings of these names count as well.
            || (name.contains('%')
                && weir_http::percent_decode(name).is_ok_and(|n| n.starts_with("X-Amz-")))
    })
}

/// Checks a request signed in `Authorization`. `value` is the text after the algorithm, and `token` that of a session.
pub(crate) fn admit_header(
    keys: &AccessKeys,
    head: &Head<'_>,
    (value, token): (&str, Option<&str>),
    service: Service<'_>,
    now: u64,
) -> Result<Grant, Denied> {
    let claim = Claim::from_header(value, service)?;
    let stamp = stamp(head)?;
    let payload = match service {
        Service::S3 => only(head, "x-amz-content-sha256")
            .map_err(|_| Denied::PayloadHash)?
            .ok_or(Denied::NoPayloadHash)?,
        Service::Sts(digest) => digest,
    };
    let mode = PayloadMode::parse(payload)?;
    admit(keys, head, (&claim, token), &stamp, payload, mode, now, |seconds| {
        if now.abs_diff(seconds) > SIGNATURE_SKEW_SECONDS_MAX { Err(Denied::Skewed) } else { Ok(()) }
    })
}

/// Checks a request signed in its query.
pub(crate) fn admit_query(
    keys: &AccessKeys,
    head: &Head<'_>,
    service: Service<'_>,
    now: u64,
) -> Result<Grant, Denied> {
    let presigned = claim::Presigned::from_query(head.query, service)?;
    let seconds = date::parse_basic(&presigned.date)
        .ok_or(Denied::MalformedQuery("X-Amz-Date: expected a time as 20130524T000000Z"))?;
    let stamp = Stamp { text: presigned.date, seconds };
    // Most presigned requests do not sign their payload. If the request names a digest or a mode, the
    // signature covers it.
    let payload = only(head, "x-amz-content-sha256").map_err(|_| Denied::PayloadHash)?;
    let payload = payload.unwrap_or("UNSIGNED-PAYLOAD");
    let mode = PayloadMode::parse(payload)?;
    let expires = presigned.expires;
    admit(keys, head, (&presigned.claim, presigned.token.as_deref()), &stamp, payload, mode, now, |seconds| {
        if seconds > now.saturating_add(SIGNATURE_SKEW_SECONDS_MAX) {
            Err(Denied::Skewed)
        } else if now > seconds.saturating_add(expires) {
            Err(Denied::Expired)
        } else {
            Ok(())
        }
    })
}

/// Checks the signature of a form's policy. `token` is that of the key's session.
pub(crate) fn admit_form(
    keys: &AccessKeys,
    policy: &str,
    (credential, signature, token): (&str, &str, Option<&str>),
    now: u64,
) -> Result<Grant, Denied> {
    let claim = Claim::new(credential.into(), "host".into(), signature, true, Service::S3)?;
    keys.admit((&claim.key_id, token), now, |key| {
        let mac = keys.signing_key(key, &claim.scope).mac.clone().chain_update(policy);
        mac.verify_slice(&claim.signature).map(|()| BodyRule::Plain).map_err(|_| Denied::Signature)
    })
}

/// When a request was signed: the text as sent, which the signature covers, and the same time in seconds
/// since 1970.
struct Stamp<'h> {
    text: Cow<'h, str>,
    seconds: u64,
}

/// The time of a request signed in its header. `Date` is used only if `x-amz-date` is absent.
fn stamp<'h>(head: &Head<'h>) -> Result<Stamp<'h>, Denied> {
    const MALFORMED: Denied = Denied::Malformed("x-amz-date or Date is no time, or came twice");
    if let Some(text) = only(head, "x-amz-date").map_err(|_| MALFORMED)? {
        let seconds = date::parse_basic(text).ok_or(MALFORMED)?;
        return Ok(Stamp { text: text.into(), seconds });
    }
    let text = only(head, "date").map_err(|_| MALFORMED)?.ok_or(Denied::NoDate)?;
    let seconds = date::parse_http(text).or_else(|| date::parse_basic(text)).ok_or(MALFORMED)?;
    Ok(Stamp { text: date::write_basic(seconds).into(), seconds })
}

/// The steps that signatures in a header and in a query have in common. Like S3, this checks the time after the access
/// key and before the signature.
#[allow(clippy::too_many_arguments, reason = "the parts of one request")]
fn admit(
    keys: &AccessKeys,
    head: &Head<'_>,
    (claim, token): (&Claim<'_>, Option<&str>),
    stamp: &Stamp<'_>,
    payload: PayloadLine<'_>,
    mode: PayloadMode,
    now: u64,
    timely: impl FnOnce(u64) -> Result<(), Denied>,
) -> Result<Grant, Denied> {
    if stamp.text.get(..8) != Some(claim.scope.date.as_ref()) {
        return Err(claim.malformed("the credential's date is not that of the request"));
    }
    keys.admit((&claim.key_id, token), now, |key| {
        timely(stamp.seconds)?;
        canonical::check_signed(head, &claim.signed)?;
        let hash = canonical::request_hash(head, claim, payload)?;

        let signing = keys.signing_key(key, &claim.scope);
        let mut mac = signing.mac.clone();
        string_to_sign(&mut mac, ALGORITHM, &stamp.text, &claim.scope);
        mac.update(hex::Buffer::<32>::new().format(&hash).as_bytes());
        // The comparison takes constant time.
        mac.verify_slice(&claim.signature).map_err(|_| Denied::Signature)?;
        keys.remember(&signing);

        Ok(match mode {
            PayloadMode::SignedChunks { trailer } => {
                let (mac, stamp) = (signing.mac.clone(), stamp.text.to_string());
                let signer = ChunkSigner::new(mac, stamp, &claim.scope, claim.signature);
                BodyRule::SignedChunks { signer: Box::new(signer), trailer }
            }
            other => other.unchained(),
        })
    })
}
