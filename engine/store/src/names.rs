//! Walks over all names of a bucket on one disk, in no particular order. Jobs that visit every object use it.
//!
//! A listing is sorted, so a bucket that is too large for an index must be read again for each page. This
//! walk reads each directory once, whatever the size of the bucket. It opens only objects with escaped names.

use weir_types::{Bucket, ObjectName};

use crate::layout::BucketDirs;
use crate::volume::Look;
use crate::{Access, Disk, DiskErrorKind, DiskPath, EntryKind, ListQuery, StoreError, Volume};

/// Names of extents that are read at a time.
const PAGE_NAMES: usize = 1024;

/// A walk over the names of a bucket. A name that exists during the whole walk comes at least once. A name
/// that is written or removed meanwhile may or may not come.
pub struct Names<D: Disk> {
    volume: Volume<D>,
    /// Acknowledged names that may still wait for write-back, and then a page of extents.
    without_files: Vec<ObjectName>,
    /// The bucket, and the name after which its extents are yet to come.
    extents: Option<(Bucket, String)>,
    /// The open directories, each inside the previous one: at most one for each component of a name.
    open: Vec<Level<D::Dir>>,
}

struct Level<R> {
    path: DiskPath,
    /// The start of all names in this directory. `None`: the names are escaped, and each record has the real
    /// one.
    prefix: Option<Vec<u8>>,
    reader: R,
}

impl<D: Disk> Volume<D> {
    /// Begins a walk over the names of a bucket.
    pub async fn names(&self, bucket: &Bucket) -> Result<Names<D>, StoreError> {
        // Read these names before the directories. Then a name whose write-back happens in between is found
        // here or in its directory.
        let without_files = self.mountpath.acknowledged().of_bucket(bucket);
        let without_files = without_files.into_iter().map(|(name, _)| name).collect();
        let extents = Some((bucket.clone(), String::new()));
        let mut names = Names { volume: self.clone(), without_files, extents, open: Vec::new() };
        let dirs = BucketDirs::of(bucket)?;
        names.enter(dirs.named.clone(), None).await?;
        names.enter(dirs.objects.clone(), Some(Vec::new())).await?;
        Ok(names)
    }
}

impl<D: Disk> Names<D> {
    /// The next name, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<ObjectName>, StoreError> {
        if self.without_files.is_empty()
            && let Some((bucket, start_after)) = self.extents.take()
        {
            let query = ListQuery { start_after, limit: PAGE_NAMES, ..ListQuery::default() };
            let page = self.volume.list_extents(&bucket, &query).await?;
            self.without_files.extend(page.rows.iter().filter_map(|row| row.object_name().ok()));
            self.extents = page.next.map(|next| (bucket, next));
        }
        if let Some(name) = self.without_files.pop() {
            return Ok(Some(name));
        }
        while let Some(level) = self.open.last_mut() {
            let Some(entry) = self.volume.disk.next_entry(&mut level.reader).await? else {
                self.open.pop();
                continue;
            };
            let path = level.path.join(&entry.name)?;
            let below = level.prefix.as_ref().map(|prefix| [prefix, entry.name.as_slice()].concat());
            match (entry.kind, below) {
                (EntryKind::Dir, below) => {
                    let prefix = below.map(|below| [below.as_slice(), b"/"].concat());
                    self.enter(path, prefix).await?;
                }
                (EntryKind::File, Some(name)) => {
                    let name = String::from_utf8(name).ok().and_then(|name| ObjectName::new(name).ok());
                    if name.is_some() {
                        return Ok(name);
                    }
                }
                (EntryKind::File, None) => {
                    if let Look::Here(located) = self.volume.locate_at(path, Access::Buffered).await?
                        && let Some(Ok(record)) = located.record
                        && record.name.is_some()
                    {
                        return Ok(record.name);
                    }
                }
                (EntryKind::Other, _) => {}
            }
        }
        Ok(None)
    }

    async fn enter(&mut self, path: DiskPath, prefix: Option<Vec<u8>>) -> Result<(), StoreError> {
        match self.volume.disk.open_dir(&path).await {
            Ok(reader) => self.open.push(Level { path, prefix, reader }),
            // The directory does not exist, or was removed meanwhile.
            Err(e) if matches!(e.kind, DiskErrorKind::NotFound | DiskErrorKind::NotDirectory) => {}
            Err(e) => return Err(e.into()),
        }
        Ok(())
    }
}
