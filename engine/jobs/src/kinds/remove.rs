//! Removes objects from the cluster: a list of names, the names of a template, or all names with some prefixes.
//!
//! A missing object is no error, so a part can be repeated from its beginning.

mod at_origin;

use std::slice;

use futures_util::{Stream, StreamExt};
use weir_cluster::Selection;
use weir_store::{ListQuery, ListedObject};
use weir_types::limits::JOB_OBJECTS_OF_DISK;
use weir_types::{ObjectName, Template};
use weir_work::peer::{Outcome, What};

use crate::runner::share::Share;
use crate::runner::walk::{PAGE, bytes_here};
use crate::runner::window;

pub(crate) use at_origin::delete;

/// Fewest removals at a time while no client suffers: enough to fill a committer's batch.
const TOGETHER_MIN: usize = 64;

/// Carries out a part.
pub(crate) async fn objects(share: &Share<'_>, selection: &Selection) {
    let work = Work { share, selection };
    match selection {
        Selection::Names(names) => work.names(names.iter().cloned()).await,
        Selection::Template(text) => match Template::parse(text) {
            Some(template) => work.names(template.names()).await,
            None => share.progress.fail(format!("{text:?}: no template")),
        },
        Selection::Prefix(prefix) => work.below(slice::from_ref(prefix)).await,
        Selection::Entries(entries) => {
            work.names(entries.names.iter().cloned()).await;
            work.below(&entries.prefixes).await;
        }
    }
}

struct Work<'w> {
    share: &'w Share<'w>,
    selection: &'w Selection,
}

impl Work<'_> {
    async fn names(&self, names: impl Iterator<Item = String> + Send) {
        let page = |names: Vec<ObjectName>| names.into_iter().map(|name| (name, 0)).collect::<Vec<_>>();
        self.all(self.share.named(names).map(page), true).await;
    }

    async fn below(&self, prefixes: &[String]) {
        let page = |objects: Vec<(ObjectName, ListedObject)>| {
            objects.into_iter().map(|(name, object)| (name, bytes_here(&object))).collect::<Vec<_>>()
        };
        for prefix in prefixes {
            let query = ListQuery { prefix: prefix.clone(), limit: PAGE, ..ListQuery::default() };
            self.all(self.share.all_stored(query).map(page), false).await;
            self.evict_versions(prefix, false).await;
        }
    }

    /// Removes the objects of these pages, several at a time.
    async fn all(&self, pages: impl Stream<Item = Vec<(ObjectName, u64)>> + Send, are_named: bool) {
        let pace = &self.share.core.parts.pace;
        let width = || pace.width((pace.disks() * JOB_OBJECTS_OF_DISK).max(TOGETHER_MIN));
        let wanted = pages.take_while(|_| std::future::ready(self.share.goes_on()));
        window::each(width, 0, wanted, |_| 1, |(name, bytes)| self.remove(name, bytes, are_named)).await;
    }

    /// Evicts the old versions of remote objects, which no listing of the copies shows. Returns their bytes.
    async fn evict_versions(&self, prefix: &str, is_name: bool) -> u64 {
        let Share { core, bucket, progress, .. } = *self.share;
        let Some(remote) = core.backend.remote().ok().filter(|_| bucket.is_remote() && self.share.goes_on())
        else {
            return 0;
        };
        let evicted = remote.evict_versions(bucket, prefix, is_name).await;
        evicted
            .inspect_err(|error| progress.omit(prefix, &format!("its old versions stay: {error}")))
            .unwrap_or(0)
    }

    /// Evicts the copy that this target keeps under write-back while another one owns the name. Returns whether it had one.
    async fn evict_kept(&self, name: &ObjectName) -> bool {
        let Share { core, bucket, progress, .. } = *self.share;
        if !core.view().is_ok_and(|view| {
            view.write_back.of(bucket, name.as_str()).is_some() && !view.is_own(bucket, name.as_str())
        }) {
            return false;
        }
        let evicted = core.backend.evict_object(bucket, name).await;
        evicted.inspect_err(|error| progress.omit(name.as_str(), &error.to_string())).unwrap_or(false)
    }

    async fn remove(&self, name: ObjectName, bytes: u64, is_named: bool) {
        let Share { bucket, progress, .. } = *self.share;
        let was_kept = self.evict_kept(&name).await;
        let outcome = self.share.step(bucket, &name, What::Remove).await;
        let of_versions = if is_named { self.evict_versions(name.as_str(), true).await } else { 0 };
        match outcome {
            Some(Outcome::Missing) if was_kept => progress.count(bytes),
            Some(Outcome::Missing) if of_versions > 0 => progress.count(of_versions),
            Some(Outcome::Done(_)) => progress.count(bytes),
            Some(Outcome::Failed(why) | Outcome::NoRoom(why)) => progress.omit(name.as_str(), &why),
            // If the user gave each name, a missing object is a sign of a wrong name.
            Some(Outcome::Missing) if matches!(self.selection, Selection::Names(_)) => {
                progress.pass_over(
                    name.as_str(),
                    "the cluster did not have it, or this job had removed it already",
                );
            }
            _ => {}
        }
    }
}
