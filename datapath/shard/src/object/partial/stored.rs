//! Lists the blocks and fragments that the disks have of a version.

use std::time::Duration;

use weir_store::ListQuery;
use weir_types::limits::S3_PAGE_MAX;
use weir_types::{BlocksId, is_fragment};

use super::Remote;
use crate::fail::Failure;
use crate::object::place::Place;
use crate::shard::Shard;

/// How long a reader waits for the names of an object's fragments. Without them, it only downloads some bytes again.
const RECALL_MAX: Duration = Duration::from_secs(1);

/// Calls `each` with the number of each block and fragment of a version.
pub(crate) async fn each_number(
    shard: &Shard,
    place: &Place,
    id: BlocksId,
    mut each: impl FnMut(u64),
) -> Result<(), Failure> {
    for disk in &place.set().disks {
        let mut after = Some(String::new());
        while let Some(start_after) = after {
            let (blocks, prefix) = (place.bucket.blocks(), id.prefix(&place.name));
            let query = ListQuery { prefix, start_after, limit: S3_PAGE_MAX, ..ListQuery::default() };
            let page = shard
                .shared
                .walker
                .call(disk, move |volume| async move { volume.list(&blocks, &query).await });
            let page = page.await??;
            page.rows
                .iter()
                .filter_map(|row| BlocksId::of_name(row.name))
                .for_each(|(.., number)| each(number));
            after = page.next;
        }
    }
    Ok(())
}

impl Remote {
    /// Learns the fragments that were stored before this process followed the object. Returns whether it found any.
    pub(super) async fn recall(&self) -> bool {
        let partials = &self.shard.shared.partials;
        let Some((id, known)) = self.id().filter(|id| !partials.is_recalled(*id)).zip(self.fragments())
        else {
            return false;
        };
        let mut has_found = false;
        let listing = each_number(&self.shard, &self.place, id, |number| {
            if is_fragment(number) {
                known.add(number);
                has_found = true;
            }
        });
        drop(self.shard.handle.timeout(RECALL_MAX, listing).await);
        partials.set_recalled(id);
        has_found
    }
}
