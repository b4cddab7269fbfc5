//! Lists quotas and rates.

use serde_json::{Value, json};
use weir_ais::{BudgetsOp, QuotaJson, RateJson};
use weir_cluster::ClusterView;
use weir_jobs::Core;

/// The quotas or the rates, with their use.
pub(super) fn listed(core: &Core, view: &ClusterView, op: BudgetsOp) -> Value {
    if matches!(op, BudgetsOp::Rates | BudgetsOp::SetRate) {
        let rate = |(user, requests): (&str, u32)| RateJson {
            user: user.into(),
            requests,
            demand: core.demand(user),
        };
        return json!(view.budgets.rates().map(rate).collect::<Vec<_>>());
    }
    let positive = |n: i64| u64::try_from(n).unwrap_or(0);
    let listed = view.budgets.quotas().map(|(bucket, quota)| {
        let used = view.bmd.get(bucket).map(|info| view.ledger.used(info.bid)).unwrap_or_default();
        QuotaJson {
            bucket: bucket.to_string(),
            bytes: quota.bytes,
            objects: quota.objects,
            used_bytes: positive(used.bytes),
            used_objects: positive(used.objects),
        }
    });
    json!(listed.collect::<Vec<_>>())
}
