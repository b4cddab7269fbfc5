//! A simulated target's disk, with the real store and its committer on it.
//!
//! The checks must see every disk at every step, also that of a dead process. So [`Disks`] keeps an inventory beside the
//! disk. The committer's answers update it, and it is read from the disk again at each start and at the end.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_channel::{mpsc, oneshot};
use futures_util::StreamExt;
use parking_lot::Mutex;
use weir_agreement::runtime;
use weir_cluster::{ClusterView, Node, hrw};
use weir_replicas::Views;
use weir_replicas::admission::{Refusal, admit, is_clients, judge};
use weir_store::sim::{Crash, SimDisk};
use weir_store::{
    Attach, Attrs, BootId, Change, CombinedChange, Committer, Mountpath, MountpathOptions, Outcome, Prepared,
    Put, Record, Request, StoreError, Terms, Volume,
};
use weir_types::{Bucket, ObjectName};

use crate::cached::Unanswered;
use crate::checks::Wrong;
use crate::content::{self, Form};
use crate::drives::Drive;
use crate::history::History;
use crate::stalls::{DiskWatch, Wait};
use crate::trace;
use crate::world::{World, by_chance};

/// Usual time limit for a call to the disk.
pub(super) const SYNC_MAX: Duration = Duration::from_millis(3);
/// Size of each segment of the journal. It is small, so that segments are emptied and used again.
const JOURNAL_BYTES: u64 = 64 << 10;

/// An object name with its bucket.
pub(super) type Key = (Bucket, ObjectName);
/// An open file of a [`SimDisk`].
pub(super) type File = u64;

/// A target's disk. It outlives its processes.
#[derive(Clone, Default)]
pub(super) struct Disks(Arc<Mutex<OnDisk>>);

#[derive(Default)]
struct OnDisk {
    disk: SimDisk,
    inventory: BTreeMap<Key, Arc<Record>>,
    lives: u64,
    boots: u8,
    are_known: bool,
    changes: u64,
    unanswered: Unanswered,
    /// The store of the running process.
    volume: Option<Volume<SimDisk>>,
}

/// The store of one run of a process.
#[derive(Clone)]
pub(super) struct Store {
    pub(super) volume: Volume<SimDisk>,
    /// The number of this run, from 1.
    pub(super) life: u64,
    pub(super) watch: DiskWatch,
    queue: mpsc::UnboundedSender<Request<File>>,
}

impl Disks {
    /// Attaches and recovers the disk, and starts its committer as a task of the calling process.
    pub(super) fn start(&self, views: Views, history: History) -> Store {
        let (disk, boot) = {
            let on_disk = self.0.lock();
            (on_disk.disk.clone(), BootId([on_disk.boots; 16]))
        };
        let (cluster, node) = ("cluster".into(), "node".into());
        let attach = Attach { cluster, node, mountpath: Some("disk".into()), epoch_min: 0, create: true };
        let options = MountpathOptions {
            ready_files: 2,
            journal_bytes: JOURNAL_BYTES,
            keeps_names: false,
            ..MountpathOptions::new(boot)
        };
        let mountpath = at_once(Mountpath::attach(&disk, &attach, options)).expect("the disk is attached");
        let mut committer = Committer::new(disk, mountpath);
        at_once(committer.recover()).expect("the disk is recovered");
        let (volume, (queue, requests)) = (committer.volume().clone(), mpsc::unbounded());
        let watch = DiskWatch::default();
        World::spawn_here(self.clone().commit_forever(committer, requests, views, history, watch.clone()));
        let on_disk = &mut *self.0.lock();
        on_disk.inventory = at_once(inventory(&volume));
        (on_disk.lives, on_disk.volume) = (on_disk.lives + 1, Some(volume.clone()));
        Store { volume, life: on_disk.lives, watch, queue }
    }

    /// Notes the death of the process. A loss of power keeps any part of the writes that were not synced.
    pub(super) fn died(&self, world: &World, power: bool) {
        let on_disk = &mut *self.0.lock();
        on_disk.volume = None;
        if power {
            let crash =
                [Crash::Dropped, Crash::Dropped, Crash::Torn, Crash::Reordered][world.below(4) as usize];
            on_disk.disk = on_disk.disk.crash(crash, world.draw());
            on_disk.boots += 1;
        }
    }

    /// Carries out batches of changes, with the same admission as a node's committer.
    async fn commit_forever(
        self,
        mut committer: Committer<SimDisk>,
        requests: mpsc::UnboundedReceiver<Request<File>>,
        views: Views,
        history: History,
        watch: DiskWatch,
    ) {
        let mut batches = requests.ready_chunks(16);
        while let Some(batch) = batches.next().await {
            let (view, has_lease) = (views.now(), views.has_lease(runtime::now()));
            let batch = admit(batch, |request| match &view {
                Some(view) => judge(view, has_lease, request),
                None => is_clients(&request.change).then_some(Refusal::Error(StoreError::NoLease)),
            });
            view.inspect(|view| committer.mountpath().set_map_version(view.smap.version));
            // The history of unprotected objects needs the moment of each change, so the disk is slow before such a
            // batch begins. In other batches it is slow at a random call, where the process may die.
            let world = World::here().expect("a simulation runs");
            let is_protected = batch.iter().all(|request| request.combined.is_some());
            let calls = if is_protected { world.below(12) } else { 0 };
            let writes = batch
                .iter()
                .any(|request| !matches!(request.change, Change::Barrier { .. } | Change::ColdBegin { .. }));
            // A faulty disk must not let a short batch pass.
            let calls = if Drive::Data.defect().is_some() { calls.min(1) } else { calls };
            {
                let batch = batch.into_iter().map(|request| self.watched(request, &history)).collect();
                let mut executed = pin!(committer.execute(batch));
                if poll(executed.as_mut(), calls).is_none() {
                    runtime::sleep(by_chance(SYNC_MAX)).await;
                    if writes {
                        watch.set_committing(true);
                        Drive::Data.write(true).await;
                        watch.set_committing(false);
                    }
                    at_once(executed);
                }
            }
            if world.chance(250) {
                at_once(committer.write_back_some(1 + world.below(8) as usize));
                at_once(committer.tick());
                at_once(committer.do_housekeeping(|| true));
            }
            assert_eq!(committer.mountpath().poisoned(), None);
        }
    }

    /// Makes the answer to a request update the inventory and the history.
    fn watched(&self, request: Request<File>, history: &History) -> Request<File> {
        if is_of_cache(request.change.key().0) {
            return request;
        }
        let Request { change, combined, now_ns, reply } = request;
        let (bucket, name) = change.key();
        let (disks, bucket, name) = (self.clone(), bucket.clone(), name.cloned());
        let is_move = match &change {
            Change::Put(put) => put.attrs.moved.is_some(),
            other => matches!(other, Change::Release { .. }),
        };
        let history = combined.is_none().then(|| history.clone());
        let reply = move |done: Result<Outcome<File>, StoreError>| {
            let changed = match (&done, name) {
                (Ok(Outcome::Committed(new)), Some(name)) => Some(((bucket, name), Some(new.record.clone()))),
                (Ok(Outcome::Deleted(_)), Some(name)) => Some(((bucket, name), None)),
                (Ok(Outcome::Destroyed), _) => {
                    disks.0.lock().inventory.retain(|(of, _), _| *of != bucket);
                    None
                }
                _ => None,
            };
            if let Some((key, record)) = changed {
                let write = record.as_ref().map(|record| (content::write_of(record), record.commit));
                match history {
                    Some(history) if is_move => history.moved(&key, write),
                    Some(history) => history.committed(&key, write),
                    None => {}
                }
                disks.note(key, record);
            }
            reply(done);
        };
        Request { change, combined, now_ns, reply: Box::new(reply) }
    }

    fn note(&self, key: Key, record: Option<Arc<Record>>) {
        let on_disk = &mut *self.0.lock();
        on_disk.changes += 1;
        match record {
            Some(record) => {
                let (write, form) = (content::write_of(&record), Form::of(&key, &record));
                trace(format_args!("stores {}: write {write}, {form:?}, commit {}", key.1, record.commit));
                on_disk.inventory.insert(key, record);
            }
            None => {
                trace(format_args!("removes {}", key.1));
                on_disk.inventory.remove(&key);
            }
        }
    }

    /// Checks that the disk has every object of the inventory and no other, with the right bytes.
    pub(super) fn verify(&self) -> Result<(), Wrong> {
        let on_disk = self.0.lock();
        let Some(volume) = &on_disk.volume else { return Ok(()) };
        let commits = |all: &BTreeMap<Key, Arc<Record>>| {
            Vec::from_iter(all.iter().map(|(key, r)| (key.1.clone(), r.commit)))
        };
        let (found, expected) = (commits(&at_once(inventory(volume))), commits(&on_disk.inventory));
        if found != expected {
            return Err(format!("a disk has {found:?}, not {expected:?}"));
        }
        for (key, record) in on_disk.inventory.iter().filter(|(_, record)| !record.is_stub()) {
            let bytes = at_once(async { content::read_all(&volume.open(&key.0, &key.1).await?).await });
            let bytes = bytes.map_err(|error| error.to_string())?;
            if Form::of(key, record) == Form::Whole && bytes != content::bytes_of(content::write_of(record)) {
                return Err(format!("{} has the bytes of another write", key.1));
            }
        }
        Ok(())
    }

    /// Whether the cluster has not been told yet that this disk is new.
    pub(super) fn are_new(&self) -> bool {
        !self.0.lock().are_known
    }

    /// The writes to the origin that earlier processes have left without an answer.
    pub(super) fn unanswered(&self) -> Unanswered {
        self.0.lock().unanswered.inherited()
    }

    pub(super) fn note_known(&self) {
        self.0.lock().are_known = true;
    }

    pub(super) fn object(&self, key: &Key) -> Option<Arc<Record>> {
        self.0.lock().inventory.get(key).cloned()
    }

    /// All objects, in order.
    pub(super) fn all(&self) -> Vec<(Key, Arc<Record>)> {
        self.0.lock().inventory.clone().into_iter().collect()
    }

    /// Number of objects that were stored or removed so far.
    pub(super) fn changes(&self) -> u64 {
        self.0.lock().changes
    }
}

impl Store {
    /// Sends a change to the committer, and waits for its outcome.
    pub(super) async fn commit(
        &self,
        change: Change<File>,
        combined: Option<CombinedChange>,
        now_ns: u64,
    ) -> Result<Outcome<File>, StoreError> {
        self.watch.admit(Wait::Write)?;
        let (tell, told) = oneshot::channel();
        let reply = Box::new(move |result| drop(tell.send(result)));
        // If the committer has ended, the request is dropped, and `tell` with it.
        let _ = self.queue.unbounded_send(Request { change, combined, now_ns, reply });
        self.watch
            .wait(Wait::Write, told)
            .await?
            .map_err(|_| StoreError::Unavailable("the committer has ended"))?
    }
}

/// Extra copies and copies of remote objects protect nothing, so the inventory leaves them out.
fn is_of_cache(bucket: &Bucket) -> bool {
    bucket.holds_blocks() || bucket.is_remote()
}

/// The record of every object on a disk that can be opened.
async fn inventory(volume: &Volume<SimDisk>) -> BTreeMap<Key, Arc<Record>> {
    let mut all = BTreeMap::new();
    for bucket in volume.buckets().await.expect("the buckets are listed") {
        if is_of_cache(&bucket) {
            continue;
        }
        let mut names = volume.names(&bucket).await.expect("the names are listed");
        while let Some(name) = names.next().await.expect("the names are listed") {
            if let Ok(record) = volume.head(&bucket, &name).await {
                all.insert((bucket.clone(), name), record);
            }
        }
    }
    all
}

/// Runs work on a disk to its end, without a turn of any other task.
fn at_once<T>(work: impl Future<Output = T>) -> T {
    poll(pin!(work), 1 << 24).expect("work on a disk waits for nothing else")
}

/// Lets work make at most this many calls to its disk.
fn poll<T>(mut work: Pin<&mut impl Future<Output = T>>, calls: u64) -> Option<T> {
    (0..calls).find_map(|_| match work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(done) => Some(done),
        Poll::Pending => None,
    })
}

pub(super) fn digest((bucket, name): &Key) -> u64 {
    hrw::object_digest(bucket, name.as_str())
}

/// The change that gives a name this content, without conditions.
pub(super) fn put<F>((bucket, name): Key, prepared: Prepared<F>, attrs: Attrs) -> Change<F> {
    let put = Put { bucket, name, prepared, terms: Terms::default(), attrs, flight: None, upload: None };
    Change::Put(Box::new(put))
}

/// The target that owns the name.
pub(super) fn owner<'v>(view: &'v ClusterView, key: &Key) -> Option<&'v Node> {
    view.owner(&key.0, key.1.as_str())
}
