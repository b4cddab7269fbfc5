//! A relay's place among the bounded number that a shard has in progress.
//!
//! Only the owner knows whether a request needs the origin. So when turns get scarce, the requests for remote objects
//! that are still unanswered move to a pool of their own, and a hanging origin leaves the turns to other requests.

use std::time::Duration;

use futures_util::future::{Either, select};
use weir_auth::{Grant, Share};
use weir_cluster::NodeId;
use weir_conn::{Conn, Scarce};
use weir_types::meter::Cause;

use crate::fail::Failure;
use crate::link::{Links, Turn};
use crate::shard::Shard;

/// How long a request waits for a turn. Slow requests give theirs up meanwhile.
const TURN_WAIT_MAX: Duration = Duration::from_millis(1500);
/// How long the body of a response keeps its turn.
const BODY_TURN_MAX: Duration = Duration::from_millis(100);
/// After this many looks, a slow request that finds no room in the pool must give way.
const LOOKS_MAX: u32 = 4;

pub(super) struct Slot<'s> {
    /// `None` in the pool of slow requests.
    turn: Option<Turn<'s>>,
    _share: Option<Share<'s>>,
    looks: u32,
}

impl<'s> Slot<'s> {
    pub(super) async fn take(shard: &'s Shard, to: &NodeId, grant: &Grant) -> Result<Self, Failure> {
        let take = || Self::take_now(&shard.links, to, grant);
        if let Ok(slot) = take() {
            return Ok(slot);
        }
        Box::pin(shard.wait_because(Cause::Limit, TURN_WAIT_MAX, |_| !shard.links.has_turn(to, grant))).await;
        take()
    }

    fn take_now(links: &'s Links, to: &NodeId, grant: &Grant) -> Result<Self, Failure> {
        Ok(Self { _share: links.share(to, grant)?, turn: Some(links.turn(to)?), looks: 0 })
    }

    /// Passes on the body of a response. A long one gives its place up: it needs little memory, and the number of clients is
    /// limited already.
    pub(super) async fn during<T>(self, client: &Conn, body: impl Future<Output = T> + Unpin) -> T {
        match select(body, client.handle.sleep(BODY_TURN_MAX)).await {
            Either::Left((passed, _)) => passed,
            Either::Right(((), body)) => {
                drop(self);
                client.gives_back(Scarce::Relays);
                body.await
            }
        }
    }

    /// Call this at each look while the request may be waiting for an origin. Returns whether it may go on waiting.
    pub(super) fn step_aside(&mut self, links: &'s Links, to: &NodeId, grant: &Grant) -> bool {
        self.looks += 1;
        if self.turn.is_none() || !links.is_crowded(to) {
            return true;
        }
        if let Some(share) = links.slow.take(grant.principal(), 1) {
            (self.turn, self._share) = (None, Some(share));
        }
        self.turn.is_none() || self.looks < LOOKS_MAX
    }
}

#[cfg(test)]
mod tests {
    use weir_conn::PeerConns;
    use weir_types::limits::{RELAYS_TO_ONE_MAX, SLOW_RELAYS_MAX};

    use super::*;

    #[test]
    fn a_long_body_gives_its_turn_up() {
        let reactor =
            weir_ring::Reactor::new(&weir_ring::ReactorConfig { buffers: 1, ..Default::default() }).unwrap();
        let (links, to) = (Links::new(PeerConns::default()), NodeId::new("node0001").unwrap());
        let (handle, grant) = (reactor.handle(), Grant::of_job("user", []));
        let client = Conn::new(
            handle.clone(),
            std::os::fd::OwnedFd::from(std::os::unix::net::UnixStream::pair().unwrap().0).into(),
        );
        let mut slots = Vec::from_iter(std::iter::from_fn(|| Slot::take_now(&links, &to, &grant).ok()));
        let body = std::pin::pin!(async {
            assert!(!links.has_turn(&to, &grant));
            handle.sleep(2 * BODY_TURN_MAX).await;
            handle.yield_now().await;
            links.has_turn(&to, &grant)
        });
        assert!(reactor.block_on(slots.pop().unwrap().during(&client, body)));
    }

    #[test]
    fn requests_that_wait_for_an_origin_leave_turns_and_are_bounded() {
        let (links, to) = (Links::new(PeerConns::default()), NodeId::new("node0001").unwrap());
        let grant = Grant::of_job("user", []);
        let hang = |_| {
            let mut slot = Slot::take_now(&links, &to, &grant).unwrap();
            (0..LOOKS_MAX).all(|_| slot.step_aside(&links, &to, &grant)).then_some(slot)
        };
        let waiting: Vec<_> = (0..2 * SLOW_RELAYS_MAX).filter_map(hang).collect();
        assert!((SLOW_RELAYS_MAX / 2..SLOW_RELAYS_MAX + RELAYS_TO_ONE_MAX / 2).contains(&waiting.len()));
    }
}
