//! Downloads objects of a remote bucket before clients read them.
//!
//! A cached object costs no request to the origin, so a part can be repeated from its beginning. An object that the
//! origin lacks is a gap. As in AIS, it is an error only if the user gave a list of names.
//!
//! The evictor makes room for the downloads, and keeps the job's objects while the job runs.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::{Stream, StreamExt, stream};
use weir_cluster::{PrefetchOrder, Selection};
use weir_types::limits::PREFETCH_TOGETHER_MAX;
use weir_types::{ObjectName, Template};

use super::share::Share;
use super::shared_listing::Listed;
use super::step::{Outcome, What};

/// Carries out a part.
pub(super) async fn objects(share: &Share<'_>, order: &PrefetchOrder) {
    let follows = share.core.view().is_ok_and(|view| {
        view.bucket(&order.bucket).is_ok_and(|bucket| bucket.props.versioning.follows_origin())
    });
    let work = Work { share, order, latest: order.latest || follows, without_room: AtomicUsize::new(0) };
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
            names.shared_during(work.all(pages)).await;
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
    /// The number of objects for which there was no room.
    without_room: AtomicUsize,
}

impl Work<'_> {
    async fn names(&self, names: impl Iterator<Item = String>) {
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
