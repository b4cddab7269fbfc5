//! Downloads objects of a remote bucket before clients read them.
//!
//! A cached object costs no request to the origin, so a part can be repeated from its beginning. An object that the
//! origin lacks is a gap. As in AIS, it is an error only if the user gave a list of names.
//!
//! The evictor makes room for the downloads, and keeps the job's objects while the job runs.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::{Stream, StreamExt, stream};
use weir_cluster::{NodeId, PrefetchOrder, Selection};
use weir_types::limits::PREFETCH_TOGETHER_MAX;
use weir_types::{ObjectName, Template};

use super::share::Share;
use super::shared_listing::Listed;
use super::step::{Outcome, What};

/// Carries out a part.
pub(super) async fn objects(share: &Share<'_>, order: &PrefetchOrder) {
    let mut mark = share.owners_mark();
    pass(share, order, true).await;
    let mut has_changed = share.owners_changed(mark);
    // A name that gets a new owner loses its cached copy, so look at all names again.
    while has_changed && share.goes_on() {
        mark = share.owners_mark();
        for of in to_repeat(share) {
            let again = Share::new(share.core, share.job, &of, share.progress, (&order.bucket, order.bid));
            pass(&again, order, false).await;
        }
        has_changed = share.owners_mark() > mark;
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
    let work = Work { share, order, latest, is_first, without_room: AtomicUsize::new(0) };
    match &order.selection {
        Selection::Names(names) => work.names(names.iter().cloned()).await,
        Selection::Template(text) => match Template::parse(text) {
            Some(template) => work.names(template.names()).await,
            None => share.progress.fail(format!("{text:?}: no template")),
        },
        Selection::Prefix(prefix) => {
            let names = share.listed(prefix, order.flat);
            let is_wanted = |listed: &Listed| order.includes(listed.name.as_str());
            let pages =
                names.pages().map(|page| page.into_iter().filter(is_wanted).map(Asked::listed).collect());
            match is_first {
                true => names.shared_during(work.all(pages)).await,
                // The parts repeat at different times, so each lists for itself.
                false => work.all(pages).await,
            }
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
}

impl Work<'_> {
    async fn names(&self, names: impl Iterator<Item = String>) {
        let names = names.filter(|name| self.is_first || ObjectName::new(name.clone()).is_ok());
        let asked =
            |names: Vec<ObjectName>| names.into_iter().map(|name| Asked { name, listed: None }).collect();
        self.all(self.share.named(names).map(asked)).await;
    }

    /// Downloads these objects, several at a time.
    async fn all(&self, batches: impl Stream<Item = Vec<Asked>>) {
        let together = match usize::from(self.order.workers) {
            0 => PREFETCH_TOGETHER_MAX,
            asked => asked.min(PREFETCH_TOGETHER_MAX),
        };
        let wanted = batches.take_while(|_| std::future::ready(self.share.goes_on()));
        wanted.flat_map(stream::iter).for_each_concurrent(together, |asked| self.object(asked)).await;
    }

    async fn object(&self, Asked { name, listed }: Asked) {
        let Share { bucket, progress, .. } = *self.share;
        let mut outcome = Some(Outcome::Needless);
        if self.latest {
            outcome = self.share.step(bucket, &name, What::Refresh(listed)).await;
        }
        // The fetch also finds a copy that is current, and keeps it for this job.
        if matches!(outcome, Some(Outcome::Needless | Outcome::Found { .. })) {
            outcome = self.share.step(bucket, &name, What::Fetch).await;
        }
        let missing = "it does not exist at its origin";
        match outcome {
            Some(Outcome::Done(bytes)) => progress.count(bytes),
            Some(Outcome::Missing) if !self.is_first => {}
            Some(Outcome::Missing) => match self.order.selection {
                Selection::Names(_) => progress.omit(name.as_str(), missing),
                _ => progress.pass_over(name.as_str(), missing),
            },
            Some(Outcome::NoRoom(why)) => {
                progress.omit(name.as_str(), &why);
                // One object may just be too large. Many show that the tier or the budget is full.
                if self.without_room.fetch_add(1, Ordering::Relaxed) >= PREFETCH_TOGETHER_MAX {
                    self.share.give_up(&name, &why);
                }
            }
            Some(Outcome::Failed(why)) => progress.omit(name.as_str(), &why),
            Some(Outcome::Needless | Outcome::Found { .. }) | None => {}
        }
    }
}
