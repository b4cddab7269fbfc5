//! Jobs that repair the copies of objects.
//!
//! * `make-n-copies` creates or removes copies of a bucket's objects, until each has as many as the bucket's
//!   properties say.
//! * `scrub` also reads and verifies all copies, and replaces damaged ones from good ones. It replaces the missing
//!   replicas of protected objects, and reports listed objects that have no file.
//! * `put-copies` repairs all buckets of one target after its process died or a disk failed.

use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use weir_store::ListQuery;
use weir_types::limits::JOB_OBJECTS_OF_DISK;
use weir_types::{Bucket, Error, ObjectName};
use weir_work::LocalPage;

use super::sync_replicas;
use crate::core::Core;
use crate::runner::parts::Progress;
use crate::runner::walk::{PAGE, is_there};

/// Carries out this target's part for one bucket.
pub(crate) async fn copies(core: &Core, bucket: &Bucket, bid: u64, thorough: bool, progress: &Arc<Progress>) {
    let view = match core.view() {
        Ok(view) => view,
        Err(error) => return progress.fail(error.to_string()),
    };
    if !is_there(&view, bucket, bid, progress) {
        return;
    }
    let copies = view.bmd.get(bucket).map_or(1, |info| info.props.copies());
    if let Err(error) = expect_mountpaths(core, copies).await {
        progress.fail(error);
    }
    if thorough {
        sync_replicas::scrub(core, bucket, progress).await;
    }
    // Changes that began under the bucket's earlier properties must end first.
    let settled = core.backend.settle(bucket).await;
    let done = match settled {
        Ok(()) => core.backend.repair_copies(bucket, thorough, progress.clone()).await.map(drop),
        Err(error) => Err(error),
    };
    if let Err(error) = done {
        progress.fail(error.to_string());
    }
    if thorough && let Err(error) = expect_files(core, bucket, progress).await {
        progress.fail(format!("the listing of {bucket} was not compared with its files: {error}"));
    }
}

/// Fails the part if this target lists objects that none of its disks has. For a protected object, only its owner does.
async fn expect_files(core: &Core, bucket: &Bucket, progress: &Progress) -> Result<(), Error> {
    let mut query = ListQuery { limit: PAGE, ..ListQuery::default() };
    let (mut lost, mut first) = (0, None);
    let full = JOB_OBJECTS_OF_DISK * core.backend.mountpaths().await?.len().max(1);
    while let Some(view) = core.view().ok().filter(|_| !progress.is_over()) {
        let (objects, next) = core.backend.list_page(bucket, &query).await.and_then(LocalPage::read)?;
        let mut checks = Vec::new();
        for (name, _) in objects {
            if !view.bmd.is_protected(bucket) || view.is_own(bucket, name.as_str()) {
                checks.push(async move { is_lost(core, bucket, &name).await.map(|is| is.then_some(name)) });
            }
        }
        let checked: Vec<_> = stream::iter(checks).buffered(progress.width(full)).try_collect().await?;
        for name in checked.into_iter().flatten() {
            lost += 1;
            first.get_or_insert(name);
        }
        let Some(next) = next else { break };
        query.start_after = next;
    }
    if let Some(name) = first {
        progress.fail(format!(
            "{lost} listed objects have no file, such as {bucket}/{name}: write them again, or delete them"
        ));
    }
    Ok(())
}

/// Whether a name is listed and has no file. The pass over the copies reports files that cannot be read.
async fn is_lost(core: &Core, bucket: &Bucket, name: &ObjectName) -> Result<bool, Error> {
    let has_no_file = async || matches!(core.backend.object(bucket, name).await, Ok(None));
    if !has_no_file().await {
        return Ok(false);
    }
    // A client may have deleted the object since it was listed, and may write it again.
    core.backend.settle(bucket).await?;
    let query = ListQuery { prefix: name.as_str().to_owned(), limit: 1, ..ListQuery::default() };
    let (listed, _) = core.backend.list_page(bucket, &query).await.and_then(LocalPage::read)?;
    Ok(listed.iter().any(|(listed, _)| listed == name) && has_no_file().await)
}

/// Repairs copies that may be out of sync, in all buckets with copies. Copies can get out of sync when this
/// target's process dies or a disk fails.
pub(crate) async fn even(core: &Core, progress: &Arc<Progress>) {
    let (Some(mark), Ok(view)) = (core.backend.out_of_sync(), core.view()) else { return };
    let mut all = true;
    for (bucket, _) in view.bmd.iter().filter(|(_, info)| info.props.copies() > 1) {
        match core.backend.repair_copies(bucket, false, progress.clone()).await {
            Ok(is_even) => all &= is_even,
            Err(error) => {
                all = false;
                progress.fail(format!("{bucket}: {error}"));
            }
        }
    }
    if all && !progress.is_over() {
        core.backend.seen_to(mark);
    }
}

/// Fails if fewer mountpaths are in service than copies are wanted. Each object then has only as many copies
/// as there are mountpaths.
async fn expect_mountpaths(core: &Core, copies: usize) -> Result<(), String> {
    let mountpaths = core.backend.mountpaths().await.map_err(|error| error.to_string())?;
    let have = mountpaths.iter().filter(|m| m.disabled.is_none() && !m.leaving).count();
    match copies > have.max(1) {
        true => Err(format!("expected {copies} mountpaths in service for {copies} copies, have {have}")),
        false => Ok(()),
    }
}
