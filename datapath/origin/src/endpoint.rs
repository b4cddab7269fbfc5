//! One endpoint with one credential: it turns a bucket and a key into the URL of a request, and knows the pace and the
//! region of each bucket.

mod address;
mod pace;
mod paces;
mod region;
mod site;

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use http::HeaderMap;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use weir_types::limits::BUCKETS_MAX;
use weir_types::{BucketName, Provider};

pub(crate) use address::Address;
pub(crate) use region::is_valid as is_valid_region;
pub(crate) use region::of_host as region_of_host;
pub(crate) use site::{Redirects, Site, canonical};

use crate::config::{Addressing, domain_of_region};
use crate::s3::RefusedChecksums;
use crate::verdict::{Retry, classify};
use crate::{Credentials, OriginConfig, OriginError};

/// Percent-encodes all bytes except those that SigV4 calls unreserved (S3 API reference, "Signature
/// calculations").
pub(crate) const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Like [`QUERY`], but for keys, which keep their slashes.
pub(crate) const PATH: &AsciiSet = &QUERY.remove(b'/');
/// The pause between two requests that [`Endpoint::may_probe`] allows.
const PROBE_PAUSE: Duration = Duration::from_secs(10);

/// A checked S3 endpoint.
#[derive(Debug)]
pub(crate) struct Endpoint {
    site: Site,
    pub(crate) region: String,
    path_style: bool,
    /// Names per page of a listing, if a bucket's properties say so.
    pub(crate) page: Option<usize>,
    pub(crate) refused_checksums: RefusedChecksums,
    /// Whether a weak ETag has turned out to say nothing about an object's encoding.
    pub(crate) has_weak_etags: AtomicBool,
    /// Whether the server takes the `If-Match` of a change only without quotes, as Ceph does (its issue 68183).
    pub(crate) needs_bare_etags: AtomicBool,
    pub(crate) list_order: crate::s3::KnownOrder,
    /// The region of each bucket that is outside of the endpoint's own region; at most [`BUCKETS_MAX`] entries.
    moved: Mutex<HashMap<BucketName, Arc<str>>>,
    /// When [`Self::may_probe`] last allowed a request.
    probed: Mutex<Option<Instant>>,
}

/// An endpoint is a site that speaks S3.
impl Deref for Endpoint {
    type Target = Site;

    fn deref(&self) -> &Site {
        &self.site
    }
}

/// The destination of one request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) scheme: &'static str,
    /// The authority, which is also the Host header.
    pub(crate) host: String,
    /// Encoded path, as it is sent and signed. Dot segments are part of the key, so they are not resolved.
    pub(crate) path: String,
    /// Encoded query in canonical order, without the question mark.
    pub(crate) query: String,
    /// The bucket's region, if it differs from the endpoint's.
    pub(crate) region: Option<Arc<str>>,
}

/// The [`Target::region`] of a request, as an extension of it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SignedFor(Option<Arc<str>>);

impl Target {
    /// Begins a request to this destination.
    pub(crate) fn request(&self, method: &http::Method) -> http::request::Builder {
        http::Request::builder().method(method).uri(self.url()).extension(SignedFor(self.region.clone()))
    }

    /// The whole URL.
    pub(crate) fn url(&self) -> String {
        let mark = if self.query.is_empty() { "" } else { "?" };
        format!("{}://{}{}{mark}{}", self.scheme, self.host, self.path, self.query)
    }
}

impl Endpoint {
    pub(crate) fn new(config: &OriginConfig) -> Result<Self, OriginError> {
        let named = region::of_host(host_of(&config.endpoint)).map(str::to_owned);
        let region = Some(config.region.clone()).filter(|region| !region.is_empty()).or(named);
        let settings = Addressing::of(&config.credentials, &config.environment);
        let region = region.or_else(|| settings.region.clone());
        let region = region.unwrap_or_else(|| "us-east-1".into());
        let url = match config.endpoint.trim_end_matches('/') {
            "" => format!("https://s3.{region}.{}", domain_of_region(&region)),
            url => url.to_owned(),
        };
        let bad = |got: String| Err(OriginError::Config { place: format!("endpoint {url}"), got });
        if !region::is_valid(&region) {
            return bad(format!("region {region:?}; expected letters, digits and hyphens"));
        }
        if !matches!(config.kind.provider(), Provider::Aws | Provider::Oci) {
            return bad(format!(
                "provider {}; expected s3, also for the S3 interfaces of other clouds",
                config.kind.as_str()
            ));
        }
        if config.requester_pays && config.credentials == Credentials::Anonymous {
            return bad("requester_pays without an access key; S3 must know whom to charge".into());
        }
        match (config.sse.as_str(), config.sse_kms_key_id.as_str()) {
            ("" | "AES256", "") => {}
            ("aws:kms" | "aws:kms:dsse", key) if key.bytes().all(|b| b.is_ascii_graphic()) => {}
            ("" | "AES256" | "aws:kms" | "aws:kms:dsse", key) => {
                return bad(format!(
                    "sse_kms_key_id {key:?}; expected the ID or ARN of a key, and sse = \"aws:kms\""
                ));
            }
            (other, _) => return bad(format!("sse {other:?}; expected AES256, aws:kms or aws:kms:dsse")),
        }
        let mut site = Site::new(config, &url)?;
        // The URL stays as configured, because buckets and other nodes know the origin by it.
        if settings.has_variant() && region::is_plain(&site.authority) {
            site.authority = settings.host(&region);
        }
        // As in botocore, a profile's addressing style does not apply to an IP address.
        let of_profile = settings.path_style.filter(|_| !is_address(&site.authority));
        let path_style = config.path_style.or(of_profile).unwrap_or(!region::is_aws(&site.authority));
        if !path_style && is_address(&site.authority) {
            return bad("path_style = false with an IP address; expected a host name, because the bucket's name is put before it".into());
        }
        Ok(Self {
            site,
            region,
            path_style,
            page: None,
            refused_checksums: RefusedChecksums::default(),
            has_weak_etags: AtomicBool::new(false),
            needs_bare_etags: AtomicBool::new(false),
            list_order: crate::s3::KnownOrder::default(),
            moved: Mutex::default(),
            probed: Mutex::default(),
        })
    }

    /// An endpoint made from a bucket's properties. If an endpoint in `others` has the same credential, the two share
    /// it.
    pub(crate) fn of_bucket<'a>(
        config: &OriginConfig,
        page: Option<usize>,
        mut others: impl Iterator<Item = &'a Arc<Self>>,
    ) -> Result<Self, OriginError> {
        let mut made = Self { page, ..Self::new(config)? };
        if let Some(same) = others.find(|other| other.renewal.is_of(&config.credentials, &config.environment))
        {
            made.site.renewal = same.renewal.clone();
        }
        Ok(made)
    }

    /// Learns from a refusal: the bucket's region, or that the credential has ended. Returns whether the same request
    /// may succeed now.
    pub(crate) async fn learn(
        &self,
        bucket: Option<&BucketName>,
        signed_for: &SignedFor,
        head: &HeaderMap,
        error: &OriginError,
    ) -> bool {
        let OriginError::Denied { status, code, .. } = error else { return false };
        let region = head.get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
        // Compare with the request's own region: another request may have learned the bucket's meanwhile.
        let region = region.filter(|region| *region != signed_for.0.as_deref().unwrap_or(&self.region));
        match (bucket, region) {
            (Some(bucket), Some(region)) if matches!(status, 301 | 307 | 400) && region::is_valid(region) => {
                self.note_region(bucket, region);
                true
            }
            _ if classify(*status, code).retry == Retry::Renewed => self.renewal.replace().await,
            _ => false,
        }
    }

    /// Remembers the region of a bucket.
    fn note_region(&self, bucket: &BucketName, region: &str) {
        let mut moved = self.moved.lock();
        if region == self.region {
            moved.remove(bucket);
            return;
        }
        if moved.len() >= BUCKETS_MAX {
            moved.clear();
        }
        moved.insert(bucket.clone(), region.into());
    }

    /// Whether the server decompresses objects of `Content-Encoding: gzip`, unless the request accepts that
    /// encoding (cloud.google.com/storage/docs/transcoding). The size of such an answer would be unknown, and
    /// ranges would be ignored.
    pub(crate) fn decompresses(&self) -> bool {
        let host = self.authority.split(':').next().unwrap_or_default();
        host.strip_suffix(".googleapis.com")
            .is_some_and(|rest| rest.split('.').any(|label| label == "storage"))
    }

    /// Whether a GET may look for the cause of a HEAD's 403. Credentials that may not list get 403 for each absent key,
    /// so most of these responses must not cost a second request.
    pub(crate) fn may_probe(&self) -> bool {
        let mut probed = self.probed.lock();
        let is_due = probed.is_none_or(|at| at.elapsed() >= PROBE_PAUSE);
        if is_due {
            *probed = Some(Instant::now());
        }
        is_due
    }

    /// The destination of a request for the service (`bucket` is `None`), for a bucket (`key` is empty), or
    /// for a key.
    pub(crate) fn target(&self, bucket: Option<&BucketName>, key: &str, query: &[(&str, &str)]) -> Target {
        let encoded = utf8_percent_encode(key, PATH);
        let region = bucket.and_then(|bucket| self.moved.lock().get(bucket).cloned());
        let authority = region.as_deref().map(|region| region::host_in(&self.authority, region));
        let authority = authority.as_ref().unwrap_or(&self.authority);
        let (host, path) = match bucket {
            None => (authority.clone(), format!("{}/", self.base)),
            Some(b) if !self.path_style && is_label(b.as_str()) => {
                (format!("{b}.{authority}"), format!("{}/{encoded}", self.base))
            }
            // Without a key, no slash follows the bucket: some servers would take it for an empty key.
            Some(b) if key.is_empty() => (authority.clone(), format!("{}/{b}", self.base)),
            Some(b) => (authority.clone(), format!("{}/{b}/{encoded}", self.base)),
        };
        let encode = |text| utf8_percent_encode(text, QUERY).to_string();
        let mut pairs: Vec<_> = query.iter().map(|(k, v)| (encode(k), encode(v))).collect();
        pairs.sort();
        let query = pairs.into_iter().map(|(k, v)| format!("{k}={v}")).collect::<Vec<_>>().join("&");
        Target { scheme: if self.tls { "https" } else { "http" }, host, path, query, region }
    }
}

/// The host of a URL, with its port.
fn host_of(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.split('/').next().unwrap_or_default()
}

/// Whether a URL is that of an AWS endpoint. An empty one stands for S3's own.
pub(crate) fn is_aws(url: &str) -> bool {
    let host = host_of(url);
    host.is_empty() || region::is_aws(host.split(':').next().unwrap_or_default())
}

/// The endpoint of the same service for another region.
pub(crate) fn url_in(url: &str, region: &str) -> String {
    let host = host_of(url);
    url.replacen(host, &region::host_in(host, region), 1)
}

/// Whether a URL has an IP address in place of a host name.
pub(crate) fn has_address(url: &str) -> bool {
    is_address(host_of(url))
}

fn is_address(authority: &str) -> bool {
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    authority.starts_with('[') || host.parse::<std::net::Ipv4Addr>().is_ok()
}

/// Whether a bucket's name can be part of the host name, as one DNS label. Host names ignore case, so
/// `MyBucket` would become another bucket. A name with dots does not match a wildcard certificate.
fn is_label(name: &str) -> bool {
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let bytes = name.as_bytes();
    (3..=63).contains(&bytes.len())
        && bytes.iter().all(|b| plain(*b) || *b == b'-')
        && [bytes.first(), bytes.last()].into_iter().flatten().all(|b| plain(*b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_come_from_the_configuration_or_the_host() {
        let check = |url: &str, region: &str, expected: &str| {
            let config = OriginConfig { region: region.into(), ..OriginConfig::s3(url) };
            assert_eq!(Endpoint::new(&config).unwrap().region, expected, "{url} {region}");
        };
        check("http://h", "", "us-east-1");
        check("https://s3.eu-west-2.amazonaws.com", "", "eu-west-2");
        check("https://s3.eu-west-2.amazonaws.com", "eu-west-3", "eu-west-3");
        assert_eq!(url_in("https://s3.amazonaws.com/x", "eu-west-2"), "https://s3.eu-west-2.amazonaws.com/x");
    }

    #[test]
    fn aws_settings_apply_where_the_configuration_is_silent() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let profiles = "[default]\nuse_fips_endpoint = true\ns3 =\n  addressing_style = virtual\n\
                        [profile p]\nregion = eusc-de-east-1\ns3 =\n  addressing_style = path\n";
        std::fs::write(file.path(), profiles).unwrap();
        let check = |credentials: Credentials, url: &str, path_style: Option<bool>, expected: &str| {
            let environment = [("AWS_CONFIG_FILE", file.path().to_str().unwrap())].into_iter().collect();
            let config = OriginConfig { credentials, environment, path_style, ..OriginConfig::s3(url) };
            let endpoint = Endpoint::new(&config).unwrap();
            assert_eq!(endpoint.target(Some(&BucketName::new("data").unwrap()), "k", &[]).url(), expected);
            assert!(url.is_empty() || endpoint.url == url, "{}", endpoint.url);
        };
        let (plain, dual) =
            ("https://s3.us-west-2.amazonaws.com", "https://s3.dualstack.us-west-2.amazonaws.com");
        check(Credentials::Chain, "http://h", None, "http://data.h/k");
        check(Credentials::Chain, "http://h", Some(true), "http://h/data/k");
        check(Credentials::Chain, "http://127.0.0.1:9", None, "http://127.0.0.1:9/data/k");
        check(Credentials::Chain, plain, None, "https://data.s3-fips.us-west-2.amazonaws.com/k");
        check(Credentials::Chain, dual, None, "https://data.s3.dualstack.us-west-2.amazonaws.com/k");
        check(Credentials::Profile("p".into()), "", None, "https://s3.eusc-de-east-1.amazonaws.eu/data/k");
        check(Credentials::key("id", "s"), "http://h", None, "http://h/data/k");
        check(Credentials::key("id", "s"), plain, None, "https://data.s3.us-west-2.amazonaws.com/k");
    }

    #[test]
    fn a_bucket_is_addressed_in_its_own_region() {
        let (moved, other) = (BucketName::new("moved").unwrap(), BucketName::new("other").unwrap());
        let endpoint = endpoint("https://s3.amazonaws.com");
        let error =
            |status| OriginError::Denied { place: "".into(), status, code: "".into(), got: "".into() };
        let learns = |status: u16, region: &str| {
            let mut head = HeaderMap::new();
            head.insert("x-amz-bucket-region", region.parse().unwrap());
            let signed_for = SignedFor(endpoint.target(Some(&moved), "k", &[]).region);
            futures_executor::block_on(endpoint.learn(Some(&moved), &signed_for, &head, &error(status)))
        };
        assert!(!learns(403, "eu-west-9") && !learns(301, "evil.example/"));
        assert!(learns(301, "eu-west-9") && !learns(301, "eu-west-9"));
        let target = endpoint.target(Some(&moved), "k", &[]);
        assert_eq!(
            (target.url().as_str(), target.region.as_deref()),
            ("https://moved.s3.eu-west-9.amazonaws.com/k", Some("eu-west-9"))
        );
        assert_eq!(endpoint.target(Some(&other), "k", &[]).url(), "https://other.s3.amazonaws.com/k");
        assert!(learns(400, "us-east-1") && endpoint.target(Some(&moved), "k", &[]).region.is_none());
    }

    fn endpoint(url: &str) -> Endpoint {
        Endpoint::new(&OriginConfig { credentials: Credentials::Anonymous, ..OriginConfig::s3(url) }).unwrap()
    }

    #[test]
    fn keys_are_encoded_and_kept() {
        let check = |url: &str, key: &str, expected: &str| {
            let b = BucketName::new("b01").unwrap();
            assert_eq!(endpoint(url).target(Some(&b), key, &[]).url(), expected);
        };
        check("http://h:1", "a/b", "http://h:1/b01/a/b");
        check("http://h:1/", "", "http://h:1/b01");
        check("http://h/base/", "k", "http://h/base/b01/k");
        check("http://h", "/x//y/../z/./", "http://h/b01//x//y/../z/./");
        check("http://h", "a b+c%d?e#f&g=é\u{1}", "http://h/b01/a%20b%2Bc%25d%3Fe%23f%26g%3D%C3%A9%01");
        check("https://s3.eu-west-1.amazonaws.com", "k~_-.", "https://b01.s3.eu-west-1.amazonaws.com/k~_-.");
        check("http://[::1]:9", "k", "http://[::1]:9/b01/k");
    }

    #[test]
    fn the_default_port_is_left_out_of_the_host() {
        let check = |url: &str, expected: &str| {
            let endpoint = endpoint(url);
            assert_eq!(endpoint.target(None, "", &[]).host, expected);
            assert_eq!(endpoint.url, canonical(url));
        };
        check("https://minio.lab:443", "minio.lab");
        check("http://10.0.0.5:80/", "10.0.0.5");
        check("http://[::1]:80", "[::1]");
        check("http://minio.lab:443", "minio.lab:443");
        check("https://minio.lab:80", "minio.lab:80");
        check("http://[::1]:9", "[::1]:9");
    }

    #[test]
    fn only_dns_labels_become_host_names() {
        let check = |path_style: Option<bool>, endpoint: &str, bucket: &str, expected: &str| {
            let config = OriginConfig { path_style, ..OriginConfig::s3(endpoint) };
            let bucket = BucketName::new(bucket).unwrap();
            let target = Endpoint::new(&config).unwrap().target(Some(&bucket), "k", &[]);
            assert_eq!(target.url(), expected);
        };
        let aws = "https://s3.eu-west-1.amazonaws.com";
        check(None, aws, "my-bucket", "https://my-bucket.s3.eu-west-1.amazonaws.com/k");
        check(Some(true), aws, "my-bucket", "https://s3.eu-west-1.amazonaws.com/my-bucket/k");
        for name in ["MyBucket", "my_bucket", "my.bucket", "ab", "-ab", "ab-", &"a".repeat(64)] {
            check(None, aws, name, &format!("https://s3.eu-west-1.amazonaws.com/{name}/k"));
        }
        check(None, "https://oss.example.com", "my-bucket", "https://oss.example.com/my-bucket/k");
        check(Some(false), "https://oss.example.com:443", "my-bucket", "https://my-bucket.oss.example.com/k");
        check(Some(false), "http://oss.lab:9000/x", "my-bucket", "http://my-bucket.oss.lab:9000/x/k");
    }

    #[test]
    fn queries_are_canonical() {
        let b = BucketName::new("b").unwrap();
        let target =
            endpoint("http://h").target(Some(&b), "", &[("prefix", "a/ b"), ("list-type", "2"), ("x", "")]);
        assert_eq!(target.query, "list-type=2&prefix=a%2F%20b&x=");
        assert_eq!(endpoint("http://h").target(None, "", &[]).url(), "http://h/");
    }

    #[test]
    fn bad_endpoints_are_refused() {
        for bad in [
            "ftp://h",
            "h:80",
            "http://",
            "http://u:p@h",
            "http://h/?x=1",
            "https://h#f",
            "http://h h",
            "http://h:99999",
            "http://h:0",
            "http://h:",
            "http://h:x",
        ] {
            assert!(Endpoint::new(&OriginConfig::s3(bad)).is_err(), "{bad}");
        }
        let strict = OriginConfig { http_allowed: false, ..OriginConfig::s3("http://h") };
        assert!(Endpoint::new(&strict).is_err());
        let region = OriginConfig { region: "a\r\nx: y".into(), ..OriginConfig::s3("http://h") };
        assert!(region.check().is_err());
        let host_style = |url: &str| OriginConfig { path_style: Some(false), ..OriginConfig::s3(url) };
        for address in ["http://10.0.0.5", "http://10.0.0.5:9000", "http://[::1]:9"] {
            assert!(host_style(address).check().unwrap_err().to_string().contains("host name"), "{address}");
        }
        let unpaid = OriginConfig {
            requester_pays: true,
            credentials: Credentials::Anonymous,
            ..OriginConfig::s3("http://h")
        };
        assert!(unpaid.check().unwrap_err().to_string().contains("access key"));
        for (sse, key) in [("kms", ""), ("", "k"), ("AES256", "k"), ("aws:kms", "k\n")] {
            let config =
                OriginConfig { sse: sse.into(), sse_kms_key_id: key.into(), ..OriginConfig::s3("http://h") };
            assert!(config.check().unwrap_err().to_string().contains("sse"), "{sse} {key}");
        }
        let other = OriginConfig { kind: Provider::Gcp.into(), ..OriginConfig::s3("http://h") };
        assert!(Endpoint::new(&other).is_err());
        let aws =
            Endpoint::new(&OriginConfig { region: "eu-west-2".into(), ..OriginConfig::s3("") }).unwrap();
        assert_eq!(aws.url, "https://s3.eu-west-2.amazonaws.com");
    }
}
