//! How commands judge, count and print the state of a job.

use serde_json::{Value, json};
use weir_ais::{BckJson, JobStatus, LeftOut, Snap};

use crate::error::ToolError;

/// A number of objects, and of their bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) objects: u64,
    pub(crate) bytes: u64,
}

impl Tally {
    /// Objects that a target processed locally or sent to another target. Received objects are counted by their sender.
    pub(super) fn done(Snap { stats, .. }: &Snap) -> Self {
        Self { objects: stats.loc_objs + stats.out_objs, bytes: stats.loc_bytes + stats.out_bytes }
    }

    pub(super) fn sent(Snap { stats, .. }: &Snap) -> Self {
        Self { objects: stats.out_objs, bytes: stats.out_bytes }
    }

    pub(super) fn received(Snap { stats, .. }: &Snap) -> Self {
        Self { objects: stats.in_objs, bytes: stats.in_bytes }
    }
}

impl std::iter::Sum for Tally {
    fn sum<I: Iterator<Item = Self>>(tallies: I) -> Self {
        tallies.fold(Self::default(), |all, one| Self {
            objects: all.objects + one.objects,
            bytes: all.bytes + one.bytes,
        })
    }
}

/// Fails if the job was stopped or had an error that is more than a gap.
pub(crate) fn expect_no_error(status: &JobStatus) -> Result<(), ToolError> {
    let gaps = status.left_out.as_ref().map(|left_out| &left_out.text);
    if !status.aborted && (status.err.is_empty() || gaps == Some(&status.err)) {
        return Ok(());
    }
    let state = gaps.map_or_else(|| status.err.clone(), |gaps| format!("{}; {gaps}", status.err));
    Err(ToolError::Job { id: status.uuid.clone(), state })
}

/// Fails if the job left input out, unless that is allowed.
pub(crate) fn expect_no_gaps(status: &JobStatus, are_allowed: bool) -> Result<(), ToolError> {
    let Some(left_out) = status.left_out.as_ref().filter(|_| !are_allowed) else { return Ok(()) };
    let state = format!("{} (--allow-gaps accepts an incomplete result)", left_out.text);
    Err(ToolError::Job { id: status.uuid.clone(), state })
}

/// The job's buckets as text; empty if it has none.
pub(crate) fn buckets(part: &Snap) -> String {
    match (part.src_bck.name.is_empty(), part.bck.name.is_empty()) {
        (false, _) => format!("{} -> {}", bucket(&part.src_bck), bucket(&part.dst_bck)),
        (true, false) => bucket(&part.bck),
        (true, true) => String::new(),
    }
}

/// A bucket as text, without its namespace.
pub(crate) fn bucket(BckJson { provider, name, .. }: &BckJson) -> String {
    format!("{}://{name}", if provider == "aws" { "s3" } else { provider })
}

/// A job's status for `--json`.
pub(super) fn status_json(status: &JobStatus) -> Value {
    let value = json!({ "id": status.uuid, "kind": status.kind, "err": status.err, "ended_ns": status.end_time,
        "aborted": status.aborted });
    with_left_out(value, status.left_out.as_ref())
}

/// A target's part for `--json`.
pub(super) fn part_json(part: &Snap) -> Value {
    let [from, to, bck] = [&part.src_bck, &part.dst_bck, &part.bck]
        .map(|bucket| json!({ "name": bucket.name, "provider": bucket.provider }));
    let stats = json!({
        "objects": part.stats.loc_objs.to_string(), "bytes": part.stats.loc_bytes.to_string(),
        "sent_objects": part.stats.out_objs.to_string(), "sent_bytes": part.stats.out_bytes.to_string(),
        "received_objects": part.stats.in_objs.to_string(), "received_bytes": part.stats.in_bytes.to_string(),
    });
    let value = json!({ "id": part.id, "kind": part.kind, "started": part.start_time, "ended": part.end_time,
        "from": from, "to": to, "bck": bck, "err": part.err, "left": part.ctlmsg, "aborted": part.aborted,
        "stats": stats });
    with_left_out(value, part.left_out.as_ref())
}

fn with_left_out(mut value: Value, left_out: Option<&LeftOut>) -> Value {
    if let Some(left_out) = left_out {
        value["left_out"] = json!(left_out);
    }
    value
}

#[cfg(test)]
mod tests {
    use weir_ais::SnapStats;

    use super::*;

    #[test]
    fn moved_objects_are_counted_where_they_were_sent() {
        let stats =
            SnapStats { loc_objs: 1, loc_bytes: 10, out_objs: 7, out_bytes: 70, in_objs: 3, in_bytes: 30 };
        let part = Snap { stats, ..Snap::new("g1", "rebalance", 1, None) };
        let expected = [8, 7, 3].map(|objects| Tally { objects, bytes: 10 * objects });
        assert_eq!([Tally::done(&part), Tally::sent(&part), Tally::received(&part)], expected);
    }
}
