//! Finds the bucket and the key of a path within a directory that is an origin.

use std::cell::OnceCell;
use std::path::Path;

use weir_client::Client;
use weir_types::Bucket;

use crate::error::ToolError;
use crate::run::bucket_of;
use crate::uri::Uri;

/// The directories of a cluster. It is asked at the first path.
pub(super) struct Directories<'c> {
    client: &'c Client,
    buckets: OnceCell<Vec<Bucket>>,
}

impl<'c> Directories<'c> {
    pub(super) fn of(client: &'c Client) -> Self {
        Self { client, buckets: OnceCell::new() }
    }

    /// `None` if no origin with its default name has the path.
    pub(super) fn locate(&self, path: &Path) -> Option<Uri> {
        let buckets = self.buckets.get_or_init(|| self.client.directories().unwrap_or_default());
        let within = |path: &Path| {
            let (bucket, above) = path
                .ancestors()
                .map(|above| (bucket_of(above), above))
                .find(|(bucket, _)| buckets.contains(bucket))?;
            Some(Uri { bucket, name: path.strip_prefix(above).ok()?.to_str()?.into() })
        };
        // An origin is named after its path without symbolic links.
        (!buckets.is_empty()).then(|| within(path).or_else(|| within(&path.canonicalize().ok()?)))?
    }

    /// The same for an argument, which may be a directory.
    pub(super) fn argument(&self, path: &Path, is_recursive: bool) -> Result<Uri, ToolError> {
        let unknown = "is in no directory that is an origin: name its directory with --mount or --prefetch of `weir run`, or use dir://BUCKET";
        let mut uri =
            self.locate(path).ok_or_else(|| ToolError::Usage(format!("{} {unknown}", path.display())))?;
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
