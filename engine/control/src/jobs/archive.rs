//! Puts objects into one archive.
//!
//! The target that owns the archive's name writes it. Its shard reads the objects from their owners, as a get-batch
//! request does, in the order of the selection. The other targets wait until it has ended. If the name gets another
//! owner meanwhile, that target begins again, so nothing depends on one target.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_channel::mpsc;
use futures_util::SinkExt;
use futures_util::future::join;
use weir_archive::{Content, Form, Format, Piece, PieceOf};
use weir_cluster::{ArchiveOrder, ClusterView, Job, NodeId, Selection};
use weir_store::Watch;

use super::Progress;
use super::archive_call::{MakeCall, Missing};
use super::archive_names::{Names, object_name};
use super::walk::{AGAIN, is_there, passes};
use crate::core::Core;
use crate::{BackendError, runtime};

/// Carries out this target's part.
pub(super) async fn objects(
    core: &Core,
    job: &Job,
    order: &ArchiveOrder,
    own: &NodeId,
    progress: &Arc<Progress>,
) {
    while !progress.is_over() {
        let Ok(view) = core.view() else { return };
        let is_same = |bucket, bid| is_there(&view, bucket, bid, progress);
        if !is_same(&order.from, order.from_bid) || !is_same(&order.to, order.to_bid) {
            return;
        }
        if another_ended(&view, job, own) {
            return;
        }
        if view.is_own(&order.to, order.name.as_str()) {
            let attempt = Arc::new(Attempt::new(progress));
            match write(core, order, &attempt).await {
                Ok(()) => return,
                Err(_) if progress.is_over() => return,
                Err(error) if passes(&error) => attempt.take_back(),
                Err(error) => return progress.fail(error.to_string()),
            }
        }
        runtime::sleep(AGAIN).await;
    }
}

/// Whether another target has ended its part. Then the archive exists, or never will.
fn another_ended(view: &ClusterView, job: &Job, own: &NodeId) -> bool {
    let job = view.jobs.get(job.id.as_str());
    job.is_none_or(|job| job.parts.iter().any(|(id, part)| id != own && part.ended_ns.is_some()))
}

async fn write(core: &Core, order: &ArchiveOrder, attempt: &Arc<Attempt>) -> Result<(), BackendError> {
    let format = Format::of_name(order.name.as_str()).unwrap_or(Format::Tar);
    let (pages, pieces) = mpsc::channel(0);
    let call = MakeCall {
        bucket: order.to.clone(),
        name: order.name.clone(),
        form: Form::Archive(format),
        append: order.append,
        pieces,
        unpack: false,
        // A missing object is reported only if the user listed it by name.
        missing: if matches!(order.selection, Selection::Names(_)) { Missing::Report } else { Missing::Skip },
        made_by: None,
        watch: attempt.clone(),
    };
    let (fed, made) = join(feed(core, order, pages, &attempt.progress), core.backend.make(call)).await;
    match fed {
        Err(why) => Err(BackendError::Failed(why)),
        Ok(()) => made.map(drop),
    }
}

/// Sends the list of objects to the shard that writes the archive. If the shard has failed or the job was
/// stopped, returns early and leaves the archive unfinished.
async fn feed(
    core: &Core,
    order: &ArchiveOrder,
    mut pages: mpsc::Sender<Vec<Piece>>,
    progress: &Progress,
) -> Result<(), String> {
    let bucket = Arc::new(order.from.clone());
    let mut names = Names::of(core, &order.from, &order.selection, order.flat)?;
    loop {
        let page = names.page(progress).await?;
        if progress.is_over() {
            return Ok(());
        }
        let is_end = page.is_empty();
        let listed = page
            .into_iter()
            .filter(|name| matches!(order.selection, Selection::Names(_)) || order.includes(name));
        let pieces = listed.map(|object| {
            let name = order.name_of(&object);
            let object = object_name(object).map_err(|error| error.to_string())?;
            Ok(Piece { name, content: Content::Of(PieceOf::object(bucket.clone(), object)) })
        });
        let pieces = pieces.collect::<Result<Vec<_>, String>>()?;
        // An empty list would end the archive.
        let has_failed = (is_end || !pieces.is_empty()) && pages.send(pieces).await.is_err();
        if has_failed || is_end {
            return Ok(());
        }
    }
}

/// The progress of one attempt. If it fails, its objects do not count.
struct Attempt {
    progress: Arc<Progress>,
    objects: AtomicU64,
    bytes: AtomicU64,
}

impl Attempt {
    fn new(progress: &Arc<Progress>) -> Self {
        Self { progress: progress.clone(), objects: AtomicU64::new(0), bytes: AtomicU64::new(0) }
    }

    fn take_back(&self) {
        let of = |count: &AtomicU64| count.load(Ordering::Relaxed);
        self.progress.take_back(of(&self.objects), of(&self.bytes));
    }
}

impl Watch for Attempt {
    fn moved(&self, objects: u64, bytes: u64) {
        self.objects.fetch_add(objects, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.progress.add(objects, bytes);
    }
    fn failed(&self, what: String) {
        self.progress.fail(what);
    }
    fn left(&self, names: u64, why: &str) {
        self.progress.leave(names, why);
    }
    fn is_over(&self) -> bool {
        self.progress.is_over()
    }
}
