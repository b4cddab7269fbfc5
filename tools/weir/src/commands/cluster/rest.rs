//! Waits until a cluster is *at rest*, so that it can spare a node. It asks only questions that earlier releases answer too.

use std::time::{Duration, Instant};

use serde_json::json;

use super::Member;
use crate::client::Client;
use crate::commands::user::text;
use crate::commands::{Context, top};
use crate::error::ToolError;
use crate::output::Output;

/// Pause between two looks.
const LOOK: Duration = Duration::from_secs(1);

/// The first reason why the cluster is not at rest. Nodes in maintenance and cache nodes may be away.
pub(crate) fn unrest(client: &Client) -> Result<Option<String>, ToolError> {
    let (members, live) = (Member::all(client)?, top::look(client)?);
    let list = |name: &str| live[name].as_array().into_iter().flatten();
    if live["cluster"]["has_leader"] != true {
        return Ok(Some("the gateways have no quorum".into()));
    }
    let is_silent = |member: &Member| {
        list("nodes").any(|node| text(node, "id") == member.id && node["state"] == "silent")
    };
    if let Some(disk) = list("disks").find(|disk| disk["state"] == "stalled") {
        return Ok(Some(format!("the disk {} on {} hangs", text(disk, "path"), text(disk, "host"))));
    }
    let mut needed = members.iter().filter(|member| !member.is_cache() && !member.is_in_maintenance());
    if let Some(member) = needed.find(|member| member.is_away || is_silent(member)) {
        return Ok(Some(format!("{member} does not respond")));
    }
    if let Some(job) = list("jobs").find(|job| job["state"] == "runs" && job["kind"] == "rebalance") {
        let (id, obstacle) = (text(job, "id"), text(job, "message"));
        return Ok(Some(match obstacle {
            "" => format!("rebalance {id} runs"),
            _ => format!("rebalance {id} cannot finish: {obstacle}"),
        }));
    }
    let metrics = client.text("/metrics")?;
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
