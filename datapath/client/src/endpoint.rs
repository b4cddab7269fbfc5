//! The address of a node, as people write it.

use http::Uri;

use crate::{Error, Result};

/// Normalises an address to `http://HOST:PORT` or `https://HOST:PORT`. The default scheme is plain HTTP. A trailing
/// slash or `/s3` is removed, so the address for S3 clients works too.
pub(crate) fn read(text: &str) -> Result<String> {
    let wrong = |why: &str| Error::Config(format!("endpoint {text:?}: {why}"));
    let form = "expected http://HOST:PORT or https://HOST:PORT, as in http://127.0.0.1:8080";
    let (scheme, rest) = match text.trim().split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => ("http", rest),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => ("https", rest),
        Some(_) => return Err(wrong(form)),
        None => ("http", text.trim()),
    };
    let rest = rest.trim_end_matches('/');
    let url = format!("{scheme}://{}", rest.strip_suffix("/s3").unwrap_or(rest));
    let uri: Uri = url.parse().map_err(|_| wrong(form))?;
    let authority = uri.authority().ok_or_else(|| wrong(form))?;
    // The URI parser silently ignores a port that is not a number.
    let port = authority.as_str().rsplit_once(':').map(|(_, port)| port).filter(|port| !port.ends_with(']'));
    match port {
        _ if authority.host().is_empty() || url.contains(['?', '#', '@']) => Err(wrong(form)),
        Some(port) if port.parse::<u16>().is_err() => {
            Err(wrong(&format!("port {port:?} is no port; {form}")))
        }
        _ => Ok(url),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_write_them() {
        let check = |text: &str, expected: Option<&str>| {
            assert_eq!(read(text).ok().as_deref(), expected, "{text:?}");
        };
        for text in
            ["http://h:1", "http://h:1/", "h:1", " http://h:1 ", "HTTP://h:1", "http://h:1/s3", "h:1/s3/"]
        {
            check(text, Some("http://h:1"));
        }
        check("HTTPS://h:1/s3/", Some("https://h:1"));
        check("http://h", Some("http://h"));
        check("http://[::1]:9", Some("http://[::1]:9"));
        check("[::1]", Some("http://[::1]"));
        check("http://h:1/behind/a/proxy", Some("http://h:1/behind/a/proxy"));
        for text in ["", "http://", "https://", "ftp://h", "http://h:2x", "h:99999", "a b:1", "http://h:1/?x"]
        {
            check(text, None);
        }
    }
}
