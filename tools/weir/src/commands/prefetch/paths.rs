//! Finds the bucket and the key of a path within a directory that is an origin.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use weir_client::Client;
use weir_types::Bucket;

use crate::error::ToolError;
use crate::run::bucket_of;
use crate::uri::Uri;

pub(super) const UNKNOWN: &str = "is in no directory that is an origin: use a path below the source of `weir run --mount`, or dir://BUCKET";

/// The directories of a cluster. It is asked at the first path.
pub(super) struct Directories<'c> {
    client: &'c Client,
    buckets: OnceCell<Vec<Bucket>>,
    /// The paths of those that were found.
    roots: RefCell<BTreeMap<Bucket, PathBuf>>,
}

impl<'c> Directories<'c> {
    pub(super) fn of(client: &'c Client) -> Self {
        Self { client, buckets: OnceCell::new(), roots: RefCell::default() }
    }

    /// `None` if no origin with its default name has the path.
    pub(super) fn locate(&self, path: &Path) -> Option<Uri> {
        let buckets = self.buckets.get_or_init(|| self.client.directories().unwrap_or_default());
        let within = |path: &Path| {
            let (bucket, above) = path
                .ancestors()
                .map(|above| (bucket_of(above), above))
                .find(|(bucket, _)| buckets.contains(bucket))?;
            self.roots.borrow_mut().entry(bucket.clone()).or_insert_with(|| above.to_owned());
            Some(Uri { bucket, name: path.strip_prefix(above).ok()?.to_str()?.into() })
        };
        // An origin is named after its path without symbolic links.
        (!buckets.is_empty()).then(|| within(path).or_else(|| within(&path.canonicalize().ok()?)))?
    }

    /// Whether a key that [`Self::locate`] has found names a directory, as some lines of `find` do.
    pub(super) fn is_directory(&self, bucket: &Bucket, key: &str) -> bool {
        self.roots
            .borrow()
            .get(bucket)
            .is_some_and(|root| Path::new(&format!("{}/{key}", root.display())).is_dir())
    }

    /// Locates an argument, which may be a directory.
    pub(super) fn argument(&self, path: &Path, is_recursive: bool) -> Result<Uri, ToolError> {
        let mut uri =
            self.locate(path).ok_or_else(|| ToolError::Usage(format!("{} {UNKNOWN}", path.display())))?;
        match (path.is_dir(), uri.name.is_empty()) {
            (true, false) => uri.name.push('/'),
            (true, true) if !is_recursive => {
                return Err(ToolError::Usage(format!("{}: -r fetches the whole directory", path.display())));
            }
            _ => {}
        }
        Ok(uri)
    }
}
