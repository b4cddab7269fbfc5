//! Follows the redirects of one request.

use http::{HeaderMap, Request, Response, Uri, header};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

use super::{Asked, Outgoing};
use crate::OriginError;
use crate::endpoint::{Redirects, Site};

/// Maximum number of redirects that one request follows. Go's HTTP client has the same limit.
const HOPS_MAX: usize = 10;
/// Characters that careless servers leave in a `Location`.
const CARELESS: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

/// The redirects that led to an answer. The answer carries this value as an extension.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hops {
    /// The heads of the redirects, in order.
    pub(crate) heads: Vec<HeaderMap>,
    /// The URL of the last request, or of the next one after a redirect.
    pub(crate) url: Option<Uri>,
}

impl Hops {
    /// Points a request at the URL of the last redirect. Removes the origin's credential if that URL belongs to a
    /// foreign server.
    pub(super) fn direct(&mut self, site: &Site, mut request: Request<Outgoing>) -> Request<Outgoing> {
        if site.redirects != Redirects::Refused {
            *request.uri_mut() = self.url.get_or_insert_with(|| request.uri().clone()).clone();
            if site.redirects != Redirects::OwnServers && !site.is_own(request.uri()) {
                request.headers_mut().remove(header::AUTHORIZATION);
            }
        }
        request
    }

    /// Notes a redirect.
    pub(super) fn add<B>(&mut self, asked: Asked<'_>, redirect: Response<B>) -> Result<(), OriginError> {
        let status = redirect.status().as_u16();
        let unusable = |got| OriginError::of_response(asked.about.place(), status, String::new(), got);
        let head = redirect.into_parts().0.headers;
        let from = self.url.take().unwrap_or_default();
        let to = head.get(header::LOCATION).and_then(|location| resolve(&from, location.as_bytes()));
        // The message leaves the URL out, because it may have a signature.
        let to =
            to.ok_or_else(|| unusable("and no usable Location: expected a redirect to an HTTP URL".into()))?;
        if from.scheme_str() == Some("https") && to.scheme_str() != Some("https") {
            return Err(asked.about.forbidden("a redirect from HTTPS to HTTP"));
        }
        if self.heads.len() == HOPS_MAX {
            return Err(unusable(format!("more than {HOPS_MAX} times: expected an end of the redirects")));
        }
        self.heads.push(head);
        self.url = Some(to);
        Ok(())
    }
}

/// Whether an answer of this origin is a redirect that is followed.
pub(super) fn is_followed<B>(site: &Site, response: &Response<B>) -> bool {
    site.redirects != Redirects::Refused && matches!(response.status().as_u16(), 301..=303 | 307 | 308)
}

/// The URL that a `Location` stands for (RFC 3986, 5.2).
fn resolve(from: &Uri, location: &[u8]) -> Option<Uri> {
    let location = percent_encode(location, CARELESS).to_string();
    let (scheme, host) = (from.scheme_str()?, from.authority()?);
    let has_scheme = location.split(['/', '?']).next().is_some_and(|first| first.contains(':'));
    let url = match location.as_bytes() {
        _ if has_scheme => location,
        [b'/', b'/', ..] => format!("{scheme}:{location}"),
        [b'/', ..] => format!("{scheme}://{host}{location}"),
        [b'?', ..] => format!("{scheme}://{host}{}{location}", from.path()),
        _ => {
            let (mut directory, mut rest) =
                (from.path().rsplit_once('/')?.0, location.trim_start_matches("./"));
            while let Some(below) = rest.strip_prefix("../") {
                (directory, rest) = (directory.rsplit_once('/').map_or("", |(parent, _)| parent), below);
            }
            format!("{scheme}://{host}{directory}/{rest}")
        }
    };
    url.parse().ok().filter(|url: &Uri| matches!(url.scheme_str(), Some("http" | "https")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_resolved() {
        let from = "https://a/b/c/d?q".parse().unwrap();
        for (location, expected) in [
            ("http://x:1/y?z#f", Some("http://x:1/y?z")),
            ("//x/y", Some("https://x/y")),
            ("/y é", Some("https://a/y%20%C3%A9")),
            ("?u=http://x", Some("https://a/b/c/d?u=http://x")),
            ("./e", Some("https://a/b/c/e")),
            ("../../../e", Some("https://a/e")),
            ("ftp://x/y", None),
        ] {
            assert_eq!(resolve(&from, location.as_bytes()).map(|url| url.to_string()).as_deref(), expected);
        }
    }
}
