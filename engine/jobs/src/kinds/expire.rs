//! Carries out the lifecycle rules of a bucket: removes expired objects, and drops expired uploads.
//!
//! The rows of the index have the size, time and tags of each object, so the job opens no file to choose. It removes an
//! object only if it still has the commit ID of its row. So one that was written meanwhile stays.
//! The job ends when its rules are replaced or removed, or when the bucket refuses deletions.
//! New tags and a sync of replicas give an object a new commit ID too, so the job then judges its new row.

use futures_util::StreamExt;
use weir_store::{ListQuery, ListedObject};
use weir_types::limits::JOB_OBJECTS_OF_DISK;
use weir_types::{Aging, ExpiryRule, ObjectName};
use weir_work::peer::{Outcome, What};

use crate::runner::share::Share;
use crate::runner::walk::PAGE;
use crate::runner::window;

/// Fewest removals at a time while no client suffers: enough to fill a committer's batch.
const TOGETHER_MIN: usize = 64;

/// How often the job tries to remove an object whose commit ID changes.
const TRIES_MAX: usize = 4;

type Row = (ObjectName, ListedObject);

/// Carries out a part.
pub(crate) async fn run(share: &Share<'_>) {
    let Ok(view) = share.core.view() else { return };
    let rules = view.documents.expiry(share.bucket);
    if stands(share)
        && view.me.target.as_ref() == Some(share.of)
        && rules.iter().any(|rule| rule.upload_days.is_some())
    {
        uploads(share, rules, view.documents.settings.day_seconds).await;
    }
    let pace = &share.core.parts.pace;
    let width = || pace.width((pace.disks() * JOB_OBJECTS_OF_DISK).max(TOGETHER_MIN));
    for prefix in prefixes(rules) {
        let pages = share.all_stored(ListQuery { prefix, limit: PAGE, ..ListQuery::default() });
        let pages = pages.take_while(|_| std::future::ready(stands(share)));
        window::each(width, 0, pages.map(|page| expired(share, page)), |_| 1, |object| remove(share, object))
            .await;
    }
}

fn stands(share: &Share<'_>) -> bool {
    share.core.view().is_ok_and(|view| view.expiry_stands(share.bucket))
}

/// The fewest prefixes that have all names of the rules for objects.
fn prefixes(rules: &[ExpiryRule]) -> Vec<String> {
    let mut prefixes: Vec<String> =
        rules.iter().filter(|rule| rule.objects.is_some()).map(|rule| rule.prefix.clone()).collect();
    prefixes.sort();
    prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter.as_str()));
    prefixes
}

/// The objects of a page that have expired by the rules and the length of a day as they are now.
fn expired(share: &Share<'_>, page: Vec<Row>) -> Vec<Row> {
    let Ok(view) = share.core.view() else { return Vec::new() };
    let (rules, day) = (view.documents.expiry(share.bucket), view.documents.settings.day_seconds);
    let now = share.core.expiry_clock.now_ns() / 1_000_000_000;
    let has_ended = |(name, object): &Row| {
        let aging = Aging {
            name: name.as_str(),
            size: object.size,
            modified_ns: object.modified_ns,
            custom: &object.custom,
        };
        aging.end(rules, day).is_some_and(|(end, _)| end <= now)
    };
    page.into_iter().filter(has_ended).collect()
}

async fn remove(share: &Share<'_>, row: Row) {
    // Pages are read ahead, so the row may have been chosen long ago.
    let Some((name, mut object)) = expired(share, vec![row]).pop().filter(|_| stands(share)) else { return };
    for _ in 0..TRIES_MAX {
        match share.step(share.bucket, &name, What::RemoveUnchanged(object.commit)).await {
            Some(Outcome::Done(_)) => return share.progress.count(object.size),
            Some(Outcome::Failed(why) | Outcome::NoRoom(why)) => {
                return share.progress.omit(name.as_str(), &why);
            }
            Some(Outcome::Needless) => {}
            _ => return,
        }
        let query = ListQuery { prefix: name.as_str().into(), limit: 1, ..ListQuery::default() };
        let row = share.stored(&mut Some(query)).await.and_then(|page| expired(share, page).pop());
        match row.filter(|(found, now)| *found == name && now.modified_ns == object.modified_ns) {
            Some((_, now)) => object = now,
            None => return,
        }
    }
    share.progress.omit(name.as_str(), "it changed again and again");
}

async fn uploads(share: &Share<'_>, rules: &[ExpiryRule], day_seconds: u32) {
    let now = share.core.expiry_clock.now_ns() / 1_000_000_000;
    let has_ended = |name: &str, begun_ns| {
        let mut ends = rules.iter().filter_map(|rule| rule.end_of_upload(name, begun_ns, day_seconds));
        ends.any(|end| end <= now) && stands(share)
    };
    match async { share.core.backend.cleanup()?.drop_uploads(share.bucket, &has_ended).await }.await {
        Ok(dropped) => (0..dropped).for_each(|_| share.progress.count(0)),
        Err(error) => share.progress.fail(format!("unfinished uploads: {error}")),
    }
}
