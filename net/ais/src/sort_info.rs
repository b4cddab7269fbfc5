//! The state of a sort in AIS's JSON (`ext/dsort/api_metrics.go`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_cluster::{SortOrder, SortPhase, SortReaction, SortReport};

use crate::list::number_text;
use crate::times::{NEVER, rfc3339};
use crate::{BckJson, LeftOut};

/// How a job ended, or that it runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SortEnd {
    /// When the job ended, in nanoseconds since 1970; `None` while it runs.
    pub ended_ns: Option<u64>,
    /// Whether a user stopped it, or it failed.
    pub aborted: bool,
    /// The reasons.
    pub errors: Vec<String>,
}

/// A job, or the part of one target.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct SortInfo {
    pub id: String,
    #[serde(rename = "src-bck")]
    pub src_bck: BckJson,
    #[serde(rename = "dst-bck")]
    pub dst_bck: BckJson,
    pub started_time: String,
    pub finish_time: String,
    /// Durations of the three phases, in nanoseconds.
    pub started_meta_sorting: u64,
    pub started_shard_creation: u64,
    pub finished_shard_creation: u64,
    #[serde(rename = "loc-objs", with = "number_text")]
    pub loc_objs: u64,
    #[serde(rename = "loc-bytes", with = "number_text")]
    pub loc_bytes: u64,
    #[serde(rename = "Metrics")]
    pub metrics: SortMetrics,
    pub aborted: bool,
    pub archived: bool,
    /// The shards that the sort creates, or would create. AIS does not show them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<PlanInfo>,
    /// The input that the sort left out, by kind. AIS does not show it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub left_out: BTreeMap<String, LeftOut>,
}

/// The work of a job.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct SortMetrics {
    pub local_extraction: Extraction,
    pub meta_sorting: Sorting,
    pub shard_creation: Creation,
    pub description: String,
    pub warnings: Vec<String>,
    pub errors: Vec<String>,
    pub aborted: bool,
    pub archived: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct Phase {
    pub started_time: String,
    pub end_time: String,
    pub elapsed: u64,
    pub running: bool,
    pub finished: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct Extraction {
    #[serde(flatten)]
    pub phase: Phase,
    #[serde(with = "number_text")]
    pub total_count: u64,
    #[serde(with = "number_text")]
    pub extracted_count: u64,
    #[serde(with = "number_text")]
    pub extracted_size: u64,
    #[serde(with = "number_text")]
    pub extracted_record_count: u64,
    #[serde(with = "number_text")]
    pub extracted_to_disk_count: u64,
    #[serde(with = "number_text")]
    pub extracted_to_disk_size: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct Sorting {
    #[serde(flatten)]
    pub phase: Phase,
    pub sent_stats: TimeStats,
    pub recv_stats: TimeStats,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct Creation {
    #[serde(flatten)]
    pub phase: Phase,
    #[serde(with = "number_text")]
    pub to_create: u64,
    #[serde(with = "number_text")]
    pub created_count: u64,
    #[serde(with = "number_text")]
    pub moved_shard_count: u64,
}

/// Times of messages between targets. Weir sends none, but clients expect the fields.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct TimeStats {
    #[serde(with = "number_text")]
    pub total_ms: u64,
    #[serde(with = "number_text")]
    pub count: u64,
    #[serde(with = "number_text")]
    pub min_ms: u64,
    #[serde(with = "number_text")]
    pub max_ms: u64,
    #[serde(with = "number_text")]
    pub avg_ms: u64,
}

/// The new shards.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PlanInfo {
    /// Their number.
    pub shards: u64,
    /// Bytes of their members.
    pub bytes: u64,
    /// The first of them.
    pub first: Vec<PlannedInfo>,
}

/// A new shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PlannedInfo {
    /// Name of the object.
    pub name: String,
    /// Number of its samples.
    pub samples: u64,
    /// Bytes of their members.
    pub bytes: u64,
}

impl Phase {
    fn new(phase: SortPhase, now_ns: u64) -> Self {
        let SortPhase { started_ns, ended_ns } = phase;
        let time = |ns: Option<u64>| ns.map_or_else(|| NEVER.to_owned(), rfc3339);
        let elapsed = started_ns.map_or(0, |started| ended_ns.unwrap_or(now_ns).saturating_sub(started));
        let (running, finished) = (started_ns.is_some() && ended_ns.is_none(), ended_ns.is_some());
        Self { started_time: time(started_ns), end_time: time(ended_ns), elapsed, running, finished }
    }
}

impl SortInfo {
    /// Describes the job `id` on one target, or the whole job if `report` is the sum of all targets' reports.
    pub fn new(id: &str, order: &SortOrder, report: &SortReport, end: &SortEnd, now_ns: u64) -> Self {
        let [extraction, sorting, creation] =
            [report.extraction, report.sorting, report.creation].map(|phase| Phase::new(phase, now_ns));
        let archived = end.ended_ns.is_some();
        let started_time = extraction.started_time.clone();
        let plan = report.plan.as_ref().map(|plan| PlanInfo {
            shards: plan.shards,
            bytes: plan.bytes,
            first: plan
                .first
                .iter()
                .map(|(name, samples, bytes)| PlannedInfo {
                    name: name.clone(),
                    samples: *samples,
                    bytes: *bytes,
                })
                .collect(),
        });
        let gaps = report.notes.gaps.iter();
        let warned = gaps.clone().filter(|(kind, _)| order.reactions.to(**kind) != SortReaction::Ignore);
        let warnings =
            warned.map(|(_, gaps)| gaps.to_string()).chain(report.notes.warnings.clone()).collect();
        let left_out = gaps
            .filter_map(|(kind, gaps)| Some((kind.as_str().into(), LeftOut::of(gaps.clone())?)))
            .collect();
        Self {
            id: id.to_owned(),
            src_bck: (&order.from).into(),
            dst_bck: (&order.to).into(),
            started_time,
            finish_time: end.ended_ns.map_or_else(|| NEVER.to_owned(), rfc3339),
            started_meta_sorting: extraction.elapsed,
            started_shard_creation: sorting.elapsed,
            finished_shard_creation: creation.elapsed,
            loc_objs: report.shards,
            loc_bytes: report.bytes,
            metrics: SortMetrics {
                local_extraction: Extraction {
                    phase: extraction,
                    total_count: report.selected,
                    extracted_count: report.shards,
                    extracted_size: report.bytes,
                    extracted_record_count: report.samples,
                    extracted_to_disk_count: report.unpacked,
                    extracted_to_disk_size: report.unpacked_bytes,
                },
                meta_sorting: Sorting {
                    phase: sorting,
                    sent_stats: TimeStats::default(),
                    recv_stats: TimeStats::default(),
                },
                shard_creation: Creation {
                    phase: creation,
                    to_create: report.to_create,
                    created_count: report.created,
                    moved_shard_count: 0,
                },
                description: order.description.clone(),
                warnings,
                errors: end.errors.clone(),
                aborted: end.aborted,
                archived,
            },
            aborted: end.aborted,
            archived,
            plan,
            left_out,
        }
    }
}
