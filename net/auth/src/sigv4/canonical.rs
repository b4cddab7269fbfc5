//! The canonical request: the bytes that client and server both hash. As S3 requires, the path is encoded
//! once and never normalised.

use std::borrow::Cow;

use sha2::{Digest, Sha256};
use weir_http::{Escapes, Head, Plus, QueryPairs};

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
    text.push_str(&encoded(head.path, Plus::Literal, true)?);
    text.push('\n');
    query_into(&mut text, head.query)?;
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

/// Encodes the parameters and sorts them by name and value. Leaves out the signature itself.
fn query_into(out: &mut String, query: &str) -> Result<(), Denied> {
    let mut pairs = Vec::with_capacity(8);
    let mut raw = QueryPairs::with_plus(query, Plus::Space);
    while let Some((name, value)) = raw.next_raw() {
        let name = encoded(name, Plus::Space, false)?;
        if name != "X-Amz-Signature" {
            pairs.push((name, encoded(value, Plus::Space, false)?));
        }
    }
    pairs.sort_unstable();
    for (i, (name, value)) in pairs.iter().enumerate() {
        if i > 0 {
            out.push('&');
        }
        out.push_str(name);
        out.push('=');
        out.push_str(value);
    }
    Ok(())
}

/// Decodes `text` and encodes it again. Some clients escape more or less than AWS specifies, and must still
/// match.
fn encoded(text: &str, plus: Plus, is_path: bool) -> Result<Cow<'_, str>, Denied> {
    const DIGITS: [char; 16] =
        ['0', '1', '2', '3', '4', '5', '6', '7', '8', '9', 'A', 'B', 'C', 'D', 'E', 'F'];
    let is_literal = |byte: u8| UNRESERVED[usize::from(byte)] || is_path && byte == b'/';
    // The slashes of a presigned URL's credential arrive in their canonical form.
    let mut rest = text.as_bytes();
    while let Some(at) = rest.iter().position(|byte| !is_literal(*byte)) {
        match rest.get(at..).and_then(|rest| rest.strip_prefix(b"%2F")).filter(|_| !is_path) {
            Some(after) => rest = after,
            None => break,
        }
    }
    if rest.iter().all(|byte| is_literal(*byte)) {
        return Ok(text.into());
    }
    let mut out = String::with_capacity(text.len());
    for byte in Escapes::new(text, plus) {
        match byte.map_err(|_| Denied::BadEscape)? {
            byte if is_literal(byte) => out.push(char::from(byte)),
            byte => out.extend(['%', DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]),
        }
    }
    Ok(out.into())
}

/// For each byte: whether it stands for itself in the canonical form.
const UNRESERVED: [bool; 256] = {
    let (mut table, mut byte) = ([false; 256], 0u8);
    while byte < 128 {
        table[byte as usize] = byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~');
        byte += 1;
    }
    table
};

/// Appends a header value with each run of white space reduced to one space.
fn words_into(out: &mut String, value: &str) {
    if !value.bytes().any(|b| matches!(b, b' ' | b'\t')) {
        return out.push_str(value);
    }
    let mut words = value.split([' ', '\t']).filter(|w| !w.is_empty());
    if let Some(first) = words.next() {
        out.push_str(first);
    }
    for word in words {
        out.push(' ');
        out.push_str(word);
    }
}
