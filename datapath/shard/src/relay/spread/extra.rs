//! Sends a range of a hot object from this node's extra copy. Each missing block has a flight, so all readers on this
//! node share one transfer, and other keepers get its bytes as they arrive.

use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use weir_cluster::NodeId;
use weir_replicas::spread::{Feed, Part, Want};
use weir_store::FlightError;
use weir_types::limits::{BLOCKS_OF_REQUEST_MAX as STRIPE, STRIPES_AHEAD_MAX};
use weir_types::{Bucket, ByteRange, blocks_of_bytes, bytes_of_blocks};

use super::supply::{Arriving, Nodes};
use crate::fail::Failure;
use crate::object::flights::Claimed;
use crate::object::flights::Joined;
use crate::object::get::{self, Outgoing};
use crate::object::opened::Opened;
use crate::object::partial::{self};
use crate::object::place::Place;
use crate::object::{evict, flights, room};
use crate::shard::Shard;

/// One read of an extra copy.
pub(crate) struct Extra {
    pub(crate) shard: Rc<Shard>,
    /// The object, which another target owns.
    pub(crate) object: Rc<Place>,
    owner: NodeId,
    pub(crate) part: Part,
    pub(crate) bucket: Bucket,
}

impl Extra {
    pub(crate) fn new(shard: &Rc<Shard>, object: Place, owner: NodeId, part: Part) -> Rc<Self> {
        weir_types::meter::with(|meter| meter.facts.downloads_from_peers = true);
        let (shard, object) = (shard.clone(), Rc::new(object));
        Rc::new(Self { shard, object, owner, part, bucket: Bucket::of_extra_copies() })
    }

    /// Sends the range. After a failure, `out` tells how far it came.
    pub(crate) async fn send(self: &Rc<Self>, out: &mut Outgoing<'_>) -> Result<(), Failure> {
        let (range, numbers) = (self.part.range, blocks_of_bytes(self.part.range));
        if let Some((place, opened)) = Box::pin(self.open_joined()).await {
            return self.send_stored(out, &place, &opened, range).await;
        }
        // A reader looks ahead only while blocks are missing, because each look is a message to a committer.
        let (mut claimed_before, mut were_missing) = (0, false);
        for number in numbers.clone() {
            let (place, block) = (self.block(number)?, self.bytes(number..number + 1));
            let (start, end) =
                (range.start.max(block.start), (range.start + range.len).min(block.start + block.len));
            let wanted = ByteRange { start: start - block.start, len: end - start };
            let until = ((number / STRIPE + 1 + STRIPES_AHEAD_MAX) * STRIPE).min(numbers.end);
            let ahead = claimed_before.max(number + 1)..until;
            let mut found = partial::open_block(&self.shard, &place).await;
            if found.is_none() || were_missing && !ahead.is_empty() {
                let joined = self.claim(found.is_none().then_some(number).into_iter().chain(ahead)).await?;
                (claimed_before, were_missing) =
                    (until, joined.iter().any(|block| !matches!(block, Joined::Present)));
                if let (None, Some(Joined::Follows(flight))) = (&found, joined.first()) {
                    get::follow(out, &place, flight, block.len, wanted).await?;
                    continue;
                }
                if found.is_none() {
                    found = partial::open_block(&self.shard, &place).await;
                }
            }
            let opened = found.ok_or_else(|| place.absent())?;
            self.send_stored(out, &place, &opened, wanted).await?;
        }
        Ok(())
    }

    async fn send_stored(
        &self,
        out: &mut Outgoing<'_>,
        place: &Place,
        opened: &Opened,
        range: ByteRange,
    ) -> Result<(), Failure> {
        room::note_extra_read(place);
        let sent = get::body(&self.shard, out, opened, range).await;
        if let Err(Failure::Store(error)) = &sent {
            Box::pin(evict::damaged(&self.shard, place, error)).await;
        }
        sent
    }

    /// The bytes of these blocks, from other nodes.
    pub(super) fn feed(&self, numbers: Range<u64>) -> Feed<Arriving> {
        let part = Part { range: self.bytes(numbers), ..self.part };
        let asker = super::keeper(&self.object.view).map(|node| node.id.clone());
        Feed::new(Want { part, owner: self.owner.clone(), asker })
    }

    pub(crate) fn block(&self, number: u64) -> Result<Place, Failure> {
        Ok(self.object.block(&self.shard, &self.bucket, self.part.id.extra_name(number))?)
    }

    pub(crate) fn bytes(&self, numbers: Range<u64>) -> ByteRange {
        bytes_of_blocks(numbers, self.part.size)
    }

    /// Has those of these blocks fetched that are neither on the disks nor arriving. Returns the state of each, which is
    /// never [`Joined::Leads`].
    async fn claim(self: &Rc<Self>, numbers: impl Iterator<Item = u64>) -> Result<Vec<Joined>, Failure> {
        let join = async |number| {
            let place = self.block(number)?;
            Ok::<_, Failure>((number, flights::join(&self.shard, &place).await?, place))
        };
        let turn = partial::turn_to_claim(&self.shard, &self.object).await;
        let answers = join_all(numbers.map(join)).await;
        drop(turn);
        let (mut states, mut claimed) = (Vec::new(), Vec::new());
        for answer in answers {
            states.push(match answer? {
                (number, Joined::Leads(lead), place) => {
                    let flight = lead.flight().clone();
                    match room::for_extra(&place, self.bytes(number..number + 1).len).await {
                        Some(reserved) => claimed.push(Claimed { number, place, lead, reserved }),
                        None => lead.fail(FlightError::NoSpace),
                    }
                    Joined::Follows(flight)
                }
                (_, joined, _) => joined,
            });
        }
        while let Some(first) = claimed.first().map(|block| block.number) {
            let is_next = |(block, number): &(&Claimed, u64)| block.number == *number;
            let neighbours =
                claimed.iter().zip(first..(first / STRIPE + 1) * STRIPE).take_while(is_next).count();
            // Without room for the task its leads are dropped, and their readers get the bytes from the owner.
            let fetch = self.clone().fetch(claimed.drain(..neighbours).collect());
            let _ = self.shard.handle.spawn(self.shard.subtask(fetch));
        }
        Ok(states)
    }

    /// Fetches and stores neighbouring blocks of one stripe.
    async fn fetch(self: Rc<Self>, blocks: Vec<Claimed>) {
        let (Some(first), Some(last)) = (blocks.first(), blocks.last()) else { return };
        let mut feed = self.feed(first.number..last.number + 1);
        let nodes = Nodes { shard: &self.shard, object: &self.object };
        for block in blocks {
            let bytes = self.bytes(block.number..block.number + 1);
            let next = async || feed.next(&nodes, bytes.start + bytes.len).await;
            if let Err(failure) = block.store(&self.shard, bytes.len, next).await {
                // The other leads are dropped, which ends their flights.
                return tracing::debug!(name = %self.object.name, "cannot store a hot replica: {failure}");
            }
            self.shard.metrics.extra_stored.fetch_add(bytes.len, Ordering::Relaxed);
        }
    }
}
