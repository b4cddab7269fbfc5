//! Collects the figures of the cache: those of this process, and the sums of all processes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use weir_agreement::{ControlError, PeerAnswer, PeerCall, runtime};
use weir_ais::What;
use weir_cluster::{ClusterView, Node, NodeId};
use weir_types::traffic::Traffic;
use weir_types::{Bucket, CacheCounts, DirectoryWaits};
use weir_work::{CacheTraffic, MountpathFacts};

use super::{Figures, cached};
use crate::core::ControlCore;

/// How long a process may take to answer. The sums lack the figures of a slower one.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// The body of [`What::Cache`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    /// No figures by bucket.
    Totals,
    /// All figures, with the last count of the cached objects.
    Buckets,
    /// All figures, with a new count if that is quick.
    Counted,
    /// The figures that need no count of the cached objects. Releases up to 0.6.0 refuse it.
    Uncounted,
}

/// The figures of one process.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// Every remote bucket of the cluster.
    pub(crate) buckets: Vec<(Bucket, Figures)>,
    /// The cached bytes with the prefix of each pin.
    pins: Vec<(Bucket, String, u64)>,
    /// See [`CacheTraffic::waits`].
    waits: Vec<(Bucket, DirectoryWaits)>,
    /// See [`CacheTraffic::all`].
    pub(crate) all: CacheCounts,
    /// `None` without a count of the cached objects.
    pub(crate) counted: Option<Counted>,
    /// The requests of its clients. Releases up to 0.5.0 do not report them.
    pub(crate) traffic: Traffic,
    /// It falls at a restart, with which all counters begin again.
    pub(crate) uptime_millis: u64,
    #[serde(flatten)]
    pub(crate) origins: OriginProblems,
}

/// The causes of the problems with origins, by URL.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OriginProblems {
    /// See [`CacheTraffic::silent_origins`].
    pub(crate) silent_origins: BTreeMap<String, String>,
    /// See [`CacheTraffic::unauthenticated_origins`].
    pub(crate) unauthenticated_origins: BTreeMap<String, String>,
    /// See [`CacheTraffic::failing_origins`].
    pub(crate) failing_origins: BTreeMap<String, String>,
}

/// The facts of a target that depend on a count of its cached objects.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Counted {
    pub(crate) seconds_ago: u64,
    /// The bytes that pins may take of the target's disks.
    pin_room: u64,
}

/// The figures of the cluster.
#[derive(Debug, Default)]
pub(crate) struct Sums {
    pub(crate) buckets: BTreeMap<Bucket, Figures>,
    /// The cached bytes with the prefix of each pin.
    pub(crate) pins: BTreeMap<(Bucket, String), u64>,
    /// The waits of hits for revalidation.
    pub(crate) waits: BTreeMap<Bucket, DirectoryWaits>,
    /// The targets that are away or did not answer.
    pub(crate) missing: Vec<NodeId>,
    /// The targets whose first count of cached objects is still running.
    pub(crate) counting: Vec<NodeId>,
    /// The age of the oldest count.
    pub(crate) counted_seconds_ago: u64,
    /// The bytes that pins may take. `None` if no active target has told its room.
    pub(crate) pin_room: Option<u64>,
    /// The problems of each process, with its host.
    pub(crate) origins: Vec<(String, OriginProblems)>,
}

/// The figures of this process.
pub(crate) async fn of_process(core: &ControlCore, question: Question) -> Result<Report, ControlError> {
    let (view, mut traffic) = (core.view()?, CacheTraffic::default());
    if question == Question::Totals {
        core.backend.cache_traffic(&mut traffic);
        return Ok(Report {
            traffic: core.backend.records().map(|records| records.traffic()).unwrap_or_default(),
            uptime_millis: core.started.elapsed().as_millis() as u64,
            ..Report::of(traffic)
        });
    }
    let count = match view.me.target {
        Some(_) if question != Question::Uncounted => cached::look(core, question == Question::Counted).await,
        _ => None,
    };
    let remote = view.bmd.iter().filter(|(bucket, _)| bucket.is_remote());
    traffic.buckets = remote.map(|(bucket, _)| (bucket.clone(), CacheCounts::default())).collect();
    core.backend.cache_traffic(&mut traffic);
    view.ledger.evictions.add_to(&mut traffic.buckets);
    let figures = |(bucket, counts)| {
        let cached = count.as_ref().and_then(|count| count.buckets.get(&bucket).copied()).unwrap_or_default();
        (bucket, Figures { cached, counts })
    };
    let buckets = std::mem::take(&mut traffic.buckets).into_iter().map(figures).collect();
    let pins = count.as_ref().map(|count| count.pins.clone()).unwrap_or_default();
    let counted = match count {
        Some(count) => Some(Counted {
            seconds_ago: runtime::since(count.ended).as_secs(),
            pin_room: pin_room(&core.backend.mountpaths().await?, view.config.space.lowwm, count.on_disk),
        }),
        None => None,
    };
    Ok(Report { buckets, pins, counted, ..Report::of(traffic) })
}

/// The space below the low watermark, less the data that eviction cannot remove. Eviction must be able to reach that
/// watermark, or it would remove every copy that is not pinned.
fn pin_room(mountpaths: &[MountpathFacts], low_percent: i64, cached_bytes: u64) -> u64 {
    let in_service = mountpaths.iter().filter(|facts| facts.disabled.is_none() && !facts.leaving);
    let file_systems = BTreeMap::from_iter(in_service.map(|facts| (facts.fs_id, facts)));
    let total: u64 = file_systems.values().map(|facts| facts.total()).sum();
    let used: u64 = file_systems.values().map(|facts| facts.used).sum();
    (total / 100).saturating_mul(low_percent.unsigned_abs()).saturating_sub(used.saturating_sub(cached_bytes))
}

impl Report {
    fn of(traffic: CacheTraffic) -> Self {
        let CacheTraffic { all, waits, silent_origins, unauthenticated_origins, failing_origins, .. } =
            traffic;
        let origins = OriginProblems { silent_origins, unauthenticated_origins, failing_origins };
        Self { all, waits: waits.into_iter().collect(), origins, ..Self::default() }
    }

    /// Asks the process of a node. `None` if it is away, or does not answer in time.
    pub(crate) async fn ask(core: &ControlCore, node: &Node, question: Question) -> Option<Self> {
        if !node.is_here() {
            return None;
        }
        let call = PeerCall::About {
            node: node.id.clone(),
            what: What::Cache,
            body: weir_ais::json(&question).to_vec(),
        };
        let Ok(PeerAnswer::Told { status: 200, body, .. }) = core.ask_api(node, call, ANSWER_MAX).await
        else {
            return None;
        };
        runtime::on_worker(move || serde_json::from_slice(&body).ok()).await.ok()?
    }
}

/// Adds up the figures of all processes. Gateways count too, because they send listings to the origins.
pub(crate) async fn of_cluster(core: &ControlCore, view: &ClusterView, question: Question) -> Sums {
    let targets = &view.smap.targets;
    let processes = BTreeSet::from_iter(targets.values().map(|target| target.intra_control.authority()));
    let gateways =
        view.smap.gateways.values().filter(|node| !processes.contains(&node.intra_control.authority()));
    let nodes = Vec::from_iter(targets.values().chain(gateways));
    let reports = join_all(nodes.iter().map(|node| Report::ask(core, node, question))).await;
    let active = BTreeSet::from_iter(view.smap.active_targets().map(|target| &target.id));
    let mut sums = Sums::default();
    for (node, report) in nodes.into_iter().zip(reports) {
        let target = targets.contains_key(&node.id).then(|| node.id.clone());
        let Some(report) = report else {
            sums.missing.extend(target);
            continue;
        };
        sums.origins.push((node.host().to_owned(), report.origins));
        for (bucket, prefix, bytes) in report.pins {
            let sum = sums.pins.entry((bucket, prefix)).or_default();
            *sum = sum.saturating_add(bytes);
        }
        for (bucket, table) in report.waits {
            let sum = sums.waits.entry(bucket).or_default();
            table.iter().for_each(|(directory, waits)| sum.add(directory, waits));
        }
        for (bucket, figures) in report.buckets {
            let sum = sums.buckets.entry(bucket).or_default();
            sum.cached += figures.cached;
            sum.counts += figures.counts;
        }
        let Some(counted) = report.counted else {
            sums.counting.extend(target);
            continue;
        };
        sums.counted_seconds_ago = sums.counted_seconds_ago.max(counted.seconds_ago);
        if active.contains(&node.id) {
            // Each target owns the same share of the names, so the one with the least room is full first.
            let room = counted.pin_room.saturating_mul(active.len() as u64);
            sums.pin_room = Some(sums.pin_room.map_or(room, |least| least.min(room)));
        }
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pins_get_the_space_that_eviction_can_keep_free() {
        let disk = |id, used| MountpathFacts {
            fs_id: [id, 0],
            used,
            free: 1000 - used,
            ..MountpathFacts::default()
        };
        let out = MountpathFacts { disabled: Some("EIO".into()), ..disk(3, 0) };
        // Two of the mountpaths share a file system.
        let disks = [disk(1, 800), disk(1, 800), disk(2, 100), out];
        assert_eq!(pin_room(&disks, 75, 0), 600);
        assert_eq!(pin_room(&disks, 75, 850), 1450);
        assert_eq!(pin_room(&disks, 40, 0), 0);
    }
}
