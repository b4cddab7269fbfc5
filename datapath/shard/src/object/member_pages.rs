//! Keeps the pages that list the members of remote shards, so that a shard need not be cached to be listed.
//!
//! The name of a page contains the shard's version, so a page never becomes outdated. The caller checks that this version
//! is the current one. A page that is lost or damaged costs another download of its shard.

use std::rc::Rc;

use weir_store::{Record, StoreError};
use weir_types::Bucket;

use crate::object::flights::Claimed;
use crate::object::flights::Joined;
use crate::object::partial::{self, Pieces};
use crate::object::place::Place;
use crate::object::{cold, evict, flights, room};
use crate::shard::Shard;

/// The page of one version of a shard that begins at one member.
pub struct PageFile(Place);

impl PageFile {
    /// The page from member `first` on of the shard at `place`. `None` if the node caches nothing of that shard.
    pub fn of(shard: &Shard, place: &Place, version: u64, first: u64) -> Option<Self> {
        if !cold::may_fetch(place) || !place.keeps_copies() {
            return None;
        }
        let name = place.bucket.member_page_name(&place.name, version, first);
        Rc::new(place.clone()).block(shard, &Bucket::of_member_pages(), name).ok().map(Self)
    }

    /// The stored bytes, if there are any.
    pub async fn load(&self, shard: &Shard) -> Option<Vec<u8>> {
        let opened = partial::open_block(shard, &self.0).await?;
        room::note_extra_read(&self.0);
        let read = async {
            let (mut pieces, mut page) = (Pieces::of(&opened, opened.object.all()), Vec::new());
            while let Some(piece) = pieces.next().await? {
                page.extend_from_slice(piece.bytes());
            }
            Ok::<_, StoreError>(page)
        };
        match read.await {
            Ok(page) => return Some(page),
            Err(error) if error.is_damage() => evict::damaged(shard, &self.0, &error).await,
            Err(_) => {}
        }
        None
    }

    /// Stores the page of the shard that has this place and record, if there is room.
    pub async fn store(self, shard: &Shard, (object, record): (&Place, &Record), page: &[u8]) {
        // The conditions are those for the shard's blocks.
        if cold::blocks_id(object, record).is_none() || !cold::may_keep(object, &record.content) {
            return;
        }
        let (Self(place), size) = (self, page.len() as u64);
        let Ok(Joined::Leads(lead)) = flights::join(shard, &place).await else { return };
        let Some(reserved) = room::for_copy(&place, size).await else { return };
        let (file, mut rest) = (Claimed { number: 0, place, lead, reserved }, Some(page));
        if let Err(failure) = file.store(shard, size, async || Ok(rest.take())).await {
            tracing::debug!(bucket = %object.bucket, name = %object.name, "the members are not stored: {failure}");
        }
    }
}
