//! Opens the index of names at startup ([`crate::sorted`]).

use std::collections::HashSet;

use futures_util::StreamExt as _;
use weir_types::Bucket;

use super::Committer;
use crate::journal::{Found, Key};
use crate::list::facts;
use crate::sorted::{self, Changed, ChangedRow, InJournal, Loaded, NO_OBJECT};
use crate::{Access, Disk, DiskErrorKind, StoreError, Volume};

/// Number of files that are opened in parallel at startup, for names in the journal.
const OPENS: usize = 32;

/// The names and buckets that the journal mentions at a start.
#[derive(Default)]
pub(super) struct Mentioned {
    /// Names that need a new row.
    names: HashSet<Key>,
    /// The buckets of all names.
    buckets: HashSet<Bucket>,
    removed: HashSet<Bucket>,
}

impl Mentioned {
    pub(super) fn by(entries: &[Found]) -> Self {
        let mut all = Self::default();
        for Found { bucket, name, .. } in entries {
            match name {
                Some(name) => {
                    all.names.insert((bucket.clone(), name.clone()));
                    if !all.buckets.contains(bucket) {
                        all.buckets.insert(bucket.clone());
                    }
                }
                None => drop(all.removed.insert(bucket.clone())),
            }
        }
        all
    }

    /// Excludes a name from those whose rows are read at startup. The name waits for write-back, which sets its row.
    pub(super) fn pass_over(&mut self, key: &Key) {
        self.names.remove(key);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buckets.is_empty() && self.removed.is_empty()
    }
}

impl<D: Disk> Committer<D> {
    /// Opens the index at startup. The rows of names in the journal are read again from their files. `ends_journal`
    /// means that the journal will be emptied, so the index must first hold all of the journal's names.
    pub(super) async fn open_names(
        &mut self,
        mentioned: Mentioned,
        ends_journal: bool,
    ) -> Result<(), StoreError> {
        let (disk, mountpath) = (self.volume.disk.clone(), self.mountpath().clone());
        let buckets = self.volume.buckets().await?;
        let in_journal = |bucket: &Bucket| match (
            mentioned.removed.contains(bucket),
            mentioned.buckets.contains(bucket),
        ) {
            (true, _) => InJournal::Removal,
            (false, true) => InJournal::Names,
            (false, false) => InJournal::Nothing,
        };
        let boot = mountpath.options().boot;
        let opened = async {
            let loaded = sorted::load(&disk, &mountpath.names, boot, &buckets, in_journal).await?;
            let Loaded { unknown, is_new } = &loaded;
            let volume = &Volume::new(disk.in_parallel(), mountpath.clone());
            let rows = mentioned
                .names
                .iter()
                .chain(unknown)
                .map(|key| async move { (key, row_on_disk(volume, key).await) });
            let mut rows = futures_util::stream::iter(rows).buffer_unordered(OPENS);
            let mut found = Vec::new();
            while let Some((key, facts)) = rows.next().await {
                found.push((key.clone(), facts?));
            }
            for ((bucket, name), facts) in &found {
                mountpath.names.set_facts(bucket, name, facts.as_deref());
            }
            if ends_journal && mountpath.names.changes() > 0 {
                sorted::flush(disk.clone(), mountpath.clone()).await?;
            } else if *is_new {
                sorted::publish(&disk, &mountpath.names, boot).await?;
            }
            // Only the names in `unknown` need a row in the log: the journal has all the others.
            found.retain(|(key, _)| !ends_journal && unknown.contains(key));
            Ok::<_, StoreError>(found)
        };
        match opened.await {
            Err(StoreError::NoSpace(_)) => {
                self.drop_names().await?;
                self.upkeep.lost = true;
            }
            found => self.log_found(found?).await,
        }
        buckets.iter().for_each(|bucket| mountpath.index.forget(bucket));
        Ok(())
    }

    /// Appends to the log the rows that had to be read from the files. Otherwise the next startup would trust the log's
    /// earlier rows for these names.
    async fn log_found(&mut self, found: Vec<(Key, Option<Vec<u8>>)>) {
        let row = |((bucket, name), facts): &(Key, Option<Vec<u8>>)| {
            let row = facts.clone().map_or(ChangedRow::Removed, ChangedRow::Facts);
            Some((self.mountpath().names.key_of(bucket, name)?, row))
        };
        let rows: Vec<Changed> = found.iter().filter_map(row).collect();
        self.log_rows(&rows).await;
        // Every startup checks the files of all rows in the log's last append, so keep that check short: end with an
        // append of one row.
        self.log_rows(rows.get(..1).unwrap_or_default()).await;
    }
}

/// The encoded listing metadata (facts) of a name, as a walk over the files would find it. `None`: there is no file.
pub(super) async fn row_on_disk<D: Disk>(
    volume: &Volume<D>,
    (bucket, name): &Key,
) -> Result<Option<Vec<u8>>, StoreError> {
    let dirs = crate::layout::BucketDirs::of(bucket)?;
    let located = match volume.locate(&dirs, name, Access::Buffered).await {
        Err(StoreError::Record { .. }) => return Ok(Some(NO_OBJECT.to_vec())),
        // The path is a symbolic link, or its permissions were changed. A read of the name reports the error.
        Err(StoreError::Disk(e)) if e.kind == DiskErrorKind::Refused => return Ok(Some(NO_OBJECT.to_vec())),
        found => found?.located,
    };
    Ok(located.map(|found| found.listed().map_or_else(|| NO_OBJECT.to_vec(), facts)))
}
