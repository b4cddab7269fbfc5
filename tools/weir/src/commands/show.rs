//! `weir show`: shows the cluster's nodes, a bucket's properties, or jobs.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use serde_json::{Value, json};
use weir_ais::SnodeJson;
use weir_cluster::NodeFlags;
use weir_types::Access;

use super::job::seconds;
use super::settings::Settings;
use super::{Context, parallel};
use crate::complete;
use crate::error::ToolError;
use crate::output::table;
use crate::uri::BucketUri;

#[derive(Subcommand, Debug)]
pub(crate) enum ShowCommand {
    /// Nodes with their roles, addresses and states
    Cluster,
    /// A bucket's properties
    Bucket(ShowBucketArgs),
    /// Running jobs, jobs of one kind, or one job's progress on each target
    Job(super::job::ShowJobArgs),
}

#[derive(Args, Debug)]
pub(crate) struct ShowBucketArgs {
    /// The bucket, as in ais://data
    #[arg(add = ArgValueCompleter::new(complete::buckets))]
    bucket: BucketUri,
    /// Only properties whose names have this prefix
    #[arg(default_value = "")]
    section: String,
}

pub(crate) fn run(context: &Context, command: ShowCommand) -> Result<(), ToolError> {
    match command {
        ShowCommand::Cluster => cluster(context),
        ShowCommand::Bucket(args) => bucket(context, &args),
        ShowCommand::Job(args) => super::job::show(context, &args),
    }
}

/// Number of nodes that are probed concurrently.
const LOOKS: usize = 16;

fn cluster(context: &Context) -> Result<(), ToolError> {
    let map = context.client.cluster_map()?;
    if context.output.json {
        return context.output.result(&map, |_| Ok(()));
    }
    // The map still lists a node that is away, because the node returns with its objects.
    let away = Mutex::new(BTreeSet::new());
    let ids = map.nodes().map(|(id, _)| Ok(id));
    parallel::run(LOOKS, ids, |id| {
        if !context.client.responds(id) {
            away.lock().unwrap_or_else(PoisonError::into_inner).insert(id.clone());
        }
        Ok(0)
    })?;
    let away = away.into_inner().unwrap_or_else(PoisonError::into_inner);
    context.output.result(&map, |out| {
        writeln!(out, "cluster {}, map version {}", map.uuid, map.version)?;
        // Scripts count the columns, so the host is the last one.
        let (mut table, hosts) =
            (table(["role", "node", "address", "state", "host"]), super::cluster::hosts(&map));
        for (nodes, role) in [(&map.pmap, "gateway"), (&map.tmap, "target")] {
            for (id, node) in nodes {
                let state = state(node, map.is_leader(id), away.contains(id));
                table.add_row([role, id, &node.public_net.direct_url, &state, &hosts[id]]);
            }
        }
        writeln!(out, "{table}")
    })?;
    if context.client.lacks_leader() {
        context.output.note(
            "this node has no contact with a leader: the map may be stale, and the cluster is read-only until \
             the gateways have a quorum",
        );
    }
    Ok(())
}

/// Describes a node's role and state. The text is empty for an ordinary node in service.
fn state(node: &SnodeJson, is_primary: bool, is_away: bool) -> String {
    let flags = NodeFlags(node.flags);
    let is_drained = flags.any(NodeFlags::MAINTENANCE_REBALANCED);
    let rests = flags.any(NodeFlags::MAINTENANCE) && !flags.any(NodeFlags::DECOMMISSION);
    // The map does not yet mark a node that has just died, and a gateway without a leader marks none. `is_away` covers
    // these nodes, because they fail the probe.
    let since = node.silent_since.as_deref();
    // Scripts match `away` and `primary`, so those words stay in front.
    let away = format!(
        "away{} (offline)",
        since.map(|time| format!(" since {}", seconds(time))).unwrap_or_default()
    );
    let words = [
        (is_primary, "primary (leader)"),
        (flags.any(NodeFlags::NON_ELECTABLE), "cache"),
        (flags.any(NodeFlags::DECOMMISSION), "leaving"),
        (rests && !is_drained, "in maintenance"),
        (rests && is_drained, "in maintenance: its objects have moved, it can be stopped"),
        (is_away || since.is_some(), &away),
    ];
    words.iter().filter(|(holds, _)| *holds).map(|(_, word)| *word).collect::<Vec<_>>().join(", ")
}

pub(super) fn bucket(context: &Context, args: &ShowBucketArgs) -> Result<(), ToolError> {
    let props = context.client.bucket_props(&args.bucket.0)?;
    let mut rows = Settings::of(&props).0;
    rows.retain(|(name, value)| name.starts_with(&args.section) && !is_left_over(name, value));
    if rows.is_empty() {
        return Err(ToolError::Usage(format!("no property's name begins with {:?}", args.section)));
    }
    let value = if args.section.is_empty() {
        props
    } else {
        json!(rows.iter().cloned().collect::<serde_json::Map<_, _>>())
    };
    context.output.result(&value, |out| {
        writeln!(out, "{}", args.bucket.0)?;
        let mut table = table(["property", "value"]);
        for (name, value) in &rows {
            table.add_row([name.clone(), readable(name, value)]);
        }
        writeln!(out, "{table}")
    })
}

/// Formats a value, and adds the meaning of a number in parentheses.
fn readable(name: &str, value: &Value) -> String {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let meaning = match (name, text.parse::<u64>()) {
        ("access", Ok(u64::MAX)) => "everything is allowed".to_owned(),
        ("access", Ok(bits)) if Access(bits) == Access::READ_ONLY => "reading only".to_owned(),
        ("created", Ok(ns)) if ns > 0 => match SystemTime::UNIX_EPOCH.checked_add(Duration::from_nanos(ns)) {
            Some(time) => httpdate::fmt_http_date(time),
            None => return text,
        },
        _ => return text,
    };
    format!("{text} ({meaning})")
}

/// Whether this is the empty field `Renamed`, which exists only because AIS's clients expect it.
fn is_left_over(name: &str, value: &Value) -> bool {
    name == "Renamed" && value == ""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_name_of_a_renamed_bucket_is_left_out() {
        assert!(is_left_over("Renamed", &json!("")));
        assert!(!is_left_over("Renamed", &json!("b")) && !is_left_over("extra", &json!("")));
    }

    #[test]
    fn states_are_told_in_words() {
        let check = |flags, primary, away, expected: &str| {
            assert_eq!(state(&SnodeJson { flags, ..SnodeJson::default() }, primary, away), expected);
        };
        check(0, false, false, "");
        check(0, true, false, "primary (leader)");
        check(0, true, true, "primary (leader), away (offline)");
        check(4, false, true, "in maintenance, away (offline)");
        check(20, false, false, "in maintenance: its objects have moved, it can be stopped");
        check(8 | 4, false, false, "leaving");
        let node = SnodeJson { silent_since: Some("2026-12-18T04:00:00Z".into()), ..SnodeJson::default() };
        assert_eq!(state(&node, false, true), "away since 2026-12-18 04:00:00 UTC (offline)");
    }

    #[test]
    fn numbers_keep_their_place_before_their_meaning() {
        let check = |name, value, expected: &str| assert_eq!(readable(name, &value), expected);
        check("access", json!("18446744073709551615"), "18446744073709551615 (everything is allowed)");
        check("access", json!("3"), "3");
        check("created", json!("1000000000"), "1000000000 (Thu, 01 Jan 1970 00:00:01 GMT)");
        check("mirror.copies", json!(2), "2");
    }
}
