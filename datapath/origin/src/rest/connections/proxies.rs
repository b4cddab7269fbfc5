//! Decides which requests go through a proxy, by `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.

use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use weir_types::Reach;

use super::{host, port};
use crate::config::Environment;

/// The spellings of each variable. The one in lower case wins, as in curl and Python.
const HTTP: [&str; 2] = ["http_proxy", "HTTP_PROXY"];
const HTTPS: [&str; 2] = ["https_proxy", "HTTPS_PROXY"];
const NONE: [&str; 2] = ["no_proxy", "NO_PROXY"];
/// Names of this host and of its metadata service. A proxy would answer with its own.
const LOCAL: [&str; 2] = ["localhost", "metadata.google.internal"];

/// The proxies that the environment names.
#[derive(Debug, Default)]
pub(super) struct Proxies {
    http: Option<Proxy>,
    https: Option<Proxy>,
    /// The entries of `NO_PROXY`, in lower case.
    exceptions: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Proxy {
    /// The URL without user and password.
    pub(super) url: Uri,
    /// The value of `Proxy-Authorization`.
    pub(super) login: Option<HeaderValue>,
}

/// The way of a request to its server.
#[derive(Clone, Copy, Debug)]
pub(super) enum Way<'a> {
    Direct,
    /// The proxy reads the request and sends it on.
    Forwarded(&'a Proxy),
    /// The proxy resolves the name and opens a tunnel.
    Tunnel(&'a Proxy),
    /// The node resolves the name and checks the address. The proxy opens a tunnel to that address.
    CheckedTunnel(&'a Proxy),
}

impl Proxies {
    pub(super) fn of(environment: &Environment) -> Self {
        let entries = environment.first(&NONE).unwrap_or_default().split([',', ' ']);
        Self {
            http: environment.first(&HTTP).and_then(Proxy::parse),
            https: environment.first(&HTTPS).and_then(Proxy::parse),
            exceptions: entries.filter(|entry| !entry.is_empty()).map(str::to_ascii_lowercase).collect(),
        }
    }

    /// A sentence for each variable that names no usable proxy. It leaves out the value, which may have a password.
    pub(super) fn ignored(environment: &Environment) -> impl Iterator<Item = String> {
        let is_unusable =
            |names: &[&str; 2]| environment.first(names).is_some_and(|url| Proxy::parse(url).is_none());
        let sentence =
            |[_, name]: [&str; 2]| format!("{name} is ignored: expected http://[USER:PASSWORD@]HOST[:PORT]");
        [HTTP, HTTPS].into_iter().filter(is_unusable).map(sentence)
    }

    /// The way of a request that may contact the addresses of `reach`.
    pub(super) fn way(&self, url: &Uri, reach: Option<Reach>) -> Way<'_> {
        let tls = url.scheme_str() == Some("https");
        let proxy = if tls { &self.https } else { &self.http };
        let Some(proxy) = proxy.as_ref().filter(|_| !self.is_exception(url)) else { return Way::Direct };
        match reach {
            Some(Reach::Public | Reach::Private) => Way::CheckedTunnel(proxy),
            Some(Reach::Host) | None if tls => Way::Tunnel(proxy),
            Some(Reach::Host) | None => Way::Forwarded(proxy),
        }
    }

    fn is_exception(&self, url: &Uri) -> bool {
        let is_local = match host(url).parse() {
            Ok(address) => !Reach::Private.allows(address),
            Err(_) => LOCAL.iter().any(|name| exempts(name, url)),
        };
        is_local || self.exceptions.iter().any(|entry| exempts(entry, url))
    }
}

/// Whether an entry of `NO_PROXY`, in lower case, applies to a URL.
pub(super) fn exempts(entry: &str, url: &Uri) -> bool {
    let host = host(url).trim_end_matches('.').to_ascii_lowercase();
    match entry.rsplit_once(':') {
        // Without brackets, the last part of an IPv6 address is no port.
        Some((hosts, only)) if hosts.ends_with(']') || !hosts.contains(':') => {
            only.parse() == Ok(port(url)) && covers(hosts, &host)
        }
        _ => covers(entry, &host),
    }
}

/// Whether a host is among those of an entry: `*`, an address, a network, or a domain with its subdomains.
fn covers(entry: &str, host: &str) -> bool {
    if entry == "*" {
        return true;
    }
    let Ok(address) = host.parse::<IpAddr>() else {
        let domain = entry.trim_start_matches('*').trim_matches('.');
        return host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    };
    let (network, bits) = entry.split_once('/').unwrap_or((entry, "128"));
    let equal_bits = match (address, network.trim_matches(['[', ']']).parse()) {
        (IpAddr::V4(a), Ok(IpAddr::V4(b))) => (u128::from(a.to_bits() ^ b.to_bits()) << 96).leading_zeros(),
        (IpAddr::V6(a), Ok(IpAddr::V6(b))) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    bits.parse().is_ok_and(|bits: u32| equal_bits >= bits)
}

impl Proxy {
    /// Reads `[http://][USER:PASSWORD@]HOST[:PORT]`.
    fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.trim().split_once("://").unwrap_or(("http", text.trim()));
        let (user, address) = rest.rsplit_once('@').unwrap_or(("", rest));
        let url: Uri = format!("http://{address}").parse().ok()?;
        if !scheme.eq_ignore_ascii_case("http") || host(&url).is_empty() {
            return None;
        }
        let mut pair: Vec<u8> = percent_decode_str(user).collect();
        pair.extend((!user.contains(':')).then_some(b':'));
        let mut login = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(pair))).ok()?;
        login.set_sensitive(true);
        Some(Self { url, login: (!user.is_empty()).then_some(login) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn way(exceptions: &str, url: &str, reach: Reach) -> String {
        let variables =
            [("HTTP_PROXY", "plain:1"), ("https_proxy", "http://secure:2/"), ("NO_PROXY", exceptions)];
        let proxies = Proxies::of(&variables.into_iter().collect());
        match proxies.way(&url.parse().unwrap(), Some(reach)) {
            Way::Direct => "direct".into(),
            Way::Forwarded(proxy) => format!("forwarded by {}", host(&proxy.url)),
            Way::Tunnel(proxy) => format!("tunnel of {}", host(&proxy.url)),
            Way::CheckedTunnel(proxy) => format!("checked tunnel of {}", host(&proxy.url)),
        }
    }

    #[test]
    fn scheme_and_reach_choose_the_way() {
        assert_eq!(way("", "http://a.example/x", Reach::Host), "forwarded by plain");
        assert_eq!(way("", "https://a.example/x", Reach::Host), "tunnel of secure");
        assert_eq!(way("", "http://a.example/x", Reach::Public), "checked tunnel of plain");
        assert_eq!(way("", "https://a.example/x", Reach::Public), "checked tunnel of secure");
    }

    #[test]
    fn this_host_and_metadata_services_are_never_behind_a_proxy() {
        let names = ["LocalHost.", "a.localhost:9", "metadata.google.internal"];
        let addresses = ["127.0.0.9", "[::1]:9", "[::ffff:127.0.0.1]", "169.254.169.254", "[fd00:ec2::254]"];
        for host in names.into_iter().chain(addresses) {
            assert_eq!(way("", &format!("http://{host}/"), Reach::Host), "direct", "{host}");
        }
    }

    #[test]
    fn exceptions_are_domains_addresses_and_networks() {
        for (exceptions, host, is_direct) in [
            ("*", "a.example", true),
            ("*", "10.0.0.1", true),
            ("x, Example", "a.EXAMPLE.", true),
            (".a.example", "a.example", true),
            ("*.a.example", "b.a.example", true),
            ("a.example", "ba.example", false),
            (",.,", "a.example", false),
            ("a.example:443", "a.example", true),
            ("a.example:9000", "a.example", false),
            ("10.0.0.1:9000", "10.0.0.1:9000", true),
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.11", false),
            ("0.1", "10.0.0.1", false),
            ("10.0.0.0/9", "10.127.0.1", true),
            ("10.0.0.0/9", "10.128.0.1", false),
            ("10.0.0.0/x", "10.0.0.0", false),
            ("fd12::/16", "[fd12::5]", true),
            ("fd12::5", "[fd12::5]:9", true),
            ("[fd12::5]:9", "[fd12::5]:8", false),
        ] {
            let way = way(exceptions, &format!("https://{host}/"), Reach::Host);
            assert_eq!(way == "direct", is_direct, "{exceptions} {host}");
        }
    }

    #[test]
    fn a_password_is_decoded_and_never_shown() {
        let proxy = Proxy::parse("http://ann:p%40ss@proxy:3128").unwrap();
        assert!(!format!("{proxy:?}").contains("ss@") && !format!("{proxy:?}").contains("Basic"));
        assert_eq!(proxy.login.unwrap(), format!("Basic {}", STANDARD.encode("ann:p@ss")));
        let variables = [("HTTPS_PROXY", "socks5://ann:secret@proxy"), ("HTTP_PROXY", "proxy")];
        let ignored: Vec<_> = Proxies::ignored(&variables.into_iter().collect()).collect();
        assert_eq!(ignored, ["HTTPS_PROXY is ignored: expected http://[USER:PASSWORD@]HOST[:PORT]"]);
    }
}
