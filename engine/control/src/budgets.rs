//! Budgets: counts the usage of buckets, and shares the counts and the request rates among the processes.
//!
//! Every second each process sends its own sums to the leader, and gets the totals of all processes back. The
//! leader keeps the last report of each process in memory. A process that cannot reach the leader continues
//! with the last answer.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_ais::{BudgetsOp, QuotaJson, RateJson};
use weir_cluster::{ClusterView, NodeId, Usage};
use weir_types::Bucket;

use crate::core::Core;
use crate::members::process_count;
use crate::peers::{PeerAnswer, PeerCall};
use crate::{ControlError, runtime};

/// Interval between two reports.
const REPORT: Duration = Duration::from_secs(1);
/// Request counts in a report older than this are ignored, because its process may have ended.
const ASKED_MAX: Duration = Duration::from_secs(3);
/// Shortest time between two counts of a bucket's objects.
const COUNT_AGAIN: Duration = Duration::from_secs(600);
/// The pause after a count is at least this many times as long as the count took, to limit the load on a target.
const COUNT_SHARE: u32 = 20;

/// The sums of one process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BudgetsReport {
    /// ID of the process.
    from: NodeId,
    /// The objects that it has, for buckets with a quota.
    used: Vec<(Bucket, Usage)>,
    /// Requests in the last second, for callers with a rate.
    asked: Vec<(String, u32)>,
}

/// The sums of all processes.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct BudgetsTotal {
    /// Number of processes that have reported.
    heard: usize,
    used: BTreeMap<Bucket, Usage>,
    asked: BTreeMap<String, u64>,
}

/// The last report of each process, and its time.
#[derive(Default)]
pub(crate) struct Reports(Mutex<BTreeMap<NodeId, (Instant, BudgetsReport)>>);

impl Reports {
    /// Adds a report, and returns the sums of all. Reports of processes that left the map are forgotten.
    pub(crate) fn hear(&self, view: &ClusterView, report: BudgetsReport) -> BudgetsTotal {
        let (mut reports, now) = (self.0.lock(), runtime::now());
        reports.insert(report.from.clone(), (now, report));
        reports.retain(|from, _| view.smap.node(from.as_str()).is_some());
        let mut total = BudgetsTotal { heard: reports.len(), ..BudgetsTotal::default() };
        for (at, report) in reports.values() {
            for (bucket, usage) in &report.used {
                let sum = total.used.entry(bucket.clone()).or_default();
                *sum = *sum + *usage;
            }
            for (caller, asked) in
                report.asked.iter().filter(|_| now.saturating_duration_since(*at) < ASKED_MAX)
            {
                *total.asked.entry(caller.clone()).or_default() += u64::from(*asked);
            }
        }
        total
    }
}

impl Core {
    /// Reports to the leader for as long as the process runs.
    pub(crate) async fn keep_budgets_forever(self: Arc<Self>) {
        loop {
            runtime::sleep(REPORT).await;
            let Ok(view) = self.view() else { continue };
            view.ledger.set_processes(process_count(&view.smap));
            if !view.budgets.is_empty() {
                view.ledger.follow(&view.budgets);
                self.report(&view).await;
            }
        }
    }

    async fn report(&self, view: &ClusterView) {
        let (ledger, budgets) = (&view.ledger, &view.budgets);
        let (Some(from), Some(leader)) = (view.me.id(), view.smap.primary_node()) else { return };
        let own: HashMap<&Bucket, Usage> =
            budgets.quotas().filter_map(|(bucket, _)| Some((bucket, ledger.own(bucket)?))).collect();
        let asked = ledger.take_asked();
        let report = BudgetsReport {
            from: from.clone(),
            used: own.iter().map(|(bucket, usage)| ((*bucket).clone(), *usage)).collect(),
            asked: asked.clone().into_iter().collect(),
        };
        let total = match self.ask(leader, PeerCall::Budgets(Box::new(report)), REPORT).await {
            Ok(PeerAnswer::Budgets(total)) => *total,
            Ok(_) => return,
            Err(error) => return tracing::debug!("no sums of budgets from the leader: {error}"),
        };
        for (caller, rate) in budgets.rates() {
            let own = asked.get(caller).copied().unwrap_or(0);
            ledger.share(caller, rate, own, total.asked.get(caller).copied().unwrap_or(0));
        }
        // A new leader does not have the reports of all processes yet. Until it does, the previous totals are
        // more accurate.
        if total.heard < process_count(&view.smap) {
            return;
        }
        for (bucket, _) in budgets.quotas() {
            let all = total.used.get(bucket).copied().unwrap_or_default();
            let own = own.get(bucket).copied().unwrap_or_default();
            let elsewhere = Usage { objects: all.objects - own.objects, bytes: all.bytes - own.bytes };
            ledger.set_elsewhere(bucket, elsewhere);
        }
    }

    /// Counts this target's objects of every bucket with a quota, again and again.
    pub(crate) async fn count_quotas_forever(self: Arc<Self>) {
        if self.raft.published().me().target.is_none() {
            return;
        }
        let mut due: HashMap<Bucket, Instant> = HashMap::new();
        loop {
            runtime::sleep(REPORT).await;
            let Ok(view) = self.view() else { continue };
            due.retain(|bucket, _| view.budgets.quota(bucket).is_some());
            for (bucket, _) in view.budgets.quotas() {
                let begun = runtime::now();
                if due.get(bucket).is_some_and(|due| *due > begun) {
                    continue;
                }
                view.ledger.begin_count(bucket);
                match self.count_own(bucket).await {
                    Ok(usage) => {
                        view.ledger.end_count(bucket, usage);
                        let again = COUNT_AGAIN.max(runtime::since(begun) * COUNT_SHARE);
                        due.insert(bucket.clone(), runtime::now() + again);
                    }
                    Err(error) => tracing::warn!("{bucket} is not counted for its quota yet: {error}"),
                }
            }
        }
    }

    /// The quotas with their usage, or the rates.
    pub(crate) fn listed_budgets(&self, op: BudgetsOp) -> Result<Value, ControlError> {
        let view = self.view()?;
        if matches!(op, BudgetsOp::Rates | BudgetsOp::SetRate) {
            let rate =
                |(user, requests): (&str, u32)| RateJson { user: user.into(), requests: Some(requests) };
            return Ok(json!(view.budgets.rates().map(rate).collect::<Vec<_>>()));
        }
        let positive = |n: i64| u64::try_from(n).unwrap_or(0);
        let listed = view.budgets.quotas().map(|(bucket, quota)| {
            let used = view.ledger.used(bucket);
            QuotaJson {
                bucket: bucket.to_string(),
                bytes: quota.bytes,
                objects: quota.objects,
                used_bytes: positive(used.bytes),
                used_objects: positive(used.objects),
            }
        });
        Ok(json!(listed.collect::<Vec<_>>()))
    }
}
