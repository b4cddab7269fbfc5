//! `weir mountpath`: lists, attaches, detaches, enables, disables and checks the mountpaths of targets.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::json;
use weir_ais::{Capacity, Mountpaths, Snap};
use weir_client::api::MountpathAction::{self, Attach, Check, Detach, Disable, Enable};

use super::Context;
use super::cluster::{hosts, target_id};
use crate::error::ToolError;
use crate::output::{printable, size};

/// Interval for polling a resilver.
const LOOK: Duration = Duration::from_millis(500);

#[derive(Subcommand, Debug)]
pub(crate) enum MountpathCommand {
    /// Show mountpaths with their state and space
    List(ListArgs),
    /// Add a directory as a mountpath. Objects move to it while the node stays online
    Attach(AttachArgs),
    /// Drain a mountpath to the other disks, then remove it. Fails if objects would be lost
    Detach(LeaveArgs),
    /// Put a disabled mountpath back into service
    Enable(ChangeArgs),
    /// Drain a mountpath to the other disks, then take it out of service
    Disable(LeaveArgs),
    /// Test a mountpath by reading and writing. If the test fails, the node disables it, and `list` shows that a moment
    /// later
    Check(CheckArgs),
}

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Only the mountpaths of this target, by its host or ID
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct ChangeArgs {
    /// Its directory, as the node knows it
    path: String,
    /// The target, by its host or ID. Optional if only one target has this mountpath
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Do not wait until the objects have moved
    #[arg(long)]
    no_wait: bool,
}

#[derive(Args, Debug)]
pub(crate) struct AttachArgs {
    #[command(flatten)]
    change: ChangeArgs,
    /// A label to show in lists
    #[arg(long)]
    label: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct CheckArgs {
    /// Its directory, as the node knows it
    path: String,
    /// The target, by its host or ID. Optional if only one target has this mountpath
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct LeaveArgs {
    #[command(flatten)]
    change: ChangeArgs,
    /// Do not drain it: with detach its objects are lost, and with disable they return 503 until it is enabled
    #[arg(long)]
    no_resilver: bool,
}

pub(crate) fn run(context: &Context, command: MountpathCommand) -> Result<(), ToolError> {
    match command {
        MountpathCommand::List(args) => list(context, args.node.as_deref()),
        MountpathCommand::Attach(args) => {
            change(context, &args.change, Attach { label: args.label.as_deref() })
        }
        MountpathCommand::Enable(args) => change(context, &args, Enable),
        MountpathCommand::Detach(args) => change(context, &args.change, Detach { drain: !args.no_resilver }),
        MountpathCommand::Disable(args) => {
            change(context, &args.change, Disable { drain: !args.no_resilver })
        }
        MountpathCommand::Check(CheckArgs { path, node }) => {
            change(context, &ChangeArgs { path, node, no_wait: true }, Check)
        }
    }
}

/// IDs of the targets on the map.
fn targets(context: &Context) -> Result<Vec<String>, ToolError> {
    Ok(context.client.cluster_map()?.tmap.keys().cloned().collect())
}

/// The target that the user names, or else the only one, or the only one with the mountpath `path`.
fn target(context: &Context, node: Option<&str>, path: &str) -> Result<String, ToolError> {
    if let Some(node) = target_id(&context.client, node)? {
        return Ok(node);
    }
    let all = targets(context)?;
    // A target that does not answer may have the path too.
    let has_path = |target: &str| {
        let Mountpaths { available, waiting_dd, disabled, .. } = context.client.mountpaths(target).ok()?;
        Some([available, waiting_dd, disabled].iter().flatten().any(|known| known == path))
    };
    let possible: Vec<_> =
        all.iter().map(|id| (id, has_path(id))).filter(|(_, has)| *has != Some(false)).collect();
    match (all.as_slice(), possible.as_slice()) {
        ([only], _) | (_, &[(only, Some(true))]) => Ok(only.clone()),
        _ => Err(ToolError::Usage(format!("which target? --node, one of: {}", all.join(", ")))),
    }
}

fn list(context: &Context, node: Option<&str>) -> Result<(), ToolError> {
    let map = context.client.cluster_map()?;
    let (hosts, is_offline) =
        (hosts(&map), |id: &String| map.tmap.get(id).is_some_and(|one| one.silent_since.is_some()));
    let (offline, nodes) = match target_id(&context.client, node)? {
        Some(node) => (Vec::new(), vec![node]),
        None => map.tmap.keys().cloned().partition(is_offline),
    };
    let mut all = BTreeMap::new();
    for node in nodes {
        let states = context.client.mountpaths(&node)?;
        let space = context.client.capacity(&node)?;
        all.insert(node, rows(&states, &space));
    }
    context.output.result(&all, |out| {
        let headings = ["target", "mountpath", "label", "state", "used %", "free", "disks", "host"];
        let mut table = crate::output::table(headings);
        for (node, paths) in &all {
            for (path, row) in paths {
                table.add_row(cells(node, path, row).into_iter().chain(hosts.get(node).cloned()));
            }
        }
        writeln!(out, "{table}")
    })?;
    match Vec::from_iter(offline.iter().map(|id| hosts.get(id).unwrap_or(id).as_str())).join(", ") {
        hosts if hosts.is_empty() => Ok(()),
        hosts => Err(ToolError::Node(format!("the disks of offline hosts are missing: {hosts}"))),
    }
}

/// A mountpath in the JSON output. One that is out of service has no space. Byte counts are strings, as in AIS.
#[derive(Serialize)]
struct Row {
    avail: Option<String>,
    disks: Option<Vec<String>>,
    label: Option<String>,
    pct_used: Option<i32>,
    state: &'static str,
    used: Option<String>,
    why: Option<String>,
}

/// The mountpaths of a target with their state and space, by path.
fn rows(states: &Mountpaths, capacity: &Capacity) -> BTreeMap<String, Row> {
    let (Mountpaths { available, waiting_dd, disabled, why }, mut rows) = (states, BTreeMap::new());
    for (paths, state) in [(available, "in service"), (waiting_dd, "leaving"), (disabled, "out of service")] {
        for path in paths {
            let space = capacity.mountpaths.get(path);
            let row = Row {
                avail: space.map(|space| space.avail.to_string()),
                disks: space.map(|space| space.disks.clone()),
                label: space.map(|space| space.mountpath_label.clone()),
                pct_used: space.map(|space| space.pct_used),
                state,
                used: space.map(|space| space.used.to_string()),
                why: why.get(path).cloned(),
            };
            rows.insert(path.clone(), row);
        }
    }
    rows
}

/// A mountpath's line of the table.
fn cells(node: &str, path: &str, row: &Row) -> [String; 7] {
    [
        node.to_owned(),
        printable(path),
        row.label.as_deref().map(printable).unwrap_or_default(),
        match row.why.as_deref() {
            None | Some("") => row.state.into(),
            Some(why) => format!("{}: {}", row.state, printable(why)),
        },
        row.pct_used.map(|percent| percent.to_string()).unwrap_or_default(),
        row.avail.as_ref().and_then(|bytes| bytes.parse().ok()).map(size).unwrap_or_default(),
        row.disks.as_deref().unwrap_or_default().join(" "),
    ]
}

/// Prints the outcome of a command.
fn tell(context: &Context, path: &str, outcome: &str) -> Result<(), ToolError> {
    context
        .output
        .result(&json!({ "mountpath": path, "outcome": outcome }), |out| writeln!(out, "{path} {outcome}"))
}

fn change(context: &Context, args: &ChangeArgs, action: MountpathAction<'_>) -> Result<(), ToolError> {
    let (client, path) = (&context.client, &args.path);
    let target = target(context, args.node.as_deref(), path)?;
    if action == Enable && client.mountpaths(&target)?.available.contains(path) {
        return tell(context, path, "is in service already");
    }
    if args.no_wait || matches!(action, Detach { drain: false } | Disable { drain: false }) {
        client.act_on_mountpath(&target, path, action)?;
    } else {
        let earlier = client.last_resilver(&target)?.filter(Snap::has_ended).map(|snap| snap.id);
        client.act_on_mountpath(&target, path, action)?;
        wait(context, &target, path, matches!(action, Attach { .. } | Enable), earlier.as_deref())?;
    }
    tell(context, path, outcome(action, args.no_wait))
}

/// The state of a mountpath after the command, in words that follow its path.
fn outcome(action: MountpathAction<'_>, no_wait: bool) -> &'static str {
    match action {
        Check => "is being checked: `weir mountpath list` shows the outcome",
        Detach { drain: false } => "is detached. Objects that were only there are lost to the cluster",
        Disable { drain: false } => {
            "is out of service. Its objects answer 503 until `weir mountpath enable`. Its cached copies of remote \
             objects are dropped, because they may be outdated by then"
        }
        Detach { .. } | Disable { .. } if no_wait => {
            "is being emptied: `weir mountpath list` shows when it has left"
        }
        Detach { drain: true } => "is detached and not in use any more: it can be unmounted",
        Disable { drain: true } => "is empty and out of service",
        Attach { .. } | Enable if no_wait => {
            "is in service, and objects move to it: `weir show job resilver`"
        }
        Attach { .. } | Enable => "is in service",
    }
}

/// Waits until a mountpath is in service, or out of it, and the target's resilver has ended. Prints the progress
/// meanwhile. `earlier` is the ID of a resilver that ended before this change.
fn wait(
    context: &Context,
    target: &str,
    path: &str,
    stays: bool,
    earlier: Option<&str>,
) -> Result<(), ToolError> {
    let mut told = None;
    loop {
        // A resilver begins a moment after the change that needs it.
        sleep(LOOK);
        let states = context.client.mountpaths(target)?;
        let lists = |paths: &[String]| paths.iter().any(|known| known == path);
        if let Some(snap) =
            context.client.last_resilver(target)?.filter(|snap| Some(snap.id.as_str()) != earlier)
        {
            let moved = (snap.stats.loc_objs, snap.stats.loc_bytes);
            if context.progress && told.replace(moved) != Some(moved) {
                eprintln!("moved {} objects, {} bytes", moved.0, moved.1);
            }
            if !snap.has_ended() {
                continue;
            }
            if !snap.err.is_empty() {
                return Err(ToolError::Refused { status: 500, message: printable(&snap.err) });
            }
        }
        if lists(&states.available) == stays && !lists(&states.waiting_dd) {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_out_of_service_says_why() {
        let states = json!({ "available": ["/d/0"], "waiting_dd": [], "disabled": ["/d/1"],
            "why": { "/d/1": "no identity\u{1b}" } });
        let space = weir_ais::CapacityMountpath {
            avail: 540 << 20,
            pct_used: 7,
            disks: vec!["sda".into()],
            ..Default::default()
        };
        let rows =
            rows(&serde_json::from_value(states).unwrap(), &Capacity::new([("/d/0".into(), space)].into()));
        let cells = |path: &str| cells("t", path, &rows[path]).join("|");
        assert_eq!(cells("/d/0"), "t|/d/0||in service|7|540.0 MiB|sda");
        assert_eq!(cells("/d/1"), "t|/d/1||out of service: no identity\\u{1b}|||");
    }
}
