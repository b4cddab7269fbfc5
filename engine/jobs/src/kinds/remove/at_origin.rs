//! Deletes objects of a remote bucket at its origin, with as few requests as possible, and their copies here.
//!
//! A part deletes up to [`ORIGIN_DELETES_MAX`] objects with one request. The objects below a prefix come from one
//! listing for all targets. An object that does not exist counts as deleted, so a part can be repeated from its
//! beginning.

use futures_util::{Stream, StreamExt, stream};
use weir_cluster::Selection;
use weir_store::Terms;
use weir_types::limits::ORIGIN_DELETES_MAX;
use weir_types::{Classified, ObjectName, Template};
use weir_work::peer::Listed;

use crate::runner::share::Share;
use crate::runner::walk::Patience;

/// Requests to the origin at a time.
const TOGETHER_MAX: usize = 4;

/// An object and its size in bytes, if that is known.
type Object = (ObjectName, u64);

/// Carries out a part.
pub(crate) async fn delete(share: &Share<'_>, selection: &Selection) {
    match selection {
        Selection::Names(names) => named(share, names.iter().cloned()).await,
        Selection::Template(text) => match Template::parse(text) {
            Some(template) => named(share, template.names()).await,
            None => share.progress.fail(format!("{text:?}: no template")),
        },
        Selection::Prefix(prefix) => below(share, selection, std::slice::from_ref(prefix)).await,
        Selection::Entries(entries) => {
            named(share, entries.names.iter().cloned()).await;
            below(share, selection, &entries.prefixes).await;
        }
    }
}

async fn below(share: &Share<'_>, selection: &Selection, prefixes: &[String]) {
    let names = share.listed(prefixes, false);
    let objects = |page: Vec<Listed>| page.into_iter().map(|listed| (listed.name, listed.size)).collect();
    names.shared_during(all(share, names.pages().map(objects))).await;
    // The cluster may still cache objects that were deleted at the origin earlier. The origin did not
    // list those, so remove them separately.
    super::Work { share, selection }.below(prefixes).await;
}

async fn named(share: &Share<'_>, names: impl Iterator<Item = String>) {
    let objects = |names: Vec<ObjectName>| names.into_iter().map(|name| (name, 0)).collect();
    all(share, share.named(names).map(objects)).await;
}

async fn all(share: &Share<'_>, batches: impl Stream<Item = Vec<Object>>) {
    let wanted = batches.take_while(|_| std::future::ready(share.goes_on()));
    let requests = wanted.flat_map(stream::iter).chunks(ORIGIN_DELETES_MAX);
    requests.for_each_concurrent(TOGETHER_MAX, |objects| at_once(share, objects)).await;
}

/// Deletes objects with one request, and repeats it for those that the origin could not delete yet.
async fn at_once(share: &Share<'_>, mut objects: Vec<Object>) {
    let mut patience = Patience::default();
    while share.goes_on() {
        let removals = objects.iter().map(|(name, _)| (name.clone(), Terms::default())).collect();
        let outcomes = share.core.remove_objects(share.bucket, removals).await;
        let mut why = String::new();
        for ((name, bytes), outcome) in std::mem::take(&mut objects).into_iter().zip(outcomes) {
            match outcome {
                Ok(_) => share.progress.count(bytes),
                Err(error) if error.is_temporary() => {
                    why = error.to_string();
                    objects.push((name, bytes));
                }
                Err(error) => share.progress.omit(name.as_str(), &error.to_string()),
            }
        }
        let Some((first, _)) = objects.first() else { return };
        if !patience.again(share.core).await {
            objects.iter().for_each(|(name, _)| share.progress.omit(name.as_str(), &why));
            return share.give_up(first, &why);
        }
    }
}
