//! The keys that stand-ins have read from their origins, until their owners have been told.
//!
//! A stand-in may show a newer version than the owner has cached. So the owner revalidates a reported key.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use weir_cluster::NodeId;
use weir_cluster::failover::ALL_KEYS;

/// Unreported keys of one owner. Beyond them, the owner revalidates all its keys.
const KEYS_MAX: usize = 8192;
/// Keys in one probe. They take a quarter of the largest head.
const KEYS_OF_PROBE_MAX: usize = 480;

/// The reads of each owner's keys have rising numbers.
#[derive(Default)]
pub(crate) struct Bypasses {
    owners: Mutex<BTreeMap<NodeId, Reads>>,
    /// Spares healthy requests the lock.
    has_unreported: AtomicBool,
}

#[derive(Default)]
struct Reads {
    /// The last read of each digest.
    unreported: BTreeMap<u64, u64>,
    last: u64,
    reported: u64,
    /// Whether the last report found the owner dead or silent.
    is_silent: bool,
}

impl Bypasses {
    pub(crate) fn note(&self, owner: &NodeId, digest: u64) {
        let mut owners = self.owners.lock();
        let Reads { unreported, last, .. } = owners.entry(owner.clone()).or_default();
        *last += 1;
        unreported.insert(digest, *last);
        if unreported.len() > KEYS_MAX {
            *unreported = [(ALL_KEYS, *last)].into();
        }
        self.has_unreported.store(true, Ordering::Release);
    }

    #[inline]
    pub(crate) fn has_unreported(&self) -> bool {
        self.has_unreported.load(Ordering::Acquire)
    }

    /// The number of the key's last read, unless the owner knows of it.
    pub(crate) fn unreported(&self, owner: &NodeId, digest: u64) -> Option<u64> {
        let owners = self.owners.lock();
        let unreported = &owners.get(owner)?.unreported;
        unreported.get(&digest).max(unreported.get(&ALL_KEYS)).copied()
    }

    /// Whether the owner may still serve an older version than this read has found.
    pub(crate) fn is_pending(&self, owner: &NodeId, read: u64) -> bool {
        self.owners.lock().get(owner).is_some_and(|reads| reads.reported < read && !reads.is_silent)
    }

    /// Notes that a report has found the owner dead or silent. Its keys stay, for its return.
    pub(crate) fn note_silence(&self, owner: &NodeId, last: u64) {
        if let Some(reads) = self.owners.lock().get_mut(owner) {
            // A probe may have delivered the same report.
            reads.is_silent = reads.reported < last;
        }
    }

    /// The owners that need a report. Forgets those that have left the cluster.
    pub(crate) fn due(&self, is_member: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
        let mut owners = self.owners.lock();
        owners.retain(|id, _| is_member(id));
        let due = owners.iter().filter(|(_, reads)| !reads.unreported.is_empty());
        let due = Vec::from_iter(due.map(|(id, _)| id.clone()));
        self.has_unreported.store(!due.is_empty(), Ordering::Release);
        due
    }

    /// The digests of an owner's unreported keys, and the number for [`Self::confirm`].
    pub(crate) fn report(&self, owner: &NodeId) -> (Vec<u64>, u64) {
        let copy = |reads: &Reads| (Vec::from_iter(reads.unreported.keys().copied()), reads.last);
        self.owners.lock().get(owner).map(copy).unwrap_or_default()
    }

    /// Notes that the owner has received a whole report.
    pub(crate) fn confirm(&self, owner: &NodeId, last: u64) {
        if let Some(reads) = self.owners.lock().get_mut(owner) {
            (reads.reported, reads.is_silent) = (reads.reported.max(last), false);
            reads.unreported.retain(|_, read| *read > last);
        }
    }
}

/// The header values that carry these digests, one for each probe.
pub(crate) fn encode(digests: &[u64]) -> impl Iterator<Item = String> {
    let bytes = |some: &[u64]| Vec::from_iter(some.iter().flat_map(|digest| digest.to_be_bytes()));
    digests.chunks(KEYS_OF_PROBE_MAX).map(bytes).map(hex::encode)
}

/// The digests in a header value.
pub(crate) fn parse(text: &str) -> Vec<u64> {
    hex::decode(text).unwrap_or_default().as_chunks().0.iter().copied().map(u64::from_be_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_wait_for_a_silent_owner_again_once_it_answers() {
        let (all, owner) = (Bypasses::default(), &NodeId::new("node0001").unwrap());
        all.note(owner, 7);
        assert!(all.is_pending(owner, 1));
        all.note_silence(owner, 1);
        all.note(owner, 8);
        assert_eq!((all.is_pending(owner, 2), all.report(owner)), (false, (vec![7, 8], 2)));
        all.confirm(owner, 1);
        assert!(all.is_pending(owner, 2));
        all.note_silence(owner, 1);
        assert!(all.is_pending(owner, 2), "the silence is older than the answer");
    }

    #[test]
    fn no_read_is_lost_during_a_report_or_beyond_the_bound() {
        let (all, owner) = (Bypasses::default(), &NodeId::new("node0001").unwrap());
        let keys = || Vec::from_iter(encode(&all.report(owner).0).flat_map(|text| parse(&text)));
        (1..=1000).for_each(|digest| all.note(owner, digest));
        assert_eq!(keys(), Vec::from_iter(1..=1000));
        let (read, (_, last)) = (all.unreported(owner, 7).unwrap(), all.report(owner));
        all.note(owner, 7);
        all.confirm(owner, last);
        assert_eq!((all.is_pending(owner, read), all.unreported(owner, 8), keys()), (false, None, vec![7]));
        (0..KEYS_MAX as u64).for_each(|digest| all.note(owner, 100 + digest));
        assert_eq!((keys(), all.unreported(owner, 7).is_some()), (vec![ALL_KEYS], true));
        all.confirm(owner, all.report(owner).1);
        assert!(all.due(|_| true).is_empty() && !all.has_unreported());
    }
}
