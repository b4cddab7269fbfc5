//! Gathers the records of requests from all processes, for `weir top`, `weir trace`, `weir usage` and the console.
//!
//! Nothing is gathered unless somebody asks. A round has a deadline, and names each process that it lacks.

mod daily;
mod recent;
mod round;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use weir_ais::activity::{KeyUses, TRACE_PATH, Trace, TraceMsg};
use weir_ais::{AisError, json, rfc3339};
use weir_cluster::ClusterView;
use weir_types::Error;
use weir_types::limits::TRACE_RECORDS_MAX;
use weir_types::usage::{OTHERS, TraceFilter, TracePage};
use weir_work::Records;

use crate::core::ControlCore;

pub(crate) use daily::daily;
pub(crate) use recent::{Gathered, recent, recent_for};
pub(crate) use round::processes;

/// Records in one poll of a trace. The processes get equal shares.
const POLL_RECORDS_MAX: usize = 16 << 10;

/// A question to one process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    /// Its totals of the last minute, with this many rows in each table.
    Recent { rows: usize },
    /// The versions of the daily totals that it holds.
    Versions(RangeInclusive<u32>),
    /// The sums of these daily totals.
    Sums(BTreeSet<daily::Id>),
    /// The last use of each access key.
    Keys,
    /// The next records of a trace.
    Trace { id: u64, filter: Box<TraceFilter>, records_max: usize },
}

impl Question {
    /// This process's answer in JSON. It may take milliseconds.
    pub(crate) fn answer(self, records: &dyn Records) -> Result<Vec<u8>, Error> {
        Ok(match self {
            Self::Recent { rows } => json(&recent::of_process(records, rows)),
            Self::Versions(days) => json(&daily::versions(records, &days)),
            Self::Sums(ids) => json(&daily::sums(records, &ids)),
            Self::Keys => json(&records.key_uses()),
            Self::Trace { id, filter, records_max } => json(&records.trace(id, &filter, records_max)?),
        })
    }
}

pub(crate) async fn key_uses(core: &ControlCore, view: &ClusterView) -> KeyUses {
    let mut all = BTreeMap::<String, u64>::new();
    let questions = round::to_each(round::processes(view, |_| true), &Question::Keys);
    let missing = round::ask(core, questions, |_, uses: BTreeMap<String, u64>| {
        for (key, seconds) in uses {
            let last = all.entry(key).or_default();
            *last = seconds.max(*last);
        }
    })
    .await;
    let keys = all.into_iter().map(|(key, seconds)| (key, rfc3339(seconds.saturating_mul(1_000_000_000))));
    let mut keys = BTreeMap::from_iter(keys);
    KeyUses { incomplete_until: keys.remove(OTHERS), keys, missing }
}

/// Polls a trace once.
pub(crate) async fn trace(core: &ControlCore, view: &ClusterView, poll: TraceMsg) -> Result<Trace, AisError> {
    let TraceMsg { id, filter, node: only } = poll;
    let nodes = round::processes(view, |node| {
        only.as_deref().is_none_or(|name| name == node.id.as_str() || name == node.host())
    });
    let Some(share) = POLL_RECORDS_MAX.checked_div(nodes.len()) else {
        return Err(AisError::NodeNotFound(only.unwrap_or_default()));
    };
    let question =
        Question::Trace { id, filter: filter.into(), records_max: share.clamp(1, TRACE_RECORDS_MAX) };
    let mut all = Trace::default();
    all.missing = round::ask(core, round::to_each(nodes, &question), |node, page: TracePage| {
        all.records.extend(page.records);
        all.dropped += page.dropped;
        all.started.extend(page.started.then(|| node.id.to_string()));
    })
    .await;
    // Without this, a trace would show its own polls.
    all.records.retain(|record| (&*record.bucket, &*record.key, record.status) != ("", TRACE_PATH, 200));
    all.records.sort_by_key(|record| record.time_ms);
    Ok(all)
}
