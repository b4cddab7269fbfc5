//! Migrates the cached copies that a former owner has under a rule.
//!
//! A rebalance does this for other remote names. Under a rule the owners change only when a sync of replicas ends, and
//! another sync always follows that one.

use std::sync::Arc;

use weir_cluster::ClusterView;

use crate::core::Core;
use crate::kinds::migrate::Migrations;
use crate::runner::parts::Progress;

/// This target's part, while `view` returns a view. A copy that stays is only warned of, because nobody reads it.
pub(crate) async fn migrate_foreign(
    core: &Core,
    progress: &Progress,
    view: impl Fn() -> Option<Arc<ClusterView>> + Sync,
) {
    // A sync that restores protection must not wait for the cache.
    let is_protected = |view: &Arc<ClusterView>| view.bmd.replicas().is_some_and(|all| all.lost_count() == 0);
    let Some(first) = view().filter(is_protected) else { return };
    let migrations = Migrations::new(core, progress, &view);
    for (bucket, rule) in first.write_back.iter() {
        if let Err(error) = migrations.run(bucket, &rule.prefix).await {
            tracing::warn!(%bucket, "cached objects stay at their former owner: {error}");
        }
    }
}
