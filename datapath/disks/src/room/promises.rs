//! Admits a large body without evicting for its announced size, because the client may never send it.
//!
//! The evictor only estimates how much it could free. The body gets a promise of that space, so parallel writes do not count on
//! the same copies. Copies then give way step by step, as the bytes arrive.

use std::time::Instant;

use parking_lot::Mutex;
use weir_cluster::ClusterView;
use weir_replicas::Named;
use weir_ring::Handle;
use weir_store::Volume;
use weir_types::limits::FILL_WAIT_SECONDS_MAX;

use super::claims::{Claims, Sender};
use super::queue::{LOOK, Need};
use super::{Claim, Room, marks, space_now};
use crate::uring::RingDisk;

#[derive(Default)]
pub(super) struct Promises {
    claims: Claims,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_wanted: bool,
    /// When the last survey began, and the bytes that a write may evict.
    evictable: Option<(Instant, u64)>,
}

impl Promises {
    /// Whether a write has asked for an estimate since the last call.
    pub(super) fn take_wish(&self) -> bool {
        std::mem::take(&mut self.state.lock().is_wanted)
    }

    pub(super) fn note_estimate(&self, began: Instant, bytes: u64) {
        self.state.lock().evictable = Some((began, bytes));
    }

    /// The estimate, if its survey began after the write came. Otherwise asks for a new one.
    fn estimate(&self, came: Instant) -> Option<u64> {
        let mut state = self.state.lock();
        let young = state.evictable.filter(|(began, _)| *began >= came);
        state.is_wanted |= young.is_none();
        young.map(|(_, bytes)| bytes)
    }
}

impl Room {
    /// Promises room to a body that fits only once copies are evicted. `None` if it may not fit even then.
    pub async fn promise(
        &self,
        volume: &Volume<RingDisk>,
        view: &ClusterView,
        named: Named<'_>,
        bytes: u64,
    ) -> Option<Claim> {
        let (came, before) = (Instant::now(), self.promises.claims.counts());
        let evictable = loop {
            match self.promises.estimate(came) {
                Some(bytes) => break bytes,
                None if came.elapsed().as_secs() >= FILL_WAIT_SECONDS_MAX => return None,
                None => self.wake(),
            }
            Handle::current().sleep(LOOK).await;
        };
        let space = space_now(volume).await;
        let free = marks(&view.config.space, space.total()).limit(Need::Write).checked_sub(space.used)?;
        let room = (free + evictable).checked_sub(self.claims.counts().all())?;
        let promise = self.promises.claims.take(Sender::Client, bytes, room, before)?;
        self.note_write(named, bytes);
        Some(promise)
    }
}
