//! The disk thread: it attaches and detaches the node's disks while the node serves, and removes failed ones.
//! A single thread makes one change at a time. It writes each change to the registry before the change takes
//! effect.
//!
//! A change of the disk set has three steps. First, names that will belong to another disk accept no changes.
//! Second, the thread waits for changes that are in progress at the committers. Third, it publishes the new
//! set to all threads at the same moment. A resilver moves the objects afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{JoinHandle, Thread};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_cluster::hrw;
use weir_disks::faults::{DiskWatch, Monitor};
use weir_disks::page_cache::PageCache;
use weir_disks::{
    Admission, Away, CommitterConfig, CommitterThread, Disk, DiskId, DiskSet, Disks, Duty, RingFile,
    WalkerPort,
};
use weir_store::{BootId, Change, CommitClock, Mountpath, MountpathOptions};
use weir_threads::Place;
use weir_types::{Bucket, BucketName, Error, Provider, limits};
use weir_work::{BY_COMMAND, MountpathAction, MountpathChange};

mod changes;
mod emptied;
mod identity;
mod loss;
mod pending;
mod port;
mod refusal;

pub(crate) use emptied::Count as EmptiedCount;
use port::{ASKS_MAX, Ask};
pub(crate) use port::{DiskManagerPort, DiskThread};

use crate::registry::{Registry, Standing};
use crate::{NodeError, memory, preflight};

/// Interval between checks for failed disks.
const LOOK: Duration = Duration::from_millis(100);
/// Interval between measurements of the available memory.
const MEMORY_LOOK: Duration = Duration::from_secs(1);
/// How long to wait for changes in progress at the committers. A disk that takes longer has failed, and the
/// thread stops waiting for it.
const SETTLE_MAX: Duration = Duration::from_secs(limits::DISK_CHANGE_SECONDS_MAX / 2);
/// How long requests may continue to use a disk that leaves. After that, their reads and writes fail.
const LINGER: Duration = Duration::from_millis(500);
/// How long to wait after that until nothing uses the disk. A stalled client is disconnected within this
/// time.
const CLOSE_MAX: Duration = Duration::from_secs(limits::STALL_SECONDS_MAX + 5);
const TICK: Duration = Duration::from_millis(5);

/// The node's settings for the disk thread.
pub(crate) struct DiskManagerConfig {
    /// Directory of the registry.
    pub(crate) dir: PathBuf,
    /// UUID of the cluster.
    pub(crate) cluster: String,
    /// ID of the target.
    pub(crate) node: String,
    /// Whether the cluster has several nodes.
    pub(crate) of_several: bool,
    /// ID of the host's current boot.
    pub(crate) boot: BootId,
    /// Decides which changes the committers refuse.
    pub(crate) closed: Admission,
    /// The part of each disk that stays free for other programs, in percent.
    pub(crate) reserved_percent: u8,
    pub(crate) keeps_uploads: bool,
    /// Memory for the indexes of extents, all disks together, in bytes.
    pub(crate) extent_index_bytes: usize,
    pub(crate) allowance: Option<Arc<weir_store::Allowance>>,
}

/// The state of the disk thread.
pub(crate) struct DiskManager {
    config: DiskManagerConfig,
    registry: Registry,
    /// Whether all copies of all objects were in sync when the node last stopped.
    was_even: bool,
    /// Whether the node may have lost objects, or outdated objects may have reappeared on it.
    has_lost: bool,
    disks: Disks,
    clock: Arc<CommitClock>,
    /// Each disk's share of the memory for listing indexes, in bytes.
    index_share: usize,
    /// The same for the index of extents.
    extent_index_share: usize,
    /// The part of the memory for listing indexes that is not assigned to a disk, in bytes.
    index_left: usize,
    threads: BTreeMap<DiskId, Kept>,
    labels: Labels,
    counts: loss::Counts,
    formats: identity::Formats,
    emptied: emptied::Emptied,
}

/// The operator's labels, by mountpath.
pub(crate) type Labels = Arc<Mutex<BTreeMap<PathBuf, String>>>;

struct Kept {
    path: PathBuf,
    thread: JoinHandle<()>,
    mountpath: Weak<Mountpath<RingFile>>,
    watch: Arc<DiskWatch>,
    index_bytes: usize,
}

impl DiskManager {
    /// Opens the node's disks. A disk that is missing or unreadable goes out of service, if at least one
    /// other opens. A disk with the wrong identity or content is an error.
    pub(crate) fn open(config: DiskManagerConfig, configured: &[PathBuf]) -> Result<Self, NodeError> {
        let mut registry = Registry::read(&config.dir)?;
        if config.of_several {
            registry.refuse_earlier_membership(configured)?;
        }
        let seats = registry.seats(&[Standing::Attached, Standing::Disabled]);
        let empty = Vec::from_iter(seats.filter(|(path, seat)| emptied::is_emptied(path, seat, &config.dir)));
        let gone = BTreeSet::from_iter(registry.replaced().chain(empty.iter().map(|(path, _)| path.clone())));
        gone.iter().for_each(|path| registry.note_lost(path));
        empty.iter().for_each(|(path, _)| registry.set_emptied(path, true));
        let open = registry.begin(configured);
        // Until the next clean stop, the registry must say that copies may be out of sync. A crash then
        // leaves the right value.
        let was_even = std::mem::take(&mut registry.even);
        registry.lost |= registry.has_replaced();
        let shares = (2 * open.len()).max(4);
        let index_share = limits::fitted(limits::LIST_INDEX_BYTES_MAX) / shares;
        let mut this = Self {
            extent_index_share: config.extent_index_bytes / open.len().max(1),
            config,
            has_lost: registry.lost,
            registry,
            was_even,
            disks: Disks::default(),
            clock: Arc::default(),
            index_share,
            index_left: limits::fitted(limits::LIST_INDEX_BYTES_MAX),
            threads: BTreeMap::new(),
            labels: Labels::default(),
            counts: loss::Counts::default(),
            formats: identity::Formats::default(),
            emptied: emptied::Emptied::default(),
        };
        // Create directories only for new disks. If a known disk's directory is missing, the disk is not
        // mounted and goes out of service.
        for (path, _) in open.iter().filter(|(path, _)| !this.registry.knows(path)) {
            preflight::make_mountpath(path)?;
        }
        let epoch = this.registry.next_epoch();
        this.clock.begin(epoch);
        this.write()?;
        let (mut disks, mut failed) = (Vec::new(), Vec::new());
        for (path, standing) in open {
            match this.start(&path, epoch) {
                Ok(disk) => {
                    let given = configured.contains(&path);
                    this.registry.note(&path, disk.mountpath.identity(), standing, given);
                    this.registry.seat(&path, emptied::seat(&path, &this.config.dir));
                    disks.push(Disk { duty: duty(standing), ..disk });
                }
                Err(error) if this.registry.knows(&path) && refusal::is_absent(&error) => {
                    failed.push((path, error))
                }
                Err(error) => return Err(refusal::refusal(&path, error, &this.registry)),
            }
        }
        let last = disks.is_empty().then(|| failed.pop()).flatten();
        if let Some((path, error)) = last {
            return Err(refusal::refusal(&path, error, &this.registry));
        }
        for (path, error) in failed {
            let why = refusal::why(&path, &error, &this.registry);
            tracing::error!("{} is out of service, its objects return 503: {why}", path.display());
            this.registry.note_lost(&path);
            this.registry.disable(&path, &why, !this.registry.settled);
        }
        for (path, _) in &empty {
            this.registry.set_emptied(path, false);
            // Nothing is lost if the disk that was there has moved to another mountpath.
            if this.registry.is_in_use_once(path) {
                this.emptied.note(path);
            }
        }
        this.write()?;
        *this.labels.lock() = this.registry.labels();
        let set = this.set_of(1, disks);
        this.has_lost |= !set.away.is_empty() || set.disks.iter().any(|disk| disk.duty == Duty::Returning);
        this.disks.publish(set);
        Ok(this)
    }

    /// The published disk set.
    pub(crate) fn disks(&self) -> Disks {
        self.disks.clone()
    }

    /// The operator's labels for the disks.
    pub(crate) fn labels(&self) -> Labels {
        self.labels.clone()
    }

    /// The number of disks that were found empty and taken in again.
    pub(crate) fn emptied(&self) -> EmptiedCount {
        self.emptied.count.clone()
    }

    /// Starts the thread that accepts changes. It also tells `pages` how much memory the page cache may have.
    pub(crate) fn run(
        self,
        walker: WalkerPort,
        pages: Option<Arc<PageCache>>,
    ) -> Result<DiskThread, NodeError> {
        if self.has_lost {
            self.mark_loss(&walker);
        }
        if !self.was_even {
            walker.state().replicas.out_of_sync.mark_crash();
        }
        let (sender, asks) = sync_channel(ASKS_MAX);
        let monitor = Monitor::start(walker.state().clone());
        let monitor =
            monitor.map_err(|error| NodeError::Io { what: "monitor of the disks".into(), error })?;
        let work = move || {
            self.serve(&asks, &walker, pages.as_deref());
            drop(monitor);
        };
        let thread = weir_threads::spawn("disks", Place::Service, work);
        let thread = thread.map_err(|error| NodeError::Io { what: "thread of the disks".into(), error })?;
        Ok(DiskThread { port: DiskManagerPort(sender), thread })
    }

    fn serve(mut self, asks: &Receiver<Ask>, walker: &WalkerPort, pages: Option<&PageCache>) {
        let mut measured = Instant::now();
        loop {
            match asks.recv_timeout(LOOK) {
                Ok(Ask::Change(change, tell)) => {
                    let done = self.change(&change, walker);
                    if let Err(error) = &done {
                        tracing::warn!("{} {}: {error}", change.action.as_str(), change.path);
                    }
                    drop(tell.send(done));
                }
                Ok(Ask::Settled(version, tell)) => drop(tell.send(self.settled(version, walker))),
                Ok(Ask::Failed(path, why)) => self.fail(&path, &why, walker),
                Ok(Ask::Stop) | Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => {}
            }
            self.look(walker);
            self.mark_stale_pending(walker);
            self.tend_emptied(walker);
            if let Some(pages) = pages.filter(|_| measured.elapsed() >= MEMORY_LOOK) {
                memory::page_cache_bytes().into_iter().for_each(|bytes| pages.set_room(bytes));
                measured = Instant::now();
            }
        }
        // No thread changes objects any more.
        let even = walker.state().are_even();
        self.forget();
        let mut well = true;
        for (_, kept) in std::mem::take(&mut self.threads) {
            if kept.watch.is_stalled() {
                tracing::error!("{} is stalled, so it is not closed cleanly", kept.path.display());
                well = false;
            } else if kept.thread.join().is_err() {
                tracing::error!("the committer of {} ended by a panic", kept.path.display());
                well = false;
            }
        }
        self.registry.even = even && well;
        if let Err(error) = self.write() {
            tracing::warn!(
                "the clean shutdown is not recorded, so the next start will assume a crash: {error}"
            );
        }
    }

    /// Publishes an empty set, which releases all disks.
    fn forget(&self) {
        self.disks.publish(DiskSet::new(u64::MAX, Vec::new(), Vec::new(), true));
    }

    fn change(&mut self, change: &MountpathChange, walker: &WalkerPort) -> Result<(), Error> {
        let path = Path::new(&change.path);
        self.mark_stale_pending(walker);
        let moves_objects = match change.action {
            MountpathAction::Attach | MountpathAction::Enable => true,
            MountpathAction::Disable | MountpathAction::Detach => change.resilver,
            MountpathAction::Rescan | MountpathAction::Check => false,
        };
        // A change that hangs there could complete after its name has moved to another disk.
        if let Some(disk) = self.disks.load().stalled().filter(|_| moves_objects) {
            return Err(Error::busy(format!(
                "mountpath {} is stalled: wait for its return, or disable it with --no-resilver (dntres=true)",
                disk.path.display()
            )));
        }
        let keeps_all = match change.action {
            MountpathAction::Disable | MountpathAction::Detach => change.resilver,
            // The disk may have objects that were deleted while it was out of service.
            MountpathAction::Enable => false,
            _ => true,
        };
        if !keeps_all {
            // The action below writes the registry with this flag, so the node reports the loss even after a crash.
            self.registry.lost = true;
            walker.state().replicas.loss.mark();
        }
        let done = match change.action {
            MountpathAction::Attach => self.attach(path, &change.label, walker),
            MountpathAction::Enable => self.enable(path, walker),
            MountpathAction::Disable => self.take_out(path, change.resilver, Standing::Disabled, walker),
            MountpathAction::Detach => self.take_out(path, change.resilver, Standing::Detached, walker),
            MountpathAction::Rescan | MountpathAction::Check => Ok(()),
        };
        if !keeps_all {
            // Mark the loss again: the cluster may have handled the first mark before the disk left or returned.
            walker.state().replicas.loss.mark();
        }
        done
    }

    /// Removes a disk from the set and waits until nothing uses it.
    fn close(&mut self, path: &Path, to: Standing, why: &str, walker: &WalkerPort) -> Result<(), Error> {
        self.registry.note_lost(path);
        self.mark_loss(walker);
        self.note_out(path, to, why);
        self.part(&[path], walker)
    }

    /// Has the registry's loss reported to the cluster.
    fn mark_loss(&self, walker: &WalkerPort) {
        if self.registry.lost_mirrors {
            walker.state().replicas.mirror_loss.mark();
        }
        walker.state().replicas.loss.mark();
    }

    fn note_out(&mut self, path: &Path, to: Standing, why: &str) {
        match to {
            Standing::Disabled => self.registry.disable(path, why, !self.registry.settled),
            other => self.registry.set(path, other),
        }
    }

    /// Publishes the disk set without the disks at `paths`, and waits until nothing uses those disks. By then,
    /// deletions in their journals have reached their files as well.
    fn part(&mut self, paths: &[&Path], walker: &WalkerPort) -> Result<(), Error> {
        let now = self.disks.now();
        let (gone, stay): (Vec<_>, Vec<_>) =
            now.disks.iter().cloned().partition(|disk| paths.contains(&disk.path.as_path()));
        drop(now);
        self.publish(stay)?;
        // Drop the disks before waiting for them. Otherwise this function itself would keep them open.
        let ids: Vec<DiskId> = gone.iter().map(|disk| disk.id).collect();
        drop(gone);
        walker.follow();
        ids.into_iter().for_each(|id| self.let_go(id));
        paths.iter().for_each(|path| tracing::info!("{} is closed", path.display()));
        Ok(())
    }

    /// Waits until nothing uses a disk that has left the set.
    fn let_go(&mut self, id: DiskId) {
        let Some(kept) = self.threads.remove(&id) else { return };
        self.index_left += kept.index_bytes;
        let begun = Instant::now();
        while kept.mountpath.strong_count() > 0 || !kept.thread.is_finished() {
            if begun.elapsed() >= LINGER
                && let Some(mountpath) = kept.mountpath.upgrade()
            {
                mountpath.close();
            }
            if begun.elapsed() >= CLOSE_MAX / 4 {
                weir_shard::Scarce::Disks.note_shortage();
            }
            if begun.elapsed() >= if kept.watch.is_stalled() { 2 * LINGER } else { CLOSE_MAX } {
                tracing::error!("{} is still in use", kept.path.display());
                return;
            }
            std::thread::sleep(TICK);
        }
        if kept.thread.join().is_err() {
            tracing::error!("the committer of {} ended by a panic", kept.path.display());
        }
    }

    /// Handles the report that every name is on the right disk. Removes the leaving disks from the set, and puts the
    /// returning disks into service. Returns whether more objects must move.
    fn settled(&mut self, version: u64, walker: &WalkerPort) -> Result<bool, Error> {
        let now = self.disks.now();
        if now.version != version {
            return Ok(true);
        }
        let returning = now.disks.iter().any(|disk| disk.duty == Duty::Returning);
        let leaving: Vec<_> =
            now.disks.iter().filter(|d| d.duty == Duty::Leaving).map(|d| d.path.clone()).collect();
        drop(now);
        if !leaving.is_empty() {
            // The registry keeps these disks until they are closed cleanly. If the node dies before that, its next
            // start applies their journals. Without that step, objects that were moved away would remain on these
            // disks.
            let paths: Vec<&Path> = leaving.iter().map(|path| path.as_path()).collect();
            self.part(&paths, walker)?;
        }
        self.registry.settled = !returning;
        self.registry.degraded &= returning;
        for path in leaving {
            let to = match self.registry.standing(&path) {
                Some(Standing::Disabling) => Standing::Disabled,
                _ => Standing::Detached,
            };
            self.note_out(&path, to, BY_COMMAND);
        }
        let mut disks = self.disks.now().disks.clone();
        for disk in disks.iter_mut().filter(|disk| disk.duty == Duty::Returning) {
            self.registry.set(&disk.path, Standing::Attached);
            disk.duty = Duty::Serving;
        }
        self.publish(disks)?;
        Ok(returning)
    }

    /// Takes failed disks out of service.
    fn look(&mut self, walker: &WalkerPort) {
        let now = self.disks.now();
        if now.disks.iter().any(|disk| disk.mountpath.take_rebuilt()) {
            // The new index lacks the names whose files are missing. Other disks or targets may have these objects.
            walker.state().replicas.out_of_sync.mark();
        }
        let failed = |disk: &Disk| {
            let errors = disk.mountpath.stats().read_errors;
            let reads = || (errors >= limits::DISK_READ_ERRORS_MAX).then(|| format!("{errors} reads failed"));
            let emptied = || (!disk.watch.is_stalled()).then(|| identity::missing(&disk.path)).flatten();
            let why = disk.mountpath.poisoned().map(str::to_owned).or_else(reads).or_else(emptied)?;
            Some((disk.path.clone(), why))
        };
        let failed: Vec<_> = now.disks.iter().filter_map(failed).collect();
        let views = walker.state().views();
        // Without a lease, the view may lack protected buckets or rules that exist.
        let has_lease = views.has_lease(std::time::Instant::now());
        let needs = |view: Arc<weir_cluster::ClusterView>| {
            (view.bmd.replicas().is_some(), view.write_back.iter().next().is_some())
        };
        if let Some((has_replicas, has_pending)) = views.now().map(needs)
            && (has_pending || has_lease || has_replicas && !identity::has_pending(&now))
            && failed.is_empty()
        {
            self.formats.follow(&now, weir_store::Identity::format_for(has_replicas, has_pending));
        }
        drop(now);
        failed.into_iter().for_each(|(path, why)| self.fail(&path, &why, walker));
        if self.registry.lost && walker.state().replicas.loss.due().is_none() {
            (self.registry.lost, self.registry.lost_mirrors) = (false, false);
            let mirror_loss = &walker.state().replicas.mirror_loss;
            mirror_loss.seen_to(mirror_loss.due().unwrap_or(0));
            if let Err(error) = self.write() {
                tracing::warn!("the next start reports a lost disk again: {error}");
            }
        }
    }

    /// Writes the registry, then publishes the new set.
    fn publish(&mut self, disks: Vec<Disk>) -> Result<(), Error> {
        self.write().map_err(failed)?;
        *self.labels.lock() = self.registry.labels();
        let now = self.disks.now();
        let next = self.set_of(now.version + 2, disks);
        self.disks.publish(now.closing(&next));
        for disk in now.disks.iter().filter(|disk| disk.mountpath.poisoned().is_none()) {
            // Wait for the changes in progress: the committer answers a barrier only after all earlier changes. The
            // barrier's bucket does not matter.
            let bucket = Bucket::global(Provider::Ais, settling());
            if wait(disk.commits.change(Change::Barrier { bucket }), SETTLE_MAX).is_none() {
                tracing::error!("{} does not respond", disk.path.display());
            }
        }
        let leaving = now.disks.iter().filter(|disk| !next.has(disk.id));
        leaving.filter(|disk| disk.watch.is_stalled()).for_each(|disk| disk.mountpath.fence());
        self.disks.publish(next);
        Ok(())
    }

    fn set_of(&self, version: u64, disks: Vec<Disk>) -> DiskSet {
        let away = |out: crate::registry::Out| Away {
            digest: hrw::digest(out.path.as_os_str().as_encoded_bytes()),
            path: Arc::new(out.path),
            why: out.why,
            any: out.any,
        };
        let away = self.registry.out().into_iter().map(away).collect();
        DiskSet::new(version, disks, away, self.registry.settled)
    }

    /// Starts a disk's committer.
    fn start(&mut self, path: &Path, epoch: u64) -> Result<Disk, weir_disks::StartError> {
        let mut options = MountpathOptions::new(self.config.boot);
        let index_bytes = self.index_share.min(self.index_left);
        (options.index_bytes_max, options.reserved_percent) = (index_bytes, self.config.reserved_percent);
        options.extent_index_bytes_max = self.extent_index_share;
        options.keeps_uploads = self.config.keeps_uploads;
        options.allowance.clone_from(&self.config.allowance);
        if options.allowance.is_some() {
            options.journal_bytes = crate::job::JOURNAL_BYTES;
        }
        (options.clock, options.epoch_min) = (self.clock.clone(), epoch);
        let started = CommitterThread::start(CommitterConfig {
            attach: self.registry.expect(path, &self.config.cluster, &self.config.node),
            path: path.to_owned(),
            options,
            closed: self.config.closed.clone(),
        })?;
        let recovered = started.recovered;
        // A committer keeps spare work files ready. After a clean stop only those are left, which is not worth a log
        // line.
        if recovered.work_files > 0 && !self.was_even {
            tracing::info!("{}: {} leftovers removed", path.display(), recovered.work_files);
        }
        if recovered.refiled > 0 {
            tracing::info!(
                "{}: {} objects are in the journal and will be written to their files",
                path.display(),
                recovered.refiled
            );
        }
        self.index_left -= index_bytes;
        let (disk, thread) = started.part();
        let (mountpath, watch) = (Arc::downgrade(&disk.mountpath), disk.watch.clone());
        self.threads.insert(disk.id, Kept { path: path.to_owned(), thread, mountpath, watch, index_bytes });
        Ok(disk)
    }

    fn write(&self) -> Result<(), NodeError> {
        self.registry.write(&self.config.dir)
    }
}

impl Drop for DiskManager {
    fn drop(&mut self) {
        // Committers refer to the set, and the set refers to them. Publishing an empty set breaks the cycle.
        self.forget();
    }
}

/// A placeholder for the bucket name that a `Change::Barrier` requires. The bucket need not exist.
fn settling() -> BucketName {
    BucketName::new("settling").expect("a plain name")
}

fn duty(standing: Standing) -> Duty {
    match standing {
        Standing::Attached => Duty::Serving,
        Standing::Returning => Duty::Returning,
        _ => Duty::Leaving,
    }
}

fn failed(error: NodeError) -> Error {
    Error::invalid(error)
}

/// Waits for a future on this thread; `None` if it takes too long.
fn wait<T>(future: impl Future<Output = T>, within: Duration) -> Option<T> {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let (mut context, begun) = (Context::from_waker(&waker), Instant::now());
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(done) = future.as_mut().poll(&mut context) {
            return Some(done);
        }
        let left = within.checked_sub(begun.elapsed())?;
        std::thread::park_timeout(left);
    }
}
