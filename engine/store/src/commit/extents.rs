//! Carries out the changes of cached objects that are [extents](crate::extents).
//!
//! A name has a file or an extent, never both. The index of names has the rows of a bucket's extents under a number of their own,
//! its *group*. **Each extent that a restart can load has a row,** so that whatever goes by listings finds it:
//!
//! | step | call | dying here leaves |
//! |---|---|---|
//! | 1 | the old extent's tombstone synced | no extent, and a stale row |
//! | 2 | the new row logged, or the old one's removal | the same |
//! | 3 | the new extent written and indexed: **visible** | the new extent; after a power loss, none |
//! | 4 | within a second: the extent and the log synced, then its footer written and synced | the new extent |
//!
//! A [sweep](super::extents_upkeep) after each start removes the stale rows. If the rows are lost, the extents go too.

use std::sync::Arc;

use weir_types::{Bucket, ObjectName};

use super::Committer;
use super::step::{Action, Listed, Step};
use crate::extents::{Geometry, Keeper, Key, NewExtent, extent_bytes_max};
use crate::layout::BucketDirs;
use crate::list::facts;
use crate::sorted::{Changed, ChangedRow, Kind};
use crate::volume::Found;
use crate::writer::Body;
use crate::{Committed, Disk, Object, Outcome, Prepared, RECORD_BYTES_MAX, Record, StoreError};

/// An object with more bytes of attributes gets a file, because its tags may need one beside it.
const ATTRS_BYTES_MAX: usize = RECORD_BYTES_MAX / 2;

/// The part of a change that concerns the name's extent.
#[derive(Default)]
pub(super) struct ExtentChange {
    /// Whether the name may have an extent, which must go.
    pub(super) removes: bool,
    /// Whether step 1 is done.
    is_invalid: bool,
    /// Whether step 3 was tried.
    is_written: bool,
    new: Option<Box<Content>>,
}

impl ExtentChange {
    pub(super) fn is_some(&self) -> bool {
        self.removes || self.new.is_some()
    }
}

struct Content {
    facts: Vec<u8>,
    record: Vec<u8>,
    data: Arc<[u8]>,
}

impl<D: Disk> Committer<D> {
    /// Whether a new object should be an extent, if its name has no file.
    pub(super) fn wants_extent(
        &self,
        bucket: &Bucket,
        prepared: &Prepared<D::File>,
        attrs_bytes: usize,
    ) -> bool {
        let (Body::Memory(data), true) = (&prepared.body, bucket.holds_copies()) else { return false };
        let (geometry, is_large_enough) = self.geometry;
        let has_room = match self.mountpath().extents.get() {
            Some(extents) => extents.has_room(data.len()),
            None => data.len() <= geometry.extent_bytes_max(),
        };
        is_large_enough
            && has_room
            && data.len() <= extent_bytes_max(bucket)
            && prepared.beside.is_none()
            && !prepared.needs_file
            && attrs_bytes <= ATTRS_BYTES_MAX
            && self.mountpath().names.is_on()
    }

    /// Whether a name may have an extent, on the disk at least.
    pub(super) fn may_have_extent(&self, bucket: &Bucket, name: &ObjectName) -> bool {
        self.keeper.is_some()
            && bucket.holds_copies()
            && !self.mountpath().names.lacks_row(bucket, name, Kind::Extents)
    }

    /// Whether a name may have an extent, and its record if the index has one. Unless the caller must be `sure` of the record, an
    /// unreadable extent has none.
    pub(super) async fn find_extent(
        &self,
        (bucket, name): (&Bucket, &ObjectName),
        sure: bool,
    ) -> Result<(bool, Option<Record>), StoreError> {
        if !self.may_have_extent(bucket, name) {
            return Ok((false, None));
        }
        match self.parallel.open_extent(bucket, name, |_| false).await {
            Err(error) if sure => Err(error),
            found => Ok((true, found.ok().flatten().map(|object| Record::clone(object.record())))),
        }
    }

    /// The step that gives a name an extent with this record.
    pub(super) fn extent_step(
        &self,
        (bucket, name): (&Bucket, &ObjectName),
        (record, data): (Record, Arc<[u8]>),
        replaced_bytes: Option<u64>,
    ) -> Result<Step<D::File>, StoreError> {
        // A restart finds the extent only after a sync, so it needs no check after a power loss.
        let record = Arc::new(Record { boot: None, name: None, ..record });
        let mut step = Step::new(bucket.clone(), Some(name.clone()), Action::Extent);
        step.extent.new = Some(Box::new(Content {
            facts: facts(&record),
            record: self.mountpath().encode(&record)?,
            data,
        }));
        step.outcome = Some(Outcome::Committed(Committed { record, replaced_bytes }));
        Ok(step)
    }

    /// Plans the removal of a name without a file. `record` is that of its extent, if the index has one.
    pub(super) fn removal_of_extent(
        &self,
        (bucket, name): (Bucket, ObjectName),
        record: Option<Record>,
    ) -> Step<D::File> {
        let is_unknown = self.keeper.as_ref().is_some_and(Keeper::is_loading)
            || self.mountpath().segment_of(&bucket, &name).is_some();
        let mut step = Step::new(bucket.clone(), Some(name.clone()), Action::Extent);
        step.refusal = (record.is_none() && !is_unknown).then_some(StoreError::NotFound { bucket, name });
        (step.extent.removes, step.removal) = (true, true);
        step.outcome = Some(Outcome::Deleted(record.map(Arc::new)));
        step
    }

    /// The extent of a name, if it has one.
    pub(super) async fn open_extent(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
    ) -> Result<Option<Object<D>>, StoreError> {
        match self.may_have_extent(bucket, name) {
            true => self.parallel.open_extent(bucket, name, |_| false).await,
            false => Ok(None),
        }
    }

    /// Plans to store an extent's bytes again with this record: as an extent if that is allowed and fits, else as a file.
    pub(super) async fn plan_rewrite(
        &self,
        bucket: &Bucket,
        (old, mut record): (&Object<D>, Record),
        needs_file: bool,
    ) -> Result<Step<D::File>, StoreError> {
        let (name, data, size) = (old.name(), old.bytes().await?, Some(record.size));
        let mut step = if needs_file || record.has_long_tags(self.mountpath().record_bytes_max()) {
            let dirs = BucketDirs::of(bucket)?;
            let Found { located, blocked } = self.find_place(&dirs, bucket, name).await?;
            let (to, before) = self.destination(&dirs, name, located.as_ref(), blocked)?;
            (record.name, record.boot) =
                (to.is_within(&dirs.named).then(|| name.clone()), Some(self.mountpath().options().boot));
            let mut step = self
                .file_step((bucket, name), (Body::Memory(data), None), &mut record, &dirs.beside, to, before)
                .await?;
            step.replaces(&dirs.beside, None, Some(&record));
            let record = Arc::new(record);
            step.listed = Listed::Set(record.clone());
            step.outcome = Some(Outcome::Committed(Committed { record, replaced_bytes: size }));
            step
        } else {
            self.extent_step((bucket, name), (record, data), size)?
        };
        step.extent.removes = true;
        Ok(step)
    }

    /// Step 1, and the store and the groups that new extents need.
    pub(super) async fn prepare_extents(&mut self, steps: &mut [Step<D::File>]) {
        for step in steps.iter_mut().filter(|step| step.error.is_none() && step.extent.new.is_some()) {
            if self.mountpath().names.group_of(&step.name.0).is_none() {
                step.error = Box::pin(self.begin_group(&step.name.0)).await.err();
            }
        }
        let removes = |step: &Step<D::File>| step.error.is_none() && step.extent.removes;
        let keys = Vec::from_iter(steps.iter().filter(|step| removes(step)).filter_map(key_of));
        let Some(keeper) = self.keeper.as_mut().filter(|_| !keys.is_empty()) else { return };
        let done = keeper.invalidate(&keys).await;
        for step in steps.iter_mut().filter(|step| removes(step)) {
            step.extent.is_invalid = done.is_ok();
            self.note(step, done.clone());
        }
    }

    async fn begin_group(&mut self, bucket: &Bucket) -> Result<(), StoreError> {
        let opened = self.open_keeper().await;
        self.mountpath().written(opened)?;
        // Whatever looks for a disk's buckets goes by their directories.
        let objects = BucketDirs::of(bucket)?.objects.clone();
        let made = self.make_dirs_above(bucket, &objects).await;
        self.mountpath().written(made.map_err(StoreError::from))?;
        let mut dirs = super::dirs::ToSync::default();
        self.add_parents(&mut dirs, &objects);
        self.sync_dirs(dirs).await?;
        self.mountpath().names.add_group(bucket);
        self.publish_names().await;
        self.mountpath().refuse_poisoned()
    }

    pub(super) async fn open_keeper(&mut self) -> Result<(), StoreError> {
        if self.keeper.is_none() {
            let (mountpath, disk) = (self.mountpath().clone(), self.volume.disk.clone());
            let (epoch, index_bytes_max) =
                (mountpath.identity().epoch, mountpath.options().extent_index_bytes_max);
            let keeper =
                Keeper::open(disk, self.geometry.0, (epoch, mountpath.options().boot), index_bytes_max)
                    .await?;
            mountpath.extents.get_or_init(|| keeper.extents().clone());
            self.keeper = Some(keeper);
        }
        Ok(())
    }

    /// The row of a step for the log.
    pub(super) fn changed_extent_row(&self, step: &Step<D::File>) -> Option<Changed> {
        let (bucket, name) = (step.error.is_none() && step.extent.is_some()).then_some(&step.name)?;
        let row =
            step.extent.new.as_ref().map_or(ChangedRow::Removed, |new| ChangedRow::Facts(new.facts.clone()));
        Some((self.mountpath().names.key_of_extent(bucket, name.as_ref()?)?, row))
    }

    /// Step 3.
    pub(super) async fn append_extents(&mut self, steps: &mut [Step<D::File>]) {
        let is_new = |step: &Step<D::File>| step.error.is_none() && step.extent.new.is_some();
        let names = &self.volume.mountpath.names;
        for step in steps.iter_mut().filter(|step| is_new(step)) {
            self.refuse_if_poisoned(step);
            if names.group_of(&step.name.0).is_none() {
                step.error.get_or_insert(StoreError::Unavailable("the disk's index of names is lost"));
            }
        }
        let extents = Vec::from_iter(steps.iter().filter(|step| is_new(step)).filter_map(|step| {
            let (group, new) = (names.group_of(&step.name.0)?, step.extent.new.as_ref()?);
            Some(NewExtent { key: key_of(step)?, group, record: &new.record, data: &new.data })
        }));
        let Some(keeper) = self.keeper.as_mut().filter(|_| !extents.is_empty()) else { return };
        let done = keeper.append(&extents).await;
        for step in steps.iter_mut().filter(|step| is_new(step)) {
            step.extent.is_written = true;
            self.note(step, done.clone());
        }
    }

    /// Sets the row of a step's extent, and makes a removal visible. A file that replaces the extent has its own row by now.
    pub(super) fn conclude_extent(&self, step: &Step<D::File>) {
        let (ExtentChange { is_invalid, is_written, new, .. }, mountpath) = (&step.extent, self.mountpath());
        let ((bucket, Some(name)), true) = (&step.name, *is_invalid || *is_written) else { return };
        let Some((extents, key)) = mountpath.extents.get().zip(key_of(step)) else { return };
        let new = new.as_ref().filter(|_| *is_written);
        match new {
            Some(_) if step.error.is_none() => {}
            // The index may have the new extent, which has no durable tombstone. So its row must stay.
            Some(_) => extents.discard_key(&key),
            None => extents.forget(&key),
        }
        mountpath.names.set_extent(bucket, name, new.map(|new| new.facts.as_slice()));
    }
}

fn key_of<F>(step: &Step<F>) -> Option<Key<'_>> {
    Key::of(&step.name.0, step.name.1.as_ref()?).ok()
}

/// The sizes of a mountpath's segments, and whether it gets new extents.
pub(super) fn geometry_of<F>(mountpath: &crate::Mountpath<F>) -> (Geometry, bool) {
    Geometry::of_disk(mountpath.space().total(), mountpath.options().segment_bytes)
}
