//! Removes the extra copies of objects that are no longer hot. Nothing tells a keeper that an object was deleted, so
//! this also bounds the time for which deleted bytes stay on its disks.

use std::ops::ControlFlow;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use weir_cluster::{ClusterView, hrw};
use weir_store::{Change, ListedObject, StoreError};
use weir_types::{Bucket, ObjectName, limits};

use super::now_ms;
use super::survey::Opened;
use crate::background::Walker;
use crate::change::change_by_name;

/// Extra copies stay at least this long without a read, whatever `lru.dont_evict_time` says.
const IDLE_MIN: Duration = Duration::from_secs(10);

/// The time without a read after which an extra copy goes. `None` on a cache node, which keeps them while it has room.
pub(super) fn idle_max(view: &ClusterView) -> Option<Duration> {
    view.me.target.as_ref().map(|_| view.config.lru.dont_evict_time.max(IDLE_MIN))
}

/// Removes the extra copies on a disk that were not read for `idle`.
pub(super) async fn expire(disk: Opened, idle: Duration) -> Result<(), StoreError> {
    let (bucket, Walker { volumes, state, .. }) = (Bucket::of_extra_copies(), &*disk.walker);
    let unread_since_ms = now_ms().saturating_sub(u64::try_from(idle.as_millis()).unwrap_or(u64::MAX));
    let mut next = Some(String::new());
    while let Some(after) = next {
        let mut names = Vec::new();
        let visit = |name: &str, listed: &ListedObject| {
            let read_ns = disk.disk.room.last_read_ns(hrw::object_digest(&bucket, name)).unwrap_or(0);
            if read_ns.max(listed.modified_ns) / 1_000_000 < unread_since_ms {
                names.extend(ObjectName::new(name));
            }
            if names.len() < limits::EVICTIONS_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        next = disk.each(&bucket, ("", &after), visit).await?;
        let evict = async |name| {
            // A block that stays is found again by the next pass.
            drop(change_by_name(volumes, state, Change::Evict { bucket: bucket.clone(), name }).await);
        };
        let names = names.into_iter().take_while(|_| disk.expect_in_service().is_ok());
        stream::iter(names).for_each_concurrent(limits::EVICTIONS_TOGETHER_MAX, &evict).await;
    }
    Ok(())
}
