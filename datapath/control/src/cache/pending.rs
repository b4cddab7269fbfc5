//! The rules with write-back and their pending changes, as clients get them.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use weir_agreement::runtime;
use weir_ais::{PendingJson, StuckJson, WriteBackJson};
use weir_auth::Grant;
use weir_cache::back::{Stuck, Sums, describe_loss, limits};
use weir_cluster::{ClusterView, WriteBack};
use weir_types::{Bucket, Error, Keys};

use crate::core::ControlCore;

/// How long an overview waits for the figures of a rule.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Rules whose figures are asked for at a time.
const TOGETHER_MAX: usize = 64;

/// Some rules with their figures, for an overview. Without a `grant`, the reader may see every name.
pub(crate) async fn overview(
    core: &ControlCore,
    view: &ClusterView,
    rules: Vec<(&Bucket, &WriteBack)>,
    grant: Option<&Grant>,
) -> Vec<WriteBackJson> {
    let asked = rules.into_iter().map(|(bucket, rule)| async move {
        let late = |_| Err(Error::unavailable("a target does not respond"));
        let sums =
            runtime::timeout(ANSWER_MAX, core.pending(bucket, &rule.prefix, None)).await.unwrap_or_else(late);
        shown(view, bucket, rule, sums, grant)
    });
    stream::iter(Vec::from_iter(asked)).buffered(TOGETHER_MAX).collect().await
}

/// A rule with these figures.
pub(crate) fn shown(
    view: &ClusterView,
    bucket: &Bucket,
    rule: &WriteBack,
    sums: Result<Sums, Error>,
    grant: Option<&Grant>,
) -> WriteBackJson {
    let loss = rule.may_have_lost().then(|| describe_loss(bucket, rule));
    let loss = loss.map(|(problem, action)| StuckJson { problem, lasting: true, action });
    let cluster = sums.as_ref().ok().and_then(|sums| limits::of_cluster(view, rule, sums));
    let figures = |sums: &Sums| PendingJson {
        changes: sums.pending.changes,
        bytes: sums.pending.bytes,
        staged_bytes: sums.staged_bytes,
        oldest_seconds: oldest_seconds(sums),
        stamp: sums.greatest,
        stuck: loss
            .clone()
            .or_else(|| sums.stuck.as_ref().map(|stuck| in_words((bucket, rule), stuck, grant))),
        cluster_bytes: cluster.map(|(all, _)| all.bytes),
        cluster_max_bytes: cluster.map(|(_, most)| most),
    };
    WriteBackJson {
        bucket: bucket.to_string(),
        prefix: rule.prefix.clone(),
        max_pending: rule.bytes_max,
        max_pending_changes: rule.changes_max,
        pending_replicas: view.bmd.get(&rule.entries).map_or(0, |info| info.props.replicas()),
        ending: rule.is_ending,
        pending: sums.as_ref().ok().map(figures),
        index: view.index,
        loss,
        discard: None,
        error: sums.err().map(|error| error.message),
    }
}

/// The age of the oldest pending change; 0 if there is none.
pub(crate) fn oldest_seconds(sums: &Sums) -> u64 {
    sums.oldest_ns.map_or(0, |oldest| runtime::now_ns().saturating_sub(oldest) / 1_000_000_000)
}

fn in_words((bucket, rule): (&Bucket, &WriteBack), stuck: &Stuck, grant: Option<&Grant>) -> StuckJson {
    let (name, all) = (stuck.name.as_str(), Keys::uri_of(bucket, &rule.prefix));
    let problem = match grant.is_none_or(|grant| grant.may_know(bucket, name)) {
        true if stuck.needs_confirmation || stuck.is_conflict => {
            format!("{bucket}/{name} stays at the origin, and all later changes wait: {}", stuck.why)
        }
        true => format!("the origin lacks {bucket}/{name}, and all later changes wait: {}", stuck.why),
        false => format!("the origin does not take a change below {all}, and all later ones wait"),
    };
    let action = if stuck.needs_confirmation || stuck.is_conflict && rule.confirmed_from > 0 {
        format!(
            "Keep that object with `weir flush URI --discard --exact`, or confirm all held changes with `weir flush {all} --resume`"
        )
    } else if stuck.is_conflict {
        "Download the pending version through Weir if you need it. Then drop it with `weir flush URI --discard --exact`".into()
    } else if stuck.is_lasting {
        format!(
            "Fix the cause, or overwrite or delete that object through Weir. Then run `weir flush {all}`. As a last resort, `weir flush URI --discard --exact` drops the object's pending changes. Download the object through Weir first: if it was moved here, it may be the only copy, and overwriting or deleting it releases the deletion of its source"
        )
    } else {
        "Weir is retrying: see `weir logs --errors`. If the origin takes other writes, it may be unable to store this key: download the object through Weir, and drop its changes with `weir flush URI --discard --exact`. Otherwise check the origin and the network".into()
    };
    StuckJson { problem, lasting: stuck.is_lasting, action }
}
