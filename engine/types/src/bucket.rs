//! Bucket identity: provider, namespace and name, and their text forms.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use serde::{Deserialize, Serialize};

use crate::limits::BUCKET_NAME_BYTES_MAX;

/// The beginning of the ID of each sort.
pub const SORT_ID_PREFIX: &str = "srt-";
const SORTS_NAMESPACE: &str = "sys-dsort";

/// The system that holds the authoritative copy of a bucket's objects.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub enum Provider {
    /// This cluster, or another one when the namespace names it.
    #[default]
    Ais,
    /// Amazon S3 and every S3-compatible endpoint.
    Aws,
    /// Google Cloud Storage.
    Gcp,
    /// Azure Blob Storage.
    Azure,
    /// Oracle Cloud.
    Oci,
}

impl Provider {
    /// All providers but AIS.
    pub const CLOUDS: [Self; 4] = variants!([Self::Aws, Self::Gcp, Self::Azure, Self::Oci], Self::Ais);

    /// The normalized name, as it stands in query strings, unames and on disk.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ais => "ais",
            Self::Aws => "aws",
            Self::Gcp => "gcp",
            Self::Azure => "azure",
            Self::Oci => "oci",
        }
    }

    /// The URL scheme, as AIS prints it in messages.
    pub fn scheme(self) -> &'static str {
        match self {
            Self::Ais => "ais",
            Self::Aws => "s3",
            Self::Gcp => "gs",
            Self::Azure => "az",
            Self::Oci => "oc",
        }
    }

    /// Parses a normalized name or a URL scheme. The empty text means `ais`.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "" | "ais" => Some(Self::Ais),
            _ => Self::CLOUDS.into_iter().find(|cloud| cloud.as_str() == text || cloud.scheme() == text),
        }
    }
}

/// A namespace: another cluster's UUID (or alias), a tenant's name, or both. The global namespace has
/// neither.
#[derive(Clone, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Namespace {
    /// UUID or alias of another cluster; empty means this one.
    pub uuid: String,
    /// Name within that cluster; empty means global.
    pub name: String,
}

// Every request compares buckets several times. `memcmp` of empty strings is slow with AVX-512, because its masked
// load touches their dangling pointers. So the global namespace is compared without it.
impl Ord for Namespace {
    fn cmp(&self, other: &Self) -> Ordering {
        self.parts().cmp(&other.parts())
    }
}

impl PartialOrd for Namespace {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Namespace {
    fn eq(&self, other: &Self) -> bool {
        self.parts() == other.parts()
    }
}

impl Hash for Namespace {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.uuid, &self.name).hash(state);
    }
}

impl Namespace {
    /// UUID and name; `None` for the global namespace, which sorts first.
    fn parts(&self) -> Option<(&str, &str)> {
        (!self.is_global()).then_some((&self.uuid, &self.name))
    }

    /// Whether this is the global namespace of this cluster.
    pub fn is_global(&self) -> bool {
        self.uuid.is_empty() && self.name.is_empty()
    }

    /// Parses `@uuid#name`, `#name`, `@uuid`, `@#` or the empty text.
    /// Both parts may contain only `[A-Za-z0-9_-]`, so that they are safe in a path.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.strip_prefix('@').unwrap_or(text);
        let (uuid, name) = text.split_once('#').unwrap_or((text, ""));
        let plain = |s: &str| {
            s.len() <= BUCKET_NAME_BYTES_MAX
                && s.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
        };
        (plain(uuid) && plain(name)).then(|| Self { uuid: uuid.into(), name: name.into() })
    }
}

/// Bucket identity: provider, namespace and name.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Bucket {
    /// The system that holds the authoritative copy of the bucket's objects.
    pub provider: Provider,
    /// The namespace, usually the global one.
    pub namespace: Namespace,
    /// The name within provider and namespace.
    pub name: BucketName,
}

impl Bucket {
    /// A bucket of the global namespace.
    pub fn global(provider: Provider, name: BucketName) -> Self {
        Self { provider, namespace: Namespace::default(), name }
    }

    /// The names of buckets for a message. Of many, only the first ones are named.
    pub fn listed(buckets: &[Self]) -> String {
        const NAMED_MAX: usize = 20;
        let named = Vec::from_iter(buckets.iter().take(NAMED_MAX).map(ToString::to_string)).join(", ");
        match buckets.len().saturating_sub(NAMED_MAX) {
            0 => named,
            more => format!("{named} and {more} more buckets"),
        }
    }

    /// The bucket in which the sort with this ID keeps its runs.
    pub fn of_sort(id: BucketName) -> Self {
        let namespace = Namespace { uuid: String::new(), name: SORTS_NAMESPACE.into() };
        Self { provider: Provider::Ais, namespace, name: id }
    }

    /// Whether nodes keep pieces of other buckets' objects in it. The policies of those do not guard it, so no client
    /// may reach it.
    #[inline]
    pub fn is_internal(&self) -> bool {
        let is_of_sort = || {
            self.namespace.name == SORTS_NAMESPACE
                && !self.is_remote()
                && self.name.as_str().starts_with(SORT_ID_PREFIX)
        };
        !self.namespace.name.is_empty()
            && (self.slices_of().is_some() || self.holds_blocks() || self.holds_entries() || is_of_sort())
    }

    /// Whether both may be names for the same objects. Only clusters have namespaces, so other origins ignore them.
    pub fn may_be_same(&self, other: &Self) -> bool {
        let ignores_namespaces = self.origin_kind().is_some_and(|kind| kind != crate::OriginKind::Cluster);
        self.name == other.name
            && (self == other || ignores_namespaces && self.origin_kind() == other.origin_kind())
    }

    /// The name that placement hashes: `ais/@#/bucket/object` (AIS `cmn.Bck.MakeUname`).
    /// With an empty object name it is the bucket's own uname, which ends with a slash.
    pub fn uname(&self, object: &str) -> String {
        let ns = &self.namespace;
        format!("{}/@{}#{}/{}/{object}", self.provider.as_str(), ns.uuid, ns.name, self.name)
    }
}

/// The canonical form in messages: `ais://bucket`, `s3://bucket`, `ais://@uuid#ns/bucket`.
impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://", self.provider.scheme())?;
        if !self.namespace.uuid.is_empty() {
            write!(f, "@{}", self.namespace.uuid)?;
        }
        if !self.namespace.name.is_empty() {
            write!(f, "#{}", self.namespace.name)?;
        }
        if !self.namespace.is_global() {
            f.write_str("/")?;
        }
        f.write_str(self.name.as_str())
    }
}

/// A valid bucket name: 1 to 64 characters of `[A-Za-z0-9_.-]`, without `..`, not starting with a dot (AIS
/// `cmn.Bck.Validate`).
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BucketName(String);

/// The text is not a valid bucket name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "bucket name {got:?} is invalid: expected 1 to {BUCKET_NAME_BYTES_MAX} letters, digits, '-', '_' or '.', \
     without \"..\" and not starting with '.'"
)]
pub struct BucketNameError {
    /// The rejected text.
    pub got: String,
}

impl BucketName {
    /// Checks the text and makes it a name.
    pub fn new(text: impl Into<String>) -> Result<Self, BucketNameError> {
        let text = text.into();
        let plain = text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'));
        let sized = (1..=BUCKET_NAME_BYTES_MAX).contains(&text.len());
        if plain && sized && !text.contains("..") && !text.starts_with('.') {
            Ok(Self(text))
        } else {
            Err(BucketNameError { got: text })
        }
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
impl TryFrom<String> for BucketName {
    type Error = BucketNameError;
    fn try_from(text: String) -> Result<Self, BucketNameError> {
        Self::new(text)
    }
}
impl From<BucketName> for String {
    fn from(name: BucketName) -> Self {
        name.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_checked() {
        for good in ["a", "my-bucket", "A_b.c", &"x".repeat(64)] {
            assert_eq!(BucketName::new(good).unwrap().as_str(), good);
        }
        for bad in ["", ".", "..", ".sys", "a..b", "a/b", "*", " ", "$x", "~x", "é", "a\0b", &"x".repeat(65)]
        {
            assert!(BucketName::new(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn uname_and_display() {
        let b = Bucket::global(Provider::Aws, BucketName::new("b1").unwrap());
        assert_eq!(b.uname("dir/o"), "aws/@#/b1/dir/o");
        assert_eq!(b.uname(""), "aws/@#/b1/");
        assert_eq!(b.to_string(), "s3://b1");
        let ns = Namespace::parse("@u1#n").unwrap();
        let b = Bucket { provider: Provider::Ais, namespace: ns, name: BucketName::new("b").unwrap() };
        assert_eq!(b.uname("o"), "ais/@u1#n/b/o");
        assert_eq!(b.to_string(), "ais://@u1#n/b");
    }

    #[test]
    fn namespaces_cannot_leave_their_directory() {
        for bad in ["@../x", "#a/b", "@.", "#\0"] {
            assert_eq!(Namespace::parse(bad), None, "{bad:?}");
        }
        assert!(Namespace::parse("@#").unwrap().is_global());
    }
}
