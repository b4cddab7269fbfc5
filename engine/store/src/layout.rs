//! The directories and files of a mountpath. Pure functions: they turn a bucket and a name into paths.

use std::cell::RefCell;
use std::rc::Rc;

use sha2::{Digest as _, Sha256};
use weir_types::{Bucket, ObjectName, Provider};

use crate::{DiskPath, PathError};

/// Work files, extents, and directories that are being removed, of all buckets. It is on the same file system as the
/// objects, so that a rename suffices.
pub(crate) const WORK_DIR: &str = "%wk";
/// Directory of the mountpath's identity and journal.
pub(crate) const IDENTITY_DIR: &str = ".weir";
/// Objects under their plain names.
pub(crate) const OBJECT_DIR: &str = "%ob";
/// Objects with escaped names: no file can have the name, or another file blocks it.
pub(crate) const NAMED_DIR: &str = "%nm";
/// Files beside objects: sidecars with block checksums and part sizes, and long tags.
pub(crate) const BESIDE_DIR: &str = "%ck";
/// Multipart uploads in progress.
pub(crate) const UPLOAD_DIR: &str = "%mu";
/// The file in an upload's directory whose record describes the future object.
pub(crate) const UPLOAD_FILE: &str = "upload";

/// Buckets whose directories a thread remembers. A search through so few costs less than building the paths.
const RECENT_MAX: usize = 8;

thread_local! {
    /// The latest results of [`BucketDirs::of`], the newest first.
    static RECENT: RefCell<Vec<(Bucket, Rc<BucketDirs>)>> = const { RefCell::new(Vec::new()) };
}

/// The directories of one bucket.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct BucketDirs {
    pub(crate) bucket: DiskPath,
    pub(crate) objects: DiskPath,
    pub(crate) named: DiskPath,
    pub(crate) beside: DiskPath,
    pub(crate) uploads: DiskPath,
    /// The digest of the bucket's path, which the keys of its extents have.
    pub(crate) digest: u64,
}

impl BucketDirs {
    /// The directories of a bucket. Every open and every change needs them, so the thread remembers the latest ones.
    pub(crate) fn of(bucket: &Bucket) -> Result<Rc<Self>, PathError> {
        RECENT.with_borrow_mut(|recent| {
            if let Some((_, dirs)) = recent.iter().find(|(known, _)| known == bucket) {
                return Ok(dirs.clone());
            }
            let dirs = Rc::new(Self::new(bucket)?);
            recent.truncate(RECENT_MAX - 1);
            recent.insert(0, (bucket.clone(), dirs.clone()));
            Ok(dirs)
        })
    }

    fn new(bucket: &Bucket) -> Result<Self, PathError> {
        let mut dir = DiskPath::root().join(format!("@{}", bucket.provider.as_str()))?;
        if !bucket.namespace.uuid.is_empty() {
            dir = dir.join(format!("@{}", bucket.namespace.uuid))?;
        }
        if !bucket.namespace.name.is_empty() {
            dir = dir.join(format!("#{}", bucket.namespace.name))?;
        }
        let bucket = dir.join(bucket.name.as_str())?;
        Ok(Self {
            objects: bucket.join(OBJECT_DIR)?,
            named: bucket.join(NAMED_DIR)?,
            beside: bucket.join(BESIDE_DIR)?,
            uploads: bucket.join(UPLOAD_DIR)?,
            digest: xxhash_rust::xxh3::xxh3_64(bucket.to_string().as_bytes()),
            bucket,
        })
    }

    /// The plain path of an object. `None` if no file system can store that name.
    pub(crate) fn plain(&self, name: &ObjectName) -> Option<DiskPath> {
        self.objects.join_all(name.as_str()).ok()
    }

    /// The escaped path of an object: the hash of its name.
    pub(crate) fn escaped(&self, name: &ObjectName) -> Result<DiskPath, PathError> {
        let hash = hex::encode(Sha256::digest(name.as_str().as_bytes()));
        self.named.join(hash.split_at(2).0)?.join(hash)
    }
}

/// The directory of the files beside the object or upload with this path.
pub(crate) fn beside_dir_of(path: &DiskPath) -> Result<DiskPath, PathError> {
    let mut dir = DiskPath::root();
    for component in path.components() {
        if [OBJECT_DIR, NAMED_DIR].map(str::as_bytes).contains(&component) {
            return dir.join(BESIDE_DIR);
        }
        dir = dir.join(component)?;
    }
    Ok(dir.parent().unwrap_or_default())
}

/// The work directory.
pub(crate) fn work_dir() -> DiskPath {
    DiskPath::root().join(WORK_DIR).unwrap_or_default()
}

/// The provider whose directory has this name, for walks over all buckets.
pub(crate) fn provider_of_dir(name: &[u8]) -> Option<Provider> {
    let text = std::str::from_utf8(name.strip_prefix(b"@")?).ok()?;
    Provider::parse(text).filter(|p| p.as_str() == text)
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Namespace};

    use super::*;

    const HASH: &str = "5ec1f7e700f37c3d0b2981d04855fc34b94aaa15457b05ca571817442d228f81";

    fn dirs(ns: &str) -> Rc<BucketDirs> {
        let namespace = Namespace::parse(ns).unwrap();
        BucketDirs::of(&Bucket { provider: Provider::Aws, namespace, name: BucketName::new("b").unwrap() })
            .unwrap()
    }

    #[test]
    fn names_stand_as_sent_or_hashed() {
        let d = dirs("");
        let check = |name: &str, want: Option<&str>| {
            let plain = d.plain(&ObjectName::new(name).unwrap());
            assert_eq!(plain.map(|p| p.to_string()), want.map(str::to_owned), "{name:?}");
        };
        check("a", Some("@aws/b/%ob/a"));
        check("a b/ж/%2f\\..", Some("@aws/b/%ob/a b/ж/%2f\\.."));
        check("...", Some("@aws/b/%ob/..."));
        for bad in ["/", "/a", "a/", "a//b", ".", "..", "a/../b", "./a", &"x".repeat(256)] {
            check(bad, None);
        }
        let escaped = d.escaped(&ObjectName::new("..").unwrap()).unwrap().to_string();
        // The SHA-256 of "..", computed with sha256sum.
        assert_eq!(escaped, format!("@aws/b/%nm/{}/{HASH}", HASH.split_at(2).0));
    }

    #[test]
    fn namespaces_are_directories() {
        assert_eq!(dirs("@u#n").bucket.to_string(), "@aws/@u/#n/b");
        assert_eq!(dirs("#n").bucket.to_string(), "@aws/#n/b");
        assert_eq!(provider_of_dir(b"@aws"), Some(Provider::Aws));
        assert_eq!(provider_of_dir(b"@s3"), None);
        assert_eq!(provider_of_dir(b"lost+found"), None);
    }
}
