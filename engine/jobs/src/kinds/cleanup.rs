//! Removes the leftovers of failed work, and appends that were never flushed (`cleanup-store`).

use std::time::Duration;

use weir_agreement::runtime;
use weir_cluster::ClusterView;
use weir_types::Error;

use crate::core::Core;
use crate::runner::parts::Progress;
use crate::runner::walk::is_at_rest;

/// How long the job waits for the disks' housekeeping before it counts the removed work files.
const HOUSEKEEPING: Duration = Duration::from_millis(200);

/// Removes appended data that was never flushed and has not changed for longer than `older`.
async fn drop_appends(core: &Core, view: &ClusterView, older: Duration, progress: &Progress) {
    // Objects may be moving to their owners: leave this to a later job.
    if !is_at_rest(view) {
        return;
    }
    let since_ns = core.expiry_clock.now_ns().saturating_sub(nanos(older));
    for (bucket, _) in view.bmd.iter().filter(|(bucket, _)| !bucket.is_remote()) {
        if progress.is_over() {
            return;
        }
        match async { core.backend.cleanup()?.drop_idle_appends(bucket, since_ns).await }.await {
            Ok(dropped) => dropped.into_iter().for_each(|bytes| progress.count(bytes)),
            Err(error) => progress.fail(format!("{bucket}: {error}")),
        }
    }
}

pub(crate) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Removes the unused leftovers of failed work.
pub(crate) async fn clean(core: &Core, progress: &Progress) {
    let Ok(view) = core.view() else { return };
    let older = view.config.space.dont_cleanup_time;
    drop_appends(core, &view, older, progress).await;
    let removed = async {
        let cleanup = core.backend.cleanup()?;
        let before = cleanup.work_files(older).await?;
        cleanup.keep_house().await?;
        runtime::sleep(HOUSEKEEPING).await;
        let after = cleanup.work_files(older).await?;
        Ok::<_, Error>(before.into_iter().filter(move |(name, _)| !after.contains_key(name)))
    };
    match removed.await {
        Ok(removed) => removed.for_each(|(_, bytes)| progress.count(bytes)),
        Err(error) => progress.fail(error.to_string()),
    }
}
