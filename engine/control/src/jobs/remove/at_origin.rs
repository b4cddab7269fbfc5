//! Deletes objects of a remote bucket at its origin, with as few requests as possible, and their copies here.
//!
//! Each target deletes the objects that it owns, up to [`ORIGIN_DELETES_MAX`] with one request. The objects below a
//! prefix come from one listing for all targets. An object that does not exist counts as deleted, so a part can be
//! repeated from its beginning.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{Stream, StreamExt, stream};
use parking_lot::Mutex;
use weir_cluster::{Job, NodeId, Selection};
use weir_store::Terms;
use weir_types::limits::ORIGIN_DELETES_MAX;
use weir_types::{Bucket, ObjectName, Template};

use crate::ControlError;
use crate::core::Core;
use crate::jobs::Progress;
use crate::jobs::copy::expect_same_owners;
use crate::jobs::origin_names::{OriginNames, Wanted};
use crate::jobs::shared_listing::Listed;
use crate::jobs::walk::{Patience, is_there, may_recover, turns};

/// Requests to the origin at a time.
const TOGETHER_MAX: usize = 4;
/// Maximum number of refused objects that are named in the job's error.
const NAMED_MAX: usize = 10;

/// An object and its size in bytes, if that is known.
type Object = (ObjectName, u64);

/// Carries out this target's part.
pub(in crate::jobs) async fn delete(
    core: &Core,
    job: &Job,
    (bucket, bid, selection): (&Bucket, u64, &Selection),
    own: &NodeId,
    progress: &Progress,
) {
    let work =
        Work { core, bucket, bid, progress, refused: Mutex::default(), is_over: AtomicBool::new(false) };
    match selection {
        Selection::Names(names) => work.all(work.own(names.iter().cloned())).await,
        Selection::Template(text) => match Template::parse(text) {
            Some(template) => work.all(work.own(template.names())).await,
            None => progress.fail(format!("{text:?}: no template")),
        },
        Selection::Prefix(prefix) => {
            let wanted = Wanted { bucket, prefix, flat: false };
            let names = OriginNames { core, job: &job.id, own, wanted, progress };
            // Some servers ignore the prefix.
            let is_wanted = |listed: &Listed| listed.name.as_str().starts_with(prefix.as_str());
            let objects = |page: Vec<Listed>| page.into_iter().filter(is_wanted).map(|l| (l.name, l.size));
            let pages = names.pages().map(|page| objects(page).collect());
            names.shared_during(work.all(pages)).await;
        }
    }
    work.report();
    if matches!(selection, Selection::Prefix(_)) && work.goes_on() {
        // The cluster may still cache objects that were deleted at the origin earlier. The origin did not
        // list those, so remove them separately.
        super::objects(core, job, bucket, bid, selection, progress).await;
    }
    if let Ok(view) = core.view() {
        expect_same_owners(&view, job, progress);
    }
}

struct Work<'w> {
    core: &'w Core,
    bucket: &'w Bucket,
    bid: u64,
    progress: &'w Progress,
    refused: Mutex<Refused>,
    /// Whether the part must end because the retries of a request to the origin ran out.
    is_over: AtomicBool,
}

/// The objects that were not deleted.
#[derive(Default)]
struct Refused {
    count: usize,
    /// Names of the first ones.
    names: Vec<ObjectName>,
    why: String,
}

impl Work<'_> {
    /// The names that this target owns.
    fn own(&self, names: impl Iterator<Item = String>) -> impl Stream<Item = Vec<Object>> {
        stream::iter(turns(names)).then(move |names| async move {
            // A template may stand for millions of names, and others need this thread too.
            tokio::task::yield_now().await;
            let Ok(view) = self.core.view() else { return Vec::new() };
            let own = names.into_iter().filter(|name| view.is_own(self.bucket, name.as_str()));
            own.map(|name| (name, 0)).collect()
        })
    }

    async fn all(&self, batches: impl Stream<Item = Vec<Object>>) {
        let wanted = batches.take_while(|_| std::future::ready(self.goes_on()));
        let requests = wanted.flat_map(stream::iter).chunks(ORIGIN_DELETES_MAX);
        requests.for_each_concurrent(TOGETHER_MAX, |objects| self.delete(objects)).await;
    }

    /// Whether the job is still wanted, and the bucket is still the one it was begun for.
    fn goes_on(&self) -> bool {
        let Ok(view) = self.core.view() else { return false };
        is_there(&view, self.bucket, self.bid, self.progress)
            && !self.progress.is_over()
            && !self.is_over.load(Ordering::Relaxed)
    }

    /// Deletes objects with one request, and repeats it for those that the origin could not delete yet.
    async fn delete(&self, mut objects: Vec<Object>) {
        let mut patience = Patience::default();
        while self.goes_on() {
            let removals = objects.iter().map(|(name, _)| (name.clone(), Terms::default())).collect();
            let outcomes = self.core.remove_objects(self.bucket, removals).await;
            let mut again = Vec::new();
            let mut why = String::new();
            for ((name, bytes), outcome) in std::mem::take(&mut objects).into_iter().zip(outcomes) {
                match outcome {
                    Ok(_) => self.progress.count(bytes),
                    Err(error) if passes(&error) => {
                        why = error.to_string();
                        again.push((name, bytes));
                    }
                    Err(error) => self.refused.lock().add(name, &error.to_string()),
                }
            }
            if again.is_empty() {
                return;
            }
            if !patience.again(self.core).await {
                self.is_over.store(true, Ordering::Relaxed);
                again.into_iter().for_each(|(name, _)| self.refused.lock().add(name, &why));
                return;
            }
            objects = again;
        }
    }

    /// Notes the objects that were not deleted as the part's error.
    fn report(&self) {
        let refused = self.refused.lock();
        if refused.count == 0 {
            return;
        }
        let names: Vec<&str> = refused.names.iter().map(ObjectName::as_str).collect();
        let more = if refused.count > names.len() { ", ..." } else { "" };
        let (count, names, why) = (refused.count, names.join(", "), &refused.why);
        self.progress.fail(format!("{count} not deleted ({names}{more}): {why}"));
    }
}

impl Refused {
    fn add(&mut self, name: ObjectName, why: &str) {
        if self.count == 0 {
            self.why = why.to_owned();
        }
        self.count += 1;
        if self.names.len() < NAMED_MAX {
            self.names.push(name);
        }
    }
}

/// Whether the same request may succeed later.
fn passes(error: &ControlError) -> bool {
    match error {
        ControlError::NoAgreement(_) | ControlError::Overloaded => true,
        ControlError::Backend(error) => may_recover(error),
        _ => false,
    }
}
