//! Combines the answers of all targets about a bucket: pages of listings, counts, uploads and disk space.
//!
//! In a cluster of one process, the local answer is the result. If a target does not answer, the request
//! fails, or its caller learns which target is missing. A listing never misses names silently.

mod away;
mod behind;
mod count;
mod empty;
mod failover;
mod merge;
mod remove;
mod union;
mod wire;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::try_join_all;
use weir_agreement::runtime::on_worker;
use weir_agreement::{ControlError, PeerAnswer, PeerCall};
use weir_cluster::{ClusterView, Fault, KnownOwners, Node, NodeFlags, NodeId};
use weir_store::{ListQuery, Row, Rows, is_replicated_upload};
use weir_types::limits::PEER_UPLOADS_MAX;
use weir_types::{Bucket, Error};
use weir_work::peer::Part;
use weir_work::{Backend, LocalPage, MountpathFacts, Upload};

use crate::core::Core;
use crate::{Caller, Stage};

pub(crate) use away::Unreached;
pub use count::count_by_pages;
pub(crate) use count::counted;
pub(crate) use failover::unless_stalled;
pub use merge::Merge;
pub(crate) use remove::{expect_timely, own, removed};
pub use union::union;

/// The targets that have just reported no object in the span of a listing.
pub(crate) struct Vacant {
    /// The reports hold while these are the owners.
    pub(crate) owners: KnownOwners,
    pub(crate) targets: BTreeSet<NodeId>,
}

impl Core {
    /// One page of the cluster's objects in a bucket, in the byte order of whole names.
    pub async fn list_page(&self, bucket: &Bucket, query: &ListQuery) -> Result<LocalPage, ControlError> {
        let page = || self.turns.run(Stage::Response, Box::pin(self.listed(bucket, query, None, None)));
        self.pages.page(bucket.clone(), query, Box::pin(self.across_failover(bucket, page))).await
    }

    /// Like [`Self::list_page`], without the objects of targets that do not answer. It adds those to `unreached`, and
    /// does not ask the targets that are in it or in `vacant`.
    pub(crate) async fn list_reached(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
        unreached: &Unreached,
        vacant: Option<&Vacant>,
    ) -> Result<LocalPage, ControlError> {
        self.turns.run(Stage::Response, Box::pin(self.listed(bucket, query, Some(unreached), vacant))).await
    }

    async fn listed(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
        unreached: Option<&Unreached>,
        vacant: Option<&Vacant>,
    ) -> Result<LocalPage, ControlError> {
        if self.raft.peers_state().is_none() {
            let page = self.hub().on_disks(Stage::Page, self.backend.list_page(bucket, query)).await;
            return or_empty(page, &self.identity().target, unreached);
        }
        let view = self.view()?;
        if !view.may_be_moving(bucket) {
            let page = self.merged(&view, bucket, query, unreached, vacant).await;
            let now = self.view()?;
            if !now.owners_changed(bucket, view.owners(bucket)) {
                return page;
            }
            // The owners changed, so objects may have moved between two answers. List the page again with `united`.
        }
        self.united(bucket, query, unreached).await
    }

    /// One page of a listing while objects may move between targets. The page consists of spans of names. For each
    /// span, every target is asked twice for its share; the module `union` explains why.
    async fn united(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
        unreached: Option<&Unreached>,
    ) -> Result<LocalPage, ControlError> {
        // All targets together are the one holder of this merge, which joins the spans.
        let (mut spans, mut asked_before) = (Merge::new(query.clone(), 1), 0);
        while let Some((holder, rest)) = spans.questions().pop() {
            let mut pages = Vec::new();
            for _ in 0..2 {
                let view = self.view()?;
                let targets: Vec<&Node> = owners(&view, bucket).collect();
                let share = ListQuery {
                    limit: merge::share(rest.limit, targets.len(), asked_before),
                    ..rest.clone()
                };
                let asked = targets
                    .into_iter()
                    .map(|target| self.page_of(&view, target, bucket, share.clone(), unreached));
                pages.extend(try_join_all(asked).await?);
            }
            spans.answer(holder, union(&pages, rest.limit).map_err(Error::from)?);
            asked_before += 1;
        }
        Ok(spans.finish())
    }

    /// The page while no objects move.
    async fn merged(
        &self,
        view: &ClusterView,
        bucket: &Bucket,
        query: &ListQuery,
        unreached: Option<&Unreached>,
        vacant: Option<&Vacant>,
    ) -> Result<LocalPage, ControlError> {
        let mut targets: Vec<&Node> = owners(view, bucket).collect();
        if let Some(vacant) = vacant.filter(|vacant| !view.owners_changed(bucket, vacant.owners)) {
            targets.retain(|target| !vacant.targets.contains(&target.id));
        }
        let mut merge = Merge::new(query.clone(), targets.len());
        loop {
            let questions = merge.questions();
            if questions.is_empty() {
                return Ok(merge.finish());
            }
            let asked = questions.into_iter().filter_map(|(holder, query)| {
                let target = targets.get(holder)?;
                Some(async move {
                    Ok::<_, ControlError>((
                        holder,
                        self.page_of(view, target, bucket, query, unreached).await?,
                    ))
                })
            });
            for (holder, page) in try_join_all(asked).await? {
                merge.answer(holder, page);
            }
        }
    }

    /// A page of the objects that a target owns.
    async fn page_of(
        &self,
        view: &ClusterView,
        target: &Node,
        bucket: &Bucket,
        query: ListQuery,
        unreached: Option<&Unreached>,
    ) -> Result<LocalPage, ControlError> {
        let asked = Box::pin(self.whole_page_of(target, bucket, query));
        let page = match unreached {
            Some(unreached) if unreached.contains(&target.id) => Ok(LocalPage::default()),
            _ if bucket.is_remote() || unreached.is_some() => self.unless_away(target, asked).await,
            _ => self.until_failover(target, bucket, asked).await,
        };
        let mut page = or_empty(page, &target.id, unreached)?;
        if is_protected(view, bucket) {
            // The target also lists its replicas of other owners' objects. Leave those out.
            let mut own = Rows::default();
            let is_own =
                |row: &Row<'_>| view.owner(bucket, row.name).is_some_and(|owner| owner.id == target.id);
            page.rows.iter().filter(is_own).for_each(|row| own.push(row));
            page.rows = own;
        }
        Ok(page)
    }

    /// A page of all objects that a target holds.
    async fn whole_page_of(
        &self,
        target: &Node,
        bucket: &Bucket,
        query: ListQuery,
    ) -> Result<LocalPage, ControlError> {
        if self.raft.published().me().is(target) {
            return self.hub().on_disks(Stage::Page, self.backend.list_page(bucket, &query)).await;
        }
        let Caller(caller) = Caller::current();
        let call =
            |owners| PeerCall::List { bucket: bucket.clone(), part: query.clone().into(), owners, caller };
        let PeerAnswer::Page(bytes) = self.at_owner(target, bucket, call).await? else {
            return Err(unexpected(target));
        };
        let page = wire::decode(&bytes, &Arc::from(target.id.as_str()));
        page.map_err(|e| ControlError::Elsewhere(format!("a page of {target}: {e}")))
    }

    /// Open uploads of a bucket at all targets, in no particular order. While names change owners, every
    /// target is asked a second time after all have answered. The second round finds an upload that moved
    /// from a target asked late to one asked early.
    pub async fn uploads(&self, bucket: &Bucket) -> Result<Vec<Upload>, ControlError> {
        let uploads = || self.turns.run(Stage::Response, Box::pin(self.uploads_once(bucket)));
        self.across_failover(bucket, uploads).await
    }

    async fn uploads_once(&self, bucket: &Bucket) -> Result<Vec<Upload>, ControlError> {
        if self.raft.peers_state().is_none() {
            return unless_stalled(&self.raft, self.backend.uploads(bucket)).await;
        }
        let mut all = Vec::new();
        loop {
            let view = self.view()?;
            // In a protected bucket, a sync moves the uploads after their names have got new owners.
            let syncs = |view: &ClusterView| {
                is_protected(view, bucket)
                    && view.bmd.replicas().is_some_and(|replicas| !replicas.is_settled())
            };
            let mut targets: Vec<&Node> = view.smap.targets.values().collect();
            let responds = |target: &Node| target.is_here() && target.fault() != Some(Fault::DiskStalled);
            targets.retain(|target| may_hold(&view, bucket, target) || (responds(target) && syncs(&view)));
            let asked = targets
                .iter()
                .map(|target| self.until_failover(target, bucket, Box::pin(self.uploads_of(target, bucket))));
            let mut found = try_join_all(asked).await?;
            for (uploads, target) in found.iter_mut().zip(targets) {
                uploads.retain(|upload| !is_replica(&view, bucket, upload, target));
            }
            let is_first = all.is_empty();
            all.push(found.concat());
            let now = self.view()?;
            let settled = [&view, &now].iter().all(|view| view.moving.is_none() && !syncs(view))
                && !now.owners_changed(bucket, view.owners(bucket));
            if settled || !is_first {
                break;
            }
        }
        let mut uploads = all.concat();
        uploads.sort_by(|a, b| (&a.key, &a.id).cmp(&(&b.key, &b.id)));
        uploads.dedup_by(|a, b| (&a.key, &a.id) == (&b.key, &b.id));
        Ok(uploads)
    }

    async fn uploads_of(&self, target: &Node, bucket: &Bucket) -> Result<Vec<Upload>, ControlError> {
        if self.raft.published().me().is(target) {
            return unless_stalled(&self.raft, self.backend.uploads(bucket)).await;
        }
        let (mut all, mut after) = (Vec::new(), (String::new(), String::new()));
        loop {
            let call = |owners| PeerCall::Uploads { bucket: bucket.clone(), after: after.clone(), owners };
            let PeerAnswer::Uploads(page, more) = self.at_owner(target, bucket, call).await? else {
                return Err(unexpected(target));
            };
            all.extend(page);
            match all.last() {
                Some(last) if more => after = (last.key.as_str().to_owned(), last.id.clone()),
                _ => return Ok(all),
            }
        }
    }

    /// The mountpaths of the targets that are present and in service.
    pub async fn all_mountpaths(&self) -> Result<Vec<MountpathFacts>, ControlError> {
        self.until_available(|| self.mountpaths_once()).await
    }

    async fn mountpaths_once(&self) -> Result<Vec<MountpathFacts>, ControlError> {
        if self.raft.peers_state().is_none() {
            return Ok(self.backend.mountpaths().await?);
        }
        let view = self.view()?;
        let targets: Vec<&Node> = view.smap.active_targets().filter(|target| target.is_here()).collect();
        let asked = targets.into_iter().map(async |target| {
            if self.raft.published().me().is(target) {
                return Ok(self.backend.mountpaths().await?);
            }
            match self.unless_away(target, self.at_target(target, PeerCall::Space)).await? {
                PeerAnswer::Space(mountpaths) => Ok(mountpaths),
                _ => Err(unexpected(target)),
            }
        });
        Ok(try_join_all(asked).await?.concat())
    }
}

/// A target's page. If the caller can do without the target, a failure gives an empty page.
fn or_empty(
    page: Result<LocalPage, ControlError>,
    target: &NodeId,
    unreached: Option<&Unreached>,
) -> Result<LocalPage, ControlError> {
    match (page, unreached) {
        (Err(error), Some(unreached)) => {
            unreached.add(target, &error);
            Ok(LocalPage::default())
        }
        (page, _) => page,
    }
}

/// The targets that may have objects of the bucket. Requests about the whole bucket ask only these.
fn owners<'v>(view: &'v ClusterView, bucket: &Bucket) -> impl Iterator<Item = &'v Node> + use<'v> {
    let owners: Vec<&Node> =
        view.smap.targets.values().filter(|target| may_hold(view, bucket, target)).collect();
    owners.into_iter()
}

/// Whether a target may have objects of the bucket that count. That is not so for a lost target whose protected names
/// have new owners, or for a target in maintenance that has given its objects away.
pub fn may_hold(view: &ClusterView, bucket: &Bucket, target: &Node) -> bool {
    let id = target.id.as_str();
    match view.bmd.replicas().zip(view.bmd.get(bucket)) {
        Some((replicas, info)) if replicas.has(info.bid) => replicas.may_own(info.bid, id),
        _ if target.is_active() => true,
        // Under write-back, cached objects leave a target after its part of the rebalance.
        Some((replicas, _))
            if target.is_here() && !replicas.is_settled() && !view.write_back.rules(bucket).is_empty() =>
        {
            true
        }
        _ if target.flags.any(NodeFlags::MAINTENANCE_REBALANCED) => false,
        _ => view.moving.as_ref().is_some_and(|moving| moving.holders().contains(id)),
    }
}

fn is_protected(view: &ClusterView, bucket: &Bucket) -> bool {
    let replicas = view.bmd.replicas().zip(view.bmd.get(bucket));
    replicas.is_some_and(|(replicas, info)| replicas.has(info.bid))
}

/// A page of this target's objects, encoded for another node.
pub(crate) async fn page(
    backend: &dyn Backend,
    bucket: &Bucket,
    part: Part,
) -> Result<Vec<u8>, ControlError> {
    let page = backend.list_page(bucket, &part.into()).await?;
    wire::encode(page).map_err(|e| ControlError::Elsewhere(format!("a page: {e}")))
}

/// Whether `target` has only a replica of the upload. Listings ignore replicas, because the upload may have ended.
fn is_replica(view: &ClusterView, bucket: &Bucket, upload: &Upload, target: &Node) -> bool {
    is_replicated_upload(&upload.id)
        && (bucket.is_remote() || view.bmd.is_protected(bucket))
        && view.owner(bucket, upload.key.as_str()).is_some_and(|owner| owner.id != target.id)
}

/// This target's uploads that follow `after`, and whether more follow the returned ones.
pub(crate) async fn uploads_after(
    backend: &dyn Backend,
    bucket: &Bucket,
    after: (String, String),
) -> Result<(Vec<Upload>, bool), ControlError> {
    let mut uploads = backend.uploads(bucket).await?;
    uploads.retain(|u| (u.key.as_str(), u.id.as_str()) > (after.0.as_str(), after.1.as_str()));
    uploads.sort_by(|a, b| (&a.key, &a.id).cmp(&(&b.key, &b.id)));
    let more = uploads.len() > PEER_UPLOADS_MAX;
    uploads.truncate(PEER_UPLOADS_MAX);
    Ok((uploads, more))
}

pub(crate) fn unexpected(target: &Node) -> ControlError {
    ControlError::Elsewhere(format!("{target} sent a response that does not match the request"))
}
