//! Keeps room on the disks by evicting cached copies of remote objects. Decision 58 has the reasons.
//!
//! Shards tell each disk's [`Room`] of reads, fills and writes. The evictor runs on the walkers. It frees space before
//! a disk reaches `space.highwm`, and keeps the names under a budget within their share. It never removes an object
//! that no origin has.
//!
//! | file | its part |
//! |---|---|
//! | `history` | remembers the reads of names |
//! | `awaited` | the blocks that were downloaded ahead of their readers |
//! | `policy` | decides the order of eviction |
//! | `admission` | decides which copies a full disk or budget stores |
//! | `ranges` | decides which small ranges a full disk or budget caches |
//! | `claims` | the space of transfers that are admitted but not written yet |
//! | `promises` | the space of large bodies, for which copies give way as the bytes arrive |
//! | `queue` | the fills and writes that wait for room |
//! | `budget` | this target's share of a rule's budget |
//! | `tally` | the bytes under a budget |
//! | `evictor` | decides when to evict, and how much |
//! | `round` | frees a number of bytes |
//! | `survey` | finds the copies that go first |
//! | `segments` | widens an eviction to whole segments |
//! | `stretches` | bounds the work of a survey |
//! | `partial` | finds blocks without a header, and headers without blocks |
//! | `uploads` | finds and removes the parts that an origin has too |
//! | `extra` | removes the extra copies of objects that are no longer hot |

mod admission;
mod awaited;
mod budget;
mod claims;
pub(crate) mod evictor;
mod extra;
mod history;
pub(crate) mod partial;
mod policy;
mod promises;
mod queue;
mod ranges;
mod round;
mod segments;
#[cfg(test)]
mod simulation;
mod stretches;
mod survey;
mod tally;
mod uploads;

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use weir_cluster::{ClusterView, Fill, JobOrder};
use weir_replicas::Named;
use weir_store::{Disk as _, Space, Volume};
use weir_types::limits::{self, EVICTION_PARTS as PARTS};
use weir_types::{BlocksId, ByteRange};

use crate::committer::now_ns;
use crate::uring::RingDisk;
use admission::Admission;
use awaited::Awaited;
use budget::Budget;
pub use budget::Reserved;
pub use claims::Claim;
use claims::{Claims, Sender};
use history::{History, State};
use policy::Trend;
use promises::Promises;
use queue::{Ask, Need, Queue};
pub use ranges::RangeRoom;
use ranges::{Crowded, Misses, ROOM_PARTS};
use stretches::{Position, Stretches};
pub use uploads::{ORIGIN_CHECKSUM, is_cache_only};

/// A write of less than one of this many parts of a disk needs no look at the free space, unless the disk is nearly
/// full.
const SMALL_WRITE_PARTS: u64 = 1024;

/// Inodes are counted like the bytes of a disk on which each file has this size.
const FILE_BYTES: u64 = 4096;

/// More files than a disk can make before the committer has a new figure of its inodes.
const FILES_UNSEEN_MAX: u64 = 1 << 16;

/// The state of eviction on one disk. All threads share it.
pub struct Room {
    /// Identifies the file system. Mountpaths on one file system share their space.
    device: Option<u64>,
    /// When the disk was attached, in milliseconds since 1970.
    attached_ms: u64,
    history: History,
    admission: Admission,
    awaited: Awaited,
    misses: Misses,
    crowded: Crowded,
    trend: Trend,
    claims: Claims,
    promises: Promises,
    queue: Queue,
    /// The budgets of the target. All disks have the same.
    budgets: ArcSwap<Vec<Arc<Budget>>>,
    latest_fill: Mutex<Option<Position>>,
    stretches: Mutex<Stretches>,
    /// Set if a round has not waited for its space, because the next one was due. Only the first disk has this set.
    expected: Mutex<Option<evictor::Expected>>,
    is_due: AtomicBool,
    /// Whether a walker leads a round for the file system. Only its first disk has this set.
    has_round: Arc<AtomicBool>,
    evictor: AtomicWaker,
}

impl Room {
    /// The state for the mountpath at `path`, whose file system has `total` bytes.
    pub(crate) fn new(path: &Path, total: u64) -> Self {
        let names = usize::try_from(total / limits::DISK_BYTES_OF_REMEMBERED_NAME).unwrap_or(usize::MAX);
        Self {
            device: std::fs::metadata(path).ok().map(|found| found.dev()),
            history: History::new(
                names.clamp(limits::REMEMBERED_NAMES_MIN, limits::fitted(limits::REMEMBERED_NAMES_MAX)),
            ),
            attached_ms: now_ms(),
            admission: Admission::default(),
            awaited: Awaited::default(),
            misses: Misses::default(),
            crowded: Crowded::default(),
            trend: Trend::default(),
            claims: Claims::default(),
            promises: Promises::default(),
            queue: Queue::default(),
            budgets: ArcSwap::default(),
            latest_fill: Mutex::default(),
            stretches: Mutex::default(),
            expected: Mutex::default(),
            is_due: AtomicBool::new(false),
            has_round: Arc::default(),
            evictor: AtomicWaker::new(),
        }
    }

    /// Notes a read of a cached copy or block. It takes no lock.
    #[inline]
    pub fn note_read(&self, named: Named<'_>) {
        if let Some(age_ms) = self.history.read(named.digest, now_ms()) {
            self.trend.read(age_ms);
            let budgets = self.budgets.load();
            covering(&budgets, named).for_each(|budget| budget.trend.read(age_ms));
        }
    }

    /// Notes that a job wants a copy of the name. The copy stays until a client reads it or the job ends, unless a
    /// write needs its space.
    pub fn note_prefetch(&self, digest: u64) {
        self.history.prefetch(digest, now_ms());
    }

    /// Notes that a block is downloaded ahead of its reader. It stays for some seconds, unless a write needs its space.
    pub fn note_ahead(&self, digest: u64) {
        self.awaited.add(digest, now_ms());
    }

    /// Notes that a reader has reached a block, which may have come ahead of it.
    pub fn note_reached(&self, digest: u64) {
        self.awaited.remove(digest);
    }

    /// The time of the name's last read in nanoseconds since 1970, if this process remembers one.
    pub fn last_read_ns(&self, digest: u64) -> Option<u64> {
        self.history.past(digest).map(|past| past.read_ms.saturating_mul(1_000_000))
    }

    /// How much to cache of a range that is missing from an object.
    pub async fn for_range(
        &self,
        volume: &Volume<RingDisk>,
        view: &ClusterView,
        named: Named<'_>,
        range: ByteRange,
    ) -> RangeRoom {
        let has_room = async || {
            let space = space_now(volume).await;
            !is_due(&view.config.space, space, space.total() / ROOM_PARTS)
        };
        let mut is_crowded = self.crowded.holds(now_ms(), has_room).await;
        let budgets = self.budgets.load_full();
        for budget in covering(&budgets, named) {
            let has_room = async || budget.used() <= budget.share - budget.share / ROOM_PARTS;
            is_crowded |= budget.crowded.holds(now_ms(), has_room).await;
        }
        match is_crowded {
            false => RangeRoom::Ample,
            true if self.misses.admits(named.digest, range) => RangeRoom::Exact,
            true => RangeRoom::None,
        }
    }

    /// Room for a copy of `bytes`, if it may be stored. Waits for the evictor if that is behind. With `is_needed`, somebody needs
    /// the copy at once, so it displaces others even if it will not stay.
    pub async fn for_copy(
        &self,
        volume: &Volume<RingDisk>,
        view: &ClusterView,
        named: Named<'_>,
        (bytes, is_needed): (u64, bool),
    ) -> Option<Reserved> {
        let is_for_job = self.history.past(named.digest).is_some_and(|past| past.state == State::Prefetched)
            && fetching_since_ms(view).is_some();
        let is_worthy = || {
            self.admission.is_worthy(&self.history, named.digest, (now_ms(), self.soon_ms(named)))
                || is_pinned(view, named)
        };
        let need = match is_for_job {
            true => Need::Job,
            false if is_needed || is_worthy() => Need::Fill,
            false => Need::Spare,
        };
        let reserved = self.reserve(volume, view, named, Ask { need, bytes }).await;
        match &reserved {
            Some(_) => self.note_fill(named, bytes, volume.mountpath().space().total()),
            None if need == Need::Spare => self.note_drop(named, bytes, volume.mountpath().space().total()),
            None => {}
        }
        reserved
    }

    async fn reserve(
        &self,
        volume: &Volume<RingDisk>,
        view: &ClusterView,
        named: Named<'_>,
        ask: Ask,
    ) -> Option<Reserved> {
        let budgets = self.budgets.load_full();
        let covering = covering(&budgets, named).filter(|budget| !budget.is_lifted(view));
        let mut reserved = Reserved::take(covering, (named.digest, ask), view.index, || self.wake()).await?;
        let (space, claim) = self.wait(|| space_now(volume), (&view.config.space, view.index), ask).await;
        let is_open = |space: Space| view.config.space.fill(space.used, space.total()) < Fill::Out;
        reserved.claim = claim.filter(|_| is_open(space) && is_open(of_files(space)))?;
        Some(reserved)
    }

    /// Room for a block of an extra copy. It never waits, and never takes the disk above `space.highwm`.
    pub async fn for_extra(
        &self,
        volume: &Volume<RingDisk>,
        view: &ClusterView,
        named: Named<'_>,
        bytes: u64,
    ) -> Option<Reserved> {
        let high = |total| view.config.space.marks(total)[1];
        let (space, claim) =
            self.claim(&view.config.space, space_now(volume), high, (Sender::Server, bytes)).await;
        let mut reserved = Reserved::default();
        reserved.claim = claim?;
        self.note_fill(named, bytes, space.total());
        Some(reserved)
    }

    /// Room for the copy of a write that can also go straight to its origin. It never waits, and copies give way only
    /// for the bytes that have arrived.
    pub async fn for_optional_write(
        &self,
        volume: &Volume<RingDisk>,
        view: &ClusterView,
        named: Named<'_>,
        bytes: u64,
    ) -> Option<Claim> {
        let mut claim = Claim::default();
        if !is_negligible(volume, view, bytes) {
            let writes = |total| marks(&view.config.space, total).writes;
            claim =
                self.claim(&view.config.space, space_now(volume), writes, (Sender::Client, bytes)).await.1?;
        }
        self.note_write(named, bytes);
        Some(claim)
    }

    /// Has copies evicted until a user's write of `bytes` fits, as far as possible. Returns the disk's space after that.
    pub async fn for_write(
        &self,
        volume: &Volume<RingDisk>,
        view: &ClusterView,
        named: Named<'_>,
        bytes: u64,
    ) -> (Space, Option<Claim>) {
        if bytes > 0 {
            self.note_write(named, bytes);
        }
        self.for_step(volume, view, named, bytes).await
    }

    /// Like [`Self::for_write`], for the next bytes of a write that has a [promise](Self::promise).
    pub async fn for_step(
        &self,
        volume: &Volume<RingDisk>,
        view: &ClusterView,
        named: Named<'_>,
        bytes: u64,
    ) -> (Space, Option<Claim>) {
        if is_negligible(volume, view, bytes) {
            return (volume.mountpath().space(), None);
        }
        // Boxed, so that connections do not hold the state of the wait.
        let ask = Ask { need: if named.bucket.is_remote() { Need::Write } else { Need::Store }, bytes };
        Box::pin(self.wait(|| space_now(volume), (&view.config.space, view.index), ask)).await
    }

    /// Waits until the bytes fit below the mark for their need, or until waiting is of no use. Returns the space, and a claim if
    /// the bytes fit on the disk at all. `look` reads the disk's space, and `index` is the log index of the view that has the watermarks.
    async fn wait<F: Future<Output = Space>>(
        &self,
        look: impl Fn() -> F,
        (watermarks, index): (&weir_cluster::Space, u64),
        ask: Ask,
    ) -> (Space, Option<Claim>) {
        let sender = if ask.need >= Need::Write { Sender::Client } else { Sender::Server };
        // Each look has its own marks: the total grows while the blocks that ext4 reserves for root are in use.
        let (limit, mut waiter) = (|total| marks(watermarks, total).limit(ask.need), None);
        loop {
            let (space, claim) = self.claim(watermarks, look(), limit, (sender, ask.bytes)).await;
            if claim.is_some() {
                return (space, claim);
            }
            let may_fit =
                ask.bytes <= if ask.need >= Need::Write { space.total() } else { limit(space.total()) };
            let waiter = waiter.get_or_insert_with(|| self.queue.join(ask));
            if !may_fit || !waiter.pause(index, || self.wake()).await {
                // The evictor may have freed space just before it gave up.
                if ask.need == Need::Spare {
                    return self.claim(watermarks, look(), limit, (sender, ask.bytes)).await;
                }
                let (before, space) = (self.claims.counts(), look().await);
                return (space, self.claims.take(sender, ask.bytes, space.free, before));
            }
        }
    }

    /// Looks at the disk, and claims bytes if they and an inode fit below a mark, which `limit` computes from the disk's size. Wakes the evictor if it is due.
    async fn claim(
        &self,
        watermarks: &weir_cluster::Space,
        look: impl Future<Output = Space>,
        limit: impl Fn(u64) -> u64,
        (sender, bytes): (Sender, u64),
    ) -> (Space, Option<Claim>) {
        let (before, space) = (self.claims.counts(), look.await);
        let files = of_files(space);
        let room =
            limit(space.total()).checked_sub(space.used).filter(|_| files.used <= limit(files.total()));
        let claim = room.and_then(|room| self.claims.take(sender, bytes, room, before));
        if is_due(watermarks, space, bytes.saturating_add(before.all())) {
            self.wake();
        }
        (space, claim)
    }

    /// Notes the copy that a write leaves. It is no read, so it does not count for the reach.
    fn note_write(&self, named: Named<'_>, bytes: u64) {
        if !named.bucket.is_remote() {
            return;
        }
        // No budget refuses the copy: the evictor removes the excess afterwards.
        let budgets = self.budgets.load();
        covering(&budgets, named).for_each(|budget| budget.tally.lock().add(named.digest, bytes));
        self.history.write(named.digest, now_ms());
        self.note_copy(named);
    }

    fn note_fill(&self, named: Named<'_>, bytes: u64, total: u64) {
        self.note_miss(named, bytes, total);
        self.note_copy(named);
    }

    /// Notes a download that is not stored. For the policy, its copy is evicted at once.
    fn note_drop(&self, named: Named<'_>, bytes: u64, total: u64) {
        self.note_miss(named, bytes, total);
        self.history.past(named.digest).inspect(|past| self.history.evict(named.digest, *past));
        self.admission.note_drop();
    }

    fn note_miss(&self, named: Named<'_>, bytes: u64, total: u64) {
        let (now_ms, budgets) = (now_ms(), self.budgets.load());
        let age_ms = self.history.fill(named.digest, now_ms, self.soon_ms(named));
        self.trend.fill(bytes, age_ms, total / PARTS, now_ms);
        covering(&budgets, named)
            .for_each(|budget| budget.trend.fill(bytes, age_ms, budget.share / PARTS, now_ms));
    }

    /// See [`Trend::soon_ms`].
    fn soon_ms(&self, named: Named<'_>) -> u64 {
        let budgets = self.budgets.load();
        covering(&budgets, named)
            .map(|budget| budget.trend.soon_ms())
            .min()
            .unwrap_or_else(|| self.trend.soon_ms())
    }

    fn note_copy(&self, named: Named<'_>) {
        self.queue.note_fill();
        *self.latest_fill.lock() = Some((named.bucket.clone(), named.name.as_str().to_owned()));
    }

    /// Has the evictor look at the disk at once.
    pub fn wake(&self) {
        if !self.is_due.swap(true, Ordering::AcqRel) {
            self.evictor.wake();
        }
    }
}

/// Amounts of used bytes on a disk, in rising order.
#[derive(Clone, Copy)]
struct Marks {
    /// An eviction of idle copies for [`Need::Spare`] ends here.
    end_of_spare: u64,
    /// Any other eviction ends here. Requests with [`Need::Spare`] wait above this mark, so they never begin one.
    end: u64,
    /// An eviction begins above this mark, so that the disk stays below `space.highwm`.
    begin: u64,
    /// Fills wait above this mark. The space beyond it is for users' writes.
    fills: u64,
    /// Writes wait above this mark (`space.out_of_space`).
    writes: u64,
}

impl Marks {
    /// A request with this need waits above this mark.
    fn limit(&self, need: Need) -> u64 {
        match need {
            Need::Spare => self.end,
            Need::Fill | Need::Job => self.fills,
            Need::Write | Need::Store => self.writes,
        }
    }
}

/// Whether a write is so small, and the disk so far from full, that the committer's figure of the space is good enough.
fn is_negligible(volume: &Volume<RingDisk>, view: &ClusterView, bytes: u64) -> bool {
    let is_far = |space: Space, least: u64| {
        space.used.saturating_add((space.total() / PARTS).max(least))
            <= marks(&view.config.space, space.total()).writes
    };
    let seen = volume.mountpath().space();
    let files = of_files(with_journal(volume, seen));
    let has_inodes = files.total() == 0 || is_far(files, FILES_UNSEEN_MAX * FILE_BYTES);
    is_far(seen, 0) && has_inodes && bytes < seen.total() / SMALL_WRITE_PARTS
}

/// The inodes of a disk, in the units of [`FILE_BYTES`]. Small objects use them up long before the bytes.
fn of_files(space: Space) -> Space {
    let [used, free] = [space.files, space.free_files].map(|count| count.saturating_mul(FILE_BYTES));
    Space { used, free, ..space }
}

/// Whether a disk needs an eviction once it has these bytes too.
fn is_due(watermarks: &weir_cluster::Space, space: Space, bytes: u64) -> bool {
    let files = of_files(space);
    space.used.saturating_add(bytes) > marks(watermarks, space.total()).begin
        || files.used > marks(watermarks, files.total()).begin
}

fn marks(space: &weir_cluster::Space, total: u64) -> Marks {
    let [_, high, writes] = space.marks(total);
    let begin = high.saturating_sub(total / PARTS);
    let [end, end_of_spare] = [1, 2].map(|parts| begin.saturating_sub(parts * (total / PARTS)));
    Marks { end_of_spare, end, begin, fills: high.midpoint(writes), writes }
}

/// The budgets that a name counts towards.
fn covering<'b>(budgets: &'b [Arc<Budget>], named: Named<'_>) -> impl Iterator<Item = &'b Arc<Budget>> {
    budgets.iter().filter(move |budget| budget.covers(named.bucket, named.name.as_str()))
}

/// Whether a rule pins the object of this copy or block.
fn is_pinned(view: &ClusterView, Named { bucket, name, .. }: Named<'_>) -> bool {
    let Some((object, ..)) = BlocksId::of_name(name.as_str()).filter(|_| bucket.holds_blocks()) else {
        return view.cache.of(bucket, name.as_str()).pinned;
    };
    view.cache.buckets().any(|remote| view.cache.of(remote, object).pinned && remote.blocks() == *bucket)
}

/// The start of the oldest running job that downloads copies, in milliseconds since 1970.
fn fetching_since_ms(view: &ClusterView) -> Option<u64> {
    let running = view.jobs.iter().filter(|job| job.is_active());
    let fetching = running.filter(|job| matches!(job.order, JobOrder::Prefetch(_) | JobOrder::Download(_)));
    fetching.map(|job| job.started_ns / 1_000_000).min()
}

/// Asks the file system, which answers from memory. The committer's figure may be a second old.
async fn space_now(volume: &Volume<RingDisk>) -> Space {
    let mountpath = volume.mountpath();
    let space = volume.disk().space().await.map(|space| mountpath.options().own_part(space));
    with_journal(volume, space.unwrap_or_else(|_| mountpath.space()))
}

/// The space once the small objects that wait in the journal have taken their inodes.
fn with_journal(volume: &Volume<RingDisk>, space: Space) -> Space {
    let waiting = space.free_files.min(volume.mountpath().acknowledged().len() as u64);
    Space { files: space.files + waiting, free_files: space.free_files - waiting, ..space }
}

fn now_ms() -> u64 {
    now_ns() / 1_000_000
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use weir_ring::{Reactor, ReactorConfig};

    use super::*;

    /// The file system has 1000 bytes for users, and 60 of its reserve are in use at first.
    #[test]
    fn a_write_waits_for_the_mark_of_the_disk_without_its_reserve() {
        let looks = RefCell::new([(1060, 0), (970, 30), (900, 100)].into_iter());
        let look = || {
            std::future::ready(
                looks
                    .borrow_mut()
                    .next()
                    .map(|(used, free)| Space { used, free, ..Space::default() })
                    .unwrap(),
            )
        };
        let (room, watermarks) = (Room::new(Path::new("/"), 1000), weir_cluster::Space::default());
        let reactor = Reactor::new(&ReactorConfig { buffers: 0, ..ReactorConfig::default() }).unwrap();
        let (space, _) =
            reactor.block_on(room.wait(look, (&watermarks, 1), Ask { need: Need::Write, bytes: 5 }));
        assert_eq!(watermarks.fill(space.used, space.total()), Fill::Room);
    }
}
