//! Plans the files beside an object: its sidecar, and the file with its long tags.

use weir_types::{CustomMetaError, ObjectName};

use super::Committer;
use super::step::Step;
use crate::blocks::crc32c;
use crate::work::WorkFile;
use crate::{CommitId, Disk, DiskPath, Record, StoreError, TagsFile};

/// A work file, and the path that it gets in step 3.
pub(super) type Beside<F> = (WorkFile<F>, DiskPath);

impl<D: Disk> Committer<D> {
    /// Gives a work file a record that names its object. The sweep finds orphans by it.
    pub(super) async fn put_beside(
        &self,
        work: WorkFile<D::File>,
        (name, dir): (&ObjectName, &DiskPath),
        id: CommitId,
    ) -> Result<Beside<D::File>, StoreError> {
        let owner = Record { name: Some(name.clone()), commit: id, ..Record::default() };
        self.set_record(&work, &self.mountpath().encode(&owner)?).await?;
        Ok((work, dir.join(id.to_string())?))
    }

    /// Writes the tags of a new record to a work file, if the record has no room for them.
    pub(super) async fn put_tags_beside(
        &self,
        record: &mut Record,
        place: (&ObjectName, &DiskPath),
    ) -> Result<Option<Beside<D::File>>, StoreError> {
        record.tags_file = None;
        if !record.has_long_tags(self.mountpath().record_bytes_max()) {
            return Ok(None);
        }
        let (text, id) = (record.custom.tags().as_bytes(), self.mountpath().next_commit());
        let bytes = u16::try_from(text.len()).map_err(|_| CustomMetaError::LongTags { got: text.len() })?;
        let beside = self.put_beside(self.work_file_of(text).await?, place, id).await?;
        record.tags_file = Some(TagsFile { id, bytes, crc32c: crc32c(text) });
        Ok(Some(beside))
    }
}

impl<F> Step<F> {
    /// Notes the records before and after the change, whose files lie in `dir`. Call this after `durable` is set.
    pub(super) fn replaces(&mut self, dir: &DiskPath, old: Option<&Record>, new: Option<&Record>) {
        self.stale_beside = stale_beside(dir, old, new);
        // Otherwise a power loss could leave a record without its tags, which is an error and not an absent object.
        self.durable |= old.and_then(|old| old.tags_file) != new.and_then(|new| new.tags_file);
    }
}

/// The files in `dir` that the old record names, and the new one does not.
pub(super) fn stale_beside(dir: &DiskPath, old: Option<&Record>, new: Option<&Record>) -> Vec<DiskPath> {
    let is_stale = |id: &CommitId| new.is_none_or(|new| new.files_beside().all(|kept| kept != *id));
    let stale = old.into_iter().flat_map(Record::files_beside).filter(is_stale);
    stale.filter_map(|id| dir.join(id.to_string()).ok()).collect()
}
