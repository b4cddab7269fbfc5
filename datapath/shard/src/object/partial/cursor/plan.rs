//! Decides what a miss downloads.
//!
//! | the reader | gets |
//! |---|---|
//! | is sequential, or asks for whole blocks or a long range | blocks, and read-ahead |
//! | misses in a block that [fragments](super::super::fragments) serve badly | its bytes from the origin, while the block arrives |
//! | asks a [crowded disk or budget](RangeRoom) for a small range | its bytes from the origin |
//! | any other | just its range, in fragments and the blocks between them |

use weir_disks::room::RangeRoom;
use weir_types::limits::CACHE_BLOCK_BYTES;
use weir_types::{block_count, is_fragment};

use super::super::REQUEST_BYTES_MAX;
use super::super::download::{self, Wanted};
use super::super::fragments::{Advice, OVERLAP_BYTES_MAX};
use super::Cursor;
use crate::object::flights::Joined;
use crate::object::place::Place;
use crate::object::room;

impl Cursor {
    /// Starts the downloads for a miss at `at`. Returns the block or fragment to wait for, with its place and its state, or
    /// `None` if these bytes pass the disks.
    pub(super) async fn download(&self, at: u64) -> Option<(u64, Place, Option<Joined>)> {
        let remote = &self.remote;
        // Adjacent ranges share a block. If they planned at the same time, one could claim a fragment of it and the other
        // all of it. Small ranges do not queue for that, because a block replaces their fragments anyway.
        let turn = match (OVERLAP_BYTES_MAX..REQUEST_BYTES_MAX).contains(&self.range.len) {
            true => Some(download::turn_to_claim(&remote.shard, &remote.place).await),
            false => None,
        };
        let (needed, more) = self.plan(at).await?;
        let place = needed.and_then(|number| remote.block(number)).inspect(room::note_reached);
        let joined = download::request(remote, turn, needed, more).await;
        Some((needed?, place?, joined))
    }

    /// The block or fragment to wait for, if any, and those to download with it. `None` if nothing is downloaded.
    async fn plan(&self, at: u64) -> Option<(Option<u64>, Wanted)> {
        let (remote, block, exact) = (&self.remote, at / CACHE_BLOCK_BYTES, self.exact(at));
        let is_kept = self.is_clients && remote.place.keeps_copies() && remote.unread.borrow().is_none();
        let (id, partials) = (remote.id().filter(|_| is_kept)?, &remote.shard.shared.partials);
        let known = remote.fragments()?;
        let advice = |number| known.advice(remote.bytes(number));
        // An evicted fragment must not make a miss download more than its own bytes.
        if !remote.cover(exact).is_empty() || advice(exact) == Advice::Block {
            remote.forget_evicted(at).await;
        }
        let in_blocks = async || {
            remote.forget_evicted(at).await;
            let is_behind = |tile: &u64| remote.bytes(*tile).start + remote.bytes(*tile).len <= at;
            let mut tiles = remote.tiles(block).into_iter().skip_while(is_behind);
            Some((Some(tiles.next()?), Wanted { exact: tiles.collect(), ahead: self.ahead(block, true)? }))
        };
        let alone = |number| Some((Some(number), Wanted::default()));
        let later = (block + 1..block_count(self.end())).map(|block| self.exact(block * CACHE_BLOCK_BYTES));
        if self.range.len >= REQUEST_BYTES_MAX || partials.is_marked(id, block) {
            return in_blocks().await;
        }
        if self.is_first || self.requested.get().is_some() {
            return alone(if advice(exact) == Advice::Arriving { block } else { exact });
        }
        if !is_fragment(exact) && !later.clone().any(is_fragment) {
            return in_blocks().await;
        }
        let is_sequential = partials.is_sequential(
            id,
            (self.range, at),
            remote.record.size,
            remote.place.reads_samples.get(),
        );
        let advised = advice(exact);
        match remote.cover(exact)[..] {
            [wider] if wider != exact => return alone(wider),
            [_] => {}
            // The block may have arrived since this reader missed it.
            _ if is_fragment(exact) && remote.has_file(block).await => return alone(block),
            _ if is_sequential => return in_blocks().await,
            _ if advised == Advice::Arriving && is_fragment(exact) => return alone(block),
            _ => match room::for_range(&remote.place, self.range).await {
                RangeRoom::None => return None,
                RangeRoom::Ample if advised == Advice::Block && is_fragment(exact) => {
                    return Some((None, Wanted { exact: vec![block], ahead: 0..0 }));
                }
                RangeRoom::Ample | RangeRoom::Exact => {}
            },
        }
        let mut missing = Vec::new();
        for number in later {
            if advice(number) != Advice::Arriving && !remote.has(number).await {
                missing.push(number);
            }
        }
        Some((Some(exact), Wanted { exact: self.requested.get_or_init(|| missing).clone(), ahead: 0..0 }))
    }
}
