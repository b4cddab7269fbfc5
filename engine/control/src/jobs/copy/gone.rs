//! Removes objects that the source of a copy does not have any more.
//!
//! Nothing is removed from an origin. So a remote destination keeps such objects, and a remote bucket that is updated
//! loses only their cached copies.

use std::collections::BTreeSet;

use weir_store::{ListQuery, Terms};
use weir_types::{Bucket, ObjectName};

use super::Work;
use crate::jobs::origin_names::{Stretch, looked_up};
use crate::jobs::walk::{Paged, Patience, may_recover, paged};
use crate::{BackendError, ControlError, CopyCall};

/// A page of names, and the name after which the next one begins.
type Names = (BTreeSet<ObjectName>, Option<String>);

impl Work<'_> {
    /// Removes the objects below a prefix of the destination that the source does not have.
    ///
    /// Each part of the destination is listed before the same part of the source. So an object that is created and
    /// copied meanwhile is never removed.
    pub(super) async fn remove_gone(&self, prefix: &str) {
        if self.order.to.is_remote() {
            return;
        }
        let mut after = String::new();
        while self.goes_on() {
            let Some((mut gone, next)) = self.listing(&self.order.to, prefix, &after).await else { return };
            let mut at = gone.last().cloned().map(|last| (after, last));
            while let Some((from, last)) = at.take() {
                let Some((there, next)) = self.listing(&self.order.from, prefix, &from).await else { return };
                gone.retain(|name| !there.contains(name));
                at = next.filter(|next| next.as_str() < last.as_str()).map(|next| (next, last));
            }
            self.remove(gone).await;
            let Some(next) = next else { return };
            after = next;
        }
    }

    /// Removes the copy of an object that the job names, if the source does not have it.
    pub(super) async fn remove_if_gone(&self, call: &CopyCall) -> Result<(), BackendError> {
        let is_named = !matches!(self.order.selection, weir_cluster::Selection::Prefix(_));
        if !is_named || !self.order.synchronizes() || self.order.dry_run || call.to.is_remote() {
            return Ok(());
        }
        let is_there = match call.from.is_remote() {
            true => looked_up(self.core, &call.from, &call.name).await?.is_some(),
            false => {
                // The listing asks every target that may have the object.
                let query = ListQuery { prefix: call.name.to_string(), limit: 1, ..ListQuery::default() };
                self.page(&call.from, &query)
                    .await
                    .map_err(|error| BackendError::Busy(error.to_string()))?
                    .0
                    .contains(&call.name)
            }
        };
        if !is_there {
            self.remove([call.as_name.clone()]).await;
        }
        Ok(())
    }

    async fn remove(&self, gone: impl IntoIterator<Item = ObjectName>) {
        let gone = gone.into_iter().map(|name| (name, Terms::default())).collect();
        for outcome in self.core.remove_objects(&self.order.to, gone).await {
            if let Err(error) = outcome {
                self.progress.fail(format!("cannot remove an object that the source does not have: {error}"));
            }
        }
    }

    /// Evicts the cached objects of a part of the bucket that its origin does not list.
    pub(super) async fn evict_gone(&self, stretch: &Stretch) {
        let there: BTreeSet<&ObjectName> = stretch.names.iter().map(|listed| &listed.name).collect();
        let mut query = self.query(self.prefix());
        query.start_after = stretch.after.clone();
        let is_within =
            |name: &ObjectName| stretch.until.as_ref().is_none_or(|until| name.as_str() <= until.as_str());
        while self.goes_on() {
            let page = self.core.backend.list_page(&self.order.from, &query).await;
            let (objects, next) = match paged(page.and_then(crate::LocalPage::read), self.progress).await {
                Paged::Came(page) => page,
                Paged::Again => continue,
                Paged::Failed => return,
            };
            let is_past = objects.last().is_some_and(|(name, _)| !is_within(name));
            for (name, _) in objects.iter().filter(|(name, _)| is_within(name) && !there.contains(name)) {
                if let Err(error) = self.core.backend.evict_object(&self.order.from, name).await {
                    self.progress.fail(format!("{name} is not at its origin, and its copy stays: {error}"));
                }
            }
            match next.filter(|_| !is_past) {
                Some(next) => query.start_after = next,
                None => return,
            }
        }
    }

    /// Lists one page of a bucket, from its origin or from the cluster. If retries do not help, fails the
    /// job's part and returns `None`.
    async fn listing(&self, bucket: &Bucket, prefix: &str, after: &str) -> Option<Names> {
        let query = ListQuery { start_after: after.to_owned(), ..self.query(prefix) };
        let mut patience = Patience::default();
        while self.goes_on() {
            match self.page(bucket, &query).await {
                Ok(page) => return Some(page),
                Err(ControlError::Backend(error))
                    if may_recover(&error) && patience.again(self.core).await => {}
                Err(ControlError::NoAgreement(_)) if patience.again(self.core).await => {}
                Err(error) => {
                    self.progress.fail(error.to_string());
                    return None;
                }
            }
        }
        None
    }

    async fn page(&self, bucket: &Bucket, query: &ListQuery) -> Result<Names, ControlError> {
        if !bucket.is_remote() {
            let (objects, next) = self.core.list_page(bucket, query).await?.read()?;
            return Ok((objects.into_iter().map(|(name, _)| name).collect(), next));
        }
        let page = self.core.origin_page(bucket, self.core.remote_query(bucket, query.clone())?).await?;
        let next = page.last().filter(|_| page.more).map(str::to_owned);
        Ok((page.entries.into_iter().map(|entry| entry.name).collect(), next))
    }

    fn prefix(&self) -> &str {
        match &self.order.selection {
            weir_cluster::Selection::Prefix(prefix) => prefix,
            _ => "",
        }
    }
}
