//! An owner's memory of recent reads: which objects are hot, and which nodes keep their blocks.
//!
//! An object is hot if clients read the same bytes three times, while it had a sixteenth of the owner's traffic. The
//! first condition leaves out a pass over a dataset, however it is cut into ranges. The second leaves out epochs and
//! random reads of many objects, which load all owners evenly.
//!
//! If several ranks read a dataset in the same order, each object is hot for a moment. Its copies are then rarely read
//! again. So the owner stops offering small objects while their copies would cost more than they save.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_cluster::failover::is_down;
use weir_cluster::{ClusterView, Node, NodeId};
use weir_types::limits::{CACHE_BLOCK_BYTES, CACHE_NODES_MAX, NODES_MAX};
use weir_types::{BlocksId, ByteRange};

use super::Part;

/// Reads of the same bytes that make an object hot. Two may be a retry, or a download and its check.
const READS_MIN: u64 = 3;
/// Readers of the same bytes for each target to which the owner sends clients, so that every copy is used again.
const READERS_PER_SERVER: u64 = 2;
/// A hot object has at least one of this many parts of the bytes that the table hears of.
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

/// The reads at this owner that another node could serve. All its threads share the table.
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
    /// How often the cells that were read at all were read, on average.
    readers: u64,
    /// The targets to which the owner sends clients, each with its number of reads. The owner is one of them.
    servers: BinaryHeap<Reverse<(u64, NodeId)>>,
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

    /// Notes a read whose client can be sent to any target. Returns the target that should serve it.
    pub fn server(&self, view: &ClusterView, part: &Part, now: Instant) -> Option<NodeId> {
        let owner = view.me.target.as_ref()?;
        let is_up = |id: &NodeId| {
            view.smap.targets.get(id).is_some_and(|node| node.is_active() && !is_down(view, node))
        };
        let chosen = self.note(part, now, |reads| {
            if reads.is_hot {
                reads.add_server(view, owner);
            }
            let server = (0..reads.servers.len()).find_map(|_| reads.next_server().filter(is_up))?;
            // A read that does go to another target is weighed when that target relays it.
            (server == *owner || self.pays(part) || self.weigh(reads, part, &server)).then_some(server)
        });
        Some(chosen.unwrap_or_else(|| owner.clone()))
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
                set.sort_unstable_by_key(|reads| Reverse(reads.bytes));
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
        let (cells, keepers, servers, needed) = Default::default();
        Self {
            id,
            traffic_before,
            bytes: 0,
            last,
            cells,
            is_hot: false,
            keepers,
            readers: 0,
            servers,
            needed,
        }
    }

    fn add(&mut self, part: &Part, now: Instant) {
        let ByteRange { start, len } = part.range;
        let cell_bytes = part.size.div_ceil(CELLS as u64).max(CACHE_BLOCK_BYTES);
        for cell in start / cell_bytes..(start + len).div_ceil(cell_bytes) {
            self.cells[cell as usize / 64] |= 1 << (cell % 64);
        }
        let cells: u64 = self.cells.iter().map(|bits| u64::from(bits.count_ones())).sum();
        (self.bytes, self.last) = (self.bytes.saturating_add(len), now);
        self.readers = self.bytes / cells.saturating_mul(cell_bytes).min(part.size).max(1);
        // Readers that go on to new bytes must not cool the object down.
        self.is_hot |= self.readers >= READS_MIN;
    }

    /// Adds a server if the present ones have enough readers. Each object takes the targets from another position on.
    fn add_server(&mut self, view: &ClusterView, owner: &NodeId) {
        if self.servers.is_empty() {
            self.servers.push(Reverse((READS_MIN, owner.clone())));
        }
        let (count, targets) = (self.servers.len(), &view.smap.targets);
        let fewest = self.servers.peek().map_or(0, |Reverse((reads, _))| *reads);
        if count < targets.len()
            && self.readers > count as u64 * READERS_PER_SERVER
            && fewest >= READERS_PER_SERVER
        {
            let position = (self.id.halves().1 as usize / 2 + count) % (targets.len() - 1);
            let next = targets.keys().filter(|id| *id != owner).nth(position);
            self.servers.extend(next.map(|id| Reverse((fewest.saturating_sub(READS_MIN), id.clone()))));
        }
    }

    /// Counts a read for the server with the fewest, and returns that server.
    fn next_server(&mut self) -> Option<NodeId> {
        let mut first = self.servers.peek_mut()?;
        let Reverse((reads, server)) = &mut *first;
        *reads += 1;
        Some(server.clone())
    }

    /// The position of a keeper, which is added if it is new. `None` if the list is full.
    fn position(&mut self, node: &NodeId) -> Option<usize> {
        let known = self.keepers.iter().position(|keeper| keeper.digest() == node.digest());
        known.or_else(|| {
            self.keepers.extend((self.keepers.len() < NODES_MAX + CACHE_NODES_MAX).then(|| node.clone()));
            self.keepers.iter().rposition(|keeper| keeper == node)
        })
    }
}
