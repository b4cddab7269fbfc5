//! Parses the URL of a server, and resolves its host once.

use std::net::{SocketAddr, ToSocketAddrs};

use crate::error::LoadError;

/// One server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// `host:port`, as the Host header has it.
    pub authority: String,
    /// The address of the host.
    pub address: SocketAddr,
    /// The prefix of all request paths. It is empty, or begins with a slash and does not end with one.
    pub base: String,
    /// Whether it speaks HTTPS.
    pub is_secure: bool,
}

impl Endpoint {
    /// Reads `http[s]://HOST[:PORT][/BASE]` and resolves the host. Without a scheme, it is plain HTTP.
    pub fn resolve(url: &str) -> Result<Self, LoadError> {
        let with_scheme = format!("http://{url}");
        let url = if url.contains("://") { url } else { &with_scheme };
        let (is_secure, authority, path) = split(url).map_err(LoadError::Usage)?;
        let address = lookup(authority, is_secure)
            .map_err(|error| LoadError::Unreachable { endpoint: url.to_owned(), error })?;
        Ok(Self {
            authority: authority.to_owned(),
            address,
            base: path.trim_end_matches('/').to_owned(),
            is_secure,
        })
    }

    /// Its URL without the base.
    pub fn origin(&self) -> String {
        format!("{}://{}", if self.is_secure { "https" } else { "http" }, self.authority)
    }
}

/// Splits a URL into whether it is one of HTTPS, its authority and its path. The path includes the query.
pub(crate) fn split(url: &str) -> Result<(bool, &str, &str), String> {
    let malformed = || format!("an endpoint: expected http://HOST:PORT or https://HOST:PORT, got {url:?}");
    let (is_secure, rest) = match url.split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (false, rest),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (true, rest),
        _ => return Err(malformed()),
    };
    let (authority, path) = match rest.find('/') {
        Some(slash) => rest.split_at(slash),
        None => (rest, ""),
    };
    let plain = |c: char| c.is_ascii_graphic() && c != '@' && c != '?' && c != '#';
    // An IPv6 address contains colons, so look for the port after its closing bracket.
    let port = authority.rsplit(']').next().and_then(|rest| rest.split_once(':')).map(|(_, port)| port);
    if port.is_some_and(|port| port.parse::<u16>().is_err()) {
        return Err(format!("an endpoint: expected a number as port, got {url:?}"));
    }
    if authority.is_empty() || !authority.chars().all(plain) || !path.chars().all(|c| c.is_ascii_graphic()) {
        return Err(malformed());
    }
    Ok((is_secure, authority, path))
}

/// The host of an authority, without port and brackets.
pub(crate) fn host(authority: &str) -> &str {
    match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => authority.split(':').next(),
    }
    .unwrap_or(authority)
}

/// The first address of an authority. Without a port, it has that of the scheme.
pub(crate) fn lookup(authority: &str, is_secure: bool) -> std::io::Result<SocketAddr> {
    if let Ok(address) = authority.parse() {
        return Ok(address);
    }
    let with_port = match authority.rsplit_once(':') {
        Some((_, port)) if port.parse::<u16>().is_ok() => authority.to_owned(),
        _ => format!("{authority}:{}", if is_secure { 443 } else { 80 }),
    };
    with_port.to_socket_addrs()?.next().ok_or_else(|| std::io::ErrorKind::NotFound.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read() {
        let check = |url: &str, expected: Option<(&str, &str, &str)>| {
            let got = Endpoint::resolve(url).ok();
            let got = got.map(|e| (e.authority, e.address.to_string(), e.base));
            assert_eq!(got, expected.map(|(a, s, b)| (a.into(), s.into(), b.into())), "{url}");
        };
        check("http://127.0.0.1:8080", Some(("127.0.0.1:8080", "127.0.0.1:8080", "")));
        check("http://127.0.0.1:8080/s3/", Some(("127.0.0.1:8080", "127.0.0.1:8080", "/s3")));
        check("http://127.0.0.1", Some(("127.0.0.1", "127.0.0.1:80", "")));
        check("http://[::1]:9", Some(("[::1]:9", "[::1]:9", "")));
        check("HTTPS://127.0.0.1", Some(("127.0.0.1", "127.0.0.1:443", "")));
        check("ftp://127.0.0.1", None);
        assert_eq!(["h:1", "h", "[::1]:9", "[::1]"].map(host), ["h", "h", "::1", "::1"]);
        check("127.0.0.1:80", Some(("127.0.0.1:80", "127.0.0.1:80", "")));
        check("http://127.0.0.1:2x", None);
        check("http://", None);
        check("http://a b", None);
    }
}
