//! Jobs (AIS: xactions) as the replicated state records them.

mod queue;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_types::Bucket;
use weir_types::limits::{GAPS_NAMED_MAX, JOBS_KEPT_MAX, JOBS_RUNNING_MAX};

use crate::{ClusterError, Gaps, JobId, JobOrder, NodeId, RenameOrder, RenamePhase, Smap, SortReport};
pub use queue::Queued;

/// A job that the cluster has started. Each target carries out its own part, and resumes it after a restart.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Job {
    /// The job's ID.
    pub id: JobId,
    /// The job's work.
    pub order: JobOrder,
    /// Start time, nanoseconds since 1970.
    pub started_ns: u64,
    /// The parts of the targets.
    pub parts: BTreeMap<NodeId, Part>,
    /// Why the job must stop; `None` unless it was stopped.
    pub stopped: Option<String>,
    /// Time at which the last part ended, nanoseconds since 1970.
    pub ended_ns: Option<u64>,
    /// The client on whose permissions the job runs. `None` for the cluster's own work, for a job from before the
    /// finalization, and after the end.
    #[serde(default, with = "weir_types::tagged::added")]
    pub caller: Option<JobCaller>,
    /// Set while the job waits for its turn. Its parts and its start time are provisional until then.
    #[serde(default, with = "weir_types::tagged::added")]
    pub queued: Option<Queued>,
}

/// The client that has started a job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JobCaller {
    /// A tagged `weir_auth::StoredGrant`. It contains no credential.
    #[serde(with = "serde_bytes")]
    pub grant: Vec<u8>,
    /// Whether the job rests on the permission to administer the cluster, instead of permissions on buckets.
    pub as_admin: bool,
}

/// A target's part.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Part {
    /// Time at which the part ended, nanoseconds since 1970.
    pub ended_ns: Option<u64>,
    /// The result of the part.
    pub done: Done,
}

/// The result of a part.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Done {
    /// Number of objects processed.
    pub objects: u64,
    /// Total size of the objects in bytes, if known.
    pub bytes: u64,
    /// The first error. If the part only left input out, and that counts as a failure, it is the text of `gaps`.
    pub error: Option<String>,
    /// The input that the part left out.
    pub gaps: Gaps,
}

impl Done {
    /// Whether the part failed only because it left input out.
    fn fails_by_gaps(&self) -> bool {
        self.gaps.count > 0 && self.error == Some(self.gaps.to_string())
    }

    /// Keeps only so many names of the gaps.
    fn name_only(&mut self, names: usize) {
        let fails_by_gaps = self.fails_by_gaps();
        self.gaps.first.truncate(names);
        if fails_by_gaps {
            self.error = Some(self.gaps.to_string());
        }
    }
}

impl Job {
    /// Whether the job has not ended. It may be queued.
    pub fn runs(&self) -> bool {
        self.ended_ns.is_none()
    }

    /// Whether the job has left the queue, and has not ended.
    pub fn is_active(&self) -> bool {
        self.runs() && self.queued.is_none()
    }

    /// Whether the owners are the same as when the job began: the targets with a part are exactly the active ones of
    /// `smap`, or the owners of the job's keys.
    pub fn has_owners_of(&self, smap: &Smap) -> bool {
        smap.active_targets().map(|target| &target.id).eq(self.parts.keys())
            || self.order.owners(smap).into_iter().eq(self.parts.keys())
    }

    /// The first error of any part.
    pub fn error(&self) -> Option<&str> {
        self.parts.values().find_map(|part| part.done.error.as_deref())
    }

    /// The input that the ended parts left out. A sort has it in its reports, which outlast restarts of targets.
    pub fn gaps(&self) -> Gaps {
        if let JobOrder::Sort(order) = &self.order {
            return order.gaps();
        }
        let mut all = Gaps::default();
        self.parts.values().for_each(|part| all.merge(&part.done.gaps));
        all
    }

    /// The job's error for users: the first one that is more than a gap, or else the gaps of all parts.
    pub fn failure(&self) -> Option<String> {
        let mut others = self.parts.values().filter(|part| !part.done.fails_by_gaps());
        let other = others.find_map(|part| part.done.error.clone());
        other.or_else(|| self.error().map(|_| self.gaps().to_string()))
    }

    fn settle(&mut self, now_ns: u64) {
        if self.ended_ns.is_none() && self.parts.values().all(|part| part.ended_ns.is_some()) {
            self.ended_ns = Some(now_ns);
            // The job is kept only to show its result, so the list of names is dropped.
            self.order.forget_names();
            (self.caller, self.queued) = (None, None);
        }
    }
}

/// All running jobs, and those that ended last.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(from = "Vec<Job>")]
pub struct Jobs {
    jobs: BTreeMap<JobId, Arc<Job>>,
    /// The running renames of directories. Every request of a mount looks at them.
    renames: Vec<JobId>,
}

impl From<Vec<Job>> for Jobs {
    fn from(jobs: Vec<Job>) -> Self {
        let jobs = jobs.into_iter().map(|job| (job.id.clone(), Arc::new(job))).collect();
        let mut all = Self { jobs, renames: Vec::new() };
        all.index_renames();
        all
    }
}

impl Serialize for Jobs {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.jobs.values().map(Arc::as_ref))
    }
}

impl Jobs {
    /// A job by its ID.
    pub fn get(&self, id: &str) -> Option<&Arc<Job>> {
        let id = JobId::new(id).ok()?;
        self.jobs.get(&id)
    }

    /// All jobs, ordered by ID.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs.values()
    }

    /// Whether there are no jobs.
    pub fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    /// The running job that renames this bucket, if any.
    pub fn renaming(&self, bucket: &Bucket) -> Option<&Arc<Job>> {
        let renames =
            |job: &&Arc<Job>| job.order.copies().is_some_and(|c| c.is_rename() && c.from == *bucket);
        self.iter().filter(|job| job.runs()).find(renames)
    }

    /// The running renames of directories.
    pub fn prefix_renames(&self) -> impl Iterator<Item = (&JobId, &RenameOrder)> {
        self.renames.iter().filter_map(|id| Some((id, self.jobs.get(id)?.order.renames_prefix()?)))
    }

    fn index_renames(&mut self) {
        let renames = self.iter().filter(|job| job.runs() && job.order.renames_prefix().is_some());
        self.renames = renames.map(|job| job.id.clone()).collect();
    }

    /// Moves a running rename of a directory to its next phase.
    pub fn advance_rename(&mut self, id: &JobId, phase: RenamePhase, index: u64) {
        if let Some(job) = self.jobs.get_mut(id).filter(|job| job.runs()).map(Arc::make_mut)
            && let JobOrder::RenamePrefix(order) = &mut job.order
        {
            order.advance(phase, job.stopped.is_some(), index);
        }
    }

    /// The ID of the next rebalance: `g` and a number greater than all known ones.
    pub fn next_rebalance(&self) -> Result<JobId, ClusterError> {
        let number = |id: &JobId| id.as_str().strip_prefix('g')?.parse::<u64>().ok();
        let last = self.jobs.iter().filter(|(_, job)| job.order.rebalances().is_some());
        let last = last.filter_map(|(id, _)| number(id)).max().unwrap_or(0);
        JobId::new(format!("g{}", last.saturating_add(1)))
    }

    /// The recorded rebalances that move objects to their owners under this map version.
    pub fn rebalances_to(&self, version: u64) -> impl Iterator<Item = &Arc<Job>> {
        self.iter().filter(move |job| job.order.rebalances() == Some(version))
    }

    /// Whether another job may start in a cluster that is not finalized, and so has no queue.
    pub fn has_room(&self) -> bool {
        self.iter().filter(|job| job.runs()).count() < JOBS_RUNNING_MAX
    }

    /// Starts a job at these targets. An existing job with the same ID stays as it is.
    pub fn start(&mut self, id: JobId, order: JobOrder, started_ns: u64, targets: Vec<NodeId>) {
        let parts = targets.into_iter().map(|target| (target, Part::default())).collect();
        let mut job = Job {
            id: id.clone(),
            order,
            started_ns,
            parts,
            stopped: None,
            ended_ns: None,
            caller: None,
            queued: None,
        };
        job.settle(started_ns);
        self.jobs.entry(id).or_insert_with(|| Arc::new(job));
        self.forget();
        self.index_renames();
    }

    /// Records the caller of a running job, unless it has one.
    pub fn set_caller(&mut self, id: &JobId, caller: JobCaller) {
        if let Some(job) = self.jobs.get_mut(id).filter(|job| job.runs()) {
            Arc::make_mut(job).caller.get_or_insert(caller);
        }
    }

    /// Marks a running job as stopped. Returns `false` if no job with this ID runs.
    pub fn stop(&mut self, id: &JobId, why: &str) -> bool {
        let running = self.jobs.get_mut(id).filter(|job| job.runs());
        running.map(|job| Arc::make_mut(job).stopped.get_or_insert_with(|| why.to_owned())).is_some()
    }

    /// Drops the record of a job that has ended.
    pub fn remove(&mut self, id: &JobId) {
        if self.jobs.get(id).is_some_and(|job| !job.runs()) {
            self.jobs.remove(id);
        }
    }

    /// Notes how far a target is with its part of a sort.
    pub fn report_sort(&mut self, id: &JobId, target: &NodeId, report: SortReport) {
        let Some(job) = self.jobs.get_mut(id).filter(|job| job.runs() && job.parts.contains_key(target))
        else {
            return;
        };
        if let JobOrder::Sort(order) = &mut Arc::make_mut(job).order {
            order.reports.insert(target.clone(), report);
        }
    }

    /// Notes the end of a target's part. Only the first report counts.
    pub fn end_part(&mut self, id: &JobId, target: &NodeId, mut done: Done, now_ns: u64) {
        let Some(job) = self.jobs.get_mut(id) else { return };
        let job = Arc::make_mut(job);
        // The record stays small in a large cluster too.
        done.name_only(GAPS_NAMED_MAX.saturating_sub(job.gaps().first.len()).max(1));
        if let Some(part) = job.parts.get_mut(target).filter(|part| part.ended_ns.is_none()) {
            *part = Part { ended_ns: Some(now_ns), done };
        }
        job.settle(now_ns);
        self.index_renames();
    }

    /// Restarts a running job, with a new part for each of these targets.
    pub fn restart(&mut self, id: &JobId, targets: impl IntoIterator<Item = NodeId>) {
        if let Some(job) = self.jobs.get_mut(id).filter(|job| job.runs()) {
            Arc::make_mut(job).parts = targets.into_iter().map(|target| (target, Part::default())).collect();
        }
    }

    /// Fails the running parts of a target that has left the cluster, except in jobs for which `is_taken_over` is true.
    /// A part's end time is just after its job's start or the latest end of another part.
    pub fn leave(&mut self, target: &NodeId, is_taken_over: impl Fn(&Job) -> bool) {
        let ends = |job: &Arc<Job>| {
            let last = job.parts.values().filter_map(|part| part.ended_ns).max().unwrap_or(job.started_ns);
            let runs = job.parts.get(target).is_some_and(|part| part.ended_ns.is_none());
            runs.then(|| (job.id.clone(), last + 1))
        };
        let concerned: Vec<(JobId, u64)> =
            self.iter().filter(|job| !is_taken_over(job)).filter_map(ends).collect();
        for (id, now_ns) in concerned {
            let error =
                Some(format!("t[{target}] left the cluster before it ended its part: start the job again"));
            self.end_part(&id, target, Done { error, ..Done::default() }, now_ns);
        }
    }

    /// Drops the oldest finished jobs beyond the maximum number.
    fn forget(&mut self) {
        let mut ended: Vec<(u64, JobId)> =
            self.iter().filter_map(|job| Some((job.ended_ns?, job.id.clone()))).collect();
        if ended.len() > JOBS_KEPT_MAX {
            ended.sort();
            let over = ended.len() - JOBS_KEPT_MAX;
            ended.drain(..over).for_each(|(_, id)| drop(self.jobs.remove(&id)));
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;
    use crate::Selection;

    fn order(provider: Provider) -> JobOrder {
        let bucket = Bucket::global(provider, BucketName::new("b").unwrap());
        JobOrder::RemoveObjects { bucket, bid: 1, selection: Selection::Prefix("a/".into()) }
    }

    fn job_id(n: usize) -> JobId {
        JobId::new(format!("job{n:06}")).unwrap()
    }

    fn target(n: usize) -> NodeId {
        NodeId::new(format!("target{n:02}")).unwrap()
    }

    #[test]
    fn a_job_ends_with_its_last_part() {
        let mut jobs = Jobs::default();
        assert_eq!(order(Provider::Ais).kind(), "delete-listrange");
        assert_eq!(order(Provider::Aws).kind(), "evict-listrange");
        jobs.start(job_id(1), order(Provider::Ais), 5, vec![target(1), target(2), target(3)]);
        let done = |objects| Done { objects, ..Done::default() };
        jobs.end_part(&job_id(1), &target(1), done(2), 7);
        jobs.end_part(&job_id(1), &target(1), done(9), 8);
        assert!(jobs.get("job000001").unwrap().runs());
        assert!(jobs.stop(&job_id(1), "user abort") && jobs.stop(&job_id(1), "again"));
        jobs.leave(&target(3), |_| false);
        jobs.end_part(&job_id(1), &target(2), done(1), 10);
        let job = jobs.get("job000001").unwrap();
        assert_eq!((job.ended_ns, job.stopped.as_deref()), (Some(10), Some("user abort")));
        assert_eq!(job.parts[&target(1)], Part { ended_ns: Some(7), done: done(2) });
        assert!(job.error().unwrap().starts_with("t[target03] left the cluster"));
        assert!(!jobs.stop(&job_id(1), "too late") && !jobs.stop(&job_id(2), "unknown"));
        jobs.start(job_id(2), order(Provider::Ais), 11, Vec::new());
        assert!(!jobs.get("job000002").unwrap().runs(), "nobody has anything to do");
    }

    #[test]
    fn the_gaps_of_all_parts_add_up_and_never_hide_an_error() {
        let mut jobs = Jobs::default();
        jobs.start(job_id(1), order(Provider::Ais), 5, (1..=4).map(target).collect());
        let mut end = |n: usize, gaps: usize, error: fn(&Gaps) -> Option<String>| {
            let mut done = Done::default();
            (0..gaps).for_each(|i| done.gaps.add(&format!("{n}-{i}"), "gone"));
            done.error = error(&done.gaps);
            jobs.end_part(&job_id(1), &target(n), done, 6);
            let job = jobs.get("job000001").unwrap();
            (job.failure(), job.parts[&target(n)].done.gaps.first.len())
        };
        assert_eq!(end(1, 1, |_| None), (None, 1));
        let both = r#"left out 2 inputs: "1-0", "2-0": gone"#;
        assert_eq!(end(2, 1, |gaps| Some(gaps.to_string())), (Some(both.into()), 1));
        let (failure, named) = end(3, 20, |gaps| Some(gaps.to_string()));
        assert!(failure.unwrap().starts_with("left out 22 inputs") && named == GAPS_NAMED_MAX - 2);
        assert_eq!(end(4, 5, |_| Some("disk".into())), (Some("disk".into()), 1));
    }

    #[test]
    fn no_more_run_or_are_kept_than_may_be() {
        let mut jobs = Jobs::default();
        for n in 0..JOBS_RUNNING_MAX {
            assert!(jobs.has_room());
            jobs.start(job_id(n), order(Provider::Ais), 1, vec![target(1)]);
        }
        assert!(!jobs.has_room());
        for n in 0..JOBS_KEPT_MAX + 10 {
            jobs.start(job_id(1000 + n), order(Provider::Ais), 10 + n as u64, Vec::new());
        }
        assert_eq!(jobs.iter().count(), JOBS_RUNNING_MAX + JOBS_KEPT_MAX);
        assert!(jobs.get("job001009").is_none() && jobs.get("job001010").is_some());
        assert!(jobs.get("job000000").is_some(), "what runs is kept");
        [0, 1010].into_iter().for_each(|n| jobs.remove(&job_id(n)));
        assert!(jobs.get("job000000").is_some() && jobs.get("job001010").is_none());
    }
}
