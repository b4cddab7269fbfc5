//! The canonical request: the bytes that client and server both hash.

use sha2::{Digest, Sha256};
use weir_http::Head;
use weir_sigv4::canonical::{path, query_into, words_into};

use crate::Denied;
use crate::sigv4::claim::Claim;

/// The last line of a canonical request: the value of `x-amz-content-sha256` as sent.
pub(crate) type PayloadLine<'h> = &'h str;

/// Checks that the signature covers all headers that it must: the host, and every `x-amz-` header of the
/// request. The signature binds the date and the payload's digest in other ways.
pub(crate) fn check_signed(head: &Head<'_>, signed: &str) -> Result<(), Denied> {
    let is_signed = |name: &str| signed.split(';').any(|s| s.eq_ignore_ascii_case(name));
    let must = |name: &str| {
        let amz = name.get(..6).is_some_and(|p| p.eq_ignore_ascii_case("x-amz-"));
        let bound = ["x-amz-date", "x-amz-content-sha256"].iter().any(|b| b.eq_ignore_ascii_case(name));
        amz && !bound
    };
    if !is_signed("host") || head.iter().any(|(name, _)| must(name) && !is_signed(name)) {
        return Err(Denied::Unsigned);
    }
    Ok(())
}

/// SHA-256 of the canonical request.
pub(crate) fn request_hash(
    head: &Head<'_>,
    claim: &Claim<'_>,
    payload: PayloadLine<'_>,
) -> Result<[u8; 32], Denied> {
    Ok(Sha256::digest(request(head, claim, payload)?.as_bytes()).into())
}

fn request(head: &Head<'_>, claim: &Claim<'_>, payload: PayloadLine<'_>) -> Result<String, Denied> {
    let mut text = String::with_capacity(512);
    text.push_str(head.method.as_str());
    text.push('\n');
    text.push_str(&path(head.path).ok_or(Denied::BadEscape)?);
    text.push('\n');
    query_into(&mut text, head.query).ok_or(Denied::BadEscape)?;
    text.push('\n');
    for name in claim.signed.split(';') {
        text.push_str(name);
        let mut separator = ':';
        for value in head.headers(name) {
            text.push(separator);
            separator = ',';
            words_into(&mut text, value);
        }
        if separator == ':' {
            text.push(separator);
            text.push_str(removed_by_proxy(name).ok_or(Denied::Signature)?);
        }
        text.push('\n');
    }
    text.push('\n');
    text.push_str(&claim.signed);
    text.push('\n');
    text.push_str(payload);
    Ok(text)
}

/// The usual value of a header that some SDKs sign although proxies remove it. None of these changes what a request
/// does. If any other signed header is missing, the request is not the one that was signed.
fn removed_by_proxy(name: &str) -> Option<&'static str> {
    match name {
        "connection" => Some("keep-alive"),
        "expect" => Some("100-continue"),
        "transfer-encoding" => Some("chunked"),
        _ => None,
    }
}
