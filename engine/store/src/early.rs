//! Bytes that reach another target while their owner still receives the object (docs/decisions/0088-early-bytes.md).

use std::sync::Arc;

use weir_types::Scheme;

use crate::writer::Body;
use crate::{Disk, Durability, Prepared, StoreError, Volume};

/// A replica or a slice that another target holds in a work file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SentEarly {
    /// The ID of that target.
    pub target: String,
    /// The scheme and the number of the slice. `None` for the whole object.
    pub slice: Option<(Scheme, usize)>,
    /// The number under which the target holds the file.
    pub ticket: u64,
    /// The crc32c of the bytes that were sent.
    pub crc32c: u32,
}

impl<D: Disk> Volume<D> {
    /// Makes bytes that came early ready for a commit on this mountpath. Their work file may be on another one, and less
    /// durable, because the name of a slice was not known when it came.
    pub async fn take_early(
        &self,
        mut early: Prepared<D::File>,
        durability: Durability,
    ) -> Result<Prepared<D::File>, StoreError> {
        let written_as = std::mem::replace(&mut early.durability, durability);
        match &early.body {
            Body::File(work) if !Arc::ptr_eq(work.mountpath(), &self.mountpath) => {
                return self.copy_of(&self.disk, &early).await;
            }
            // The committer would sync the file too, but all other changes would wait for that.
            Body::File(work) if (written_as, durability) == (Durability::Relaxed, Durability::Durable) => {
                self.mountpath.written(self.disk.sync(work.file()).await.map_err(StoreError::from))?;
            }
            Body::File(_) | Body::Memory(_) => {}
        }
        Ok(early)
    }
}
