//! Adopts an object that already exists elsewhere: on another mountpath of this node, or on another node.

use std::sync::Arc;

use weir_types::{Bucket, ObjectName};

use super::step::{Listed, Step};
use super::{Bug, Committer};
use crate::layout::BucketDirs;
use crate::volume::{Found, Located};
use crate::writer::Body;
use crate::{Access, Blocks, Committed, Disk, Durability, Outcome, Prepared, Record, StoreError};

impl<D: Disk> Committer<D> {
    /// Plans the steps of a PUT, but with the record that came with the object. The commit ID stays the same,
    /// so that other holders can recognise the same version. An object that is already here stays if it is as
    /// new or newer.
    pub(super) async fn plan_adopt(
        &self,
        bucket: Bucket,
        name: ObjectName,
        mut prepared: Prepared<D::File>,
        from: Record,
        damaged: bool,
    ) -> Result<Step<D::File>, StoreError> {
        let dirs = BucketDirs::of(&bucket)?;
        let Found { located, blocked } = self.volume.locate(&dirs, &name, Access::Buffered).await?;
        let (may_have_extent, extent) = self.find_extent((&bucket, &name), !damaged).await?;
        let present = self.present(&dirs, &name, located.as_ref(), !damaged).await?.or(extent);
        let stays = |p: &&Record| p.commit > from.commit || (p.commit == from.commit && !damaged);
        if let Some(present) = present.as_ref().filter(|p| stays(p) && !self.has_bug(Bug::AdoptOverNewer)) {
            return Err(StoreError::Precondition {
                what: "commit ID",
                name,
                got: present.commit.to_string(),
            });
        }
        let (to, before) = self.destination(&dirs, &name, located.as_ref(), blocked)?;
        prepared.durability = Durability::Durable;
        let mut record = Record {
            name: to.is_within(&dirs.named).then(|| name.clone()),
            blocks: match prepared.beside {
                // Name the sidecar after a new ID of this mountpath. Another target's ID may already name a
                // different file here.
                Some(_) => {
                    let file = self.mountpath().next_commit();
                    Blocks::Beside { block_bytes: prepared.block_bytes, file }
                }
                None => Blocks::Inline { block_bytes: prepared.block_bytes, sums: prepared.sums.clone() },
            },
            spans: prepared.spans.clone(),
            part_runs: prepared.part_runs.clone(),
            parts_beside: prepared.parts_beside,
            // The bytes are synced before the rename, even if the source was relaxed.
            boot: None,
            ..from
        };
        let mut step = match (&located, &prepared.body) {
            (None, Body::Memory(data)) if self.wants_extent(&bucket, &prepared, record.custom.bytes()) => {
                let mut step =
                    self.extent_step((&bucket, &name), (record, data.clone()), present.map(|p| p.size))?;
                step.extent.removes = may_have_extent;
                return Ok(step);
            }
            _ => {
                let content = (prepared.body, prepared.beside);
                self.file_step((&bucket, &name), content, &mut record, &dirs.beside, to, before).await?
            }
        };
        step.extent.removes = may_have_extent;
        let record = Arc::new(record);
        step.listed = Listed::Set(record.clone());
        step.durable = true;
        step.replaces(&dirs.beside, located.as_ref().and_then(Located::readable), Some(&record));
        step.outcome =
            Some(Outcome::Committed(Committed { record, replaced_bytes: present.map(|p| p.size) }));
        Ok(step)
    }
}
