//! Holds the error of a stalled or full disk until the key has failed over, because a client's retries are over sooner.
//!
//! This applies at the owner and at the other targets. If the leader sets no mark, later errors are not delayed.

use std::sync::Arc;
use std::time::Duration;

use weir_cluster::{ClusterView, Fault, Node};
use weir_replicas::Named;
use weir_ring::Handle;
use weir_store::{Disk as _, StoreError};
use weir_types::limits::DISK_FAILOVER_SECONDS_MAX;

use super::space::has_room;
use crate::Rare;
use crate::change::Home;

/// Interval between two looks at the cluster map.
const LOOK: Duration = Duration::from_millis(20);

/// Returns `NotOwner` once the key has failed over because of this error, and otherwise the error itself.
#[inline(never)]
pub fn after_error<'a>(home: &'a Home, named: Named<'a>, error: StoreError) -> Rare<'a, StoreError> {
    Box::pin(async move {
        let waited = match &error {
            StoreError::Stalled(_) => {
                let is_new = || home.set().disks.iter().any(|disk| disk.watch.is_newly_stalled());
                wait(home, named, Fault::DiskStalled, is_new).await
            }
            StoreError::NoSpace(cause) if cause.operation != weir_replicas::AT_REPLICA => {
                after_refusal(home, named, 0).await
            }
            _ => Ok(()),
        };
        waited.err().unwrap_or(error)
    })
}

/// Notes that `bytes` did not fit on the key's disks. Fails with `NotOwner` once the key has failed over because of that.
/// Fails with `Unavailable` if the disk gets room first, because clients do not retry a 507.
#[inline(never)]
pub fn after_refusal<'a>(home: &'a Home, named: Named<'a>, bytes: u64) -> Rare<'a, Result<(), StoreError>> {
    Box::pin(async move {
        let Some(view) = view_with_replicas(home, named) else { return Ok(()) };
        if let Ok(space) = home.volume().disk().space().await {
            home.disk().mountpath.note_space(space);
        }
        let copies = view.bmd.get(named.bucket).map_or(1, |info| info.props.copies());
        let mut disks = home.set().holders(named.digest, copies);
        let marks = &view.config.space;
        let full = disks.find(|disk| disk.watch.note_refusal(marks, disk.mountpath.space(), bytes));
        let Some(full) = full else { return Ok(()) };
        wait(home, named, Fault::DiskFull, || full.watch.is_newly_full()).await?;
        match has_room(marks, full.mountpath.space(), bytes) {
            false => Ok(()),
            true => Err(StoreError::Unavailable("it was full a moment ago: try again")),
        }
    })
}

/// The current view, if other targets can take the key over.
fn view_with_replicas(home: &Home, Named { bucket, name, digest }: Named<'_>) -> Option<Arc<ClusterView>> {
    let view = home.disk().admission.view()?;
    (bucket.slices_of().is_some() || view.witnessed(bucket, name.as_str(), digest).is_some()).then_some(view)
}

async fn wait(
    home: &Home,
    named: Named<'_>,
    fault: Fault,
    is_new: impl Fn() -> bool,
) -> Result<(), StoreError> {
    let handle = Handle::current();
    let give_up = handle.now() + Duration::from_secs(DISK_FAILOVER_SECONDS_MAX);
    while let Some(view) = view_with_replicas(home, named)
        && let Some(me) = &view.me.target
    {
        if view.has_failed_over(me) {
            return Err(StoreError::NotOwner);
        }
        let is_marked = !view.smap.targets.get(me).is_none_or(Node::holds_replicas);
        let is_due = is_marked || is_new() && view.allows_disk_mark(me, fault);
        if !is_due || handle.now() >= give_up {
            break;
        }
        handle.sleep(LOOK).await;
    }
    Ok(())
}
