//! Counts the objects of a bucket in the whole cluster. Each target counts its own, a bounded number of names
//! per request.

use std::sync::Arc;

use futures_util::future::try_join_all;
use weir_agreement::{ControlError, PeerAnswer, PeerCall};
use weir_cluster::{ClusterView, Node, Usage};
use weir_store::{CountQuery, Counted, ListQuery, Row, Sizes, StoreError};
use weir_types::limits::{LIST_PAGE_MAX, PEER_COUNT_MAX};
use weir_types::{Bucket, Error};
use weir_work::{Backend, CountCall, NameFilter};

use super::{is_protected, on_worker, owners, unexpected};
use crate::core::Core;
use crate::{Caller, Stage};

/// A bucket is counted again if its owners have changed meanwhile: so often at most.
const COUNTS_MAX: usize = 4;

impl Core {
    /// Counts the cluster's objects in a bucket below a prefix. Objects that lack blocks do not count.
    pub async fn count(&self, bucket: &Bucket, prefix: &str) -> Result<Sizes, ControlError> {
        self.across_failover(bucket, || self.count_once(bucket, prefix)).await
    }

    async fn count_once(&self, bucket: &Bucket, prefix: &str) -> Result<Sizes, ControlError> {
        let mut all = Sizes::default();
        if self.raft.peers_state().is_none() {
            all.add(&self.count_here(bucket, prefix).await?);
            return Ok(all);
        }
        for _ in 0..COUNTS_MAX {
            let view = self.view()?;
            let is_protected = is_protected(&view, bucket);
            if !is_protected && !bucket.holds_blocks() && view.may_be_moving(bucket) {
                return self.count_listed(bucket, prefix).await;
            }
            let counts = owners(&view, bucket).map(async |target| {
                if is_protected {
                    // A target with an older view would leave out the names that it has taken over.
                    let applied = self.at_target(target, PeerCall::Applied { index: view.index });
                    self.until_failover(target, bucket, Box::pin(applied)).await?;
                }
                self.until_failover(target, bucket, Box::pin(self.count_at(target, bucket, prefix))).await
            });
            let counts = try_join_all(counts).await?;
            let now = self.view()?;
            let has_same_plan = !is_protected || now.bmd.replicas() == view.bmd.replicas();
            if has_same_plan && !now.owners_changed(bucket, view.owners(bucket)) {
                counts.iter().for_each(|one| all.add(one));
                return Ok(all);
            }
        }
        Err(ControlError::NoAgreement(format!("the owners in {bucket} changed during each count")))
    }

    /// Counts by the cluster's listing, which has each key once. While objects move, the sum of the targets' counts has
    /// some twice and misses others.
    async fn count_listed(&self, bucket: &Bucket, prefix: &str) -> Result<Sizes, ControlError> {
        let mut query = ListQuery { prefix: prefix.to_owned(), limit: LIST_PAGE_MAX, ..ListQuery::default() };
        let mut all = Sizes::default();
        loop {
            let page = self.list_page(bucket, &query).await?;
            for row in page.rows.iter() {
                all.add_listed(&row.object().map_err(Error::from)?);
            }
            match page.next {
                Some(next) => query.start_after = next,
                None => return Ok(all),
            }
        }
    }

    /// Counts this target's own objects in a bucket.
    pub(crate) async fn count_own(&self, bucket: &Bucket) -> Result<Usage, ControlError> {
        let sums = self.count_here(bucket, "").await?;
        let [objects, bytes] = [sums.objects, sums.bytes].map(|n| i64::try_from(n).unwrap_or(i64::MAX));
        Ok(Usage { objects, bytes })
    }

    async fn count_at(&self, target: &Node, bucket: &Bucket, prefix: &str) -> Result<Sizes, ControlError> {
        if self.raft.published().me().is(target) {
            return self.count_here(bucket, prefix).await;
        }
        let (mut all, mut start_after) = (Sizes::default(), String::new());
        loop {
            let call = |owners| PeerCall::Count {
                bucket: bucket.clone(),
                prefix: prefix.to_owned(),
                start_after: start_after.clone(),
                owners,
                caller: Caller::current().0,
            };
            let PeerAnswer::Counted(sums, next) = self.at_owner(target, bucket, call).await? else {
                return Err(unexpected(target));
            };
            all.add(&sums);
            match next {
                Some(next) => start_after = next,
                None => return Ok(all),
            }
        }
    }

    async fn count_here(&self, bucket: &Bucket, prefix: &str) -> Result<Sizes, ControlError> {
        let (view, mut all, mut start_after) = (self.view()?, Sizes::default(), String::new());
        loop {
            let count = counted(&view, self.backend.as_ref(), bucket, prefix, start_after);
            let (sums, next) = self.hub().on_disks(Stage::Count, count).await?;
            all.add(&sums);
            match next {
                Some(next) => start_after = next,
                None => return Ok(all),
            }
        }
    }
}

/// Counts a bounded number of this target's objects. If more follow, also returns the name after which to
/// continue. In a protected bucket, replicas of other targets' objects do not count.
pub(crate) async fn counted(
    view: &Arc<ClusterView>,
    backend: &dyn Backend,
    bucket: &Bucket,
    prefix: &str,
    start_after: String,
) -> Result<Counted, ControlError> {
    let query = CountQuery { prefix: prefix.to_owned(), start_after, last: None, names_max: PEER_COUNT_MAX };
    let counts = is_protected(view, bucket).then(|| {
        let (view, bucket) = (view.clone(), bucket.clone());
        Arc::new(move |name: &str| view.is_own(&bucket, name)) as NameFilter
    });
    Ok(backend.count(CountCall { bucket: bucket.clone(), query, counts }).await?)
}

/// Counts by listing the objects.
pub async fn count_by_pages<B: Backend + ?Sized>(
    backend: &B,
    CountCall { bucket, query, counts }: CountCall,
) -> Result<Counted, Error> {
    let (mut sums, mut names) = (Sizes::default(), 0);
    let mut pages = query.page(LIST_PAGE_MAX);
    while names < query.names_max {
        let page = backend.list_page(&bucket, &pages).await?;
        names += page.rows.len() as u64;
        let (next, last, counts) = (page.next.clone(), query.last.clone(), counts.clone());
        let counted = on_worker(move || {
            let is_wanted = |row: &Row<'_>| {
                last.as_ref().is_none_or(|last| row.name <= last.as_str())
                    && counts.as_ref().is_none_or(|counts| counts(row.name))
            };
            for row in page.rows.iter().filter(is_wanted) {
                sums.add_listed(&row.object()?);
            }
            Ok::<_, StoreError>(sums)
        });
        sums = counted.await.map_err(Error::internal)??;
        match next.filter(|next| query.last.as_ref().is_none_or(|last| next < last)) {
            Some(next) => pages.start_after = next,
            None => return Ok((sums, None)),
        }
    }
    Ok((sums, Some(pages.start_after)))
}
