//! Frees the metric labels of deleted buckets and removed users, because a process has only a limited number of them.

use std::sync::Arc;
use std::time::Duration;

use weir_agreement::runtime;

use crate::core::ControlCore;

/// The pause between two rounds. A request that ends after a deletion brings the label back until the next round.
const ROUND: Duration = Duration::from_secs(1);
/// How long after its removal a user's label is freed. Later requests are those of a token or person with that name.
const REMOVAL_SECONDS: u64 = 60;

pub(crate) async fn free_forever(core: Arc<ControlCore>) {
    let Ok(records) = core.backend.records() else { return };
    loop {
        runtime::sleep(ROUND).await;
        let Ok(view) = core.view() else { continue };
        let users = core.config.users.load();
        let since = (runtime::now_ns() / 1_000_000_000).saturating_sub(REMOVAL_SECONDS);
        let exists =
            |name: &str| weir_ais::bucket_named(name).is_none_or(|bucket| view.bmd.get(&bucket).is_some());
        records.retain_labels(&|user| !users.is_removed_since(user, since), &exists);
    }
}
