//! Budgets: counts the usage of buckets, and shares the counts and the request rates among the processes.
//!
//! Every second each process sends its own sums to the leader, and gets the totals of all processes back. The
//! leader keeps the last report of each process in memory, and gives the other gateways a copy. So the next leader
//! knows the usage of a target that is away. A process that cannot reach the leader continues with the last answer.
//!
//! A cache node reports to the gateway that it follows, which adds those requests to its own.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_agreement::{PeerAnswer, PeerCall, member_count, process_count, runtime};
use weir_cluster::{ClusterView, Node, NodeId, Usage};
use weir_types::Bucket;
use weir_work::peer::{BudgetsReport, BudgetsTotal, Used};

use crate::core::Core;

/// Interval between two reports.
const REPORT: Duration = Duration::from_secs(1);
/// Request counts in a report older than this are ignored, because its process may have ended.
const ASKED_MAX: Duration = Duration::from_secs(3);
/// Shortest time between two counts of a bucket's objects.
const COUNT_AGAIN: Duration = Duration::from_secs(600);
/// The pause after a count is at least this many times as long as the count took, to limit the load on a target.
const COUNT_SHARE: u32 = 20;

/// The last reports of all processes.
#[derive(Default)]
pub(crate) struct Reports(Mutex<Heard>);

#[derive(Default)]
struct Heard {
    used_at: BTreeMap<NodeId, Used>,
    asked_at: BTreeMap<NodeId, (Instant, BTreeMap<String, u32>)>,
    /// The leader's last sums of the requests under each rate limit.
    demand: Option<(Instant, BTreeMap<String, u64>)>,
    /// The requests of the cache nodes that follow this gateway.
    asked_at_caches: BTreeMap<NodeId, (Instant, BTreeMap<String, u32>)>,
    /// The leader's last answer, for those cache nodes.
    total: BudgetsTotal,
}

impl Reports {
    /// Records the report of one process, and returns the totals of all processes.
    pub(crate) fn hear(&self, view: &ClusterView, report: BudgetsReport) -> BudgetsTotal {
        let BudgetsReport { from, used, asked } = report;
        if view.smap.node(from.as_str()).is_some_and(Node::is_cache) {
            let mut heard = self.0.lock();
            heard.asked_at_caches.insert(from, (runtime::now(), asked));
            return heard.total.clone();
        }
        self.merge(view, [(from.clone(), used)]);
        let (mut heard, now) = (self.0.lock(), runtime::now());
        let is_here = |id: &NodeId| view.smap.node(id.as_str()).is_some_and(Node::is_here);
        heard.asked_at.insert(from.clone(), (now, asked));
        let is_member = |node: &Node| node.is_here() && !node.is_cache();
        heard.asked_at.retain(|id, _| view.smap.node(id.as_str()).is_some_and(is_member));
        let mut total = BudgetsTotal { heard: heard.asked_at.len(), ..BudgetsTotal::default() };
        for (id, used) in &heard.used_at {
            // In a protected bucket, other targets take over an absent target's names and count those objects.
            let is_taken_over = |bid| !is_here(id) && view.bmd.replicas().is_some_and(|all| all.has(bid));
            for (bid, usage) in used.iter().filter(|(bid, _)| !is_taken_over(**bid)) {
                let sum = total.used.entry(*bid).or_default();
                *sum = *sum + *usage;
            }
        }
        let recent = heard.asked_at.values().filter(|(at, _)| now.saturating_duration_since(*at) < ASKED_MAX);
        for (caller, asked) in recent.flat_map(|(_, asked)| asked) {
            *total.asked.entry(caller.clone()).or_default() += u64::from(*asked);
        }
        if view.smap.gateways.contains_key(&from) {
            total.used_at = heard.used_at.clone();
        }
        total
    }

    /// Adds the recent requests of this gateway's cache nodes to its own.
    fn with_caches(&self, mut own: BTreeMap<String, u32>) -> BTreeMap<String, u32> {
        let mut heard = self.0.lock();
        heard.asked_at_caches.retain(|_, (at, _)| runtime::since(*at) < ASKED_MAX);
        for (caller, asked) in heard.asked_at_caches.values().flat_map(|(_, asked)| asked) {
            let sum = own.entry(caller.clone()).or_default();
            *sum = sum.saturating_add(*asked);
        }
        own
    }

    /// Records the usage that processes report. After a restart, a process keeps its earlier usage here until
    /// it reports a new count. Forgets processes that left the map, and buckets without a quota.
    fn merge(&self, view: &ClusterView, used_at: impl IntoIterator<Item = (NodeId, Used)>) {
        let (mut heard, limited) = (self.0.lock(), limited(view));
        for (id, used) in used_at {
            let known = heard.used_at.entry(id).or_default();
            known.extend(used);
            known.retain(|bid, _| limited.contains_key(bid));
        }
        heard.used_at.retain(|id, _| view.smap.node(id.as_str()).is_some());
    }
}

/// The buckets with a quota, by ID.
fn limited(view: &ClusterView) -> BTreeMap<u64, &Bucket> {
    view.budgets.quotas().filter_map(|(bucket, _)| Some((view.bmd.get(bucket)?.bid, bucket))).collect()
}

/// The last count of a bucket's objects on this target.
struct Count {
    ended: Instant,
    took: Duration,
    owners: Owners,
}

/// A value that changes whenever this target may have gained or lost names in a protected bucket. No object
/// is written or deleted then, so only a new count corrects the usage.
type Owners = Option<(u64, bool)>;

fn owners(view: &ClusterView, bid: u64) -> Owners {
    let replicas = view.bmd.replicas().filter(|replicas| replicas.has(bid))?;
    Some((replicas.plan, replicas.is_settled()))
}

impl Count {
    fn is_due(&self, owners: Owners) -> bool {
        let pause = if owners == self.owners { COUNT_AGAIN } else { Duration::ZERO };
        runtime::since(self.ended) >= pause.max(self.took * COUNT_SHARE)
    }
}

impl Core {
    /// The cluster's requests under a rate limit in the last second, admitted or not. `None` without recent sums.
    pub fn demand(&self, caller: &str) -> Option<u64> {
        let heard = self.reports.0.lock();
        let (_, asked) = heard.demand.as_ref().filter(|(at, _)| runtime::since(*at) < ASKED_MAX)?;
        Some(asked.get(caller).copied().unwrap_or(0))
    }

    /// Reports to the leader for as long as the process runs.
    pub(crate) async fn keep_budgets_forever(self: Arc<Self>) {
        loop {
            runtime::sleep(REPORT).await;
            let Ok(view) = self.view() else { continue };
            let limited = limited(&view);
            view.ledger.set_processes(process_count(&view.smap));
            view.ledger.follow(&view.budgets, |bid| limited.contains_key(&bid));
            if !view.budgets.is_empty() {
                self.report(&view, limited.into_keys().collect()).await;
            }
        }
    }

    async fn report(&self, view: &ClusterView, bids: Vec<u64>) {
        let ledger = &view.ledger;
        let (Some(from), Some(leader)) = (view.me.id(), view.smap.primary_node()) else { return };
        let own: Used = bids.iter().filter_map(|bid| Some((*bid, ledger.own(*bid)?))).collect();
        let asked = ledger.take_asked();
        let report = BudgetsReport {
            from: from.clone(),
            used: own.clone(),
            asked: self.reports.with_caches(asked.clone()),
        };
        let gateway = self.raft.followed_gateway();
        let mut total = match self
            .ask(gateway.as_ref().unwrap_or(leader), PeerCall::Budgets(Box::new(report)), REPORT)
            .await
        {
            Ok(PeerAnswer::Budgets(total)) => *total,
            Ok(_) => return,
            Err(error) => return tracing::debug!("no sums of budgets from the leader: {error}"),
        };
        let used_at = std::mem::take(&mut total.used_at);
        self.reports.0.lock().total = total.clone();
        if !view.me.is(leader) {
            self.reports.merge(view, used_at);
        }
        for (caller, rate) in view.budgets.rates() {
            let own = asked.get(caller).copied().unwrap_or(0);
            ledger.share(caller, rate, own, total.asked.get(caller).copied().unwrap_or(0));
        }
        // A new leader does not have the reports of all processes yet. Until it does, the previous totals are
        // more accurate.
        if total.heard < member_count(view) {
            return;
        }
        self.reports.0.lock().demand = Some((runtime::now(), total.asked));
        for bid in bids {
            let [all, own] = [&total.used, &own].map(|used| used.get(&bid).copied().unwrap_or_default());
            let elsewhere = Usage { objects: all.objects - own.objects, bytes: all.bytes - own.bytes };
            ledger.set_elsewhere(bid, elsewhere);
        }
    }

    /// Counts this target's objects of every bucket with a quota, again and again.
    pub(crate) async fn count_quotas_forever(self: Arc<Self>) {
        if self.raft.published().me().target.is_none() {
            return;
        }
        let mut counts: HashMap<u64, Count> = HashMap::new();
        loop {
            runtime::sleep(REPORT).await;
            let Ok(view) = self.view() else { continue };
            // The ledger forgets a bucket's usage when its quota is removed, even for a moment. Drop the last
            // count of such a bucket too, so that it is counted again.
            counts.retain(|bid, _| view.ledger.own(*bid).is_some());
            for (bid, bucket) in limited(&view) {
                let (begun, owners) = (runtime::now(), owners(&view, bid));
                if counts.get(&bid).is_some_and(|count| !count.is_due(owners)) {
                    continue;
                }
                view.ledger.begin_count(bid);
                match self.count_own(bucket).await {
                    Ok(usage) => {
                        view.ledger.end_count(bid, usage);
                        counts.insert(
                            bid,
                            Count { ended: runtime::now(), took: runtime::since(begun), owners },
                        );
                    }
                    Err(error) => tracing::warn!("{bucket} is not counted for its quota yet: {error}"),
                }
            }
        }
    }
}
