//! Removes objects from the cluster: a list of names, the names of a template, or all names with a prefix.
//!
//! A missing object is no error, so a part can be repeated from its beginning.

mod at_origin;

use futures_util::{StreamExt, stream};
use weir_cluster::Selection;
use weir_store::ListQuery;
use weir_types::{ObjectName, Template};

use super::share::Share;
use super::step::{Outcome, What};
use super::walk::{PAGE, bytes_here};

pub(super) use at_origin::delete;

/// Concurrent removals: enough to fill a committer's batch.
const TOGETHER_MAX: usize = 64;

/// Carries out a part.
pub(super) async fn objects(share: &Share<'_>, selection: &Selection) {
    let work = Work { share, is_list: matches!(selection, Selection::Names(_)) };
    match selection {
        Selection::Names(names) => work.names(names.iter().cloned()).await,
        Selection::Template(text) => match Template::parse(text) {
            Some(template) => work.names(template.names()).await,
            None => share.progress.fail(format!("{text:?}: no template")),
        },
        Selection::Prefix(prefix) => {
            let mut at = Some(ListQuery { prefix: prefix.clone(), limit: PAGE, ..ListQuery::default() });
            while let Some(objects) = share.stored(&mut at).await {
                work.all(objects.into_iter().map(|(name, object)| (name, bytes_here(&object))).collect())
                    .await;
            }
        }
    }
}

struct Work<'w> {
    share: &'w Share<'w>,
    /// Whether the user gave each name. A missing object is then a sign of a wrong name.
    is_list: bool,
}

impl Work<'_> {
    async fn names(&self, names: impl Iterator<Item = String>) {
        let mut batches = std::pin::pin!(self.share.named(names));
        while let Some(names) = batches.next().await.filter(|_| self.share.goes_on()) {
            self.all(names.into_iter().map(|name| (name, 0)).collect()).await;
        }
    }

    /// Removes these objects, several at a time.
    async fn all(&self, objects: Vec<(ObjectName, u64)>) {
        stream::iter(objects)
            .for_each_concurrent(TOGETHER_MAX, |(name, bytes)| self.remove(name, bytes))
            .await;
    }

    async fn remove(&self, name: ObjectName, bytes: u64) {
        let Share { bucket, progress, .. } = *self.share;
        match self.share.step(bucket, &name, What::Remove).await {
            Some(Outcome::Done(_)) => progress.count(bytes),
            Some(Outcome::Failed(why) | Outcome::NoRoom(why)) => progress.omit(name.as_str(), &why),
            Some(Outcome::Missing) if self.is_list => {
                progress.pass_over(
                    name.as_str(),
                    "the cluster did not have it, or this job had removed it already",
                );
            }
            _ => {}
        }
    }
}
