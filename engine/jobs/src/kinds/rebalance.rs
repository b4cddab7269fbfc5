//! Moves objects to their owners after the set of owners changed.
//!
//! Each target walks over its own disks. It asks the owners of foreign objects to take them, in batches. An owner
//! removes an object here once it has it. A part ends when no foreign objects are left, or when the owners change
//! again and another rebalance begins. Cached objects follow the rules of [`super::migrate`].
//!
//! An object that cannot be moved at the moment is retried for as long as necessary. It stays readable,
//! because its owner asks the holders for it. A damaged object cannot be moved at all. It stays here, and its
//! owner keeps asking for it here. When only damaged objects are left, the part ends with an error.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use parking_lot::Mutex;
use weir_agreement::PeerCall;
use weir_agreement::runtime::{self, Bug, injected};
use weir_cluster::{ClusterView, Job, hrw};
use weir_store::is_replicated_upload;
use weir_types::limits::{DAMAGED_KNOWN_MAX, MOVE_SECONDS_MAX};
use weir_types::{Bucket, Error, ObjectName};
use weir_work::Upload;
use weir_work::peer::Errand;

use super::migrate::Migrations;
use crate::core::Core;
use crate::runner::batch::{self, Due, Outcome};
use crate::runner::parts::Progress;
use crate::runner::rebalances::{is_unwanted, stop};
use crate::runner::walk::{Walked, bytes_here, pages_here};

/// Backoff before objects that could not be moved are retried, from the first value to the last. It doubles
/// after each round that moved nothing.
const AGAIN: [Duration; 2] = [Duration::from_millis(300), Duration::from_secs(5)];
/// Objects that could not be moved cause a warning only once in this many rounds.
const ROUNDS_TOLD: usize = 20;

/// Pause between two requests to stop an unwanted rebalance.
const LOOK: Duration = Duration::from_millis(50);

/// Carries out this target's part of a rebalance. If the configuration forbids automatic rebalances, stops an
/// automatic one instead.
pub(crate) async fn run(core: &Core, job: &Job, version: u64, progress: &Progress) {
    while core.view().is_ok_and(|view| is_unwanted(&view, job)) {
        // A part must not end before the job is marked as stopped. Otherwise its end would claim that this
        // target holds no foreign objects.
        if progress.is_over() {
            return;
        }
        if let Err(error) = core.raft.propose(stop(job)).await {
            tracing::debug!("{} is not stopped yet: {error}", job.id);
        }
        runtime::sleep(LOOK).await;
    }
    objects(core, version, progress).await;
}

/// Moves this target's foreign objects to the owners of map version `version`.
async fn objects(core: &Core, version: u64, progress: &Progress) {
    let work = Work { core, version, progress, round: Mutex::default(), damaged: Mutex::default() };
    let [first, longest] = AGAIN;
    let mut rest = first;
    if injected(Bug::NothingLookedFor) {
        return;
    }
    let current = || work.view();
    let migrations = Migrations::new(core, progress, &current);
    while let Some(view) = work.view() {
        let moved = progress.done().objects;
        work.round.lock().begin();
        // A sync moves the objects and uploads of protected buckets.
        let is_protected = |bid| view.bmd.replicas().is_some_and(|replicas| replicas.has(bid));
        let buckets =
            view.bmd.iter().filter(|(bucket, info)| !is_protected(info.bid) && bucket.slices_of().is_none());
        let (remote, local): (Vec<_>, Vec<_>) =
            buckets.map(|(bucket, _)| bucket).partition(|bucket| bucket.is_remote());
        // Objects that no origin has go first.
        for bucket in local {
            work.bucket(bucket).await;
        }
        for bucket in remote {
            if let Err(error) = migrations.run(bucket, "").await {
                work.leave(bucket, &error);
            }
            uploads(core, bucket, current, |what, why| work.leave(what, why)).await;
        }
        let Round { left, damaged, why, .. } = work.round.lock().clone();
        progress.leave(left, &why);
        if left == 0 {
            return;
        }
        if left == damaged && work.view().is_some() {
            return progress.fail(format!("{left} damaged and not moved: {why}"));
        }
        rest = if progress.done().objects > moved { first } else { (rest * 2).min(longest) };
        runtime::sleep(rest).await;
    }
}

/// Moves this target's open uploads to their owners or syncs their replicas, while `view` returns a view. They do not count as
/// objects. Calls `leave` with each upload that failed, and the reason. Returns the unreplicated ones among them.
pub(super) async fn uploads(
    core: &Core,
    bucket: &Bucket,
    view: impl Fn() -> Option<Arc<ClusterView>>,
    leave: impl Fn(&dyn Display, &dyn Display),
) -> Vec<Upload> {
    let mut unmoved = Vec::new();
    let uploads = core.backend.uploads(bucket).await.inspect_err(|error| leave(bucket, error));
    for upload in uploads.unwrap_or_default() {
        let Some(view) = view() else { break };
        let Upload { key: name, id, .. } = &upload;
        let has_replicas = is_replicated_upload(id)
            && view.witnessed(bucket, name.as_str(), hrw::object_digest(bucket, name.as_str())).is_some();
        let done = async {
            if has_replicas {
                core.backend.own_upload(bucket, name, id).await?;
            }
            ask_owner(core, &view, bucket, &upload).await
        };
        if let Err(error) = done.await {
            leave(&format!("upload {id} of {name}"), &error);
            unmoved.extend((!has_replicas).then_some(upload));
        }
    }
    unmoved
}

/// Has the owner take or sync an upload, unless this target is the owner.
async fn ask_owner(core: &Core, view: &ClusterView, bucket: &Bucket, upload: &Upload) -> Result<(), Error> {
    match view.owner(bucket, upload.key.as_str()) {
        Some(owner) if view.me.is(owner) => Ok(()),
        Some(owner) if owner.is_here() => {
            let (bucket, name, upload) = (bucket.clone(), upload.key.clone(), upload.id.clone());
            let call = PeerCall::OwnUpload { bucket, name, upload, index: view.index };
            // After a timeout the owner continues, and the next round checks the upload again.
            core.ask(owner, call, Duration::from_secs(MOVE_SECONDS_MAX)).await.map(drop).map_err(Error::busy)
        }
        _ => Err(Error::unavailable("its owner is offline")),
    }
}

struct Work<'w> {
    core: &'w Core,
    version: u64,
    progress: &'w Progress,
    round: Mutex<Round>,
    /// Objects that are known to be damaged.
    damaged: Mutex<BTreeSet<(Bucket, ObjectName)>>,
}

/// One round over all local objects, and the objects that it could not move.
#[derive(Clone, Default)]
struct Round {
    number: usize,
    /// Number of objects, or whole buckets, that could not be moved.
    left: u64,
    /// How many of them are damaged, so that they can never be moved.
    damaged: u64,
    /// Why the first of them could not be moved.
    why: String,
}

impl Round {
    fn begin(&mut self) {
        *self = Self { number: self.number + 1, ..Self::default() };
    }

    /// Whether this round reads the remaining objects completely to check them for damage. This is rare,
    /// because each check reads all of them again.
    fn looks_for_damage(&self) -> bool {
        self.number >= 2 && self.number.is_power_of_two()
    }

    /// Notes something that could not be moved. Returns whether it is the first of this round.
    fn leave(&mut self, what: &dyn Display, why: &dyn Display) -> bool {
        self.left += 1;
        if self.left == 1 {
            self.why = format!("{what}: {why}");
        }
        self.left == 1
    }
}

impl Work<'_> {
    /// The current view; `None` once the part must end.
    fn view(&self) -> Option<Arc<ClusterView>> {
        let view = self.core.view().ok()?;
        let wanted = view.moving.as_ref().is_some_and(|m| m.version == self.version);
        (wanted && !self.progress.is_over()).then_some(view)
    }

    fn leave(&self, what: &dyn Display, why: &dyn Display) {
        let mut round = self.round.lock();
        match round.leave(what, why) && round.number.is_multiple_of(ROUNDS_TOLD) {
            true => tracing::warn!("{what}, and maybe others, are not at their owners yet: {why}"),
            false => tracing::debug!("{what} is not at its owner yet: {why}"),
        }
    }

    /// Notes an object that its owner could not take. In some rounds this also checks the object for damage;
    /// a damaged object is not tried again.
    async fn leave_object(&self, bucket: &Bucket, name: &ObjectName, why: &(dyn Display + Sync)) {
        if !self.round.lock().looks_for_damage() {
            return self.leave(name, why);
        }
        match self.core.backend.damage(bucket, name).await {
            Ok(Some(damage)) => self.leave_damaged(bucket, name, &damage),
            Ok(None) | Err(_) => self.leave(name, why),
        }
    }

    fn leave_damaged(&self, bucket: &Bucket, name: &ObjectName, damage: &str) {
        let mut known = self.damaged.lock();
        // Damaged objects beyond the limit are not remembered: a later round checks them again.
        if known.len() < DAMAGED_KNOWN_MAX && known.insert((bucket.clone(), name.clone())) {
            tracing::error!(%bucket, %name, "damaged: it stays here and is not moved to its owner: {damage}");
        }
        drop(known);
        let mut round = self.round.lock();
        round.leave(&format!("{bucket}/{name}"), &damage);
        round.damaged += 1;
    }

    fn is_damaged(&self, bucket: &Bucket, name: &ObjectName) -> bool {
        let known = self.damaged.lock();
        !known.is_empty() && known.contains(&(bucket.clone(), name.clone()))
    }

    async fn bucket(&self, bucket: &Bucket) {
        // Changes that began under an earlier map must end before the walk. Later ones are refused.
        if let Err(error) = self.core.backend.settle(bucket).await {
            return self.leave(bucket, &error);
        }
        let pages = pages_here(self.core, bucket).take_while(|_| std::future::ready(self.view().is_some()));
        let pages = pages.map(|page| self.foreign(bucket, page));
        let ended = |due: Due, outcome: Outcome| self.ended(bucket, due, outcome);
        batch::run(self.core, (bucket, &Errand::Own), pages, || self.view().is_some(), ended).await;
        uploads(self.core, bucket, || self.view(), |what, why| self.leave(what, why)).await;
    }

    /// The objects of a page that can go to another owner. Notes those that cannot.
    fn foreign(&self, bucket: &Bucket, page: Result<Walked, Error>) -> Vec<Due> {
        let mut foreign = Vec::new();
        let (Ok(page), Some(view)) = (page.inspect_err(|error| self.leave(bucket, error)), self.view())
        else {
            return foreign;
        };
        for (name, object) in page.objects {
            match view.owner(bucket, name.as_str()) {
                Some(owner) if view.me.is(owner) => {}
                _ if self.is_damaged(bucket, &name) => {
                    self.leave_damaged(bucket, &name, "it cannot be read whole")
                }
                Some(owner) if owner.is_here() => {
                    foreign.push(Due { owner: owner.id.clone(), name, bytes: bytes_here(&object) });
                }
                _ => self.leave(&name, &"its owner is offline"),
            }
        }
        foreign
    }

    async fn ended(&self, bucket: &Bucket, due: Due, outcome: Outcome) {
        match outcome {
            Ok(_) => self.progress.count(due.bytes),
            Err(why) => self.leave_object(bucket, &due.name, &why).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_looked_for_less_and_less_often() {
        let mut round = Round::default();
        let mut looked = Vec::new();
        for _ in 0..100 {
            round.begin();
            looked.extend(round.looks_for_damage().then_some(round.number));
        }
        assert_eq!(looked, [2, 4, 8, 16, 32, 64]);
    }
}
