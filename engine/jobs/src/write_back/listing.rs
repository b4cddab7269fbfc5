//! Listings of remote buckets as they will be once the origin has the pending changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt, try_join_all};
use futures_util::{StreamExt, TryStreamExt, stream};
use weir_agreement::{ControlError, runtime};
use weir_cache::back::page::{Overlaid, PendingPage};
use weir_cache::{Bug, injected};
use weir_store::ListQuery;
use weir_types::limits::S3_PAGE_MAX;
use weir_types::{Bucket, Error, ObjectName};
use weir_work::peer::PendingQuestion;
use weir_work::{RemotePage, RemoteQuery};

use super::{LOOK, PATIENCE, patiently};
use crate::core::Core;
use crate::listings::Copies;

/// Common prefixes of a page that are looked into at a time.
const TOGETHER_MAX: usize = 16;
/// Names that are asked for at least. Otherwise a small page would take a request for each few deleted names.
const SPAN_MIN: usize = 100;

/// Gives pages as the origin has them.
type Origin<'o> = dyn Fn(ListQuery) -> BoxFuture<'o, Result<RemotePage, ControlError>> + Sync + 'o;

impl Core {
    /// A page of a remote bucket for a client. Unless it `is_fresh`, it may be a stored one. The cluster's copies in its
    /// span come with it if they were needed anyway.
    pub async fn client_page(
        self: &Arc<Self>,
        bucket: &Bucket,
        query: &ListQuery,
        is_fresh: bool,
    ) -> Result<(RemotePage, Option<Copies>), ControlError> {
        let origin = |query: ListQuery| async move {
            let page = async {
                match is_fresh {
                    true => self.fresh_page(bucket, &query).await.map(|(page, copies)| (page, Some(copies))),
                    false => self.stored_page(bucket, &query).await,
                }
            };
            self.overdue.limit(bucket, Box::pin(page)).await
        };
        if !self.may_be_pending(bucket, query)? {
            return origin(query.clone()).await;
        }
        let origin = |query| origin(query).map(|page| Ok(page?.0)).boxed();
        Ok((self.overlaid(bucket, query.clone(), None, &origin).await?, None))
    }

    /// A page of a remote bucket for a job. It may be empty although more names follow.
    pub async fn job_page(&self, bucket: &Bucket, query: &RemoteQuery) -> Result<RemotePage, ControlError> {
        if !self.may_be_pending(bucket, &query.list)? {
            return Ok(self.backend.remote()?.remote_page(bucket, query).await?);
        }
        // A token may continue a snapshot of the origin that is older than the pending changes.
        let origin = |list| {
            self.origin_page(bucket, RemoteQuery { list, continuation: None, ..query.clone() }).boxed()
        };
        self.overlaid(bucket, query.list.clone(), query.only.as_ref(), &origin).await
    }

    /// A page for a comparison with the cluster's copies. It is never stored, and drops no copy.
    pub async fn compared_page(&self, bucket: &Bucket, list: &ListQuery) -> Result<RemotePage, ControlError> {
        let query = self.remote_query(bucket, list.clone())?;
        match self.may_be_pending(bucket, list)? {
            true => self.job_page(bucket, &query).await,
            false => self.origin_page(bucket, query).await,
        }
    }

    /// A page that has only the pending objects and their common prefixes. It needs no origin.
    pub(super) async fn page_of_pending(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
    ) -> Result<RemotePage, ControlError> {
        self.overlaid(bucket, query.clone(), None, &|_| async { Ok(RemotePage::default()) }.boxed()).await
    }

    /// The names and common prefixes of a listing that have pending changes, at least up to the name `last`.
    pub async fn pending_names(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
        last: &str,
    ) -> Result<BTreeSet<String>, ControlError> {
        let (mut all, mut query) =
            (BTreeSet::new(), ListQuery { limit: query.limit.max(SPAN_MIN), ..query.clone() });
        loop {
            let (names, until) = self.pending_page(bucket, &query).await?.into_names();
            all.extend(names);
            match until.filter(|until| until.as_str() < last) {
                Some(until) => query.start_after = until,
                None => return Ok(all),
            }
        }
    }

    /// The keys with a prefix that have a pending change. The rules' limits bound their number.
    pub async fn changed_keys(
        &self,
        bucket: &Bucket,
        prefix: &str,
    ) -> Result<BTreeSet<String>, ControlError> {
        let (mut all, mut next) = (BTreeSet::new(), Some(String::new()));
        while let Some(start_after) = next {
            let query = ListQuery {
                prefix: prefix.to_owned(),
                start_after,
                limit: S3_PAGE_MAX,
                ..ListQuery::default()
            };
            let (keys, until) = self.pending_page(bucket, &query).await?.into_changed();
            all.extend(keys);
            next = until;
        }
        Ok(all)
    }

    /// Waits until the origin has the present changes of these keys with a prefix. Fails if that takes too long.
    pub async fn await_arrival(
        &self,
        bucket: &Bucket,
        prefix: &str,
        mut keys: BTreeSet<String>,
    ) -> Result<(), ControlError> {
        let began = runtime::now();
        while let Some(key) = keys.first() {
            if runtime::since(began) > PATIENCE {
                let why = format!(
                    "{bucket}/{key} has a pending change, which has no version yet: retry after `weir flush`"
                );
                return Err(Error::busy(why).into());
            }
            runtime::sleep(LOOK.max(runtime::since(began) / 4)).await;
            keys = &keys & &self.changed_keys(bucket, prefix).await?;
        }
        Ok(())
    }

    /// Whether some names of a listing have write-back.
    pub(super) fn may_be_pending(&self, bucket: &Bucket, query: &ListQuery) -> Result<bool, ControlError> {
        Ok(self.view()?.write_back.rules(bucket).iter().any(|rule| rule.overlaps(&query.prefix)))
    }

    /// A full page, or the last one.
    async fn overlaid<'o>(
        &self,
        bucket: &Bucket,
        mut query: ListQuery,
        only: Option<&ObjectName>,
        origin: &Origin<'o>,
    ) -> Result<RemotePage, ControlError> {
        let (mut all, mut wanted) = (RemotePage::default(), query.limit.max(1));
        if only.is_none() {
            query.limit = query.limit.max(SPAN_MIN);
        }
        loop {
            let Overlaid { mut page, thinned, until } =
                self.span(bucket, (&query, wanted), only, origin).await?;
            let looks = Vec::from_iter(thinned.iter().map(|common| self.has_object(bucket, common, origin)));
            let found: Vec<bool> = stream::iter(looks).buffered(TOGETHER_MAX).try_collect().await?;
            page.common_prefixes
                .retain(|common| thinned.binary_search(common).ok().is_none_or(|at| found[at]));
            wanted -= page.entries.len() + page.common_prefixes.len();
            all.entries.append(&mut page.entries);
            all.common_prefixes.append(&mut page.common_prefixes);
            match until.filter(|_| wanted > 0 && only.is_none()) {
                Some(until) => query.start_after = until,
                None => return Ok(RemotePage { more: page.more, ..all }),
            }
        }
    }

    async fn has_object<'o>(
        &self,
        bucket: &Bucket,
        prefix: &str,
        origin: &Origin<'o>,
    ) -> Result<bool, ControlError> {
        let mut query = ListQuery { prefix: prefix.to_owned(), limit: S3_PAGE_MAX, ..ListQuery::default() };
        loop {
            let Overlaid { page, until, .. } = self.span(bucket, (&query, 1), None, origin).await?;
            match until.filter(|_| page.entries.is_empty()) {
                Some(until) => query.start_after = until,
                None => return Ok(!page.entries.is_empty()),
            }
        }
    }

    /// At most `wanted` names from the query's start on, as far as one page of each owner and one of the origin tell.
    async fn span<'o>(
        &self,
        bucket: &Bucket,
        (query, wanted): (&ListQuery, usize),
        only: Option<&ObjectName>,
        origin: &Origin<'o>,
    ) -> Result<Overlaid, ControlError> {
        let early = if injected(Bug::OriginListedFirst) { Some(origin(query.clone()).await?) } else { None };
        let pending = self.pending_page(bucket, query).await?;
        let pending = only.into_iter().fold(pending, |pending, name| pending.only(name.as_str()));
        let page = match early {
            Some(page) => page,
            None => origin(query.clone()).await?,
        };
        Ok(pending.over(page, wanted))
    }

    /// The first pending changes of a listing, from all owners.
    pub(crate) async fn pending_page(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
    ) -> Result<PendingPage, ControlError> {
        self.pending_pages.page(bucket.clone(), query, Box::pin(self.read_pending(bucket, query))).await
    }

    async fn read_pending(&self, bucket: &Bucket, query: &ListQuery) -> Result<PendingPage, ControlError> {
        let (view, what) = (self.view()?, &PendingQuestion::Page(query.clone().into()));
        let rules = view.write_back.rules(bucket).iter().filter(|rule| rule.overlaps(&query.prefix));
        let asked =
            rules.map(|rule| patiently(move || self.ask_owners(bucket, &rule.prefix, what.clone(), false)));
        let pages = try_join_all(Vec::from_iter(asked)).await?.into_iter().flatten().map(|(_, page)| page);
        Ok(pages.fold(PendingPage::default(), PendingPage::with))
    }
}
