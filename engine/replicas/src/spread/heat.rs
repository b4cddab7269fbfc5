//! An owner's memory of recent reads: which objects are hot, and which nodes keep their blocks.
//!
//! An object is hot if clients read the same bytes three times, while it had a sixteenth of the owner's traffic. The
//! first condition leaves out a pass over a dataset, however it is cut into ranges. The second leaves out epochs and
//! random reads of many objects, which load all owners evenly.
//!
//! If several ranks read a dataset in the same order, each object is hot for a moment. Its copies are then rarely read
//! again. So the owner stops offering small objects while their copies would cost more than they save.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_cluster::{ClusterView, Node, NodeId, hrw};
use weir_types::limits::{CACHE_BLOCK_BYTES, NODES_MAX};
use weir_types::{BlocksId, ByteRange};

use super::Part;

/// Reads of the same bytes that make an object hot. Two may be a retry, or a download and its check.
const READS_MIN: u64 = 3;
/// A hot object has at least one of this many parts of the bytes that other nodes ask the owner for.
const TRAFFIC_PARTS: u64 = 16;
/// The reads of an object are forgotten after this time without another one.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Parts of the table, each with its own lock.
const SETS: usize = 64;
/// Objects in each part. Few objects at a time can have their share of the traffic.
const WAYS: usize = 8;
/// Equal parts of an object, of which the table knows whether they were read.
const CELLS: usize = 1024;
/// From this size on, in bytes, a copy pays even if one client reads it: other nodes take their blocks from it meanwhile.
const LARGE_BYTES_MIN: u64 = 64 << 20;
/// The bytes of smaller objects that nodes may copy in vain, before the owner stops offering such objects.
const WASTE_BYTES_MAX: i64 = 32 << 20;
/// Bytes that copies have saved count against later waste, up to this many. All nodes may need a new object at once.
const SAVED_BYTES_MAX: i64 = 1 << 30;

/// The reads that other nodes have brought to this owner. All its threads share the table.
pub struct Heat {
    /// The bytes of all reads so far. The number wraps around.
    traffic: AtomicU64,
    /// The bytes of small hot objects that nodes needed for the first time, less those that they needed again. It counts
    /// whether or not they were copied, so it falls again when copies would pay.
    waste: AtomicI64,
    sets: Box<[Mutex<Vec<Reads>>]>,
}

/// The reads of one version of an object.
struct Reads {
    id: BlocksId,
    /// The value of [`Heat::traffic`] before the first one.
    traffic_before: u64,
    bytes: u64,
    last: Instant,
    /// A bit for each cell that was read.
    cells: [u64; CELLS / 64],
    is_hot: bool,
    /// In the order of their first read. So an earlier keeper has more blocks.
    keepers: Vec<NodeId>,
    /// The number of clients that gateways have sent to each target.
    redirected: HashMap<NodeId, u64>,
    /// The bytes of a small object that each node has needed since it got hot, by the digest of the node's ID.
    needed: HashMap<u64, u64>,
}

impl Default for Heat {
    fn default() -> Self {
        let (traffic, waste) = Default::default();
        Self { traffic, waste, sets: (0..SETS).map(|_| Mutex::default()).collect() }
    }
}

impl Heat {
    /// Notes a read that `relay` has brought. Returns whether that node should send the bytes from its own blocks. A
    /// cache node always should, because its disks have no other use.
    pub fn offers(&self, part: &Part, relay: &Node, now: Instant) -> bool {
        self.note(part, now, |reads| {
            let keeps = relay.is_cache() || reads.is_hot && self.weigh(reads, part, &relay.id);
            if keeps {
                reads.position(&relay.id);
            }
            keeps
        })
    }

    /// Whether the object has got hot since a read of `relay` was noted. That node should then send the rest.
    pub fn offers_rest(&self, part: &Part, relay: &NodeId) -> bool {
        let mut set = self.set(part.id).lock();
        set.iter_mut()
            .find(|reads| reads.id == part.id && reads.is_hot && self.pays(part))
            .is_some_and(|reads| reads.position(relay).is_some())
    }

    /// Notes a read that a gateway is about to redirect. Returns the target that should serve it: the one with the fewest
    /// such clients. A target without blocks counts as having one more, so that a few clients make few copies.
    pub fn server(&self, view: &ClusterView, part: &Part, now: Instant) -> Option<NodeId> {
        let owner = view.me.target.as_ref()?;
        self.note(part, now, |reads| {
            let may_serve = |node: &&Node| node.id == *owner || reads.is_hot && node.is_here();
            let load = |node: &&Node| {
                // The owner has had the first client, about which no gateway asked.
                let clients = reads
                    .redirected
                    .get(&node.id)
                    .map_or(1, |clients| clients + u64::from(node.id == *owner));
                (
                    clients,
                    !reads.redirected.contains_key(&node.id),
                    hrw::weight(node.id.digest(), part.id.halves().1),
                )
            };
            let server = view.smap.active_targets().filter(may_serve).min_by_key(load)?.id.clone();
            *reads.redirected.entry(server.clone()).or_default() += 1;
            Some(if server == *owner || self.weigh(reads, part, &server) { server } else { owner.clone() })
        })
    }

    /// The keeper from which `asker` takes a stripe of blocks, or `None` for the owner.
    ///
    /// Keeper number `n` takes each stripe from one of the keepers `n / 2` to `n - 1`, where 0 is the owner. So requests
    /// form no circle, their depth is logarithmic, and no node sends the object more than one and a half times.
    pub(super) fn source(
        &self,
        view: &ClusterView,
        id: BlocksId,
        asker: &NodeId,
        stripe: u64,
        now: Instant,
    ) -> Option<NodeId> {
        let mut set = self.set(id).lock();
        let reads = set.iter_mut().find(|reads| reads.id == id)?;
        reads.last = now;
        let number = reads.position(asker).filter(|_| reads.is_hot)? as u64 + 1;
        let chosen = number / 2 + stripe.wrapping_add(asker.digest()) % number.div_ceil(2);
        let is_here = |id: &&NodeId| view.smap.node(id.as_str()).is_some_and(Node::is_here);
        reads.keepers.iter().take(chosen as usize).rev().find(is_here).cloned()
    }

    /// Whether a copy of a hot object is likely to save more than it costs.
    fn pays(&self, part: &Part) -> bool {
        part.size >= LARGE_BYTES_MIN || self.waste.load(Ordering::Relaxed) < WASTE_BYTES_MAX
    }

    /// Notes that `node` needs a part of a hot object. Returns whether it should use a copy.
    fn weigh(&self, reads: &mut Reads, part: &Part, node: &NodeId) -> bool {
        if part.size < LARGE_BYTES_MIN {
            let needed = reads.needed.entry(node.digest()).or_default();
            let first = part.size.saturating_sub(*needed).min(part.range.len);
            *needed += first;
            // The upper bound lets a few reads of an object that stays hot outweigh a long epoch.
            let more = first.cast_signed() - (part.range.len - first).cast_signed();
            let add = |waste: i64| (waste + more).clamp(-SAVED_BYTES_MAX, 2 * WASTE_BYTES_MAX);
            self.waste.update(Ordering::Relaxed, Ordering::Relaxed, add);
        }
        self.pays(part) || reads.keepers.contains(node)
    }

    fn set(&self, id: BlocksId) -> &Mutex<Vec<Reads>> {
        &self.sets[(id.halves().0 % SETS as u64) as usize]
    }

    fn note<T>(&self, part: &Part, now: Instant, decide: impl FnOnce(&mut Reads) -> T) -> T {
        let mut set = self.set(part.id).lock();
        let traffic = self.traffic.fetch_add(part.range.len, Ordering::Relaxed);
        set.retain(|reads| {
            let has_share = traffic.wrapping_sub(reads.traffic_before) / TRAFFIC_PARTS <= reads.bytes;
            has_share && now.saturating_duration_since(reads.last) < IDLE_MAX
        });
        let at = set.iter().position(|reads| reads.id == part.id).unwrap_or_else(|| {
            if set.len() == WAYS {
                set.sort_unstable_by_key(|reads| std::cmp::Reverse(reads.bytes));
                set.pop();
            }
            set.push(Reads::new(part.id, traffic, now));
            set.len() - 1
        });
        set[at].add(part, now);
        decide(&mut set[at])
    }
}

impl Reads {
    fn new(id: BlocksId, traffic_before: u64, last: Instant) -> Self {
        let (cells, keepers, redirected, needed) = Default::default();
        Self { id, traffic_before, bytes: 0, last, cells, is_hot: false, keepers, redirected, needed }
    }

    fn add(&mut self, part: &Part, now: Instant) {
        let ByteRange { start, len } = part.range;
        let cell_bytes = part.size.div_ceil(CELLS as u64).max(CACHE_BLOCK_BYTES);
        for cell in start / cell_bytes..(start + len).div_ceil(cell_bytes) {
            self.cells[cell as usize / 64] |= 1 << (cell % 64);
        }
        let cells: u64 = self.cells.iter().map(|bits| u64::from(bits.count_ones())).sum();
        (self.bytes, self.last) = (self.bytes.saturating_add(len), now);
        // Readers that go on to new bytes must not cool the object down.
        self.is_hot |= self.bytes / READS_MIN >= cells.saturating_mul(cell_bytes).min(part.size);
    }

    /// The position of a keeper, which is added if it is new. `None` if the list is full.
    fn position(&mut self, node: &NodeId) -> Option<usize> {
        let known = self.keepers.iter().position(|keeper| keeper.digest() == node.digest());
        known.or_else(|| {
            self.keepers.extend((self.keepers.len() < NODES_MAX).then(|| node.clone()));
            self.keepers.iter().rposition(|keeper| keeper == node)
        })
    }
}
