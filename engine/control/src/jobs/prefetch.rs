//! Downloads objects of a remote bucket before clients read them.
//!
//! Each target downloads the objects that it owns. A cached object costs no request to the origin, so a part can be
//! repeated from its beginning. An object that the origin lacks is an error only if the user gave a list of names.
//!
//! The evictor makes room for the downloads, and keeps the job's objects while the job runs.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures_util::{Stream, StreamExt, stream};
use weir_cluster::{Job, NodeId, PrefetchOrder, Selection};
use weir_types::limits::PREFETCH_TOGETHER_MAX;
use weir_types::{ObjectName, Template};

use super::Progress;
use super::copy::expect_same_owners;
use super::origin_names::{OriginNames, Wanted, is_same, looked_up};
use super::shared_listing::Listed;
use super::walk::{Patience, is_there, may_recover, turns};
use crate::BackendError;
use crate::core::Core;

/// Carries out this target's part.
pub(super) async fn objects(
    core: &Core,
    job: &Job,
    order: &PrefetchOrder,
    own: &NodeId,
    progress: &Progress,
) {
    let follows = core.view().is_ok_and(|view| {
        view.bucket(&order.bucket).is_ok_and(|bucket| bucket.props.versioning.follows_origin())
    });
    let latest = order.latest || follows;
    let (is_over, without_room) = Default::default();
    Work { core, order, progress, latest, is_over, without_room }.pass(job, own).await;
    if let Ok(view) = core.view() {
        expect_same_owners(&view, job, progress);
    }
}

/// An object to download.
struct Asked {
    name: ObjectName,
    /// The object as its origin lists it, if the bucket was listed.
    listed: Option<Listed>,
}

impl Asked {
    fn listed(listed: Listed) -> Self {
        Self { name: listed.name.clone(), listed: Some(listed) }
    }
}

struct Work<'w> {
    core: &'w Core,
    order: &'w PrefetchOrder,
    progress: &'w Progress,
    /// Whether cached objects that have changed at the origin are downloaded again.
    latest: bool,
    /// Whether an error has ended the part.
    is_over: AtomicBool,
    /// The number of objects for which there was no room.
    without_room: AtomicUsize,
}

impl Work<'_> {
    /// Downloads all missing objects once.
    async fn pass(&self, job: &Job, own: &NodeId) {
        let Self { core, order, progress, .. } = *self;
        match &order.selection {
            Selection::Names(names) => self.all(self.own(names.iter().cloned())).await,
            Selection::Template(text) => match Template::parse(text) {
                Some(template) => self.all(self.own(template.names())).await,
                None => progress.fail(format!("{text:?}: no template")),
            },
            Selection::Prefix(prefix) => {
                let wanted = Wanted { bucket: &order.bucket, prefix, flat: order.flat };
                let names = OriginNames { core, job: &job.id, own, wanted, progress };
                let is_wanted = |listed: &Listed| order.includes(listed.name.as_str());
                let pages =
                    names.pages().map(|page| page.into_iter().filter(is_wanted).map(Asked::listed).collect());
                names.shared_during(self.all(pages)).await;
            }
        }
    }

    /// The names that this target owns, in batches. The thread serves others after each batch, because a
    /// template may stand for millions of names.
    fn own(&self, names: impl Iterator<Item = String>) -> impl Stream<Item = Vec<Asked>> {
        let batch = move |names: Vec<ObjectName>| async move {
            tokio::task::yield_now().await;
            let Ok(view) = self.core.view() else { return Vec::new() };
            let own = names.into_iter().filter(|name| view.is_own(&self.order.bucket, name.as_str()));
            own.map(|name| Asked { name, listed: None }).collect()
        };
        stream::iter(turns(names)).then(batch)
    }

    /// Downloads these objects, several at a time.
    async fn all(&self, batches: impl Stream<Item = Vec<Asked>>) {
        let together = match usize::from(self.order.workers) {
            0 => PREFETCH_TOGETHER_MAX,
            asked => asked.min(PREFETCH_TOGETHER_MAX),
        };
        let wanted = batches.take_while(|_| std::future::ready(self.goes_on()));
        wanted.flat_map(stream::iter).for_each_concurrent(together, |asked| self.object(asked)).await;
    }

    /// Whether the job is still wanted, and the bucket is still the one it was begun for.
    fn goes_on(&self) -> bool {
        let Ok(view) = self.core.view() else { return false };
        is_there(&view, &self.order.bucket, self.order.bid, self.progress)
            && !self.progress.is_over()
            && !self.is_over.load(Ordering::Relaxed)
    }

    async fn object(&self, asked: Asked) {
        let mut patience = Patience::default();
        let before = self.progress.done().objects;
        let is_own = || self.core.view().is_ok_and(|v| v.is_own(&self.order.bucket, asked.name.as_str()));
        while self.goes_on() && is_own() {
            let error = match self.fetched(&asked).await {
                Ok(Some(bytes)) => return self.progress.count(bytes),
                Ok(None) => return,
                Err(error) => error,
            };
            if may_recover(&error) && patience.again(self.core).await {
                continue;
            }
            // If the retries have run out and no other object arrived meanwhile, the failure is not specific
            // to this object, so the part ends.
            let all_fail = may_recover(&error) && self.progress.done().objects == before;
            // One object may just be too large. Many show that the tier or the budget is full.
            let is_full = matches!(error, BackendError::NoRoom(_))
                && self.without_room.fetch_add(1, Ordering::Relaxed) >= PREFETCH_TOGETHER_MAX;
            if all_fail || is_full {
                self.is_over.store(true, Ordering::Relaxed);
            }
            return self.progress.fail(format!("{}: {error}", asked.name));
        }
    }

    /// Downloads an object, unless it is cached. Returns its size if it was downloaded.
    async fn fetched(&self, asked: &Asked) -> Result<Option<u64>, BackendError> {
        let (backend, bucket, name) = (&self.core.backend, &self.order.bucket, &asked.name);
        if self.latest
            && let Some(record) = backend.object(bucket, name).await?
        {
            let listed = match &asked.listed {
                Some(listed) => Some(listed.clone()),
                None => looked_up(self.core, bucket, name).await?,
            };
            match listed {
                // The fetch finds the copy, and keeps it for this job.
                Some(listed) if is_same(&record, &listed) => {}
                Some(_) => drop(backend.evict_object(bucket, name).await?),
                None => return self.missing(),
            }
        }
        match backend.fetch_object(bucket, name).await? {
            None if backend.object(bucket, name).await?.is_none() => self.missing(),
            fetched => Ok(fetched),
        }
    }

    /// The outcome for an object that its origin does not have.
    fn missing(&self) -> Result<Option<u64>, BackendError> {
        match &self.order.selection {
            Selection::Names(_) => Err(BackendError::Failed("it does not exist at its origin".into())),
            _ => Ok(None),
        }
    }
}
