//! Runs this target's parts of jobs, and begins the jobs that a target begins by itself.

use std::collections::{BTreeMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join3;
use parking_lot::Mutex;
use weir_agreement::{Command, ControlError, runtime};
use weir_cluster::{ClusterView, CopyOrder, Done, Gaps, Job, JobId, JobOrder, NodeId};

use super::absent;
use super::auto_jobs::AutoJob;
use super::batch::Batches;
use super::capacity::Capacity;
use super::pace::{self, Pace, Pacer};
use super::protection::{Comparison, Underprotected};
use super::share::Share;
use super::shared_listing::Listings;
use super::step::Elsewhere;
use crate::core::Core;
use crate::dsort::{self, Sorts};
use crate::kinds::{
    archive, cleanup, copy, evict, index_shards, inventory, mirror, prefetch, promote, rebalance, remove,
    resilver, sync_replicas,
};

/// Pause between two checks for unfinished parts.
const LOOK: Duration = Duration::from_millis(100);
/// Pause before the end of a part is proposed again.
const AGAIN: Duration = Duration::from_millis(500);

/// The parts that run in this process.
#[derive(Default)]
pub struct Parts {
    running: Mutex<BTreeMap<JobId, Arc<Progress>>>,
    /// The messages of the parts that ended last. The replicated state has no place for them.
    ended: Mutex<VecDeque<(JobId, String)>>,
    /// The listings that this target makes for others.
    pub listings: Listings,
    /// The sorts in which this target has a part.
    pub sorts: Sorts,
    /// The number of this target's objects that lack replicas.
    pub underprotected: Underprotected,
    /// The steps that other targets carry out for these parts.
    pub(crate) elsewhere: Elsewhere,
    /// The widths of all jobs.
    pub pace: Arc<Pace>,
    /// The batches that targets send here.
    pub batches: Batches,
    /// Held from the count of a caller's jobs until its next one has begun.
    pub starting: tokio::sync::Mutex<()>,
}

/// Progress of a part, and whether it must stop.
#[derive(Default)]
pub struct Progress {
    objects: AtomicU64,
    bytes: AtomicU64,
    stop: AtomicBool,
    pace: Arc<Pace>,
    error: Mutex<Option<String>>,
    gaps: Mutex<Gaps>,
    /// Whether the gaps make the part fail.
    has_omitted: AtomicBool,
    /// A message for users: how many names the part could not process yet, and why.
    left: Mutex<Option<String>>,
    /// A message for users: why the part did less than they may expect.
    why: Mutex<Option<String>>,
}

impl Progress {
    /// Counts one object of this many bytes.
    pub fn count(&self, bytes: u64) {
        self.add(1, bytes);
    }

    /// Counts objects.
    pub fn add(&self, objects: u64, bytes: u64) {
        self.objects.fetch_add(objects, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Takes back the count of objects whose work must be repeated.
    pub(crate) fn take_back(&self, objects: u64, bytes: u64) {
        self.objects.fetch_sub(objects, Ordering::Relaxed);
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Notes an error. Only the first one is kept.
    pub fn fail(&self, what: String) {
        self.error.lock().get_or_insert(what);
    }

    /// Notes an input that the part leaves out. The part goes on, and fails at its end.
    pub fn omit(&self, name: &str, why: &str) {
        self.pass_over(name, why);
        self.has_omitted.store(true, Ordering::Relaxed);
    }

    /// Like [`Self::omit`], for a gap that AIS counts as success. AIS's clients see no error, but `weir` does.
    pub(crate) fn pass_over(&self, name: &str, why: &str) {
        self.gaps.lock().add(name, why);
    }

    /// Like [`Self::omit`], for gaps that were collected elsewhere.
    pub(crate) fn omit_all(&self, gaps: &Gaps) {
        self.gaps.lock().merge(gaps);
        self.has_omitted.fetch_or(gaps.count > 0, Ordering::Relaxed);
    }

    /// Like [`Self::pass_over`], for gaps that were collected elsewhere.
    pub(crate) fn pass_over_all(&self, gaps: &Gaps) {
        self.gaps.lock().merge(gaps);
    }

    /// Notes how many names the part could not process yet, and the reason for the first of them.
    pub fn leave(&self, names: u64, why: &str) {
        *self.left.lock() = (names > 0).then(|| format!("{names} left: {why}"));
    }

    /// Notes why the part did less than a user may expect. That is no error, and shows after the part's end too.
    pub(crate) fn explain(&self, why: String) {
        *self.why.lock() = Some(why);
    }

    /// How much of the width `full` the part may use at the moment. At least 1.
    pub fn width(&self, full: usize) -> usize {
        self.pace.width(full)
    }

    /// Whether the part must stop.
    pub fn is_over(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// The number of objects so far.
    pub fn objects(&self) -> u64 {
        self.objects.load(Ordering::Relaxed)
    }

    /// The progress so far.
    pub fn done(&self) -> Done {
        let gaps = self.gaps.lock().clone();
        let omitted = || self.has_omitted.load(Ordering::Relaxed).then(|| gaps.to_string());
        Done {
            objects: self.objects(),
            bytes: self.bytes.load(Ordering::Relaxed),
            error: self.error.lock().clone().or_else(omitted),
            gaps,
        }
    }
}

impl Parts {
    /// The progress of a part that runs here, and its message about names that it could not process yet.
    pub fn progress(&self, job: &JobId) -> Option<(Done, Option<String>)> {
        self.running.lock().get(job).map(|progress| (progress.done(), progress.left.lock().clone()))
    }

    /// The explanation of a part that has ended here, if it gave one.
    pub fn explanation(&self, job: &JobId) -> Option<String> {
        self.ended.lock().iter().find(|(id, _)| id == job).map(|(_, why)| why.clone())
    }
}

/// The jobs that a target begins by itself.
#[derive(Default)]
struct OwnJobs {
    /// A resilver's cause (see [`AutoJob`]) is the number of the disk set.
    resilvers: AutoJob,
    evenings: AutoJob,
    room: Capacity,
    comparison: Comparison,
}

/// Starts a job of this target, and returns its ID.
pub(crate) async fn start(core: &Core, order: JobOrder) -> Result<JobId, ControlError> {
    let id = JobId::generate(runtime::random());
    start_as(core, id.clone(), order).await?;
    Ok(id)
}

/// Starts a job under an ID that may have been requested before. The job begins only once.
pub(crate) async fn start_as(core: &Core, id: JobId, order: JobOrder) -> Result<(), ControlError> {
    let order = Box::new(order);
    core.raft
        .propose(Command::StartJob { id, order, now_ns: weir_agreement::runtime::now_ns() })
        .await
        .map(drop)
}

impl Core {
    /// Begins the jobs that this target needs, and carries out its parts of all jobs. Returns at once if the
    /// process is not a target.
    pub(crate) async fn work_forever(self: Arc<Self>) {
        let Some(own) = self.raft.published().me().target.clone() else { return };
        // The loops run side by side. So a new job that waits to be committed does not delay the start or
        // stop of a part.
        join3(self.begin_forever(&own), self.part_forever(&own), self.count_underprotected_forever()).await;
    }

    async fn begin_forever(&self, own: &NodeId) {
        let mut own_jobs = OwnJobs::default();
        loop {
            runtime::sleep(LOOK).await;
            if let Ok(view) = self.view() {
                self.begin_own(&view, own, &mut own_jobs).await;
            }
        }
    }

    async fn part_forever(self: &Arc<Self>, own: &NodeId) {
        let silent_ns = |id: &NodeId| self.raft.published().absences().since_ns(id);
        let (mut pacer, mut paced) = (Pacer::default(), None);
        loop {
            runtime::sleep(LOOK).await;
            // Lock first. With a view from before the end of a part, that part would begin again.
            let mut running = self.parts.running.lock();
            let Ok(view) = self.view() else { continue };
            if paced.is_none_or(|at| runtime::since(at) >= pace::PERIOD) {
                let jobs = view.jobs.iter().filter(|job| job.runs()).count();
                pacer.look(&self.parts.pace, &self.backend.load(), &self.sizes, jobs);
                paced = Some(runtime::now());
            }
            for job in view.jobs.iter().filter(|job| job.runs()) {
                let is_due = job.parts.get(own).is_some_and(|part| part.ended_ns.is_none());
                let due = if is_due { Some(own) } else { absent::stand_in_for(&view, job, own, silent_ns) };
                if let Some(target) = due {
                    running.entry(job.id.clone()).or_insert_with(|| self.work_at(job, target));
                }
            }
            // A job may have ended without the part that runs here, because two targets worked on it.
            for (id, progress) in running.iter() {
                let is_wanted =
                    view.jobs.get(id.as_str()).is_some_and(|job| job.runs() && job.stopped.is_none());
                progress.stop.store(!is_wanted, Ordering::Relaxed);
            }
        }
    }

    /// Begins the jobs that this target's disks need.
    async fn begin_own(&self, view: &ClusterView, own: &NodeId, jobs: &mut OwnJobs) {
        let OwnJobs { resilvers, evenings, room, comparison } = jobs;
        self.report_loss(view, own).await;
        if view.smap.targets.contains_key(own) && view.smap.domains.stated(own.as_str()) != self.domain {
            // If this fails, the next call tries again.
            let _ = self
                .raft
                .propose(Command::SetDomain { node: own.clone(), domain: self.domain.clone() })
                .await;
        }
        let mark = self.backend.out_of_sync();
        if let Some(mark) = mark.filter(|_| self.raft.lease().holds(runtime::now())) {
            comparison.tend(self, view, mark).await;
        }
        // `resilver.enabled` affects only these automatic resilvers, not one that a user begins.
        let due = self.backend.mountpath_set().ok().and_then(|set| set.wants_resilver());
        if let Some(set) = due.filter(|_| view.config.resilver.enabled) {
            let order = JobOrder::Resilver { target: own.clone() };
            resilvers.tend(self, view, set, set, order).await;
        }
        if let Some(mark) = mark.filter(|_| self.raft.lease().holds(runtime::now())) {
            match view.bmd.iter().any(|(_, info)| info.props.copies() > 1) {
                true => {
                    evenings.tend(self, view, 0, mark, JobOrder::EvenCopies { target: own.clone() }).await
                }
                false => self.backend.seen_to(mark),
            }
        }
        room.tend(self, view, own).await;
    }

    /// Tells the cluster that this target has lost objects. Other targets then own its names in protected buckets,
    /// until a sync has brought the objects back.
    async fn report_loss(&self, view: &ClusterView, own: &NodeId) {
        let Some(mark) = self.backend.lost_data() else { return };
        let loss = Command::LoseReplicas { node: own.clone(), has_lost_data: true };
        let is_known = view.bmd.replicas().is_none() || self.raft.propose(loss).await.is_ok();
        if is_known {
            self.backend.loss_is_known(mark);
        }
    }

    /// Starts the part of a target.
    fn work_at(self: &Arc<Self>, job: &Arc<Job>, target: &NodeId) -> Arc<Progress> {
        let progress = Arc::new(Progress { pace: self.parts.pace.clone(), ..Progress::default() });
        let (core, job, target, at_work) = (self.clone(), job.clone(), target.clone(), progress.clone());
        runtime::spawn(async move { core.work(&job, target, &at_work).await });
        progress
    }

    /// Carries out a part, then commits its end to the log.
    async fn work(&self, job: &Job, target: NodeId, progress: &Arc<Progress>) {
        let stands_in = !self.raft.published().me().has(target.as_str());
        let share = |bucket, bid| Share::new(self, job, &target, progress, (bucket, bid));
        let work = async {
            match &job.order {
                _ if job.stopped.is_some() => {}
                order if stands_in && !absent::has_shares(order) => {
                    absent::note_gap(self, job, &target, progress).await
                }
                JobOrder::RemoveObjects { bucket, bid, selection } => {
                    remove::objects(&share(bucket, *bid), selection).await;
                }
                JobOrder::DeleteAtOrigin { bucket, bid, selection } => {
                    remove::delete(&share(bucket, *bid), selection).await;
                }
                JobOrder::CopyObjects(order) => {
                    copy::objects(&share(&order.from, order.from_bid), order).await
                }
                JobOrder::Download(order) => self.web.download(self, job, order, progress).await,
                JobOrder::Transform(etl) => {
                    copy::objects(&share(&etl.copy.from, etl.copy.from_bid), &etl.copy).await;
                }
                JobOrder::Archive(order) => archive::objects(self, job, order, &target, progress).await,
                JobOrder::Sort(order) => dsort::run(self, job, order, &target, progress).await,
                JobOrder::Prefetch(order) => prefetch::objects(&share(&order.bucket, order.bid), order).await,
                JobOrder::Rebalance { version } => rebalance::run(self, job, *version, progress).await,
                JobOrder::EvictCold { buckets } => evict::copies(self, buckets, progress).await,
                JobOrder::MakeRoom { .. } => evict::make_room(self, progress).await,
                JobOrder::IndexShards { bucket, bid, prefix } => {
                    index_shards::run(&share(bucket, *bid), prefix).await
                }
                JobOrder::CreateInventory { .. } => inventory::create(self, job, progress).await,
                JobOrder::CleanUp => cleanup::clean(self, progress).await,
                JobOrder::Resilver { .. } => resilver::run(self, progress).await,
                JobOrder::Promote(order) => promote::files(&share(&order.bucket, order.bid), order).await,
                JobOrder::MakeCopies { bucket, bid, thorough } => {
                    mirror::copies(self, bucket, *bid, *thorough, progress).await;
                }
                JobOrder::EvenCopies { .. } => mirror::even(self, progress).await,
                JobOrder::SyncReplicas { plan, .. } => sync_replicas::run(self, *plan, progress).await,
            }
        };
        let owners = self.view().ok().and_then(|view| view.bmd.owners_version(&job.order));
        if AssertUnwindSafe(work).catch_unwind().await.is_err() {
            progress.fail("it panicked".into());
        }
        if let Some(why) = progress.why.lock().take() {
            let mut ended = self.parts.ended.lock();
            ended.truncate(weir_types::limits::JOBS_KEPT_MAX - 1);
            ended.push_front((job.id.clone(), why));
        }
        loop {
            let (id, target, done, now_ns) =
                (job.id.clone(), target.clone(), progress.done(), weir_agreement::runtime::now_ns());
            let end = match owners {
                Some(owners) => Command::EndWalk { owners, job: id, target, done, now_ns },
                None => Command::EndPart { job: id, target, done, now_ns },
            };
            match self.raft.propose(end).await {
                Ok(_) => break,
                Err(error) => tracing::debug!("cannot commit the end of {} yet: {error}", job.id),
            }
            runtime::sleep(AGAIN).await;
        }
        self.parts.running.lock().remove(&job.id);
        self.parts.listings.forget(&job.id);
        // A finished rename removes its source bucket, and a finished sort removes its work bucket. Delete
        // their data here, unless the cluster has several processes: then the leader does it.
        let removes =
            job.order.copies().is_some_and(CopyOrder::is_rename) || matches!(job.order, JobOrder::Sort(_));
        if removes
            && self.raft.peers_state().is_none()
            && let Err(error) = self.end_removals().await
        {
            tracing::warn!("the data of a removed bucket is not deleted yet: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_work_is_reported_until_it_is_done() {
        let (parts, progress) = (Parts::default(), Arc::new(Progress::default()));
        let job = JobId::new("job000001").unwrap();
        assert_eq!(parts.progress(&job), None);
        parts.running.lock().insert(job.clone(), progress.clone());
        progress.leave(2, "b/x: busy");
        assert_eq!(parts.progress(&job), Some((Done::default(), Some("2 left: b/x: busy".into()))));
        progress.leave(0, "");
        assert_eq!(parts.progress(&job), Some((Done::default(), None)));
    }
}
