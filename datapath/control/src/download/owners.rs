//! Follows the owners of a download's objects, so that each file is either downloaded or named as a gap.
//!
//! A part stays until all others are idle. If the owners change meanwhile, it downloads the names that it has gained:
//! those of a target in maintenance, or of a lost one in a protected bucket. A target that joins has no part, and one that
//! is away cannot work. Their names are gaps.

use std::sync::Arc;
use std::time::Duration;

use weir_agreement::{PeerAnswer, PeerCall, runtime};
use weir_ais::{DownloadPart, What};
use weir_cluster::{ClusterView, Node, NodeId, Replicas, hrw};
use weir_jobs::{Absence, is_excused};
use weir_types::ObjectName;

use super::transfer::Task;
use super::{BATCH, Work};

/// Prefix of the request body by which a node asks a target for its part of a job. The job's ID follows.
pub(crate) const PART_QUESTION: &[u8] = b"\0downloads ";
/// The pause between two looks at the other parts doubles from the first value to the second.
const LOOK_MIN: Duration = Duration::from_millis(25);
const LOOK_MAX: Duration = Duration::from_secs(1);

/// The numbers of the links whose download has ended at this target, as one bit each.
#[derive(Default)]
pub(super) struct Handled(Vec<u8>);

impl Handled {
    pub(super) fn add(&mut self, number: usize) {
        self.0.resize(self.0.len().max(number / 8 + 1), 0);
        self.0[number / 8] |= 1 << (number % 8);
    }

    pub(super) fn has(&self, number: usize) -> bool {
        self.0.get(number / 8).is_some_and(|byte| byte & (1 << (number % 8)) != 0)
    }
}

/// A value that changes whenever the owners of names may have changed.
fn owners_of(view: &ClusterView) -> (u64, Option<u64>) {
    (view.smap.version, view.bmd.replicas().map(Replicas::changed))
}

impl Work<'_> {
    /// Downloads this target's files. `first` is the view at the start of the part.
    pub(super) async fn follow_owners(&self, first: &ClusterView) {
        let mut absence = Absence::default();
        while self.goes_on()
            && let Ok(view) = self.core.view()
        {
            self.tasks.set_idle(false);
            self.all().await;
            self.tasks.set_idle(true);
            if self.others_end(&view, &mut absence).await {
                return self.name_gaps(first, &view).await;
            }
        }
    }

    /// Waits until no other part has work. Returns false if the job is over, or if the owners differ from those of
    /// `seen`.
    async fn others_end(&self, seen: &ClusterView, absence: &mut Absence) -> bool {
        let mut pause = LOOK_MIN;
        loop {
            let Ok(view) = self.core.view() else { return false };
            let Some(job) = view.jobs.get(self.job.id.as_str()) else { return false };
            let open = job.parts.iter().filter(|(_, part)| part.ended_ns.is_none());
            let open = open.filter_map(|(id, _)| view.smap.targets.get(id));
            let (present, away): (Vec<&Node>, Vec<&Node>) = open.partition(|target| target.is_here());
            // This target's names may be at others while it is marked away, so it waits for its own return.
            let is_self_away = away.iter().any(|target| target.id == *self.own);
            let is_missed = away.iter().any(|target| !is_excused(&view, job, &target.id));
            let mut is_done = (absence.is_too_long(is_missed) || !is_missed) && !is_self_away;
            // Only the first part asks the others, or the calls would grow with the square of the targets. If it ends without
            // an error, all were idle.
            let ended = || job.parts.values().filter(|part| part.ended_ns.is_some());
            let were_idle = ended().any(|part| part.done.error.is_none());
            is_done &= ended().next().is_some() || present.first().is_none_or(|first| first.id == *self.own);
            for target in present.iter().filter(|target| target.id != *self.own && !were_idle) {
                is_done = is_done && self.is_idle(target).await;
            }
            if !self.goes_on() || !self.core.view().is_ok_and(|now| owners_of(&now) == owners_of(seen)) {
                return false;
            }
            if is_done {
                return true;
            }
            runtime::sleep(pause).await;
            pause = (pause * 2).min(LOOK_MAX);
        }
    }

    async fn is_idle(&self, target: &Node) -> bool {
        let body = [PART_QUESTION, self.job.id.as_str().as_bytes()].concat();
        let call = PeerCall::About { node: target.id.clone(), what: What::JobSnaps, body };
        let Ok(PeerAnswer::Told { body, .. }) = self.core.at_target(target, call).await else { return false };
        serde_json::from_slice(&body).is_ok_and(|part: DownloadPart| part.counts.all_dispatched)
    }

    /// Names the files that no part downloads. The first owner of a name does so, because it knows whether it has
    /// downloaded the file. If that target cannot, the weights choose another.
    async fn name_gaps(&self, first: &ClusterView, view: &ClusterView) {
        let bucket = &self.order.bucket;
        let works = |id: &&NodeId| {
            self.job.parts.contains_key(*id) && view.smap.targets.get(*id).is_some_and(Node::is_here)
        };
        for (number, name, _) in self.links() {
            if number % BATCH == 0 {
                tokio::task::yield_now().await;
            }
            let digest = hrw::object_digest(bucket, &name);
            let why = match (ObjectName::new(name.as_str()), view.owner_of(bucket, &name, digest)) {
                _ if self.handled.lock().has(number) => continue,
                (Err(error), _) => error.to_string(),
                (_, Some(owner)) if works(&&owner.id) => continue,
                (_, Some(owner)) if self.has_ended(view, &owner.id) => continue,
                (_, Some(owner)) if !owner.is_here() => {
                    format!("its owner {owner} is offline: start the download again later")
                }
                (_, Some(owner)) => format!(
                    "{owner} joined or returned meanwhile, and owns the object: start the download again"
                ),
                (_, None) => "no target is in service".to_owned(),
            };
            let others = self.job.parts.keys().filter(works);
            let first_owner = first.owner_of(bucket, &name, digest).map(|owner| &owner.id).filter(works);
            if first_owner.or_else(|| hrw::pick_node(others, digest)) == Some(self.own) {
                let task = Arc::new(Task { name, ..Task::default() });
                self.tasks.begin(task.clone());
                self.give_up(&task, why);
            }
        }
    }

    fn has_ended(&self, view: &ClusterView, target: &NodeId) -> bool {
        let part = view.jobs.get(self.job.id.as_str()).and_then(|job| job.parts.get(target));
        part.is_some_and(|part| part.ended_ns.is_some())
    }
}
