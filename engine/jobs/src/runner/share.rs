//! The names that one part of a job works on.
//!
//! The parts divide the names as the owners did when the job began, and keep their shares to the end. A part has each
//! object's present owner do the work. So the job misses no object and counts none twice when targets join or leave.
//!
//! In a protected bucket a share is the names that its target owns. Such a job begins again when the owners change.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{Stream, StreamExt, stream};
use weir_agreement::{Command, ControlError, runtime};
use weir_cache::back::page::PendingPage;
use weir_cluster::{ClusterView, CopyOrder, Job, JobId, JobOrder, KnownOwners, NodeId, Replicas, hrw};
use weir_store::{ListQuery, ListedObject};
use weir_types::{Bucket, Classified, ObjectName};
use weir_work::LocalPage;
use weir_work::peer::{Outcome, Retry, Step, What};

use super::origin_names::{OriginNames, Wanted};
use super::parts::Progress;
use super::step;
use super::transform::Transform;
use super::walk::{AGAIN, Patience, is_there};
use crate::core::Core;

/// Number of names to process before the task yields the thread to others.
const TURN: usize = 256;

/// Whether a name is in the share of the part of `target`.
pub(crate) fn is_in_share(
    view: &ClusterView,
    job: &Job,
    target: &NodeId,
    bucket: &Bucket,
    name: &str,
) -> bool {
    let digest = hrw::object_digest(bucket, name);
    match view.bmd.protected(bucket, digest) {
        Some(name) => name.owner() == Some(target),
        None => hrw::pick_node(job.parts.keys(), digest) == Some(target),
    }
}

/// A part of a job at work on its names.
pub(crate) struct Share<'s> {
    pub(crate) core: &'s Core,
    pub(crate) job: &'s Job,
    /// The target whose part it is. That is another one if this process stands in for it.
    pub(crate) of: &'s NodeId,
    pub(crate) progress: &'s Progress,
    /// The bucket of the names.
    pub(crate) bucket: &'s Bucket,
    bid: u64,
    has_given_up: AtomicBool,
}

impl<'s> Share<'s> {
    pub(crate) fn new(
        core: &'s Core,
        job: &'s Job,
        of: &'s NodeId,
        progress: &'s Progress,
        (bucket, bid): (&'s Bucket, u64),
    ) -> Self {
        Self { core, job, of, progress, bucket, bid, has_given_up: AtomicBool::new(false) }
    }

    /// Whether the job is still wanted, and its buckets and transformers are still those that it was begun for.
    pub(crate) fn goes_on(&self) -> bool {
        let Ok(view) = self.core.view() else { return false };
        let has_destination =
            |copy: &CopyOrder| copy.to_bid == 0 || is_there(&view, &copy.to, copy.to_bid, self.progress);
        is_there(&view, self.bucket, self.bid, self.progress)
            && self.job.order.copies().is_none_or(has_destination)
            && !self.progress.is_over()
            && !self.has_given_up.load(Ordering::Relaxed)
            && Transform::of(self.core, self.job).is_none_or(|etl| etl.goes_on(&view, self.progress))
    }

    /// The present owners of the bucket's objects. The cluster drops a cached copy whose owner changes.
    pub(crate) fn owners_mark(&self) -> Option<KnownOwners> {
        Some(self.core.view().ok()?.owners(self.bucket))
    }

    /// Whether the owners have changed since [`Self::owners_mark`] returned `mark`.
    pub(crate) fn is_outdated(&self, mark: Option<KnownOwners>) -> bool {
        mark.zip(self.owners_mark()).is_some_and(|(known, now)| known.are_outdated_by(now))
    }

    /// The targets that decide who owns the bucket's names under write-back. `None` if it has no rule.
    fn witnesses<'v>(&self, view: &'v ClusterView) -> Option<&'v Replicas> {
        view.bmd.replicas().filter(|_| !view.write_back.rules(self.bucket).is_empty())
    }

    /// Whether the owners have changed between the job's start and now. `mark` is from the start of the part.
    pub(crate) fn owners_changed(&self, mark: Option<KnownOwners>) -> bool {
        self.is_outdated(mark) || self.core.view().is_ok_and(|view| !self.job.has_owners_of(&view.smap))
    }

    /// Ends the part with an error, because the remaining objects would fail as this one did.
    pub(crate) fn give_up(&self, name: &ObjectName, why: &str) {
        self.has_given_up.store(true, Ordering::Relaxed);
        self.progress.fail(format!("{name}: {why}; the job gave up, so further objects are left out"));
    }

    /// The share of these names, in batches. The thread serves others after each batch, because a template may stand
    /// for millions of names.
    pub(crate) fn named(&self, names: impl Iterator<Item = String>) -> impl Stream<Item = Vec<ObjectName>> {
        stream::iter(names).chunks(TURN).then(move |names| self.valid(names))
    }

    async fn valid(&self, names: Vec<String>) -> Vec<ObjectName> {
        tokio::task::yield_now().await;
        let Ok(view) = self.core.view() else { return Vec::new() };
        // No object has an invalid name, so a job that removes it has done its work.
        let removes =
            matches!(self.job.order, JobOrder::RemoveObjects { .. } | JobOrder::DeleteAtOrigin { .. });
        let mut valid = Vec::new();
        for name in names {
            if self.has(&view, &name) {
                match ObjectName::new(name.clone()) {
                    Ok(name) => valid.push(name),
                    Err(error) if removes => self.progress.pass_over(&name, &error.to_string()),
                    Err(error) => self.progress.omit(&name, &error.to_string()),
                }
            }
        }
        valid
    }

    fn has(&self, view: &ClusterView, name: &str) -> bool {
        is_in_share(view, self.job, self.of, self.bucket, name)
    }

    /// The share of the objects that the origin of a remote bucket lists.
    pub(crate) fn listed<'l>(&'l self, prefixes: &'l [String], flat: bool) -> OriginNames<'l> {
        let wanted = Wanted { bucket: self.bucket, prefixes, flat };
        OriginNames { core: self.core, job: &self.job.id, own: self.of, wanted, progress: self.progress }
    }

    /// The share of the next page of the objects that the cluster has. Moves `at` on to the page after it.
    /// `None` after the last page, and if the part must end.
    pub(crate) async fn stored(&self, at: &mut Option<ListQuery>) -> Option<Vec<(ObjectName, ListedObject)>> {
        self.page(at, false).await
    }

    /// Like [`Self::stored`], for a job that reads the objects: with the pending ones, and without the pending deletions.
    pub(crate) async fn readable(
        &self,
        at: &mut Option<ListQuery>,
    ) -> Option<Vec<(ObjectName, ListedObject)>> {
        self.page(at, true).await
    }

    async fn page(
        &self,
        at: &mut Option<ListQuery>,
        with_pending: bool,
    ) -> Option<Vec<(ObjectName, ListedObject)>> {
        let query = at.take()?;
        while self.goes_on() {
            let view = self.core.view().ok()?;
            let is_protected = view.bmd.is_protected(self.bucket);
            let is_at_rest = view.moving.is_none()
                && self.job.has_owners_of(&view.smap)
                && self.witnesses(&view).is_none_or(Replicas::is_settled);
            // Without a lease, the view may be older than the last move of objects.
            let is_current = self.core.raft.lease().holds(runtime::now());
            let is_here =
                view.me.target.as_ref() == Some(self.of) && is_current && (is_protected || is_at_rest);
            let pending = if with_pending { self.pending(&query).await? } else { PendingPage::default() };
            let page = match is_here {
                true => self.core.backend.list_page(self.bucket, &query).await.map_err(ControlError::from),
                false => self.of_cluster(&query).await,
            };
            let page = page.map(|page| pending.over_cached(self.bucket.provider, page, query.limit));
            // Objects may have moved to a target that the listing did not ask.
            if self.core.view().ok()?.owners_changed(self.bucket, view.owners(self.bucket)) {
                continue;
            }
            let (mut objects, next) = match page.and_then(|page| Ok(page.read()?)) {
                Ok(page) => page,
                Err(error) if error.is_temporary() => {
                    self.progress.leave(1, &format!("a page of the listing: {error}"));
                    runtime::sleep(AGAIN).await;
                    continue;
                }
                Err(error) => {
                    self.progress.fail(error.to_string());
                    return None;
                }
            };
            self.progress.leave(0, "");
            let is_rename = self.job.order.copies().is_some_and(CopyOrder::is_rename);
            objects.retain(|(name, _)| {
                let has = self.has(&view, name.as_str());
                if !has && is_rename && is_here && !is_protected {
                    // Its owner may not see the object, and the source is removed at the end.
                    self.progress.omit(name.as_str(), "it is not where it belongs: rebalance first");
                }
                has
            });
            *at = next.map(|start_after| ListQuery { start_after, ..query });
            return Some(objects);
        }
        None
    }

    /// The pending changes of a page. A possible loss lasts until an operator accepts it, so the retries end and the part fails.
    async fn pending(&self, query: &ListQuery) -> Option<PendingPage> {
        let mut patience = Patience::default();
        loop {
            match self.core.pending_page(self.bucket, query).await {
                Err(error) if error.is_temporary() && self.goes_on() && patience.again(self.core).await => {}
                page => return page.inspect_err(|error| self.progress.fail(error.to_string())).ok(),
            }
        }
    }

    /// All pages of [`Self::stored`].
    pub(crate) fn all_stored(&self, query: ListQuery) -> impl Stream<Item = Vec<(ObjectName, ListedObject)>> {
        stream::unfold(Some(query), move |mut at| async move {
            let objects = self.stored(&mut at).await?;
            Some((objects, at))
        })
    }

    /// A page of all targets. Afterwards this process knows every change of the map that came before the page.
    async fn of_cluster(&self, query: &ListQuery) -> Result<LocalPage, ControlError> {
        let page = self.core.list_page(self.bucket, query).await?;
        // This command changes nothing, because no job has the ID. Its answer waits for all earlier entries of the log.
        self.core.raft.propose(Command::ForgetJob { id: JobId::generate(runtime::random()) }).await?;
        Ok(page)
    }

    /// Has the owner of an object work on it, and retries while that may help. `None` if the part must end.
    pub(crate) async fn step(&self, bucket: &Bucket, name: &ObjectName, what: What) -> Option<Outcome> {
        // A refusal of an origin or of a replica may last. Any other ends when the cluster is whole again.
        let may_last = |bucket: &Bucket| match bucket.is_remote() {
            true => !matches!(what, What::Remove | What::LookUp),
            false => self.core.view().is_ok_and(|view| view.bmd.is_protected(bucket)),
        };
        let may_last = may_last(bucket) || self.job.order.copies().is_some_and(|copy| may_last(&copy.to));
        let step = Step { job: self.job.id.clone(), bucket: bucket.clone(), name: name.clone(), what };
        let (mut patience, before, mut has_waited) = (Patience::default(), self.progress.objects(), false);
        while self.goes_on() {
            let why = match step::at_owner(self.core, &step).await {
                Ok(outcome) => {
                    if has_waited {
                        self.progress.leave(0, "");
                    }
                    return Some(outcome);
                }
                Err(Retry(why)) => why,
            };
            has_waited = true;
            self.progress.leave(1, &format!("{name}: {why}"));
            if !may_last {
                runtime::sleep(AGAIN).await;
            } else if !patience.again(self.core).await {
                // If no other object was done meanwhile, the failure is not specific to this one.
                if self.progress.objects() == before {
                    self.give_up(name, &why);
                }
                return Some(Outcome::Failed(why));
            }
        }
        None
    }
}
