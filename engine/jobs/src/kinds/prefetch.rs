//! Downloads objects of a remote bucket before clients read them.
//!
//! A cached object costs no request to the origin, so a part can be repeated from its beginning. An object that the
//! origin lacks is a gap. As in AIS, it is an error only if the user gave a list of names.
//!
//! The evictor makes room for the downloads, and keeps the job's objects while the job runs.
//!
//! The part gives its names to the shards in batches. They wait there for the bucket's gate, which follows the origin's
//! speed. A name gets a step of its own if another target owns it, or if it must be tried again.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use futures_util::future::join_all;
use futures_util::{Stream, StreamExt, stream};
use weir_cluster::{NodeId, PrefetchOrder, Selection};
use weir_types::limits::ORIGIN_WINDOW_FIRST;
use weir_types::{Fetched, ObjectName, Template};
use weir_work::peer::{Listed, Outcome, What};

use crate::runner::share::Share;
use crate::runner::step::judged;
use crate::runner::window;

/// Names in one batch.
const BATCH_NAMES_MAX: u64 = 128;
/// Expected bytes of one batch. One shard downloads a batch, so large objects must go to many.
const BATCH_BYTES_MAX: u64 = 16 << 20;
/// Objects without room after which a part ends.
const WITHOUT_ROOM_MAX: usize = 32;

/// Carries out a part.
pub(crate) async fn objects(share: &Share<'_>, order: &PrefetchOrder) {
    let mut mark = share.owners_mark();
    pass(share, order, true).await;
    let mut has_changed = share.owners_changed(mark);
    // A name that gets a new owner may lose its cached copy, so look at all names again.
    while has_changed && share.goes_on() {
        mark = share.owners_mark();
        for of in to_repeat(share) {
            let again = Share::new(share.core, share.job, &of, share.progress, (&order.bucket, order.bid));
            pass(&again, order, false).await;
        }
        has_changed = share.is_outdated(mark);
    }
}

/// The targets whose shares this part downloads again: its own, and those that have ended if it is the first at work.
fn to_repeat(share: &Share<'_>) -> Vec<NodeId> {
    let mut targets = vec![share.of.clone()];
    let job = share.core.view().ok().and_then(|view| view.jobs.get(share.job.id.as_str()).cloned());
    let parts = job.iter().flat_map(|job| &job.parts);
    let (ended, at_work): (Vec<_>, Vec<_>) = parts.partition(|(_, part)| part.ended_ns.is_some());
    if at_work.first().is_some_and(|(id, _)| *id == share.of) {
        targets.extend(ended.into_iter().map(|(id, _)| id.clone()));
    }
    targets
}

/// Downloads the objects of a share that are not cached.
async fn pass(share: &Share<'_>, order: &PrefetchOrder, is_first: bool) {
    let follows = share.core.view().is_ok_and(|view| {
        view.bucket(&order.bucket).is_ok_and(|bucket| bucket.props.versioning.follows_origin())
    });
    let latest = is_first && (order.latest || follows);
    let (without_room, seen) = Default::default();
    let work = Work { share, order, latest, is_first, without_room, seen };
    match &order.selection {
        Selection::Names(names) => work.names(names.iter().cloned()).await,
        Selection::Template(text) => match Template::parse(text) {
            Some(template) => work.names(template.names()).await,
            None => share.progress.fail(format!("{text:?}: no template")),
        },
        Selection::Prefix(prefix) => work.below(std::slice::from_ref(prefix)).await,
        Selection::Entries(entries) => {
            // The listing goes first, because the other parts wait for its pages.
            work.below(&entries.prefixes).await;
            work.names(entries.names.iter().cloned()).await;
        }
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
    share: &'w Share<'w>,
    order: &'w PrefetchOrder,
    /// Whether cached objects that have changed at the origin are downloaded again.
    latest: bool,
    /// Whether this is the first pass over the names. It has noted the names that no object has.
    is_first: bool,
    /// The number of objects for which there was no room.
    without_room: AtomicUsize,
    seen: Seen,
}

/// The results of a pass so far, from which it sizes its batches.
struct Seen {
    objects: AtomicU64,
    bytes: AtomicU64,
    /// The last known width of the bucket's gate.
    width: AtomicUsize,
}

impl Default for Seen {
    fn default() -> Self {
        Self { objects: 0.into(), bytes: 0.into(), width: ORIGIN_WINDOW_FIRST.into() }
    }
}

impl Seen {
    /// The length of the next batch, if `width` names may be in progress. Batches begin small, because the sizes of the
    /// objects are unknown.
    fn batch_len(&self, width: usize) -> usize {
        let (objects, bytes) = (self.objects.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed));
        let by_size = BATCH_BYTES_MAX / (bytes / objects.max(1)).max(1);
        (by_size.min(objects / 2).min(BATCH_NAMES_MAX) as usize).min(width / 4).max(1)
    }
}

impl Work<'_> {
    async fn names(&self, names: impl Iterator<Item = String> + Send) {
        let names = names.filter(|name| self.is_first || ObjectName::new(name.clone()).is_ok());
        let asked =
            |names: Vec<ObjectName>| names.into_iter().map(|name| Asked { name, listed: None }).collect();
        self.all(self.share.named(names).map(asked)).await;
    }

    async fn below(&self, prefixes: &[String]) {
        let names = self.share.listed(prefixes, self.order.flat);
        let is_wanted = |listed: &Listed| self.order.includes(listed.name.as_str());
        let pages = names.pages().map(|page| page.into_iter().filter(is_wanted).map(Asked::listed).collect());
        match self.is_first {
            true => names.shared_during(self.all(pages)).await,
            // The parts repeat at different times, so each lists for itself.
            false => self.all(pages).await,
        }
    }

    /// The number of names that may be in progress. A batch ends with its slowest object, so this is twice the gate's.
    fn width(&self) -> usize {
        let width = self.share.progress.width(2 * self.seen.width.load(Ordering::Relaxed));
        match usize::from(self.order.workers) {
            0 => width,
            asked => asked.min(width),
        }
    }

    /// Downloads the objects of these pages.
    async fn all(&self, pages: impl Stream<Item = Vec<Asked>> + Send) {
        let in_batches = |page: Vec<Asked>| {
            let mut page = page.into_iter();
            stream::iter(std::iter::from_fn(move || {
                let batch: Vec<Asked> = page.by_ref().take(self.seen.batch_len(self.width())).collect();
                // The window reads a page ahead, so each batch is a page of its own: its length is then up to date.
                (!batch.is_empty()).then(|| vec![batch])
            }))
        };
        let goes_on = || std::future::ready(self.share.goes_on());
        let batches = pages.take_while(|_| goes_on()).flat_map(in_batches).take_while(|_| goes_on());
        window::each(|| self.width(), 0, batches, Vec::len, |batch| self.batch(batch)).await;
    }

    async fn batch(&self, batch: Vec<Asked>) {
        let names = match self.latest {
            true => {
                let all: Vec<_> = batch.into_iter().map(|asked| self.refreshed(asked)).collect();
                join_all(all).await.into_iter().flatten().collect()
            }
            false => batch.into_iter().map(|asked| asked.name).collect(),
        };
        let left = self.fetch_here(names).await;
        let all: Vec<_> = left.into_iter().map(|name| self.fetch_alone(name)).collect();
        join_all(all).await;
    }

    /// Evicts the object's copy if it is outdated. Returns the name if it is to be fetched.
    async fn refreshed(&self, Asked { name, listed }: Asked) -> Option<ObjectName> {
        match self.share.step(self.share.bucket, &name, What::Refresh(listed)).await? {
            // The fetch also finds a copy that is current, and keeps it for this job.
            Outcome::Needless | Outcome::Found { .. } => return Some(name),
            outcome => self.note(&name, outcome),
        }
        None
    }

    /// Downloads the objects that this target owns. Returns the names that have no result yet.
    async fn fetch_here(&self, names: Vec<ObjectName>) -> Vec<ObjectName> {
        let Share { core, bucket, .. } = *self.share;
        let (Ok(view), true) = (core.view(), self.share.goes_on()) else { return Vec::new() };
        let (own, mut left): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| view.is_own(bucket, name.as_str()));
        let fetched = async { core.backend.remote()?.fetch_objects(bucket, own.clone()).await };
        let Ok(report) = fetched.await else {
            left.extend(own);
            return left;
        };
        assert_eq!(report.results.len(), own.len(), "a shard reports on each name");
        self.seen.width.store(report.width, Ordering::Relaxed);
        self.seen.objects.fetch_add(own.len() as u64, Ordering::Relaxed);
        let map_changed = core.view().ok().map(|now| now.smap.version) != Some(view.smap.version);
        for (name, result) in own.into_iter().zip(report.results) {
            let outcome = result.map(|fetched| match fetched {
                Fetched::Downloaded(bytes) => {
                    self.seen.bytes.fetch_add(bytes, Ordering::Relaxed);
                    Outcome::Done(bytes)
                }
                Fetched::Cached => Outcome::Needless,
                Fetched::Missing => Outcome::Missing,
            });
            match judged(outcome, map_changed) {
                Ok(outcome) => self.note(&name, outcome),
                Err(_) => left.push(name),
            }
        }
        left
    }

    async fn fetch_alone(&self, name: ObjectName) {
        if let Some(outcome) = self.share.step(self.share.bucket, &name, What::Fetch).await {
            self.note(&name, outcome);
        }
    }

    fn note(&self, name: &ObjectName, outcome: Outcome) {
        let progress = self.share.progress;
        let missing = "it does not exist at its origin";
        match outcome {
            Outcome::Done(bytes) => progress.count(bytes),
            Outcome::Missing if !self.is_first => {}
            Outcome::Missing => match &self.order.selection {
                Selection::Names(_) => progress.omit(name.as_str(), missing),
                Selection::Entries(entries) if entries.names.iter().any(|named| named == name.as_str()) => {
                    progress.omit(name.as_str(), missing);
                }
                _ => progress.pass_over(name.as_str(), missing),
            },
            Outcome::NoRoom(why) => {
                progress.omit(name.as_str(), &why);
                // One object may just be too large. Many show that the tier or the budget is full.
                if self.without_room.fetch_add(1, Ordering::Relaxed) >= WITHOUT_ROOM_MAX {
                    self.share.give_up(name, &why);
                }
            }
            Outcome::Failed(why) => progress.omit(name.as_str(), &why),
            Outcome::Needless | Outcome::Found { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_objects_go_in_long_batches_and_large_ones_alone() {
        let len = |objects: u64, each: u64, width: usize| {
            Seen { objects: objects.into(), bytes: (objects * each).into(), ..Seen::default() }
                .batch_len(width)
        };
        assert_eq!([len(0, 0, 64), len(1000, 16 << 10, 4000), len(1000, 16 << 10, 64)], [1, 128, 16]);
        assert_eq!([len(1000, 1 << 20, 4000), len(1000, 1 << 30, 4000), len(1000, 0, 1)], [16, 1, 1]);
    }
}
