//! The canonical forms of a path, a query and a header value. As S3 requires, a path is encoded once and never normalised.

use std::borrow::Cow;

use weir_http::{Escapes, Plus, QueryPairs};

/// A path with exactly the escapes that AWS prescribes. `None` for a malformed escape.
pub fn path(path: &str) -> Option<Cow<'_, str>> {
    encoded(path, Plus::Literal, true)
}

/// Encodes the parameters and sorts them by name and value. Leaves out the signature itself. `None` for a
/// malformed escape.
pub fn query_into(out: &mut String, query: &str) -> Option<()> {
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
    Some(())
}

/// Decodes `text` and encodes it again. Some clients escape more or less than AWS specifies, and must still
/// match.
fn encoded(text: &str, plus: Plus, is_path: bool) -> Option<Cow<'_, str>> {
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
        return Some(text.into());
    }
    let mut out = String::with_capacity(text.len());
    for byte in Escapes::new(text, plus) {
        match byte.ok()? {
            byte if is_literal(byte) => out.push(char::from(byte)),
            byte => out.extend(['%', DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]),
        }
    }
    Some(out.into())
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
pub fn words_into(out: &mut String, value: &str) {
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

#[cfg(test)]
mod tests {
    #[test]
    fn escapes_and_order_are_those_of_aws() {
        assert_eq!(super::path("/v1/users/a%2Db+c:d").unwrap(), "/v1/users/a-b%2Bc%3Ad");
        let mut query = String::new();
        super::query_into(&mut query, "pid=x&a-b=1&a=%7e/+&flag").unwrap();
        assert_eq!(query, "a=~%2F%20&a-b=1&flag=&pid=x");
    }
}
