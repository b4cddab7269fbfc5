//! The kinds of origins, and how the name of a bucket tells its kind.
//!
//! AIS's clients fail on providers that they do not know. So web servers, Hugging Face, HDFS and directories appear to them as
//! attached clusters with fixed aliases: `hf://datasets` is `ais://@hf/datasets`.

#![deny(clippy::wildcard_enum_match_arm)]

use crate::limits::BUCKET_NAME_BYTES_MAX;
use crate::{Bucket, BucketName, Namespace, Provider};

/// The kind of system that has the objects of a remote bucket.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum OriginKind {
    /// The object store of a cloud. The provider is never [`Provider::Ais`].
    Cloud(Provider),
    /// An attached cluster of Weir or AIS.
    Cluster,
    /// A web server.
    Web,
    /// The Hugging Face hub.
    Hub,
    /// HDFS, by its HTTP interface.
    Hdfs,
    /// A directory of the node's host, usually on a file server.
    Directory,
}

impl OriginKind {
    /// The kinds whose buckets are in a namespace with a fixed alias, which is [`Self::as_str`].
    pub const ALIASED: [Self; 4] =
        variants!([Self::Web, Self::Hub, Self::Hdfs, Self::Directory], Self::Cloud(_) | Self::Cluster);

    /// The kind of the remote buckets with this provider and namespace.
    pub fn of(provider: Provider, namespace: &Namespace) -> Self {
        if provider != Provider::Ais {
            return Self::Cloud(provider);
        }
        Self::with_alias(&namespace.uuid).unwrap_or(Self::Cluster)
    }

    /// The kind with this fixed alias.
    pub fn with_alias(alias: &str) -> Option<Self> {
        Self::ALIASED.into_iter().find(|kind| kind.as_str() == alias)
    }

    /// The name in the configuration and in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cloud(provider) => provider.as_str(),
            Self::Cluster => "ais",
            Self::Web => "ht",
            Self::Hub => "hf",
            Self::Hdfs => "hdfs",
            Self::Directory => "dir",
        }
    }

    /// The provider of its buckets.
    pub fn provider(self) -> Provider {
        if let Self::Cloud(provider) = self { provider } else { Provider::Ais }
    }

    /// Whether a listing of all names answers every other listing. On the hub a prefix chooses a repository, and file systems
    /// have empty directories.
    pub fn has_flat_names(self) -> bool {
        match self {
            Self::Cloud(_) | Self::Cluster => true,
            Self::Web | Self::Hub | Self::Hdfs | Self::Directory => false,
        }
    }

    /// Whether this node speaks the S3 protocol with it. Only such origins get versions, locks and flexible checksums.
    pub fn speaks_s3(self) -> bool {
        matches!(self, Self::Cloud(Provider::Aws | Provider::Oci))
    }

    /// Whether Weir never writes to it.
    pub fn is_read_only(self) -> bool {
        match self {
            Self::Web | Self::Hub | Self::Hdfs | Self::Directory => true,
            Self::Cloud(_) | Self::Cluster => false,
        }
    }

    /// Whether several servers have the same buckets, so that one can replace another that fails.
    pub fn has_equal_servers(self) -> bool {
        match self {
            Self::Cluster | Self::Hdfs => true,
            Self::Cloud(_) | Self::Web | Self::Hub | Self::Directory => false,
        }
    }
}

impl From<Provider> for OriginKind {
    fn from(provider: Provider) -> Self {
        Self::of(provider, &Namespace::default())
    }
}

impl Bucket {
    /// The bucket `ais://@alias/name`.
    pub fn aliased(alias: &str, name: BucketName) -> Self {
        Self {
            provider: Provider::Ais,
            namespace: Namespace { uuid: alias.into(), name: String::new() },
            name,
        }
    }

    /// The bucket `dir://name`.
    pub fn of_directory(name: BucketName) -> Self {
        Self::aliased(OriginKind::Directory.as_str(), name)
    }

    /// Whether the authoritative copy of the bucket's objects is outside this cluster.
    pub fn is_remote(&self) -> bool {
        self.provider != Provider::Ais || !self.namespace.uuid.is_empty()
    }

    /// The kind of the bucket's origin. `None` for a bucket of this cluster.
    pub fn origin_kind(&self) -> Option<OriginKind> {
        self.is_remote().then(|| OriginKind::of(self.provider, &self.namespace))
    }

    /// Whether the bucket has an origin that speaks S3.
    pub fn has_s3_origin(&self) -> bool {
        self.origin_kind().is_some_and(OriginKind::speaks_s3)
    }

    /// Whether an origin can list the names with this prefix. Web servers have no listings, and the hub lists one
    /// repository (`OWNER/NAME`) at a time.
    pub fn is_listed_by_origin(&self, prefix: &str) -> bool {
        match self.origin_kind() {
            None | Some(OriginKind::Web) => false,
            Some(OriginKind::Hub) if self.is_guarded() => false,
            Some(OriginKind::Hub) => prefix.split('/').nth(1).is_some_and(|name| !name.is_empty()),
            Some(OriginKind::Cloud(_) | OriginKind::Cluster | OriginKind::Hdfs | OriginKind::Directory) => {
                true
            }
        }
    }
}

/// The bucket with the files of a web server: `example.com` for HTTPS on its usual port, otherwise
/// `SCHEME_HOST_PORT`. `None` if no bucket can have that name.
pub fn web_bucket(scheme: &str, authority: &str) -> Option<Bucket> {
    let (scheme, authority) = (scheme.to_ascii_lowercase(), authority.to_ascii_lowercase());
    let usual = [("https", "443"), ("http", "80")].into_iter().find(|(known, _)| *known == scheme)?.1;
    let (host, port) = authority.split_once(':').unwrap_or((&authority, usual));
    let name = match (scheme.as_str(), port.parse::<u16>().ok()?) {
        _ if host.is_empty() => return None,
        ("https", 443) if !host.contains('_') => host.to_owned(),
        (scheme, port) => format!("{scheme}_{host}_{port}"),
    };
    Some(Bucket::aliased(OriginKind::Web.as_str(), BucketName::new(name).ok()?))
}

/// The URL of a web bucket's server. This is the inverse of [`web_bucket`].
pub fn web_server(name: &BucketName) -> Option<String> {
    let (scheme, authority) = match name.as_str().split_once('_') {
        None => ("https", name.to_string()),
        Some((scheme, rest)) => (scheme, rest.rsplit_once('_').map(|(host, port)| format!("{host}:{port}"))?),
    };
    // Accept only the name that `web_bucket` gives this server. With a second name, its files would be cached twice.
    (web_bucket(scheme, &authority)?.name == *name).then(|| format!("{scheme}://{authority}"))
}

/// The default name for the bucket of a directory with this absolute path: `_lustre.imagenet` for `/lustre/imagenet`.
///
/// No bucket of S3 begins with an underscore. A path that would be ambiguous or too long ends with a hash instead.
pub fn directory_name(path: &[u8]) -> BucketName {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
    let parts = Vec::from_iter(path.split(|byte| *byte == b'/').filter(|part| !part.is_empty()));
    let name = if path.len() <= BUCKET_NAME_BYTES_MAX && parts.iter().copied().flatten().all(is_plain) {
        format!("_{}", String::from_utf8_lossy(&parts.join(&b'.')))
    } else {
        let last = parts.last().copied().unwrap_or_default().iter().copied().filter(is_plain).take(32);
        let hash = xxhash_rust::xxh3::xxh3_64(&parts.join(&b'/'));
        format!("_{}-{hash:016x}", String::from_iter(last.map(char::from)))
    };
    BucketName::new(name).expect("it is short, and has only plain characters")
}

/// The result of a job's wish that a target has a remote object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fetched {
    /// The target has downloaded this many bytes.
    Downloaded(u64),
    /// The target had the object.
    Cached,
    /// The origin has no such object.
    Missing,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_directory_has_one_name() {
        let name = |path: &str| directory_name(path.as_bytes()).to_string();
        assert_eq!([name("/lustre/image_net-1k/"), name("/")], ["_lustre.image_net-1k", "_"]);
        let long = "/a".repeat(40);
        let paths = ["/a/b", "/a.b", "/a b", "/ab", "/a/é", "/a/ü", &long, &long[2..]];
        assert_eq!(std::collections::BTreeSet::from_iter(paths.map(name)).len(), paths.len());
    }

    #[test]
    fn each_web_server_has_one_bucket() {
        for (scheme, authority, name, url) in [
            ("https", "Example.com", "example.com", "https://example.com"),
            ("HTTPS", "example.com:443", "example.com", "https://example.com"),
            ("http", "example.com", "http_example.com_80", "http://example.com:80"),
            ("https", "a_b:8443", "https_a_b_8443", "https://a_b:8443"),
            ("https", "http_a_80", "https_http_a_80_443", "https://http_a_80:443"),
        ] {
            let bucket = web_bucket(scheme, authority).unwrap();
            assert_eq!((bucket.name.as_str(), web_server(&bucket.name).as_deref()), (name, Some(url)));
        }
        for (scheme, authority) in
            [("ftp", "a"), ("http", ""), ("http", "u@a"), ("http", "a:x"), ("http", "[::1]")]
        {
            assert_eq!(web_bucket(scheme, authority), None, "{authority}");
        }
        for name in ["Example.com", "https_a_443", "http_a_080", "ftp_a_21", "a_b"] {
            assert_eq!(web_server(&BucketName::new(name).unwrap()), None, "{name}");
        }
    }
}
