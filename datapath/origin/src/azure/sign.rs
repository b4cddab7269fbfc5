//! Shared Key signatures (Azure Storage REST API, "Authorize with Shared Key").

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, Mac};
use sha2::Sha256;

use crate::config::Keys;

/// The header fields that are signed without their names, in this order. The empty one stands for Date, which
/// `x-ms-date` replaces.
const FIELDS: [&str; 8] = [
    "content-md5",
    "content-type",
    "",
    "if-modified-since",
    "if-match",
    "if-none-match",
    "if-unmodified-since",
    "range",
];

/// The parts of a request that a signature covers.
pub(super) struct Signable<'a> {
    pub(super) method: &'a str,
    /// Encoded path with that of the endpoint.
    pub(super) path: &'a str,
    pub(super) query: &'a [(&'a str, &'a str)],
    /// Names are in lower case.
    pub(super) headers: &'a [(String, String)],
    /// Bytes of the body.
    pub(super) length: u64,
}

/// The bytes of an account's key.
pub(super) fn key(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text.trim()).ok()
}

impl Signable<'_> {
    /// The value of the Authorization header.
    pub(super) fn authorization(&self, keys: &Keys) -> String {
        let key = key(&keys.secret).unwrap_or_default();
        // This cannot fail: HMAC takes keys of any length.
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&key).unwrap_or_else(|_| unreachable!("HMAC refused a key"));
        mac.update(self.text(&keys.id).as_bytes());
        format!("SharedKey {}:{}", keys.id, STANDARD.encode(mac.finalize().into_bytes()))
    }

    fn text(&self, account: &str) -> String {
        let field = |name: &str| {
            let found = self.headers.iter().find(|(n, _)| n == name && !name.is_empty());
            found.map_or("", |(_, value)| value.as_str()).trim()
        };
        let length = if self.length == 0 { String::new() } else { self.length.to_string() };
        let mut lines = vec![
            self.method.to_owned(),
            field("content-encoding").into(),
            field("content-language").into(),
            length,
        ];
        lines.extend(FIELDS.iter().map(|name| field(name).to_owned()));
        let mut own: Vec<_> = self.headers.iter().filter(|(name, _)| name.starts_with("x-ms-")).collect();
        // Azure sorts as an English dictionary does. For these names, only the underscore has another place than in
        // byte order: before the digits.
        own.sort_by_cached_key(|(name, _)| name.replace('_', " "));
        lines.extend(own.iter().map(|(name, value)| format!("{name}:{}", value.trim())));
        lines.push(format!("/{account}{}", self.path));
        let mut query = self.query.to_vec();
        query.sort_unstable();
        lines.extend(query.iter().map(|(name, value)| format!("{}:{value}", name.to_lowercase())));
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the example "read a container's metadata" from Azure's reference, with the newer form of the string to
    /// sign.
    #[test]
    fn the_text_is_the_published_one() {
        let headers = [("x-ms-date", "Fri, 26 Jun 2015 23:39:12 GMT"), ("x-ms-version", "2015-02-21")];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let query = [("restype", "container"), ("comp", "metadata"), ("timeout", "20")];
        let signable =
            Signable { method: "GET", path: "/mycontainer", query: &query, headers: &headers, length: 0 };
        let expected = "GET\n\n\n\n\n\n\n\n\n\n\n\nx-ms-date:Fri, 26 Jun 2015 23:39:12 GMT\nx-ms-version:2015-02-21\n\
                        /myaccount/mycontainer\ncomp:metadata\nrestype:container\ntimeout:20";
        assert_eq!(signable.text("myaccount"), expected);
    }

    #[test]
    fn an_underscore_sorts_before_digits_and_letters() {
        let sorted = ["_a", "a", "a_", "a__b", "a_1", "a_x002d_1", "a1", "a1_b", "a10", "ab"];
        let sorted = sorted.map(|name| format!("x-ms-meta-{name}"));
        let headers: Vec<_> = sorted.iter().rev().map(|name| (name.clone(), String::new())).collect();
        let text = Signable { method: "PUT", path: "/", query: &[], headers: &headers, length: 0 }.text("a");
        assert_eq!(text.lines().filter_map(|line| line.strip_suffix(':')).collect::<Vec<_>>(), sorted);
    }
}
