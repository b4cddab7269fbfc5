//! Copies objects to another bucket, and renames buckets.
//!
//! Each target copies the objects of the source that it owns. One of its shards reads an object and the
//! destination's owner writes it, so no bytes pass through this thread. A copy that exists with the same
//! content is left alone, so a part can be repeated from its beginning.
//!
//! A job that copies the latest versions first evicts cached objects that have changed at the source's origin. If the
//! source is also the destination, it then downloads them and is done.

mod gone;

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{Stream, StreamExt, stream};
use weir_cluster::{ClusterView, CopyOrder, EtlOrder, Job, NodeId, Selection};
use weir_store::{ListQuery, ListedObject, Record};
use weir_types::limits::JOB_COPIES_MAX;
use weir_types::{ObjectName, Template};

use super::Progress;
use super::origin_names::{OriginNames, Stretch, Wanted, is_same, looked_up};
use super::shared_listing::Listed;
use super::walk::{AGAIN, PAGE, Paged, Patience, at_rest, is_there, may_recover, paged, passes, turns};
use crate::core::Core;
use crate::etl::Transform;
use crate::runtime;
use crate::{BackendError, CopyCall, LocalPage};

/// Carries out this target's part.
pub(super) async fn objects(core: &Core, job: &Job, order: &CopyOrder, own: &NodeId, progress: &Progress) {
    selected(core, job, order, own, progress, None).await;
    if let Ok(view) = core.view() {
        expect_same_owners(&view, job, progress);
    }
}

/// Carries out this target's part of a job that transforms objects.
pub(super) async fn transformed(core: &Core, job: &Job, etl: &EtlOrder, own: &NodeId, progress: &Progress) {
    let transform = Transform { core, job, etl, progress };
    selected(core, job, &etl.copy, own, progress, Some(&transform)).await;
    if let Ok(view) = core.view() {
        expect_same_owners(&view, job, progress);
    }
}

/// Fails the part if the owners changed while it ran, because an object may have been missed. It may have
/// moved before its old owner copied it. Its new owner may have passed its name by then, or may have no part.
pub(super) fn expect_same_owners(view: &ClusterView, job: &Job, progress: &Progress) {
    let follows_owners = view.bmd.owners_version(&job.order).is_some();
    if progress.is_over() || follows_owners || (job.has_owners_of(&view.smap) && !moved_since(view, job)) {
        return;
    }
    let joined = view.smap.active_targets().find(|target| !job.parts.contains_key(&target.id));
    let what = joined.map_or_else(
        || "owners of objects changed meanwhile".to_owned(),
        |target| format!("{target} joined meanwhile"),
    );
    progress.fail(format!("{what}, so objects may be missing: start the job again"));
}

/// Whether a rebalance to new owners began after the job did. A repeated rebalance to the same owners does
/// not count.
fn moved_since(view: &ClusterView, job: &Job) -> bool {
    let is_later = |other: &Job| other.started_ns > job.started_ns;
    let begun = view.jobs.iter().filter(|other| is_later(other)).filter_map(|other| other.order.rebalances());
    let mut versions = begun.chain(view.moving.iter().map(|moving| moving.version));
    versions.any(|version| view.jobs.rebalances_to(version).all(|other| is_later(other)))
}

async fn selected(
    core: &Core,
    job: &Job,
    order: &CopyOrder,
    own: &NodeId,
    progress: &Progress,
    transform: Option<&Transform<'_>>,
) {
    let work = Work { core, order, progress, transform, is_over: AtomicBool::new(false) };
    if order.is_rename()
        && let Err(error) = core.backend.settle(&order.from).await
    {
        return progress.fail(error.to_string());
    }
    match &order.selection {
        Selection::Names(names) => work.names(names.iter().cloned()).await,
        Selection::Template(text) => match Template::parse(text) {
            Some(template) => work.names(template.names()).await,
            None => progress.fail(format!("{text:?}: no template")),
        },
        Selection::Prefix(prefix) => {
            if order.outside || order.is_latest() {
                let wanted = Wanted { bucket: &order.from, prefix, flat: order.flat };
                let names = OriginNames { core, job: &job.id, own, wanted, progress };
                names.shared_during(work.listed(names.stretches())).await;
            } else {
                work.all_under(prefix).await;
            }
            // Only the job's first target removes objects that the source lacks. If that target leaves the
            // cluster, the job fails.
            if order.synchronizes() && !order.dry_run && job.parts.keys().next() == Some(own) {
                work.remove_gone(prefix).await;
            }
        }
    }
}

struct Work<'w> {
    core: &'w Core,
    order: &'w CopyOrder,
    progress: &'w Progress,
    /// Set if the objects are transformed on their way.
    transform: Option<&'w Transform<'w>>,
    /// Whether the part must end because retries ran out while no other object was copied, as when an origin is down.
    is_over: AtomicBool,
}

impl Work<'_> {
    async fn names(&self, names: impl Iterator<Item = String>) {
        let mut turns = turns(names);
        while self.goes_on() {
            let Some(some) = turns.next() else { return };
            self.all(some.into_iter().map(|name| Asked { name, size: None, listed: None })).await;
            tokio::task::yield_now().await;
        }
    }

    /// Copies all objects below a prefix that the cluster has whole.
    async fn all_under(&self, prefix: &str) {
        loop {
            // Wait until no objects move between targets, because every target's walk could miss a moving object.
            let version = at_rest(self.core, || self.goes_on()).await;
            self.under(prefix).await;
            if !self.goes_on() || self.core.view().is_ok_and(|view| view.smap.version == version) {
                return;
            }
        }
    }

    async fn under(&self, prefix: &str) {
        let mut query = self.query(prefix);
        while self.goes_on() {
            let page = self.core.backend.list_page(&self.order.from, &query).await.and_then(LocalPage::read);
            let (objects, next) = match paged(page, self.progress).await {
                Paged::Came(page) => page,
                Paged::Again => continue,
                Paged::Failed => return,
            };
            let asked = |(name, object): (ObjectName, ListedObject)| {
                let size = Some(object.size);
                Asked { name, size, listed: None }
            };
            let whole = objects.into_iter().filter(|(_, object)| object.partial().is_none());
            self.all(whole.map(asked)).await;
            match next {
                Some(next) => query.start_after = next,
                None => return,
            }
        }
    }

    /// Copies the objects that the origin of a remote bucket lists.
    async fn listed(&self, stretches: impl Stream<Item = Stretch>) {
        let mut stretches = std::pin::pin!(stretches);
        while let Some(stretch) = stretches.next().await.filter(|_| self.goes_on()) {
            if self.order.is_update() && self.order.synchronizes() && !self.order.dry_run {
                self.evict_gone(&stretch).await;
            }
            let asked = |listed: Listed| {
                let (name, size) = (listed.name.clone(), Some(listed.size));
                Asked { name, size, listed: Some(listed) }
            };
            self.all(stretch.names.into_iter().map(asked)).await;
        }
    }

    fn query(&self, prefix: &str) -> ListQuery {
        let delimiter = if self.order.flat { "/" } else { "" };
        ListQuery {
            prefix: prefix.to_owned(),
            delimiter: delimiter.into(),
            limit: PAGE,
            ..ListQuery::default()
        }
    }

    /// Copies these objects, several at a time.
    async fn all(&self, objects: impl Iterator<Item = Asked>) {
        let together = match usize::from(self.order.workers) {
            0 => JOB_COPIES_MAX,
            asked => asked.min(JOB_COPIES_MAX),
        };
        stream::iter(objects).for_each_concurrent(together, |asked| self.copy(asked)).await;
    }

    /// Whether the job is still wanted, and both buckets are still those it was begun for.
    fn goes_on(&self) -> bool {
        let Ok(view) = self.core.view() else { return false };
        let CopyOrder { from, from_bid, to, to_bid, .. } = self.order;
        let is_there = |bucket, bid| bid == 0 || is_there(&view, bucket, bid, self.progress);
        is_there(from, *from_bid)
            && is_there(to, *to_bid)
            && !self.progress.is_over()
            && !self.is_over.load(Ordering::Relaxed)
            && self.transform.is_none_or(|transform| transform.goes_on(&view))
    }

    async fn copy(&self, asked: Asked) {
        let name = &asked.name;
        let as_name = match ObjectName::new(self.order.name_of(name.as_str())) {
            Ok(name) => name,
            Err(error) => return self.progress.fail(format!("the copy of {name}: {error}")),
        };
        let call = CopyCall {
            from: self.order.from.clone(),
            name: name.clone(),
            to: self.order.to.clone(),
            as_name,
            if_absent: self.order.is_rename(),
        };
        let mut patience = Patience::default();
        let before = self.progress.done().objects;
        while self.goes_on() {
            if !self.core.view().is_ok_and(|view| view.is_own(&call.from, name.as_str())) {
                if self.order.is_rename() && asked.size.is_some() {
                    // The object is not at its owner, so its owner may not see it.
                    self.progress.fail(format!("{name} is not where it belongs: rebalance first"));
                }
                return;
            }
            let error = match self.copied(&call, &asked).await {
                Ok(Some(bytes)) => return self.progress.count(bytes),
                Ok(None) => match self.remove_if_gone(&call).await {
                    Ok(()) => return,
                    Err(error) => error,
                },
                Err(error) => error,
            };
            let needs_origin = call.from.is_remote() || call.to.is_remote();
            if !needs_origin && passes(&error) {
                runtime::sleep(AGAIN).await;
                continue;
            }
            if may_recover(&error) {
                if patience.again(self.core).await {
                    continue;
                }
                // The retries have run out. If no other object was copied meanwhile, the failure is not
                // specific to this object, so the part ends.
                let all_fail = self.progress.done().objects == before;
                self.is_over.fetch_or(all_fail, Ordering::Relaxed);
            }
            return self.progress.fail(format!("{name}: {error}"));
        }
    }

    /// Copies an object once. Returns its size, or `None` if there was nothing to copy.
    async fn copied(&self, call: &CopyCall, asked: &Asked) -> Result<Option<u64>, BackendError> {
        let (core, order) = (self.core, self.order);
        if let Some(transform) = self.transform {
            let is_outdated = order.is_latest() && !order.dry_run && !self.is_current(asked).await?;
            return if is_outdated { Ok(None) } else { transform.object(call).await };
        }
        if order.dry_run {
            return self.look(asked).await;
        }
        if order.is_latest() && !self.is_current(asked).await? {
            return Ok(None);
        }
        match order.is_update() {
            true => core.backend.fetch_object(&call.from, &call.name).await,
            false => core.backend.copy_object(call).await,
        }
    }

    /// Evicts the cached copy of a remote object if its origin has another version, or none. Returns whether the
    /// object is to be copied.
    async fn is_current(&self, asked: &Asked) -> Result<bool, BackendError> {
        let (backend, from, name) = (&self.core.backend, &self.order.from, &asked.name);
        let needs_no_copy = self.order.outside || asked.listed.is_none();
        let Some(record) = backend.object(from, name).await? else { return Ok(needs_no_copy) };
        let now = match &asked.listed {
            Some(listed) => Some(listed.clone()),
            None => looked_up(self.core, from, name).await?,
        };
        if !now.as_ref().is_some_and(|now| is_same(&record, now)) {
            backend.evict_object(from, name).await?;
        }
        Ok(now.is_some() && (needs_no_copy || record.partial().is_none()))
    }

    /// The size of an object, for a dry run that copies nothing.
    async fn look(&self, asked: &Asked) -> Result<Option<u64>, BackendError> {
        match asked.size {
            Some(_) if asked.listed.is_none() || self.order.outside => Ok(asked.size),
            _ => {
                let record = self.core.backend.object(&self.order.from, &asked.name).await?;
                let is_copied = |record: &Record| record.partial().is_none() || asked.listed.is_none();
                Ok(record.filter(is_copied).map(|record| record.size))
            }
        }
    }
}

/// An object to copy.
struct Asked {
    name: ObjectName,
    /// Its size, if a listing has it.
    size: Option<u64>,
    /// The object as its origin lists it, if the origin was asked.
    listed: Option<Listed>,
}
