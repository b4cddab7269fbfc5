//! The form of a path and a query that a signature of version 4 covers.

use percent_encoding::{AsciiSet, percent_decode_str, percent_encode};
use ureq::http::Uri;

use crate::uri::{PATH, QUERY};

/// The path, and the sorted parameters, each with exactly the escapes that AWS prescribes.
pub(super) fn of(uri: &Uri) -> (String, String) {
    let escaped = |text: &str, set: &'static AsciiSet| {
        percent_encode(&Vec::from_iter(percent_decode_str(text)), set).to_string()
    };
    let parameter = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        [name, value].map(|part| escaped(&part.replace('+', " "), QUERY))
    };
    let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    let mut pairs = Vec::from_iter(pairs.map(parameter));
    pairs.sort();
    (escaped(uri.path(), PATH), Vec::from_iter(pairs.iter().map(|pair| pair.join("="))).join("&"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_and_order_are_those_of_aws() {
        let uri = "http://h/v1/users/a%2Db+c:d?pid=x&a-b=1&a=%7e/+&flag".parse().unwrap();
        assert_eq!(of(&uri), ("/v1/users/a-b%2Bc%3Ad".into(), "a=~%2F%20&a-b=1&flag=&pid=x".into()));
    }
}
