//! `weir cluster`: adds, removes and stops nodes, controls their maintenance, chooses the leader, and saves
//! and restores the state.

mod members;
mod recovery;
mod rest;

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use clap_complete::engine::ArgValueCompleter;
use serde::Serialize;
use serde_json::json;
use weir_ais::{NetJson, NodeActionKind, SmapJson};
use weir_node::parse_address;

pub(crate) use members::{Member, Wanted, hosts, lost_with, node_id, target_id};
pub(crate) use rest::{unrest, until};

use super::Context;
use super::flush::warn_of_pending;
use crate::complete;
use crate::error::ToolError;

#[derive(Subcommand, Debug)]
pub(crate) enum ClusterCommand {
    /// Print the configuration with which a new node joins this cluster
    Add(AddArgs),
    /// Make a gateway the leader
    SetPrimary(NodeArgs),
    /// Put a node into maintenance. It owns no objects until the maintenance ends
    Maintenance(MaintenanceArgs),
    /// Decommission a node. A target's objects are first rebalanced to the others
    Remove(RemoveArgs),
    /// Wait until a rolling restart can continue: all nodes are online, no rebalance runs, and all replicas are in sync
    Wait {
        /// Fail after this many seconds
        #[arg(long, value_name = "SECONDS")]
        timeout: Option<u64>,
    },
    /// End an upgrade: enable the new release's format and features. A rollback is impossible afterwards
    Finalize(ConfirmArgs),
    /// Stop a node's process. The node remains a member of the cluster
    Stop(NodeArgs),
    /// Stop all nodes. Their data and cluster membership are kept
    Shutdown(ConfirmArgs),
    /// Back up the cluster state to a file: nodes, buckets, users and settings, but no objects
    Backup(recovery::BackupArgs),
    /// Disaster recovery, on a stopped node: save its cluster state and the list of buckets on its disks to a file
    Salvage(Box<recovery::SalvageArgs>),
    /// Disaster recovery, on a stopped gateway: rebuild the cluster from salvage files and a backup. The newest state wins
    Restore(Box<recovery::RestoreArgs>),
}

#[derive(Args, Debug)]
pub(crate) struct ConfirmArgs {
    /// Do not ask for confirmation
    #[arg(long, short)]
    force: bool,
}

#[derive(Args, Debug)]
pub(crate) struct AddArgs {
    /// Role of the node
    #[arg(long, value_enum, default_value_t = NewRole::Target)]
    role: NewRole,
    /// Its address for clients
    #[arg(long, value_name = "IP:PORT", value_parser = parse_address)]
    listen: SocketAddr,
    /// Its address for control requests from other nodes. The default is the client port plus 1
    #[arg(long, value_name = "IP:PORT", value_parser = parse_address)]
    intra_control: Option<SocketAddr>,
    /// Its address for object transfers between nodes. The default is the client port plus 2
    #[arg(long, value_name = "IP:PORT", value_parser = parse_address)]
    intra_data: Option<SocketAddr>,
    /// Its state directory
    #[arg(long, default_value = "/var/lib/weir")]
    dir: PathBuf,
    /// One of its disks; may be repeated
    #[arg(long)]
    mountpath: Vec<PathBuf>,
    /// File with the secret that all nodes of the cluster share
    #[arg(long, default_value = "/etc/weir.secret")]
    join_secret: PathBuf,
}

#[derive(ValueEnum, Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
enum NewRole {
    Gateway,
    Target,
    Both,
    Cache,
}

/// Printed after the configuration of a new target if the cluster has remote buckets.
const ORIGINS: &str = "
# This cluster has remote buckets, and each target reads them by itself. Copy [[origins]] from the weir.toml of another node:
# without it, the objects that this target gets to own cannot be read.
# [[origins]]
# provider = \"s3\"
# endpoint = \"https://s3.eu-central-1.amazonaws.com\"
";

/// The settings that a node needs to join; the others have defaults.
#[derive(Serialize, Debug)]
struct NewNode {
    role: NewRole,
    dir: PathBuf,
    listen: SocketAddr,
    intra_control: SocketAddr,
    intra_data: SocketAddr,
    seeds: Vec<String>,
    join_cluster: String,
    join_secret: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    intra_tls: Option<&'static str>,
    mountpaths: Vec<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct NodeArgs {
    /// The node's host or ID, as shown by `weir show cluster`
    #[arg(add = ArgValueCompleter::new(complete::nodes))]
    node: String,
}

#[derive(Args, Debug)]
pub(crate) struct MaintenanceArgs {
    /// The node's host or ID, as shown by `weir show cluster`
    #[arg(add = ArgValueCompleter::new(complete::nodes))]
    node: String,
    /// End the maintenance
    #[arg(long)]
    stop: bool,
    /// Do not move the target's objects. They are available only while it runs
    #[arg(long, conflicts_with = "stop")]
    no_rebalance: bool,
}

#[derive(Args, Debug)]
pub(crate) struct RemoveArgs {
    /// The node's host or ID, as shown by `weir show cluster`. With --lost, a host stands for all nodes that were lost
    /// with it
    #[arg(add = ArgValueCompleter::new(complete::nodes))]
    node: String,
    /// Remove a node that cannot be reached. Objects that exist only there are lost
    #[arg(long)]
    lost: bool,
}

/// How often and how long `set-primary` looks for the new leader in the map.
const LEADER_LOOK: std::time::Duration = std::time::Duration::from_millis(50);
const LEADER_LOOKS_MAX: usize = 100;

pub(crate) fn run(context: &Context, command: ClusterCommand) -> Result<(), ToolError> {
    match command {
        ClusterCommand::Add(args) => add(context, args),
        ClusterCommand::SetPrimary(args) => {
            let node = node_id(&context.client, &args.node, Wanted::Gateway)?;
            context.client.set_leader(&node)?;
            // The next command may be refused until the map shows the new leader.
            for _ in 0..LEADER_LOOKS_MAX {
                if context.client.cluster_map().is_ok_and(|map| map.is_leader(&node)) {
                    break;
                }
                std::thread::sleep(LEADER_LOOK);
            }
            tell(context, &node, "leads the cluster", None)
        }
        ClusterCommand::Maintenance(MaintenanceArgs { node, stop, no_rebalance }) => {
            let node = node_id(&context.client, &node, Wanted::Process)?;
            let (kind, outcome) = match stop {
                true => (NodeActionKind::StopMaintenance, "is back from maintenance"),
                false => (NodeActionKind::StartMaintenance, "is in maintenance"),
            };
            tell(context, &node, outcome, context.client.act_on_node(&node, kind, no_rebalance)?)
        }
        ClusterCommand::Remove(RemoveArgs { node, lost: false }) => decommission(context, &node),
        ClusterCommand::Remove(RemoveArgs { node, lost: true }) => remove_lost(context, &node),
        ClusterCommand::Wait { timeout } => rest::wait(context, timeout),
        ClusterCommand::Finalize(args) => finalize(context, args.force),
        ClusterCommand::Stop(args) => {
            warn_of_pending(context);
            let node = node_id(&context.client, &args.node, Wanted::Process)?;
            context.client.act_on_node(&node, NodeActionKind::Shutdown, false)?;
            tell(context, &node, "stops, and stays on the map", None)
        }
        ClusterCommand::Shutdown(args) => shutdown(context, args.force),
        ClusterCommand::Backup(args) => recovery::backup(context, &args),
        ClusterCommand::Salvage(args) => recovery::salvage(context, *args),
        ClusterCommand::Restore(args) => recovery::restore(context, *args),
    }
}

fn finalize(context: &Context, force: bool) -> Result<(), ToolError> {
    if !force
        && context.output.ask("Earlier releases cannot run in a finalized cluster. Finalize it?")?
            == Some(false)
    {
        return Err(ToolError::Usage("the cluster was not finalized".into()));
    }
    let result = context.client.finalize()?;
    let state = if result.changed { "is" } else { "was already" };
    context
        .output
        .result(&result, |out| writeln!(out, "the cluster {state} finalized at format {}", result.format.0))
}

/// Takes a node off the map, or else the nodes that were lost with the host of this name.
fn remove_lost(context: &Context, name: &str) -> Result<(), ToolError> {
    let all = Member::all(&context.client)?;
    let ids = match all.iter().any(|member| member.id != name && member.is_on(name)) {
        true => Vec::from_iter(lost_with(&all, name)?.into_iter().map(|member| member.id)),
        false => vec![name.to_owned()],
    };
    all.iter()
        .filter(|member| ids.contains(&member.id))
        .try_for_each(|lost| lost.expect_stopped(&context.client))?;
    confirm_loss(context.output)?;
    for id in &ids {
        let job = context.client.act_on_node(id, NodeActionKind::RemoveUnsafe, false)?;
        tell(context, id, "is off the map", job)?;
    }
    warn_of_pending(context);
    Ok(())
}

/// Lets a person at a terminal think again before lost nodes are given up.
pub(crate) fn confirm_loss(output: crate::output::Output) -> Result<(), ToolError> {
    output.note("warning: make sure that the lost host is stopped, and not only cut off");
    let question = "If this node is a target, each ais:// bucket without ec.enabled loses the objects that it has. Remove it?";
    match output.ask(question)? {
        Some(false) => Err(ToolError::Usage("nothing was removed".into())),
        _ => Ok(()),
    }
}

fn add(context: &Context, args: AddArgs) -> Result<(), ToolError> {
    if (args.role == NewRole::Gateway) != args.mountpath.is_empty() {
        let text = "expected --mountpath for a target, both or a cache node, and none for a gateway";
        return Err(ToolError::Usage(text.into()));
    }
    let after = |ports: u16| {
        let port = args.listen.port().checked_add(ports);
        port.map(|port| SocketAddr::new(args.listen.ip(), port)).ok_or_else(|| {
            ToolError::Usage(format!("expected a port with {ports} more after it: {}", args.listen))
        })
    };
    let map = context.client.cluster_map()?;
    let node = NewNode {
        role: args.role,
        intra_control: args.intra_control.map_or_else(|| after(1), Ok)?,
        intra_data: args.intra_data.map_or_else(|| after(2), Ok)?,
        dir: args.dir,
        listen: args.listen,
        seeds: seeds(&map)?,
        join_cluster: map.uuid.clone(),
        join_secret: args.join_secret,
        intra_tls: intra_tls(&map),
        mountpaths: args.mountpath,
    };
    let mut text = toml::to_string(&node).map_err(|error| ToolError::Usage(error.to_string()))?;
    if matches!(node.role, NewRole::Target | NewRole::Both) && !context.client.remote_providers()?.is_empty()
    {
        text.push_str(ORIGINS);
    }
    context.output.result(&json!(node), |out| {
        writeln!(out, "# For `weir serve --config` on the new node, with the cluster's secret in join_secret. If the other")?;
        writeln!(out, "# nodes have [auth], copy that section and token.key. The node then joins by itself when it starts.")?;
        write!(out, "{text}")
    })
}

/// The strictest `intra_tls` with which a new node can talk to all nodes of a map. `None` if no node encrypts.
fn intra_tls(map: &SmapJson) -> Option<&'static str> {
    let with_keys = map.nodes_with_keys.len();
    (with_keys > 0).then(|| if with_keys >= map.nodes().count() { "required" } else { "on" })
}

/// The addresses at which other nodes reach the gateways of a map.
pub(crate) fn seeds(map: &SmapJson) -> Result<Vec<String>, ToolError> {
    let authority = |net: &NetJson| net.direct_url.rsplit("://").next().unwrap_or_default().to_owned();
    let seeds = map.pmap.values().filter_map(|node| {
        let control = authority(&node.intra_control_net);
        (control != authority(&node.public_net)).then_some(control)
    });
    let seeds: Vec<String> = seeds.collect();
    match seeds.is_empty() {
        true => Err(ToolError::Usage(
            "this cluster is one process by itself: give it intra_control, intra_data and join_secret first"
                .into(),
        )),
        false => Ok(seeds),
    }
}

fn shutdown(context: &Context, force: bool) -> Result<(), ToolError> {
    warn_of_pending(context);
    let question = "Stop all nodes of the cluster? Nobody can read or write until they are started again.";
    if !force && context.output.ask(question)? == Some(false) {
        return Err(ToolError::Usage("nothing was stopped".into()));
    }
    context.client.shut_down()?;
    context.output.result(&json!({ "outcome": "stops" }), |out| {
        writeln!(out, "all nodes stop; start their processes again, in any order, and the cluster is back")
    })
}

fn decommission(context: &Context, name: &str) -> Result<(), ToolError> {
    let map = context.client.cluster_map()?;
    let all = Member::of_map(&map);
    let found = members::on_host(&all, name, Wanted::Process)?;
    let node = found.map_or(name, |member| &member.id);
    // The removal of either role stops the process, so the gateway must outlast the target's drain.
    let has_gateway = found
        .is_some_and(|one| one.is_target && all.iter().any(|other| !other.is_target && other.is_on(name)));
    let job = match has_gateway {
        true => context.client.decommission_without_stop(node)?,
        false => context.client.act_on_node(node, NodeActionKind::Decommission, false)?,
    };
    tell(context, node, "leaves the cluster", job)?;
    if has_gateway {
        context.output.note(&format!(
            "{name} also has a gateway. When the target has left, repeat this command to remove the gateway and stop the process"
        ));
    }
    if let Some(since) = map.pmap.get(node).or(map.tmap.get(node)).and_then(|node| node.silent_since.as_ref())
    {
        eprintln!(
            "{node} has been offline since {since}, and its objects move when it is back. If it is lost: \
             weir cluster remove --lost {node}"
        );
    }
    Ok(())
}

/// Prints the outcome of a command, and the job that it began, if any.
fn tell(context: &Context, node: &str, outcome: &str, job: Option<String>) -> Result<(), ToolError> {
    let value = json!({ "node": node, "outcome": outcome, "job": job });
    context.output.result(&value, |out| {
        writeln!(out, "{node} {outcome}")?;
        if let Some(job) = &job {
            writeln!(out, "objects move by rebalance {job}: `weir wait {job}` waits for its end")?;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use weir_ais::SnodeJson;

    use super::*;

    /// A map of the gateways `g1`, `g2` and so on, by their public and control URLs.
    fn gateways(urls: &[(&str, &str)]) -> SmapJson {
        let net = |url: &str| NetJson { direct_url: url.into(), ..NetJson::default() };
        let nodes = urls.iter().map(|(public, control)| SnodeJson {
            public_net: net(public),
            intra_control_net: net(control),
            ..SnodeJson::default()
        });
        SmapJson { pmap: (1..).map(|n| format!("g{n}")).zip(nodes).collect(), ..SmapJson::default() }
    }

    #[test]
    fn a_node_reads_what_it_is_to_be_told() {
        let address = |port| SocketAddr::from(([192, 0, 2, 7], port));
        let node = NewNode {
            role: NewRole::Target,
            dir: "/var/lib/weir".into(),
            listen: address(8080),
            intra_control: address(8081),
            intra_data: address(8082),
            seeds: vec!["h1:8081".into()],
            join_cluster: "Yx3l2Jk9p".into(),
            join_secret: "/etc/weir.secret".into(),
            mountpaths: vec!["/disks/0".into(), "/disks/a \"b\"".into()],
            intra_tls: None,
        };
        let read: weir_node::NodeConfig = toml::from_str(&toml::to_string(&node).unwrap()).unwrap();
        assert_eq!(
            (read.listen, read.intra_control, read.intra_data),
            (node.listen, Some(node.intra_control), Some(node.intra_data))
        );
        assert_eq!(
            (read.seeds, read.mountpaths, read.join_secret),
            (node.seeds, node.mountpaths, node.join_secret)
        );
        assert_eq!(serde_json::to_value(read.role).unwrap(), "target");
    }

    #[test]
    fn a_new_node_asks_all_gateways() {
        let map = gateways(&[("http://h1:8080", "http://h1:8081"), ("https://h2:8080", "https://h2:8081")]);
        assert_eq!(seeds(&map).unwrap(), ["h1:8081", "h2:8081"]);
        let alone = gateways(&[("http://h1:8080", "http://h1:8080")]);
        assert!(matches!(seeds(&alone), Err(ToolError::Usage(_))));
    }
}
