//! `/v1/cache/pending`: shows the changes that origins do not have yet, and acts on them.

use serde_json::json;
use weir_ais::{
    AisError, ChangeJson, ChangesJson, DiscardJson, PendingAction, PendingOrder, PendingQuery, WriteBackJson,
    WriteBacksJson,
};
use weir_cache::back::{Changes, Flush, describe_loss, expect_whole_loss};
use weir_cluster::{ClusterView, DiscardScope, WriteBack, WriteBackEdit};
use weir_types::{Access, Bucket};

use super::{Answer, behind, below, error, on_bucket};
use crate::api::Asked;
use crate::cache::pending::shown;
use crate::core::ControlCore;

/// Answers with the rules that have names with a prefix.
pub(super) async fn show(core: &ControlCore, query: PendingQuery, asked: &Asked<'_>) -> Answer {
    core.expect_lease().map_err(error::of)?;
    let (bucket, view) = (behind(core, query.bucket)?, core.view().map_err(error::of)?);
    let (flush, mut rows) =
        (query.until.map(|until| Flush { until, since: query.since.unwrap_or(view.index) }), Vec::new());
    for rule in rules(&view, &bucket, &query.prefix, asked)? {
        let sums = match flush {
            Some(flush) => core.poll_flush(&bucket, &rule.prefix, flush).await,
            None => core.pending(&bucket, &rule.prefix, None).await,
        };
        rows.push(shown(&view, &bucket, rule, Ok(sums.map_err(error::of)?), Some(&asked.grant)));
    }
    // The rule may have ended because its changes were discarded.
    flush
        .iter()
        .try_for_each(|flush| flush.expect_complete(&view, &bucket, &query.prefix))
        .map_err(error::of)?;
    Ok(super::json(&json!(WriteBacksJson { write_back: rows })))
}

/// Carries out an action, and answers as [`show`] does. A discard answers with the figures from before.
pub(super) async fn act(core: &ControlCore, order: PendingOrder, asked: &Asked<'_>) -> Answer {
    core.expect_lease().map_err(error::of)?;
    let (bucket, view) = (behind(core, order.bucket.clone())?, core.view().map_err(error::of)?);
    if order.action != PendingAction::Retry {
        on_bucket(asked, Access::PATCH, &bucket)?;
    }
    let mut rules = rules(&view, &bucket, &order.prefix, asked)?;
    rules.retain(|rule| !order.exact || order.prefix.starts_with(&rule.prefix));
    if matches!(order.action, PendingAction::AcceptLoss | PendingAction::Resume) {
        expect_whole_loss(&view, &bucket, &order.prefix).map_err(error::of)?;
        let confirming = order.action == PendingAction::Resume;
        let keys = DiscardScope { keys: order.prefix.clone(), is_one_key: order.exact, until: u64::MAX };
        for rule in &rules {
            core.expect_release_within(&bucket, rule, &keys, confirming).await.map_err(error::of)?;
            if confirming && rule.may_have_lost() && order.accepts_loss != Some(true) {
                let (problem, action) = describe_loss(&bucket, rule);
                return Err(AisError::Bad(format!("nothing is confirmed: {problem}. {action}")));
            }
        }
    }
    let mut rows = Vec::new();
    for rule in rules {
        let prefix = &rule.prefix;
        match order.action {
            PendingAction::PreviewDiscard | PendingAction::Discard => {
                rows.push(discard(core, &view, (&bucket, rule), &order, asked).await?);
                continue;
            }
            PendingAction::AcceptLoss => core.accept_loss(&bucket, prefix).await.map_err(error::of)?,
            PendingAction::Resume => {
                core.edit_write_back(&bucket, prefix, WriteBackEdit::Resume).await.map_err(error::of)?
            }
            PendingAction::Retry => {}
        }
        let now = core.view().map_err(error::of)?;
        let (_, sums) = core.begin_flush(&bucket, prefix).await.map_err(error::of)?;
        rows.extend(
            now.write_back
                .at(&bucket, prefix)
                .map(|rule| shown(&now, &bucket, rule, Ok(sums), Some(&asked.grant))),
        );
    }
    Ok(super::json(&json!(WriteBacksJson { write_back: rows })))
}

async fn discard(
    core: &ControlCore,
    view: &ClusterView,
    (bucket, rule): (&Bucket, &WriteBack),
    order: &PendingOrder,
    asked: &Asked<'_>,
) -> Result<WriteBackJson, AisError> {
    // It deletes new objects, and brings back replaced and deleted ones.
    for effect in [Access::DELETE_OBJECT, Access::PUT] {
        asked.grant.expect_no_denial(effect, bucket, &order.prefix).map_err(AisError::of)?;
    }
    let scope = DiscardScope {
        keys: order.prefix.clone(),
        is_one_key: order.exact,
        until: order.until.unwrap_or(u64::MAX),
    };
    let sums = core.pending(bucket, &rule.prefix, None).await.map_err(error::of)?;
    let mut plan = core.plan_discard(bucket, &rule.prefix, scope).await.map_err(error::of)?;
    plan.accepts_loss &= order.accepts_loss != Some(false);
    if order.action == PendingAction::Discard {
        core.discard(bucket, &plan).await.map_err(error::of)?;
    }
    let [dropped, held] = [plan.dropped, plan.held].map(|Changes { amount, first, .. }| {
        let visible = first.into_iter().filter(|change| asked.grant.may_know(bucket, change.name.as_str()));
        let first =
            visible.map(|change| ChangeJson { key: change.name.to_string(), size: change.size }).collect();
        ChangesJson { changes: amount.changes, bytes: amount.bytes, first }
    });
    let discard =
        Some(DiscardJson { until: plan.scope.until, dropped, held, accepts_loss: plan.accepts_loss });
    Ok(WriteBackJson { discard, ..shown(view, bucket, rule, Ok(sums), Some(&asked.grant)) })
}

/// The rules that have names with a prefix, for a caller who may write or list those names.
fn rules<'v>(
    view: &'v ClusterView,
    bucket: &Bucket,
    prefix: &str,
    asked: &Asked<'_>,
) -> Result<Vec<&'v WriteBack>, AisError> {
    below(asked, Access::PUT, bucket, prefix)
        .or_else(|_| below(asked, Access::LIST_OBJECTS, bucket, prefix))?;
    view.bucket(bucket).map_err(error::of)?;
    Ok(view.write_back.rules(bucket).iter().filter(|rule| rule.overlaps(prefix)).collect())
}
