//! Lists quotas and rates, and finds the name that a rate limit means.

use serde_json::{Value, json};
use weir_ais::{AisError, BudgetsOp, QuotaJson, RateJson};
use weir_auth::canonical_name;
use weir_cluster::{BudgetsChange, ClusterView};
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

/// Puts the email address of a rate limit into lower case, and refuses another spelling of a user's name.
pub(super) fn with_stored_name(
    view: &ClusterView,
    mut change: BudgetsChange,
) -> Result<BudgetsChange, AisError> {
    let BudgetsChange::SetRate { user, requests } = &mut change else { return Ok(change) };
    if view.users.user(user).is_ok() || view.budgets.rate(user).is_some() {
        return Ok(change);
    }
    if user.contains('@') {
        *user = canonical_name(user.trim()).into_owned();
    } else if requests.is_some()
        && let Some((meant, _)) = view.users.iter().find(|(name, _)| name.eq_ignore_ascii_case(user.trim()))
    {
        return Err(AisError::Bad(format!("there is no user {user:?}: did you mean {meant:?}?")));
    }
    Ok(change)
}
