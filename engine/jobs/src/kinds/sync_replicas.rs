//! Brings the replicas of protected buckets to the targets where they belong, after a target was lost, came back,
//! joined or left.
//!
//! Each target walks over its own listing. It compares the commit IDs of a page with the other targets that must
//! have the same objects. Only objects that differ are opened and sent. So a target that returns after a short time
//! costs little, whatever it holds.
//!
//! | the target has an object that it | its part |
//! |---|---|
//! | owns | brings the replicas in sync, wherever they differ |
//! | does not own | asks the owner to do so, if the owner has another version or none, or no replica is wanted here |
//! | has a slice of | asks the owner to remove the slice if it is not needed |
//!
//! The owner decides while no change of the name is under way. So an object that was deleted while a target was away
//! is deleted there too, and the last good copy is never removed.
//!
//! Objects with the fewest replicas come first. Open uploads move to the owners of their names last.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use weir_agreement::runtime::{self, Bug, injected};
use weir_agreement::{PeerAnswer, PeerCall};
use weir_cluster::{ClusterView, Node, NodeId, hrw};
use weir_store::{CommitId, ListQuery, ListedObject};
use weir_types::limits::SLICED_BYTES_MIN;
use weir_types::{Bucket, Error, ObjectName, SlicesId};
use weir_work::peer::Errand;
use weir_work::{Backend, LocalPage, Upload};

use super::rebalance;
use crate::core::Core;
use crate::runner::batch::{self, Due, Outcome};
use crate::runner::parts::Progress;
use crate::runner::walk::{PAGE, Walked, pages_here};
use crate::write_back;

/// Backoff between rounds, from the first value to the last. It doubles after a round without progress.
const AGAIN: [Duration; 2] = [Duration::from_millis(300), Duration::from_secs(5)];
/// Number of rounds that try to move an unreplicated upload before it is aborted. A damaged one must not keep the sync from ending.
const UPLOAD_ROUNDS: usize = 20;
/// Fewest passes after which a scrub reports the objects that it could not compare.
const SCRUB_PASSES: usize = 3;
/// Least time for which a scrub retries them. A target that lost its lease has a new one by then, or is marked away.
const SCRUB_PATIENCE: Duration = Duration::from_secs(10);

/// Carries out this target's part of a sync. It ends when every object that this target has is in sync, or when
/// a new replica plan replaces `plan`.
pub(crate) async fn run(core: &Core, plan: u64, progress: &Progress) {
    let work = Work { core, plan, progress, scrubs: false, left: Mutex::default() };
    let [first, longest] = AGAIN;
    let mut rest = first;
    while let Some(view) = work.view() {
        if view.is_bound_by_promise(runtime::now) {
            runtime::sleep(first).await;
            continue;
        }
        let done = progress.done().objects;
        *work.left.lock() = (0, String::new());
        work.round(&view).await;
        let (left, why) = work.left.lock().clone();
        progress.leave(left, &why);
        if left == 0 {
            work.uploads().await;
            return write_back::migrate_foreign(core, progress, || work.view()).await;
        }
        rest = if progress.done().objects > done { first } else { (rest * 2).min(longest) };
        runtime::sleep(rest).await;
    }
}

/// This target's part of a scrub, if the bucket is protected: has the owners open every replica of their objects, and
/// replace the missing ones. A sync compares only listings, which do not show that a file is missing.
pub(crate) async fn scrub(core: &Core, bucket: &Bucket, progress: &Progress) {
    let ([mut rest, longest], mut first_failed) = (AGAIN, None);
    for pass in 1.. {
        let view = core.view().ok().filter(|view| view.bmd.is_protected(bucket) && !progress.is_over());
        let Some(plan) = view.and_then(|view| Some(view.bmd.replicas()?.plan)) else { return };
        let work = Work { core, plan, progress, scrubs: true, left: Mutex::default() };
        work.bucket(bucket, None).await;
        if work.view().is_none() {
            work.leave(bucket, &"the targets of its replicas changed meanwhile");
        }
        let (left, why) = work.left.into_inner();
        progress.leave(left, &why);
        if left == 0 {
            return;
        }
        if runtime::since(*first_failed.get_or_insert_with(runtime::now)) >= SCRUB_PATIENCE
            && pass >= SCRUB_PASSES
        {
            return progress.fail(format!("{left} not compared with their replicas: {why}; scrub again"));
        }
        runtime::sleep(rest).await;
        rest = (rest * 2).min(longest);
    }
}

struct Work<'w> {
    core: &'w Core,
    plan: u64,
    progress: &'w Progress,
    /// Whether the work is that of a scrub. It visits every object, and counts only those that needed bytes.
    scrubs: bool,
    /// Number of objects that this round could not bring in sync, and the reason for the first of them.
    left: Mutex<(u64, String)>,
}

/// An object of a page, and the target that owns it.
struct Item<'v> {
    name: ObjectName,
    object: ListedObject,
    /// `None` if this target owns it.
    owner: Option<&'v Node>,
    /// The targets that must have the same object.
    others: Vec<&'v Node>,
    /// Whether it must be brought in sync without a comparison.
    is_due: bool,
}

impl Work<'_> {
    /// The current view; `None` once the part must end.
    fn view(&self) -> Option<std::sync::Arc<ClusterView>> {
        let view = self.core.view().ok()?;
        let is_due = view.bmd.replicas().is_some_and(|replicas| replicas.plan == self.plan);
        (is_due && !self.progress.is_over()).then_some(view)
    }

    fn leave(&self, what: &dyn std::fmt::Display, why: &dyn std::fmt::Display) {
        let mut left = self.left.lock();
        left.0 += 1;
        if left.0 == 1 {
            left.1 = format!("{what}: {why}");
        }
    }

    async fn round(&self, view: &ClusterView) {
        let Some(replicas) = view.bmd.replicas() else { return };
        let protected: Vec<&Bucket> =
            view.bmd.iter().filter(|(_, info)| replicas.has(info.bid)).map(|(bucket, _)| bucket).collect();
        for bucket in &protected {
            // Changes that began under an earlier view must end before the walk. Later ones reach every target.
            if let Err(error) = self.core.backend.settle(bucket).await {
                self.leave(bucket, &error);
            }
        }
        if view.me.target.as_ref().is_some_and(|me| replicas.may_have_lost_last(me.as_str())) {
            self.expect_all_disks().await;
        }
        // Objects with the fewest remaining replicas are most at risk from another loss, so sync them first.
        // That takes one more pass over the listing for each number of replicas, which is cheap.
        for witnesses in 1..=replicas.lost_count() {
            for bucket in &protected {
                self.bucket(bucket, Some(witnesses)).await;
            }
        }
        for bucket in &protected {
            self.bucket(bucket, None).await;
        }
        for slices in
            protected.iter().filter_map(|bucket| view.bmd.slices(bucket)).filter(|_| !keeps_replicas(view))
        {
            self.bucket(slices, None).await;
        }
    }

    /// Returns when each open upload here is synced, moved or aborted. After the sync this target may own the key, and
    /// would complete any other upload with outdated parts.
    async fn uploads(&self) {
        let [mut rest, longest] = AGAIN;
        for round in 1.. {
            let Some(view) = self.view() else { return };
            let has_witnesses =
                |bucket| view.bmd.is_protected(bucket) || !view.write_back.rules(bucket).is_empty();
            for (bucket, _) in view.bmd.iter().filter(|(bucket, _)| has_witnesses(bucket)) {
                let unmoved =
                    rebalance::uploads(self.core, bucket, || self.view(), |what, why| self.leave(what, why))
                        .await;
                if round >= UPLOAD_ROUNDS {
                    self.abort_uploads(bucket, unmoved).await;
                }
            }
            let (left, why) = std::mem::take(&mut *self.left.lock());
            self.progress.leave(left, &why);
            if left == 0 {
                return;
            }
            runtime::sleep(rest).await;
            rest = (rest * 2).min(longest);
        }
    }

    async fn abort_uploads(&self, bucket: &Bucket, uploads: Vec<Upload>) {
        for Upload { key, id, .. } in uploads {
            if self.view().is_none() {
                return;
            }
            match async { self.core.backend.cleanup()?.drop_upload(bucket, &key, &id).await }.await {
                Ok(()) => {
                    let why =
                        format!("aborted upload {id} of {bucket}/{key}, which could not move to its owner");
                    tracing::error!("{why}; the first failure was: {}", self.left.lock().1);
                    self.progress.explain(why);
                }
                Err(error) => tracing::warn!("upload {id} of {bucket}/{key} is not aborted yet: {error}"),
            }
        }
    }

    /// Keeps the sync from ending while a disk is out of service. Once the sync ended, objects that exist
    /// only on that disk would count as deleted.
    async fn expect_all_disks(&self) {
        let why = "it is out of service and may have the only replicas of objects: enable it, or detach it";
        match self.core.backend.mountpaths().await {
            Ok(disks) => disks
                .iter()
                .filter(|disk| disk.disabled.is_some())
                .for_each(|disk| self.leave(&disk.path, &why)),
            Err(error) => self.leave(&"the disks", &error),
        }
    }

    /// Walks over a bucket. If `witnesses` is given, visits only objects that this target owns and whose
    /// current state exactly that many targets know.
    async fn bucket(&self, bucket: &Bucket, witnesses: Option<usize>) {
        let Some(me) = self.core.raft.published().me().target.clone() else { return };
        let pages = pages_here(self.core, bucket).take_while(|_| std::future::ready(self.view().is_some()));
        let pages = pages.then(|page| self.due(bucket, &me, witnesses, page));
        let ended = |due: Due, outcome: Outcome| {
            match outcome {
                // Only the owner of an object counts it.
                Ok(_) if due.owner != me || bucket.slices_of().is_some() => {}
                Ok(sent) => self.progress.add(u64::from(sent > 0 || !self.scrubs), sent),
                Err(why) => self.leave(&due.name, &why),
            }
            std::future::ready(())
        };
        batch::run(self.core, (bucket, &Errand::Sync(me.clone())), pages, || self.view().is_some(), ended)
            .await;
    }

    /// The objects of a page whose owners must bring them in sync.
    async fn due(
        &self,
        bucket: &Bucket,
        me: &NodeId,
        witnesses: Option<usize>,
        page: Result<Walked, Error>,
    ) -> Vec<Due> {
        let (Ok(page), Some(view)) = (page.inspect_err(|error| self.leave(bucket, error)), self.view())
        else {
            return Vec::new();
        };
        let items = page.objects.into_iter().filter_map(|(name, object)| item(&view, bucket, name, object));
        let items =
            items.map(|item| Item { is_due: item.is_due || self.scrubs && item.owner.is_none(), ..item });
        let items = items.filter(|item| {
            witnesses.is_none_or(|count| {
                let digest = hrw::object_digest(bucket, item.name.as_str());
                let name = view.bmd.protected(bucket, digest);
                item.owner.is_none() && name.is_some_and(|name| name.witnesses().len() == count)
            })
        });
        let out_of_sync = self.out_of_sync(&view, bucket, &page.after, items.collect()).await;
        let due = |item: Item<'_>| {
            let owner = item.owner.map_or(me, |owner| &owner.id).clone();
            Due { owner, name: item.name, bytes: item.object.size }
        };
        out_of_sync.into_iter().map(due).collect()
    }

    /// Compares the objects with the other targets that must have them, and returns those that differ.
    async fn out_of_sync<'v>(
        &self,
        view: &ClusterView,
        bucket: &Bucket,
        after: &str,
        items: Vec<Item<'v>>,
    ) -> Vec<Item<'v>> {
        let mut questions: BTreeMap<&NodeId, (&Node, Vec<usize>)> = BTreeMap::new();
        for (at, item) in items.iter().enumerate().filter(|(_, item)| !item.is_due) {
            for other in &item.others {
                questions.entry(&other.id).or_insert_with(|| (*other, Vec::new())).1.push(at);
            }
        }
        let asked = questions.into_values().map(|(target, places)| {
            let objects = places.iter().filter_map(|at| items.get(*at));
            let objects = objects.map(|item| (item.name.clone(), item.object.commit)).collect();
            let call = PeerCall::Compare {
                bucket: bucket.clone(),
                after: after.to_owned(),
                objects,
                index: view.index,
            };
            async move { (target, places, self.core.at_target(target, call).await) }
        });
        let mut differs = vec![false; items.len()];
        for (target, places, answer) in join_all(asked).await {
            match answer {
                Ok(PeerAnswer::Differ(_)) if injected(Bug::ReplicaPassedOver) => {}
                Ok(PeerAnswer::Differ(of)) => {
                    for at in of.iter().filter_map(|at| places.get(*at as usize)) {
                        differs[*at] = true;
                    }
                }
                Ok(_) => {
                    self.leave(bucket, &format!("{target} sent a response that does not match the request"))
                }
                Err(error) => self.leave(bucket, &error),
            }
        }
        let all = items.into_iter().zip(differs);
        all.filter(|(item, differs)| *differs || item.is_due).map(|(item, _)| item).collect()
    }
}

/// Whether this target is full, and so keeps its current replicas and its slices. Without them it would return, get them
/// again, and be full again.
fn keeps_replicas(view: &ClusterView) -> bool {
    let me = view.me.target.as_ref().and_then(|me| view.smap.targets.get(me));
    me.is_some_and(|me| me.is_full() && me.is_active())
}

/// Finds the owner of a local object, and the targets to compare it with. `None` if the bucket is not
/// protected any more.
fn item<'v>(
    view: &'v ClusterView,
    bucket: &Bucket,
    name: ObjectName,
    object: ListedObject,
) -> Option<Item<'v>> {
    if let Some(sliced) = view.bmd.sliced(bucket) {
        let owner = view.owner(sliced, SlicesId::of_name(&name)?.0.as_str())?;
        return Some(Item { name, object, owner: Some(owner), others: Vec::new(), is_due: true });
    }
    let placed = view.bmd.protected(bucket, hrw::object_digest(bucket, name.as_str()))?;
    let node = |id: &NodeId| view.smap.targets.get(id);
    let owner = placed.owner().and_then(node)?;
    let me = view.me.target.as_ref()?;
    Some(match owner.id == *me {
        true => {
            let others = placed.others().into_iter().filter_map(node).collect();
            // Listings do not show whether an object has all its slices, so an object that may have slices is
            // always synced.
            let may_have_slices = object.size >= SLICED_BYTES_MIN && view.bmd.slices(bucket).is_some();
            Item { name, object, owner: None, others, is_due: placed.is_unsure() || may_have_slices }
        }
        false => {
            let is_kept = placed.is_wanted_at(me.as_str()) || keeps_replicas(view);
            let is_due = !is_kept || placed.is_unsure();
            Item { name, object, owner: Some(owner), others: vec![owner], is_due }
        }
    })
}

/// Compares another target's `objects` with this target's. Returns the indexes of those that are missing here
/// or have another commit ID. `objects` must be sorted by name, and all names must follow `after`.
pub(crate) async fn differing(
    backend: &dyn Backend,
    bucket: &Bucket,
    after: String,
    objects: &[(ObjectName, CommitId)],
) -> Result<Vec<u32>, Error> {
    let mut query = ListQuery { start_after: after, limit: PAGE, ..ListQuery::default() };
    let mut asked = objects.iter().zip(0u32..).peekable();
    let mut differ = Vec::new();
    while asked.peek().is_some() {
        let (page, next) = backend.list_page(bucket, &query).await.and_then(LocalPage::read)?;
        let mut here = page.iter().peekable();
        let is_covered = |name: &str| next.as_deref().is_none_or(|next| name <= next);
        while let Some(((name, commit), at)) = asked.next_if(|((name, _), _)| is_covered(name.as_str())) {
            while here.next_if(|(other, _)| other.as_str() < name.as_str()).is_some() {}
            let has = here.next_if(|(other, _)| other == name);
            if has.is_none_or(|(_, object)| object.commit != *commit) {
                differ.push(at);
            }
        }
        match next {
            Some(next) => query.start_after = next,
            None => break,
        }
    }
    Ok(differ)
}
