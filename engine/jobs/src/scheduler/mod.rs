//! Runs this target's parts of jobs (AIS: xactions), and begins the jobs that a target begins by itself.
//!
//! A job is a record in the replicated state ([`weir_cluster::Job`]). It has a part for each target that may
//! have work for it. A target looks for its own unfinished parts, carries them out, and commits their end
//! to the log. After a restart of the process, the target repeats an unfinished part from its beginning, so
//! every kind of job must allow that. If a target leaves the cluster, its parts count as failed. Until a part
//! ends, only its target knows the progress.
//!
//! | file | its part |
//! |---|---|
//! | `absent` | decides what becomes of the part of a target that is away |
//! | `auto_jobs` | decides when a target begins a job by itself |
//! | `capacity` | decides when to free disk space |
//! | `expiries` | begins the jobs for lifecycle rules |
//! | `pins` | begins the jobs that bring pinned objects back |

mod absent;
mod auto_jobs;
mod capacity;
mod domain;
mod expiries;
mod pins;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join3;
use weir_agreement::runtime::{self, Bug, injected};
use weir_agreement::{Command, PartEnd};
use weir_cluster::{ClusterView, CopyOrder, Job, JobOrder, NodeId};

use crate::core::Core;
use crate::kinds;
use crate::runner::pace::{self, Pacer};
use crate::runner::parts::Progress;
use crate::runner::protection::Comparison;
use auto_jobs::AutoJob;
use capacity::Capacity;
use expiries::Expiries;
use pins::Pins;

/// Pause between two checks for unfinished parts.
const LOOK: Duration = Duration::from_millis(100);
/// Pause before the end of a part is proposed again.
const AGAIN: Duration = Duration::from_millis(500);

/// The jobs that a target begins by itself.
#[derive(Default)]
struct OwnJobs {
    /// A resilver's cause (see [`AutoJob`]) is the number of the disk set.
    resilvers: AutoJob,
    evenings: AutoJob,
    room: Capacity,
    comparison: Comparison,
    expiries: Expiries,
    pins: Pins,
    domain: domain::OwnDomain,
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
            // The lease vouches only for a view that is loaded after it.
            let has_lease = self.raft.lease().holds(runtime::now());
            if let Ok(view) = self.view() {
                self.begin_own(&view, has_lease, own, &mut own_jobs).await;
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
            self.follow_write_back(&view);
            if paced.is_none_or(|at| runtime::since(at) >= pace::PERIOD) {
                let jobs = view.jobs.iter().filter(|job| job.is_active()).count();
                pacer.look(&self.parts.pace, &self.backend.load(), &self.sizes, jobs);
                paced = Some(runtime::now());
            }
            for job in view.jobs.iter().filter(|job| job.is_active()) {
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
                progress.set_over(!is_wanted);
            }
        }
    }

    /// Begins the jobs that this target's disks need.
    async fn begin_own(&self, view: &ClusterView, has_lease: bool, own: &NodeId, jobs: &mut OwnJobs) {
        let OwnJobs { resilvers, evenings, room, comparison, expiries, pins, domain } = jobs;
        self.report_loss(view, has_lease, own).await;
        domain.tend(self, view, own).await;
        let mark = self.backend.out_of_sync();
        if has_lease {
            comparison.tend(self, view, mark).await;
            expiries.tend(self, view, own).await;
            pins.tend(self, view).await;
        }
        // `resilver.enabled` affects only these automatic resilvers, not one that a user begins.
        let due = self.backend.mountpath_set().ok().and_then(|set| set.wants_resilver());
        if let Some(set) = due.filter(|_| view.config.resilver.enabled) {
            let order = JobOrder::Resilver { target: own.clone() };
            resilvers.tend(self, view, set, set, order).await;
        }
        if let Some(mark) = mark.filter(|_| has_lease) {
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
    async fn report_loss(&self, view: &ClusterView, has_lease: bool, own: &NodeId) {
        let Some(mark) = self.backend.lost_data() else { return };
        let loss = Command::LoseReplicas {
            node: own.clone(),
            has_lost_data: true,
            has_mirrors: self.backend.has_mirrors(),
        };
        let is_known = match view.bmd.replicas() {
            Some(_) => self.raft.propose(loss).await.is_ok(),
            // After a loss of power, the view may be from before the first protected bucket.
            None => has_lease || injected(Bug::LossJudgedByOldView),
        };
        if is_known {
            self.backend.loss_is_known(mark);
        }
    }

    /// Starts the part of a target.
    fn work_at(self: &Arc<Self>, job: &Arc<Job>, target: &NodeId) -> Arc<Progress> {
        let progress = Arc::new(Progress::new(self.parts.pace.clone()));
        let (core, job, target, at_work) = (self.clone(), job.clone(), target.clone(), progress.clone());
        runtime::spawn(async move { core.work(&job, target, &at_work).await });
        progress
    }

    /// Carries out a part, then commits its end to the log.
    async fn work(&self, job: &Job, target: NodeId, progress: &Arc<Progress>) {
        let stands_in = !self.raft.published().me().has(target.as_str());
        let work = async {
            match job.stopped {
                // A stopped rename of a directory still deletes its copies.
                Some(_) if job.order.renames_prefix().is_none() => {}
                None if stands_in && !absent::has_shares(&job.order) => {
                    absent::note_gap(self, job, &target, progress).await
                }
                _ => kinds::run(self, job, &target, progress).await,
            }
        };
        let owners = self.view().ok().and_then(|view| view.bmd.owners_version(&job.order));
        if AssertUnwindSafe(work).catch_unwind().await.is_err() {
            progress.fail("it panicked".into());
        }
        self.parts.keep_explanation(&job.id, progress);
        loop {
            let (id, target, done, now_ns) =
                (job.id.clone(), target.clone(), progress.done(), runtime::now_ns());
            let end = PartEnd { owners, job: id, target, done, now_ns };
            match self.raft.propose(end.into()).await {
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
