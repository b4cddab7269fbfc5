//! The new addresses of gateways that the map still shows at their old ones.
//!
//! Only a quorum can correct the map, and no quorum forms at the old addresses if most voters have moved. So a process
//! without a lease takes the addresses from the keepalives that reach it, first through the seeds.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::runtime;

/// How long an address is used after the keepalive that told it. An election and the change of the map take less.
const TTL: Duration = Duration::from_secs(60);

/// By the gateways' IDs. Only gateways on the map have an entry.
#[derive(Default)]
pub(crate) struct Moved(Mutex<BTreeMap<String, Move>>);

struct Move {
    from: String,
    to: String,
    noted: Instant,
}

impl Moved {
    /// Notes the endpoint that the map has for a gateway, and the one that it states.
    pub(crate) fn note(&self, id: &str, from: String, to: String) {
        let mut all = self.0.lock();
        all.retain(|other, one| other != id && runtime::since(one.noted) < TTL);
        if from != to {
            all.insert(id.to_owned(), Move { from, to, noted: runtime::now() });
        }
    }

    /// The endpoint that replaces `mapped` for a node.
    pub(super) fn endpoint(&self, id: &str, mapped: &str) -> Option<String> {
        let all = self.0.lock();
        all.get(id)
            .filter(|one| one.from == mapped && runtime::since(one.noted) < TTL)
            .map(|one| one.to.clone())
    }

    pub(super) fn forget(&self, id: &str) {
        self.0.lock().remove(id);
    }

    /// The endpoint and ID of a random gateway other than `id`. Sometimes `None`, so that the caller also asks elsewhere.
    pub(crate) fn other_than(&self, id: &str) -> Option<(String, String)> {
        let all = self.0.lock();
        let others = Vec::from_iter(all.iter().filter(|(other, _)| *other != id));
        others.first()?;
        let (id, one) =
            others.get(usize::from(u16::from_le_bytes(runtime::random())) % (others.len() + 1))?;
        Some((one.to.clone(), (*id).clone()))
    }
}
