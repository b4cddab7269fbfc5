//! The address in a bucket's properties: `https://PROFILE@HOST/?max-keys=N`.
//!
//! One string names the endpoint and its options, like the URL of a database. So a caller cannot pass on the endpoint
//! without the profile. A request without the profile could reach another account's bucket of the same name. Every part
//! is optional.

use percent_encoding::percent_decode_str;

use super::canonical;

/// Name of the parameter with the length of a listing's page.
const PAGE: &str = "max-keys=";

/// Maximum number of names in a listing page. OpenStack's Swift allows this many, and such a page fits the size limit
/// for documents.
const PAGE_MAX: usize = 10_000;

/// The parts of an address.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Address {
    /// The endpoint in the form of [`super::Endpoint::url`].
    pub(crate) url: Option<String>,
    /// A profile of AWS's shared files.
    pub(crate) profile: Option<String>,
    /// Names per page of a listing.
    pub(crate) page: Option<usize>,
}

impl Address {
    /// Reads an address. A part that is not understood stays in the URL, which then matches no endpoint.
    pub(crate) fn parse(text: &str) -> Self {
        let page = text
            .rsplit_once('?')
            .and_then(|(rest, query)| Some((rest, query.strip_prefix(PAGE)?.parse().ok()?)));
        let (text, page) = page.map_or((text, None), |(rest, page)| (rest, Some(page)));
        let (scheme, rest) = text.split_once("//").unwrap_or(("", text));
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (profile, host) =
            authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
        let url = match (scheme, host) {
            (_, "") => None,
            ("", host) => Some(format!("{host}{path}")),
            (scheme, host) => Some(canonical(&format!("{scheme}//{host}{path}"))),
        };
        let decoded = |profile: &str| percent_decode_str(profile).decode_utf8_lossy().into_owned();
        let page = page.filter(|names| *names > 0).map(|names: usize| names.min(PAGE_MAX));
        Self { url, profile: profile.filter(|p| !p.is_empty()).map(decoded), page }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_may_be_missing() {
        let check = |text: &str, url: &str, profile: &str, page: usize| {
            let of = |text: &str| (!text.is_empty()).then(|| text.to_owned());
            let expected =
                Address { url: of(url), profile: of(profile), page: Some(page).filter(|p| *p > 0) };
            assert_eq!(Address::parse(text), expected, "{text}");
        };
        check("", "", "", 0);
        check("https://h", "https://h", "", 0);
        check("https://h:443/base/", "https://h/base", "", 0);
        check("https://team-a@h", "https://h", "team-a", 0);
        check("http://a%40b%20c@h:9/base/?max-keys=50", "http://h:9/base", "a@b c", 50);
        check("//team-a@", "", "team-a", 0);
        check("//team-a@?max-keys=7", "", "team-a", 7);
        check("//?max-keys=7", "", "", 7);
        check("http://@h", "http://h", "", 0);
        check("http://h/a@b", "http://h/a@b", "", 0);
        check("h", "h", "", 0);
        check("http://h?max-keys=0", "http://h", "", 0);
        check("http://h?max-keys=99999", "http://h", "", 10_000);
        check("http://h?max-keys=x", "http://h?max-keys=x", "", 0);
    }
}
