//! Removes objects that the source of a copy does not have any more.
//!
//! Listings only find the candidates. An object is removed after the source has answered that it lacks this very name.
//!
//! Nothing is removed from an origin. So a remote destination keeps such objects, and a remote bucket that is updated
//! loses only their cached copies.

use std::collections::BTreeSet;

use futures_util::stream;
use weir_agreement::ControlError;
use weir_store::ListQuery;
use weir_types::{Bucket, Classified, ObjectName};
use weir_work::peer::{Outcome, What};

use super::Work;
use crate::runner::origin_names::Stretch;
use crate::runner::walk::Patience;
use crate::runner::window;

/// A page of names, and the name after which the next one begins.
type Names = (BTreeSet<ObjectName>, Option<String>);

impl Work<'_> {
    /// Removes the objects below a prefix of the destination that the source does not have.
    pub(super) async fn remove_gone(&self, prefix: &str) {
        if self.order.to.is_remote() {
            return;
        }
        let mut after = String::new();
        while self.share.goes_on() {
            let Some((mut gone, next)) = self.listing(&self.order.to, prefix, &after).await else { return };
            let mut at = gone.last().cloned().map(|last| (after, last));
            while let Some((from, last)) = at.take() {
                let Some((there, next)) = self.listing(&self.order.from, prefix, &from).await else { return };
                gone.retain(|name| !there.contains(name));
                at = next.filter(|next| next.as_str() < last.as_str()).map(|next| (next, last));
            }
            self.remove_all_if_gone(gone.into_iter().collect()).await;
            let Some(next) = next else { return };
            after = next;
        }
    }

    /// Evicts the cached objects of a part of the bucket that its origin does not have.
    pub(super) async fn evict_gone(&self, prefix: &str, stretch: &Stretch) {
        let there: BTreeSet<&ObjectName> = stretch.names.iter().map(|listed| &listed.name).collect();
        let is_within = |name: &str| stretch.until.as_deref().is_none_or(|until| name <= until);
        let mut at = Some(ListQuery { start_after: stretch.after.clone(), ..self.query(prefix) });
        while let Some(objects) = self.share.stored(&mut at).await {
            let mut gone: Vec<ObjectName> = objects.into_iter().map(|(name, _)| name).collect();
            gone.retain(|name| is_within(name.as_str()) && !there.contains(name));
            self.remove_all_if_gone(gone).await;
            at.take_if(|next| !is_within(&next.start_after));
        }
    }

    async fn remove_all_if_gone(&self, names: Vec<ObjectName>) {
        let each = |name: ObjectName| async move {
            if self.remove_if_gone(&name).await {
                self.copy_unlisted(name).await;
            }
        };
        window::each(|| self.width(), 0, stream::iter([names]), |_| window::slots(None), each).await;
    }

    /// Removes an object of the destination if the source lacks it. Returns whether the source has it after all.
    pub(super) async fn remove_if_gone(&self, name: &ObjectName) -> bool {
        let (from, to) = (&self.order.from, &self.order.to);
        let outcome = match self.share.step(from, name, self.look_up()).await {
            // The step begins only if both buckets are still there.
            Some(Outcome::Missing) => self.share.step(to, name, What::Remove).await,
            Some(Outcome::Failed(why)) => {
                self.share.give_up(name, &format!("it stays, because its source cannot be asked: {why}"));
                None
            }
            other => other,
        };
        if let Some(Outcome::Failed(why)) = &outcome {
            let why = format!("the source does not have it, but it cannot be removed: {why}");
            self.share.progress.omit(name.as_str(), &why);
        }
        matches!(outcome, Some(Outcome::Found { .. }))
    }

    /// Brings an object of the destination up to date that the source has, although its listing lacks it.
    async fn copy_unlisted(&self, name: ObjectName) {
        if self.order.outside || !self.order.from.is_remote() {
            self.copy(super::Asked { name, size: None, listed: None }).await;
        }
    }

    /// Lists one page of a bucket, from its origin or from the cluster. If retries do not help, fails the
    /// job's part and returns `None`.
    async fn listing(&self, bucket: &Bucket, prefix: &str, after: &str) -> Option<Names> {
        let query = ListQuery { start_after: after.to_owned(), ..self.query(prefix) };
        let (core, mut patience) = (self.share.core, Patience::default());
        while self.share.goes_on() {
            match self.page(bucket, &query).await {
                Ok(page) => return Some(page),
                Err(error) if error.is_temporary() && patience.again(core).await => {}
                Err(error) => {
                    self.share.progress.fail(error.to_string());
                    return None;
                }
            }
        }
        None
    }

    async fn page(&self, bucket: &Bucket, query: &ListQuery) -> Result<Names, ControlError> {
        let core = self.share.core;
        if !bucket.is_remote() {
            let (objects, next) = core.list_page(bucket, query).await?.read()?;
            return Ok((objects.into_iter().map(|(name, _)| name).collect(), next));
        }
        let page = core.compared_page(bucket, query).await?;
        let next = page.last().filter(|_| page.more).map(str::to_owned);
        Ok((page.entries.into_iter().map(|entry| entry.name).collect(), next))
    }
}
