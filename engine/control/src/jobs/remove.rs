//! Removes objects from the cluster: a list of names, the names of a template, or all names with a prefix.
//!
//! Each target removes the objects that it owned when the job began, wherever they are by then. A missing
//! object is no error, so a part can be repeated from its beginning.

mod at_origin;

use futures_util::{StreamExt, stream};
use weir_cluster::{ClusterView, Job, Selection, hrw};
use weir_store::{ListQuery, Terms};
use weir_types::{Bucket, ObjectName, Template};

use super::Progress;
use super::walk::{AGAIN, PAGE, Paged, at_rest, bytes_here, is_there, paged, passes, turns};
use crate::core::Core;
use crate::{BackendError, ControlError, LocalPage, gather, runtime};

pub(super) use at_origin::delete;

/// Concurrent removals: enough to fill a committer's batch.
const TOGETHER_MAX: usize = 64;

/// Carries out this target's part.
pub(super) async fn objects(
    core: &Core,
    job: &Job,
    bucket: &Bucket,
    bid: u64,
    selection: &Selection,
    progress: &Progress,
) {
    let work = Work { core, job, bucket, bid, progress };
    match selection {
        Selection::Names(names) => work.names(names.iter().cloned()).await,
        Selection::Template(text) => match Template::parse(text) {
            Some(template) => work.names(template.names()).await,
            None => progress.fail(format!("{text:?}: no template")),
        },
        Selection::Prefix(prefix) => {
            let Ok(begun) = core.view() else { return };
            work.under(prefix, u64::MAX).await;
            // The walk may have missed objects that were moving here, so it is repeated. Objects written
            // after the job began stay.
            let mut seen = begun.smap.version;
            let mut moved = begun.moving.is_some();
            while work.goes_on() && (moved || core.view().is_ok_and(|view| view.smap.version != seen)) {
                seen = at_rest(core, || work.goes_on()).await;
                moved = false;
                work.under(prefix, job.started_ns).await;
            }
            // Objects may have moved to a target that has ended its part, or has none.
            if work.goes_on() && core.view().is_ok_and(|view| !job.has_owners_of(&view.smap)) {
                let why = "owners of objects changed meanwhile, so some objects may remain: remove again";
                progress.fail(why.into());
            }
        }
    }
}

struct Work<'w> {
    core: &'w Core,
    job: &'w Job,
    bucket: &'w Bucket,
    bid: u64,
    progress: &'w Progress,
}

impl Work<'_> {
    async fn names(&self, names: impl Iterator<Item = String>) {
        let mut turns = turns(names);
        while self.goes_on() {
            let Some(some) = turns.next() else { return };
            self.all(some.into_iter().map(|name| (name, 0))).await;
            tokio::task::yield_now().await;
        }
    }

    /// Removes these objects, several at a time.
    async fn all(&self, objects: impl Iterator<Item = (ObjectName, u64)>) {
        let each = |(name, bytes): (ObjectName, u64)| async move { self.remove(&name, bytes).await };
        stream::iter(objects).for_each_concurrent(TOGETHER_MAX, each).await;
    }

    /// Removes the objects with this prefix that were written before `before_ns`.
    async fn under(&self, prefix: &str, before_ns: u64) {
        let mut query = ListQuery { prefix: prefix.to_owned(), limit: PAGE, ..ListQuery::default() };
        while self.goes_on() {
            let page = self.core.backend.list_page(self.bucket, &query).await.and_then(LocalPage::read);
            let (objects, next) = match paged(page, self.progress).await {
                Paged::Came(page) => page,
                Paged::Again => continue,
                Paged::Failed => return,
            };
            let older = objects.into_iter().filter(|(_, object)| object.modified_ns < before_ns);
            self.all(older.map(|(name, object)| (name, bytes_here(&object)))).await;
            match next {
                Some(next) => query.start_after = next,
                None => return,
            }
        }
    }

    /// Whether the job is still wanted, and the bucket is still the one it was begun for.
    fn goes_on(&self) -> bool {
        let Ok(view) = self.core.view() else { return false };
        is_there(&view, self.bucket, self.bid, self.progress) && !self.progress.is_over()
    }

    async fn remove(&self, name: &ObjectName, bytes: u64) {
        while self.goes_on() {
            let Ok(views) = self.core.raft.views() else { return };
            if !views.load().is_own(self.bucket, name.as_str()) {
                match self.remove_elsewhere(&views.load(), name).await {
                    Ok(true) => return self.progress.count(bytes),
                    Ok(false) => return,
                    Err(error) if is_passing(&error) => runtime::sleep(AGAIN).await,
                    Err(error) => return self.progress.fail(error.to_string()),
                }
                continue;
            }
            // While objects move between targets, take the object over from its holders before removing it.
            if let Err(error) = gather::own(self.core.backend.as_ref(), views, self.bucket, name).await {
                match passes(&error) {
                    true => runtime::sleep(AGAIN).await,
                    false => return self.progress.fail(error.to_string()),
                }
                continue;
            }
            let removed = if self.bucket.is_remote() {
                self.core.backend.evict_object(self.bucket, name).await
            } else {
                self.core.backend.delete_object(self.bucket, name, &Terms::default()).await
            };
            match removed {
                Ok(true) => return self.progress.count(bytes),
                Ok(false) => return,
                Err(BackendError::Store(error)) if error.is_not_found() => return,
                Err(error) if passes(&error) => runtime::sleep(AGAIN).await,
                Err(error) => return self.progress.fail(error.to_string()),
            }
        }
    }

    /// Removes an object that belonged to this target when the job began, and has another owner in the
    /// current view. The new owner may have ended its own part before the object arrived. Copies of remote
    /// objects do not move to new owners, so they are skipped.
    async fn remove_elsewhere(&self, view: &ClusterView, name: &ObjectName) -> Result<bool, ControlError> {
        let digest = hrw::object_digest(self.bucket, name.as_str());
        let owner = hrw::pick(self.job.parts.keys().map(|id| (id.digest(), id)), digest);
        let was_own = owner.is_some_and(|owner| view.me.target.as_ref() == Some(owner));
        if !was_own || self.bucket.is_remote() {
            return Ok(false);
        }
        let removal = vec![(name.clone(), Terms::default())];
        match self.core.remove_objects(self.bucket, removal).await.pop() {
            Some(Err(ControlError::Backend(BackendError::Store(error)))) if error.is_not_found() => Ok(false),
            removed => removed.unwrap_or(Ok(false)),
        }
    }
}

/// Whether a retry may succeed shortly.
fn is_passing(error: &ControlError) -> bool {
    match error {
        ControlError::NoAgreement(_) | ControlError::Overloaded => true,
        ControlError::Backend(error) => passes(error),
        _ => false,
    }
}
