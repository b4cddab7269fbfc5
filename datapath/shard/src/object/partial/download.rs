//! Downloads missing blocks. Each block has a flight of its own, so one download serves all its readers. Neighbouring
//! blocks share a request.

use std::ops::Range;
use std::rc::Rc;

use futures_util::future::join_all;
use weir_cluster::hrw;
use weir_disks::RingFile;
use weir_disks::room::Reserved;
use weir_replicas::NameGuard;
use weir_store::{Attrs, Expected, FlightError, FlightHead, Lead};
use weir_types::bytes_of_blocks;
use weir_types::limits::BLOCKS_OF_REQUEST_MAX;

use super::feed::Feed;
use super::{Remote, complete};
use crate::fail::Failure;
use crate::object::fill::{self, Joined};
use crate::object::flight_file::{self, flight_error};
use crate::object::place::Place;
use crate::object::room;
use crate::shard::Shard;

/// A block that this shard must download.
pub(crate) struct Claimed {
    pub(crate) number: u64,
    pub(crate) place: Place,
    pub(crate) lead: Lead<RingFile>,
    pub(crate) reserved: Reserved,
}

impl Claimed {
    /// Writes the block's `size` bytes as `next` returns them, and commits it.
    pub(crate) async fn store<B: AsRef<[u8]>>(
        self,
        shard: &Shard,
        size: u64,
        next: impl AsyncFnMut() -> Result<Option<B>, Failure>,
    ) -> Result<(), Failure> {
        let Self { place, lead, reserved, .. } = self;
        let written = async {
            let head = FlightHead { size: Some(size), attrs: Attrs::default() };
            let writer = flight_file::write(shard, (&place, &lead), head, &[], false, next).await?;
            Ok::<_, Failure>(writer.finish(&Expected { size: Some(size), checksums: Vec::new() }).await?)
        };
        match written.await {
            Ok(prepared) => {
                let (attrs, terms) = Default::default();
                if flight_file::commit(shard, (&place, lead), prepared, attrs, terms).await {
                    reserved.keep();
                }
                Ok(())
            }
            Err(failure) => {
                lead.fail(flight_error(&failure));
                Err(failure)
            }
        }
    }
}

/// One reader of an object claims blocks at a time. Otherwise neighbours would get different leaders, and a request each.
pub(crate) async fn turn_to_claim<'s>(shard: &'s Shard, object: &Place) -> NameGuard<'s> {
    shard.shared.walker.state().replicas.locks.lock(hrw::mix(object.digest().rotate_left(1))).await
}

/// Has those of these blocks downloaded that are neither on the disks nor arriving. `needed` is a block that the caller
/// waits for. It comes before `ahead`, and the result is its state, never [`Joined::Leads`].
pub(super) async fn request(remote: &Rc<Remote>, needed: Option<u64>, ahead: Range<u64>) -> Option<Joined> {
    let (mut claimed, joined) = claim(remote, needed, ahead).await;
    // Without the header, nobody would find the blocks. It is gone if the object was written, evicted or completed.
    if !claimed.is_empty()
        && remote.place.version().is_none()
        && remote.current().await.is_none_or(|now| now.object.record().partial().is_none())
    {
        return None;
    }
    claimed
        .iter()
        .filter(|block| needed != Some(block.number))
        .for_each(|block| room::note_ahead(&block.place));
    while let Some(first) = claimed.first().map(|block| block.number) {
        let is_next = |(block, number): &(&Claimed, u64)| block.number == *number;
        let neighbours = claimed.iter().zip(first..first + BLOCKS_OF_REQUEST_MAX).take_while(is_next).count();
        start(remote, claimed.drain(..neighbours).collect(), None);
    }
    joined
}

/// Keeps these blocks of an answer that has begun to arrive. If it keeps none, the object's reader gets the answer.
pub(super) async fn from_answer(remote: &Rc<Remote>, numbers: Range<u64>, feed: Feed) {
    match claim(remote, None, numbers).await.0 {
        claimed if claimed.is_empty() => *remote.unread.borrow_mut() = Some(feed),
        claimed => start(remote, claimed, Some(feed)),
    }
}

/// Takes the lead of each missing block for which there is room.
async fn claim(remote: &Remote, needed: Option<u64>, ahead: Range<u64>) -> (Vec<Claimed>, Option<Joined>) {
    let (shard, object) = (&remote.shard, &remote.place);
    let join = async |number| {
        let place = remote.block(number)?;
        Some((number, fill::join(shard, &place).await.ok()?, place))
    };
    // A bucket that is gone must get no new directory of blocks.
    if !shard.view().bucket(&object.bucket).is_ok_and(|info| info.bid == object.bid()) {
        return (Vec::new(), None);
    }
    let turn = turn_to_claim(shard, object).await;
    let answers = join_all(needed.into_iter().chain(ahead).map(join)).await;
    drop(turn);
    let (mut claimed, mut of_needed, mut has_room) = (Vec::new(), None, true);
    for (number, joined, place) in answers.into_iter().flatten() {
        let joined = match joined {
            Joined::Leads(lead) => {
                let bytes = bytes_of_blocks(number..number + 1, remote.record.size).len;
                let reserved = if has_room { room::for_copy(&place, bytes).await } else { None };
                has_room = reserved.is_some();
                let flight = lead.flight().clone();
                match reserved {
                    Some(reserved) => claimed.push(Claimed { number, place, lead, reserved }),
                    None => lead.fail(FlightError::NoSpace),
                }
                Joined::Follows(flight)
            }
            joined => joined,
        };
        if needed == Some(number) {
            of_needed = Some(joined);
        }
    }
    if let Some(id) = remote.id() {
        let unasked = claimed.iter().map(|block| block.number).filter(|number| needed != Some(*number));
        shard.shared.partials.mark(id, unasked);
    }
    (claimed, of_needed)
}

/// Starts the task that downloads these blocks. If there is no room for it, their readers go to the origin.
fn start(remote: &Rc<Remote>, blocks: Vec<Claimed>, feed: Option<Feed>) {
    if remote.shard.handle.spawn(remote.shard.subtask(download(remote.clone(), blocks, feed))).is_err() {
        tracing::warn!("too many tasks: a cold range is not cached");
    }
}

async fn download(remote: Rc<Remote>, blocks: Vec<Claimed>, feed: Option<Feed>) {
    let (Some(first), Some(last)) = (blocks.first(), blocks.last()) else { return };
    let mut feed = match feed {
        Some(feed) => Ok(feed),
        None => {
            let range = bytes_of_blocks(first.number..last.number + 1, remote.record.size);
            remote.ask(range).await.map_err(|failure| flight_error(&failure))
        }
    };
    for block in blocks {
        match &mut feed {
            Ok(open) => {
                if let Err(error) = store(&remote, block, open).await {
                    feed = Err(error);
                }
            }
            Err(error) => block.lead.fail(error.clone()),
        }
    }
    if feed.is_ok() {
        drop(feed);
        complete::if_all_there(&remote).await;
    }
}

/// Writes one block as its bytes arrive, and commits it.
async fn store(remote: &Remote, block: Claimed, feed: &mut Feed) -> Result<(), FlightError> {
    let bytes = bytes_of_blocks(block.number..block.number + 1, remote.record.size);
    let next = async || Ok(feed.next(bytes.start, bytes.start + bytes.len).await?);
    block.store(&remote.shard, bytes.len, next).await.map_err(|failure| {
        tracing::warn!(bucket = %remote.place.bucket, name = %remote.place.name, "cold range not cached: {failure}");
        flight_error(&failure)
    })
}
