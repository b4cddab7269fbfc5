//! Downloads missing blocks and fragments. Each has a flight of its own, so one download serves all its readers. Neighbours
//! share a request.

use std::ops::Range;
use std::rc::Rc;

use futures_util::future::join_all;
use weir_cluster::hrw;
use weir_replicas::NameGuard;
use weir_store::{Change, FlightError};
use weir_types::{ByteRange, is_fragment};

use super::asking::Report;
use super::{REQUEST_BYTES_MAX, Remote, complete};
use crate::object::feed::Feed;
use crate::object::flight_file::flight_error;
use crate::object::flights::Claimed;
use crate::object::flights::Joined;
use crate::object::place::Place;
use crate::object::{flights, room};
use crate::shard::Shard;

/// One reader of an object claims blocks at a time. Otherwise neighbours would get different leaders, and a request each.
pub(crate) async fn turn_to_claim<'s>(shard: &'s Shard, object: &Place) -> NameGuard<'s> {
    shard.shared.walker.state().replicas.locks.lock(hrw::mix(object.digest().rotate_left(1))).await
}

/// The blocks and fragments to download beside the one that a reader waits for.
#[derive(Default)]
pub(super) struct Wanted {
    /// Just these, in order.
    pub(super) exact: Vec<u64>,
    /// Then these blocks. A reader's arrival at each of them may begin further downloads.
    pub(super) ahead: Range<u64>,
}

/// Has those of these downloaded that are neither on the disks nor arriving. The caller waits for `needed`. It comes
/// before the others, and the result is its state, never [`Joined::Leads`]. A caller that has the turn passes it on.
pub(super) async fn request(
    remote: &Rc<Remote>,
    turn: Option<NameGuard<'_>>,
    needed: Option<u64>,
    more: Wanted,
) -> Option<Joined> {
    let (mut claimed, joined) = claim(remote, turn, needed, more).await;
    // Without the header, nobody would find the blocks. It is gone if the object was written, evicted or made a file.
    if !claimed.is_empty()
        && remote.place.version().is_none()
        && remote.current().await.is_none_or(|now| now.object.record().partial().is_none())
    {
        claimed.iter().for_each(|block| forget(remote, block.number));
        return None;
    }
    claimed
        .iter()
        .filter(|block| needed != Some(block.number))
        .for_each(|block| room::note_ahead(&block.place));
    while let Some(first) = claimed.first().map(|block| remote.bytes(block.number).start) {
        let ends = claimed.iter().map(|block| remote.bytes(block.number)).scan(first, |at, bytes| {
            (bytes.start == std::mem::replace(at, bytes.start + bytes.len)).then_some(*at)
        });
        let neighbours = ends.take_while(|end| end - first <= REQUEST_BYTES_MAX).count();
        start(remote, claimed.drain(..neighbours).collect(), None);
    }
    joined
}

/// Keeps these parts of an answer that has begun to arrive. If it keeps none, the object's reader gets the answer.
pub(super) async fn from_answer(remote: &Rc<Remote>, wanted: Wanted, feed: Feed) {
    match claim(remote, None, None, wanted).await.0 {
        claimed if claimed.is_empty() => *remote.unread.borrow_mut() = Some(feed),
        claimed => start(remote, claimed, Some(feed)),
    }
}

fn forget(remote: &Remote, number: u64) {
    remote.fragments().into_iter().for_each(|known| known.remove(number));
}

/// Takes the lead of each missing block or fragment for which there is room.
async fn claim<'r>(
    remote: &'r Remote,
    mut turn: Option<NameGuard<'r>>,
    needed: Option<u64>,
    more: Wanted,
) -> (Vec<Claimed>, Option<Joined>) {
    let (shard, object) = (&remote.shard, &remote.place);
    let Wanted { exact, ahead } = more;
    let join = async |number| {
        let place = remote.block(number)?;
        Some((number, flights::join(shard, &place).await.ok()?, place))
    };
    // A bucket that is gone must get no new directory of blocks.
    if !shard.view().bucket(&object.bucket).is_ok_and(|info| info.bid == object.bid()) {
        return (Vec::new(), None);
    }
    if turn.is_none() && (needed.iter().len() + exact.len() > 1 || !ahead.is_empty()) {
        turn = Some(turn_to_claim(shard, object).await);
    }
    let numbers = needed.into_iter().chain(exact).chain(ahead.clone().flat_map(|block| remote.tiles(block)));
    let answers = Vec::from_iter(join_all(numbers.map(join)).await.into_iter().flatten());
    // The next reader plans with these downloads in view, so they are noted before the wait for room.
    if let Some(known) = remote.fragments() {
        let led = answers.iter().filter(|(_, joined, _)| matches!(joined, Joined::Leads(_)));
        led.for_each(|(number, ..)| known.expect(*number));
    }
    drop(turn);
    let (mut claimed, mut of_needed, mut has_room) = (Vec::new(), None, true);
    for (number, joined, place) in answers {
        let joined = match joined {
            Joined::Leads(lead) => {
                let bytes = remote.bytes(number).len;
                let reserved = if has_room { room::for_download(&place, bytes, false).await } else { None };
                has_room = reserved.is_some();
                let flight = lead.flight().clone();
                match reserved {
                    Some(reserved) => claimed.push(Claimed { number, place, lead, reserved }),
                    None => {
                        forget(remote, number);
                        lead.fail(FlightError::NoSpace);
                    }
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
        let numbers = claimed.iter().map(|block| block.number);
        shard.shared.partials.mark(id, numbers.filter(|number| ahead.contains(number)));
    }
    (claimed, of_needed)
}

/// Starts the task that downloads these blocks. If there is no room for it, their readers go to the origin.
fn start(remote: &Rc<Remote>, blocks: Vec<Claimed>, feed: Option<Feed>) {
    let first = blocks.first().filter(|_| feed.is_none());
    let report = first.and_then(|block| remote.asking.note(remote.bytes(block.number).start));
    if remote
        .shard
        .handle
        .spawn(remote.shard.subtask(download(remote.clone(), blocks, feed, report)))
        .is_err()
    {
        tracing::warn!("too many tasks: a cold range is not cached");
    }
}

async fn download(remote: Rc<Remote>, mut blocks: Vec<Claimed>, feed: Option<Feed>, report: Option<Report>) {
    // The bytes of each block wait for the commit of the one before.
    blocks.last_mut().into_iter().for_each(|last| last.lead.may_wait = true);
    let (Some(first), Some(last)) = (blocks.first(), blocks.last()) else { return };
    let mut feed = match feed {
        Some(feed) => Ok(feed),
        None => {
            let (start, last) = (remote.bytes(first.number).start, remote.bytes(last.number));
            let range = ByteRange { start, len: last.start + last.len - start };
            remote.ask(range).await.map_err(|failure| flight_error(&failure))
        }
    };
    // Sending fails if the reader has left.
    report.into_iter().for_each(|report| drop(report.send(feed.as_ref().map(drop).map_err(Clone::clone))));
    let mut replaced = Vec::new();
    for block in blocks {
        let number = block.number;
        match &mut feed {
            Ok(open) => {
                if let Err(error) = store(&remote, block, open).await {
                    feed = Err(error);
                }
            }
            Err(error) => block.lead.fail(error.clone()),
        }
        match remote.fragments() {
            _ if feed.is_err() => forget(&remote, number),
            Some(known) if !is_fragment(number) => replaced.extend(known.replace(number)),
            Some(known) if !known.arrived(number) => replaced.push(number),
            _ => {}
        }
    }
    let is_complete = feed.is_ok();
    drop(feed);
    for place in replaced.into_iter().filter_map(|number| remote.block(number)) {
        // A fragment that stays becomes idle, and the evictor takes it.
        let (bucket, name) = (place.bucket.clone(), place.name.clone());
        drop(place.change(&remote.shard, Change::Evict { bucket, name }).await);
    }
    if is_complete {
        complete::if_all_there(&remote).await;
    }
}

/// Writes one block as its bytes arrive, and commits it.
async fn store(remote: &Remote, block: Claimed, feed: &mut Feed) -> Result<(), FlightError> {
    let bytes = remote.bytes(block.number);
    let next = async || Ok(feed.next(bytes.start, bytes.start + bytes.len).await?);
    block.store(&remote.shard, bytes.len, next).await.map_err(|failure| {
        tracing::warn!(bucket = %remote.place.bucket, name = %remote.place.name, "cold range not cached: {failure}");
        flight_error(&failure)
    })
}
