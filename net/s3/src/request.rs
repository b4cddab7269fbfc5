//! A view of a request head, and the parameters of its query.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use crate::error::{Result, S3Code, S3Error};

/// The parts of a request head that the S3 API reads. The HTTP crate has already checked its framing and
/// size.
pub trait RequestHead {
    /// The method as sent.
    fn method(&self) -> &str;
    /// The path as sent: percent-encoded, starting with `/`, without the query.
    fn path(&self) -> &str;
    /// The query as sent, without the `?`; empty if there is none.
    fn query(&self) -> &str;
    /// The first value of a header. The name may be in any case.
    fn header(&self, name: &str) -> Option<&str>;
    /// Calls `f` with name and value of every header line.
    fn each_header(&self, f: &mut dyn FnMut(&str, &str));
}

impl RequestHead for weir_http::Head<'_> {
    fn method(&self) -> &str {
        self.method.as_str()
    }
    fn path(&self) -> &str {
        self.path
    }
    fn query(&self) -> &str {
        self.query
    }
    fn header(&self, name: &str) -> Option<&str> {
        weir_http::Head::header(self, name)
    }
    fn each_header(&self, f: &mut dyn FnMut(&str, &str)) {
        self.iter().for_each(|(name, value)| f(name, value));
    }
}

/// The decoded query parameters, in the order sent. A parameter without `=` has an empty value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// Decodes a raw query. It is an error if the result is not UTF-8.
    pub(crate) fn parse(raw: &str) -> Result<Self> {
        let mut pairs = weir_http::query_pairs(raw);
        let decoded = |(name, value)| Ok((decode_form(name)?, decode_form(value)?));
        std::iter::from_fn(|| pairs.next_raw()).map(decoded).collect::<Result<_>>().map(Self)
    }

    /// Whether the parameter is present, with or without a value.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// All names and values.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The first value of a parameter.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    /// The first value of a parameter, if it is not empty.
    pub(crate) fn filled(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|v| !v.is_empty())
    }

    /// Like [`Query::filled`], for the parameter whose name is `prefix` and `name` together.
    pub(crate) fn filled_after(&self, prefix: &str, name: &str) -> Option<&str> {
        let (_, value) = self.0.iter().find(|(whole, _)| whole.strip_prefix(prefix) == Some(name))?;
        Some(value.as_str()).filter(|value| !value.is_empty())
    }

    /// A whole number from 0 to 2^31-1, which is S3's limit for counts.
    pub(crate) fn count(&self, name: &'static str) -> Result<Option<u32>> {
        let Some(text) = self.filled(name) else { return Ok(None) };
        match text.parse::<i64>() {
            Ok(n) => match u32::try_from(n).ok().filter(|n| *n <= i32::MAX as u32) {
                Some(n) => Ok(Some(n)),
                None => {
                    Err(S3Error::argument(name, text, format!("{name} must be between 0 and 2147483647")))
                }
            },
            Err(_) => Err(S3Error::argument(name, text, format!("{name} is not an integer"))),
        }
    }
}

/// Decodes `application/x-www-form-urlencoded` text: `%xx` and `+`.
pub(crate) fn decode_form(raw: &str) -> Result<String> {
    if memchr::memchr2(b'%', b'+', raw.as_bytes()).is_none() {
        return Ok(raw.to_owned());
    }
    let spaced = if raw.contains('+') { Cow::Owned(raw.replace('+', " ")) } else { Cow::Borrowed(raw) };
    decode(&spaced)
}

/// Decodes `%xx`. It is an error if the result is not UTF-8.
pub(crate) fn decode(raw: &str) -> Result<String> {
    match percent_decode_str(raw).decode_utf8() {
        Ok(text) => Ok(text.into_owned()),
        Err(_) => Err(S3Error::from(S3Code::InvalidURI)),
    }
}

/// A request head that owns its values, for tests and for callers with a head type of their own.
#[derive(Debug, Clone, Default)]
pub struct PlainHead {
    /// The method.
    pub method: String,
    /// Path as sent.
    pub path: String,
    /// Query as sent.
    pub query: String,
    /// Names and values.
    pub headers: Vec<(String, String)>,
}

impl PlainHead {
    /// A request head without headers. `target` is the path with its query.
    pub fn new(method: &str, target: &str) -> Self {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        Self { method: method.into(), path: path.into(), query: query.into(), headers: Vec::new() }
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }
}

impl RequestHead for PlainHead {
    fn method(&self) -> &str {
        &self.method
    }
    fn path(&self) -> &str {
        &self.path
    }
    fn query(&self) -> &str {
        &self.query
    }
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, v)| v.as_str())
    }
    fn each_header(&self, f: &mut dyn FnMut(&str, &str)) {
        self.headers.iter().for_each(|(n, v)| f(n, v));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries() {
        let q = Query::parse("acl&prefix=a%2Fb+c&x=1=2&empty=&&n=%C3%A9").unwrap();
        assert!(q.has("acl") && !q.has("ac"));
        for (name, expected) in [("acl", ""), ("prefix", "a/b c"), ("x", "1=2"), ("empty", ""), ("n", "é")] {
            assert_eq!(q.get(name), Some(expected), "{name}");
        }
        assert_eq!(Query::parse("a=%ff").unwrap_err().code, S3Code::InvalidURI);
    }

    #[test]
    fn counts() {
        let count = |raw: &str| Query::parse(raw).unwrap().count("n").map_err(|e| e.code);
        let bad = Err(S3Code::InvalidArgument);
        let table = [
            ("", Ok(None)),
            ("n=", Ok(None)),
            ("n=0", Ok(Some(0))),
            ("n=2147483647", Ok(Some(2_147_483_647))),
            ("n=2147483648", bad),
            ("n=-1", bad),
            ("n=blah", bad),
            ("n=1.5", bad),
            ("n=99999999999999999999", bad),
        ];
        for (raw, expected) in table {
            assert_eq!(count(raw), expected, "{raw}");
        }
    }
}
