//! Waits until a cluster is *at rest*, so that it can spare a node.

use std::time::{Duration, Instant};

use serde_json::json;
use weir_ais::live::{DiskState, JobState, NodeState};
use weir_client::Client;

use super::Member;
use crate::commands::Context;
use crate::error::ToolError;
use crate::output::Output;

/// Pause between two looks.
const LOOK: Duration = Duration::from_secs(1);

/// The first reason why the cluster is not at rest. Nodes in maintenance and cache nodes may be away.
pub(crate) fn unrest(client: &Client) -> Result<Option<String>, ToolError> {
    let (members, live) = (Member::all(client)?, client.live()?);
    if !live.cluster.has_leader {
        return Ok(Some("the gateways have no quorum".into()));
    }
    // A node that the report lacks is not known to respond.
    let responds = |member: &Member| {
        live.nodes.iter().any(|node| node.id == member.id && node.state != NodeState::Silent)
    };
    if let Some(disk) = live.disks.iter().find(|disk| disk.state == DiskState::Stalled) {
        return Ok(Some(format!("the disk {} on {} hangs", disk.path, disk.host)));
    }
    let mut needed = members.iter().filter(|member| !member.is_cache() && !member.is_in_maintenance());
    if let Some(member) = needed.find(|member| member.is_away || !responds(member)) {
        return Ok(Some(format!("{member} does not respond")));
    }
    if let Some(job) = live.jobs.iter().find(|job| job.state == JobState::Running && job.kind == "rebalance")
    {
        let (id, obstacle) = (&job.id, job.message.as_deref().unwrap_or_default());
        return Ok(Some(match obstacle {
            "" => format!("rebalance {id} runs"),
            _ => format!("rebalance {id} cannot finish: {obstacle}"),
        }));
    }
    if live.nodes.iter().any(|node| node.state == NodeState::Unknown)
        || live.disks.iter().any(|disk| disk.state == DiskState::Unknown)
        || live.jobs.iter().any(|job| job.state == JobState::Unknown && job.ended.is_none())
    {
        return Ok(Some("a node, disk or job is in a state that only a later release knows".into()));
    }
    let metrics = client.metrics()?;
    let value = |name: &str| {
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<usize>().ok())
    };
    if value("weir_replicas_settled") == Some(0) {
        return Ok(Some("the replicas of protected buckets are not in sync".into()));
    }
    let gateways =
        members.iter().filter(|one| !one.is_target && !one.is_cache() && !one.is_in_maintenance()).count();
    let wanted = (gateways.clamp(1, weir_types::limits::VOTERS_MAX) - 1) | 1;
    Ok(value("weir_raft_voters")
        .filter(|voters| *voters != wanted)
        .map(|voters| format!("{voters} gateways vote, not {wanted}")))
}

/// Repeats `step` until it names no reason to wait, and prints each new reason. A node that is busy or silent is a reason.
pub(crate) fn until(
    output: Output,
    limit: Option<Duration>,
    mut step: impl FnMut() -> Result<Option<String>, ToolError>,
) -> Result<(), ToolError> {
    let (begun, mut last) = (Instant::now(), String::new());
    loop {
        let why = match step() {
            Ok(None) => return Ok(()),
            Ok(Some(why)) => why,
            Err(error) if error.may_pass() => error.to_string(),
            Err(error) => return Err(error),
        };
        if let Some(limit) = limit.filter(|limit| begun.elapsed() >= *limit) {
            return Err(ToolError::Usage(format!("after {} s: {why}", limit.as_secs())));
        }
        if why != last {
            output.note(&format!("waiting: {why}"));
            last = why;
        }
        std::thread::sleep(LOOK);
    }
}

/// `weir cluster wait`.
pub(super) fn wait(context: &Context, seconds: Option<u64>) -> Result<(), ToolError> {
    until(context.output, seconds.map(Duration::from_secs), || unrest(&context.client))?;
    context.output.result(&json!({ "outcome": "at rest" }), |out| writeln!(out, "the cluster is stable"))
}
