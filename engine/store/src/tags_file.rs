//! The file with the tags of an object whose record has no room for them.
//!
//! The file holds the text of the tags, and the record holds its name, length and checksum. It lies beside the sidecars,
//! and the committer places and removes it like them. Every record that leaves this crate has its tags again.

use weir_types::limits::CUSTOM_META_BYTES_MAX;
use weir_types::reserved;

use crate::blocks::crc32c;
use crate::volume::{Located, Look, OPEN_TRIES};
use crate::{Access, CommitId, Disk, DiskError, DiskErrorKind, Record, RecordError, Volume, layout, object};

/// The reference from a record to the file with its tags.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TagsFile {
    /// The file's name: an ID of the mountpath that holds it.
    pub id: CommitId,
    /// The length of the text in bytes.
    pub bytes: u16,
    /// The checksum of the text.
    pub crc32c: u32,
}

impl Record {
    /// Whether the tags fit into no record of `bytes_max` bytes that earlier releases can read.
    pub fn has_long_tags(&self, bytes_max: usize) -> bool {
        debug_assert!(self.tags_file.is_none(), "the encoding must include the tags");
        !self.custom.tags().is_empty()
            && (self.custom.reserved_bytes() > CUSTOM_META_BYTES_MAX || self.encode().len() > bytes_max)
    }
}

impl<F> Located<F> {
    pub(crate) fn tags_file(&self) -> Option<TagsFile> {
        self.readable()?.tags_file
    }
}

impl<D: Disk> Volume<D> {
    /// Reads the tags of a located file into its record. If they are missing or damaged, the record counts as damaged:
    /// a policy may deny the object because of them.
    pub(crate) async fn with_tags(
        &self,
        mut located: Box<Located<D::File>>,
        access: Access,
    ) -> Result<Look<D::File>, DiskError> {
        for _ in 0..OPEN_TRIES {
            let Some(file) = located.tags_file() else { return Ok(Look::Here(located)) };
            if let (Some(text), Some(Ok(record))) =
                (self.read_tags(&located, file).await?, &mut located.record)
                && record.custom.set(reserved::TAGS, text).is_ok()
            {
                return Ok(Look::Here(located));
            }
            // A change removes the old file after the record has ceased to name it.
            match self.look_at(located.path.clone(), access).await? {
                Look::Here(now) if now.tags_file() == Some(file) => break,
                Look::Here(now) => located = now,
                gone => return Ok(gone),
            }
        }
        located.record = Some(Err(RecordError::Malformed { field: "file of the tags" }));
        Ok(Look::Here(located))
    }

    /// The text in the file; `None` if it is missing or damaged.
    async fn read_tags(&self, of: &Located<D::File>, file: TagsFile) -> Result<Option<String>, DiskError> {
        let Ok(path) = layout::beside_dir_of(&of.path).and_then(|dir| dir.join(file.id.to_string())) else {
            return Ok(None);
        };
        let opened = match self.disk.open(&path, Access::Buffered).await {
            Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let text = object::read_full(&self.disk, &opened, 0, file.bytes.into()).await?;
        Ok(String::from_utf8(text.to_vec()).ok().filter(|text| crc32c(text.as_bytes()) == file.crc32c))
    }
}
