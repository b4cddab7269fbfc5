//! Decides whether a URL belongs to the run's origin, and finds its bucket and key.

use http::Uri;
use weir_origin::{port, split_aws_host};

pub(super) struct Store {
    pub(super) url: Uri,
    /// Set if the origin is AWS, where each region has its own names for the same buckets.
    aws: Option<Partition>,
}

/// The hosts of AWS that reach the same buckets with the same keys, and by the same kind of endpoint.
#[derive(PartialEq, Eq)]
struct Partition {
    domain: String,
    is_fips: bool,
    is_government: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) bucket: String,
    /// As in the URL, so percent-encoded. Empty for the bucket itself.
    pub(super) key: String,
}

impl Store {
    pub(super) fn new(endpoint: &str) -> Result<Self, String> {
        let url =
            endpoint.parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
        let url = url.ok_or_else(|| format!("the S3 endpoint {endpoint:?} is no http:// or https:// URL"))?;
        let aws = at_aws(&host(&url)).filter(|(bucket, _)| bucket.is_empty()).map(|(_, partition)| partition);
        Ok(Self { url, aws })
    }

    /// Whether the URL's server is the origin.
    pub(super) fn has(&self, url: &Uri) -> bool {
        self.bucket_in_host(url).is_some()
    }

    /// `None` for another server, and for a request about no bucket.
    pub(super) fn address(&self, url: &Uri) -> Option<Address> {
        let in_host = self.bucket_in_host(url)?;
        let path = url.path().strip_prefix(self.url.path().trim_end_matches('/'))?.strip_prefix('/')?;
        let (bucket, key) = match in_host.as_str() {
            "" => path.split_once('/').unwrap_or((path, "")),
            bucket => (bucket, path),
        };
        let is_name = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-._".contains(&byte);
        (!bucket.is_empty() && bucket.bytes().all(is_name))
            .then(|| Address { bucket: bucket.into(), key: key.into() })
    }

    /// The text is empty for the path style.
    fn bucket_in_host(&self, url: &Uri) -> Option<String> {
        if (url.scheme(), port(url)) != (self.url.scheme(), port(&self.url)) {
            return None;
        }
        let name = host(url);
        match &self.aws {
            Some(own) => {
                at_aws(&name).filter(|(_, partition)| partition == own).map(|(bucket, _)| bucket.into())
            }
            None => match name.strip_suffix(&host(&self.url))? {
                "" => Some(String::new()),
                bucket => bucket.strip_suffix('.').map(str::to_owned),
            },
        }
    }
}

/// Reads `[BUCKET.]s3[-fips][.dualstack][.REGION].amazonaws.SUFFIX`. Access points, websites and S3 Express have other names.
fn at_aws(host: &str) -> Option<(&str, Partition)> {
    let (labels, domain) = split_aws_host(host)?;
    let split = |labels| str::rsplit_once(labels, '.').unwrap_or(("", labels));
    let (mut before, mut last) = split(labels);
    let is_region = !last.starts_with("s3") && last.ends_with(|end: char| end.is_ascii_digit());
    let is_government = is_region && last.starts_with("us-gov-");
    if is_region {
        (before, last) = split(before);
    }
    if last == "dualstack" {
        (before, last) = split(before);
    }
    let partition = Partition { domain: domain.into(), is_fips: last == "s3-fips", is_government };
    matches!(last, "s3" | "s3-fips").then_some((before, partition))
}

pub(super) fn host(url: &Uri) -> String {
    url.host().unwrap_or_default().to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_origins_own_names_have_an_address() {
        const AWS: &str = "https://s3.eu-west-1.amazonaws.com";
        for (origin, url, expected) in [
            ("https://store", "https://store:443/data/a/b%20c", Some("data a/b%20c")),
            ("https://store", "https://Data.Store/a/b", Some("data a/b")),
            ("https://store", "https://store/data", Some("data ")),
            ("https://store/s3", "https://store/s3/data/a", Some("data a")),
            ("https://store/s3", "https://store/s3x/data/a", None),
            ("https://store", "https://store/", None),
            ("https://store", "https://store:9000/data/a", None),
            ("https://store", "http://store:443/data/a", None),
            ("https://store", "https://otherstore/data/a", None),
            ("https://store", "https://store/tenant:data/a", None),
            ("http://127.0.0.1:1", "http://127.0.0.1:2/data/a", None),
            (AWS, "https://s3.amazonaws.com/data/a", Some("data a")),
            (AWS, "https://my.s3.data.s3.us-east-2.amazonaws.com/a", Some("my.s3.data a")),
            (AWS, "https://data.s3.dualstack.us-east-2.amazonaws.com/a", Some("data a")),
            (AWS, "https://data.s3-fips.us-east-2.amazonaws.com/a", None),
            (AWS, "https://data.s3.us-gov-west-1.amazonaws.com/a", None),
            (AWS, "https://data.s3.cn-north-1.amazonaws.com.cn/a", None),
            (AWS, "https://data.s3.amazonaws.com.example.org/a", None),
            (AWS, "https://data-1.s3-accesspoint.us-east-2.amazonaws.com/a", None),
            (AWS, "https://data.s3-accelerate.amazonaws.com/a", None),
            (AWS, "https://data.s3.s3-website-us-east-1.amazonaws.com/a", None),
            (AWS, "https://d--x-s3.s3express-usw2-az1.us-west-2.amazonaws.com/a", None),
            (AWS, "https://sts.us-east-2.amazonaws.com/a/b", None),
        ] {
            let found = Store::new(origin).unwrap().address(&url.parse().unwrap());
            assert_eq!(
                found.map(|at| format!("{} {}", at.bucket, at.key)).as_deref(),
                expected,
                "{origin} {url}"
            );
        }
    }
}
