//! Reads the addresses that reverse proxies report for a request.
//!
//! Any client can write these headers. So they only take permissions away, unless [`crate::TrustedProxies`] lists the sender.

use std::net::{IpAddr, SocketAddr};

use weir_http::Head;

/// Headers whose value is a list of addresses.
const ADDRESS_HEADERS: [&str; 7] = [
    "x-forwarded-for",
    "x-original-forwarded-for",
    "x-real-ip",
    "x-client-ip",
    "true-client-ip",
    "cf-connecting-ip",
    "x-envoy-external-address",
];
/// Headers that show a proxy even if it names no client.
const PROXY_HEADERS: [&str; 4] = ["forwarded", "via", "x-forwarded-host", "x-forwarded-proto"];

/// Whether the request is direct, or was forwarded only for addresses that pass `is_trusted`. A proxy that hides its
/// client, or names it in an unknown form, fails the test.
pub(crate) fn is_only_for(head: &Head<'_>, is_trusted: impl Fn(IpAddr) -> bool) -> bool {
    let listed = ADDRESS_HEADERS.iter().flat_map(|name| head.headers(name)).flat_map(|list| list.split(','));
    // RFC 7239, section 4.
    let standard = head.headers("forwarded").flat_map(|value| value.split([',', ';'])).filter_map(|pair| {
        let (name, node) = pair.split_once('=')?;
        name.trim().eq_ignore_ascii_case("for").then_some(node)
    });
    let mut nodes = listed.chain(standard).peekable();
    match nodes.peek() {
        Some(_) => nodes.all(|node| address(node).is_some_and(&is_trusted)),
        None => PROXY_HEADERS.iter().all(|name| head.header(name).is_none()),
    }
}

/// Whether the request shows any sign of a proxy. A bare `proxy_pass` of nginx adds no header, but speaks HTTP/1.0.
pub(crate) fn has_proxy(head: &Head<'_>) -> bool {
    head.minor == 0 || !is_only_for(head, |_| false)
}

/// Parses an address, which may have quotation marks, brackets and a port.
pub(crate) fn address(node: &str) -> Option<IpAddr> {
    let node = node.trim().trim_matches('"');
    let with_port = node.parse::<SocketAddr>().map(|socket| socket.ip());
    with_port.or_else(|_| node.trim_matches(['[', ']']).parse()).ok()
}
