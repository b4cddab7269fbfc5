//! The URLs of downloads and of their redirects. They are resolved and escaped as in a browser.

use hyper::Uri;
use url::Url;

/// Host and port of a URL. An IPv6 address has its brackets.
pub(super) fn host_and_port(uri: &Uri) -> (String, u16) {
    let default = if uri.scheme_str() == Some("https") { 443 } else { 80 };
    (uri.host().unwrap_or_default().to_ascii_lowercase(), uri.port_u16().unwrap_or(default))
}

/// The URL to request for a user's link. `None` unless it is a URL of HTTP or HTTPS.
pub(super) fn of_link(link: &str) -> Option<Uri> {
    for_request(Url::parse(link).ok()?)
}

/// The URL that a redirect from `base` leads to. `location` may be relative, and may have bytes of any encoding.
pub(super) fn of_redirect(base: &Uri, location: &[u8]) -> Option<Uri> {
    let escaped = |byte: &u8| if byte.is_ascii() { char::from(*byte).into() } else { format!("%{byte:02X}") };
    let location: String = location.iter().map(escaped).collect();
    for_request(Url::parse(&base.to_string()).ok()?.join(&location).ok()?)
}

fn for_request(mut url: Url) -> Option<Uri> {
    url.set_fragment(None);
    matches!(url.scheme(), "http" | "https").then(|| url.as_str().parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects() {
        let base = of_link("https://Example.org/a/b?x=1").unwrap();
        for (to, expected) in [
            (&b"http://other/c"[..], "http://other/c"),
            (b"//other/c", "https://other/c"),
            (b"/c?d=/e", "https://example.org/c?d=/e"),
            (b"c#part", "https://example.org/a/c"),
            (b"?y=a:b", "https://example.org/a/b?y=a:b"),
            (b"../../up", "https://example.org/up"),
            (b"/two words?a b", "https://example.org/two%20words?a%20b"),
            ("/größe".as_bytes(), "https://example.org/gr%C3%B6%C3%9Fe"),
            (b"/caf\xe9%2Fx", "https://example.org/caf%E9%2Fx"),
            ("//bücher.example/".as_bytes(), "https://xn--bcher-kva.example/"),
        ] {
            assert_eq!(of_redirect(&base, to).unwrap().to_string(), expected);
        }
        assert_eq!(of_redirect(&base, b"file:///etc/passwd"), None);
        assert_eq!(of_redirect(&of_link("http://[::1]:81").unwrap(), b"x").unwrap(), "http://[::1]:81/x");
    }

    #[test]
    fn links() {
        assert_eq!(of_link("http://h/d/../é a.txt\r").unwrap(), "http://h/%C3%A9%20a.txt");
        assert_eq!((of_link("ftp://h/a"), of_link("http://")), (None, None));
    }
}
