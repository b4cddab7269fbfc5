//! `weir playground --gateways G --targets T`: a process for each node, on loopback.
//!
//! Node `i` listens for clients at `--port` + i; the gateways come first. The control ports of all nodes follow the
//! client ports, and the data ports follow the control ports. Everything is below `--dir`: `cluster/secret`, and for
//! each node `cluster/p1`, `cluster/t1`, … with its mountpaths. The nodes end when this process ends.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rand::Rng;
use rand::distr::Alphanumeric;
use weir_client::Client;
use weir_node::StopSignals;
use weir_types::limits::VOTERS_MAX;

use super::{PlaygroundArgs, READY_MAX, SHARED, make};
use crate::error::ToolError;
use crate::serve::NOT_TAKEN;

/// Most nodes of one playground.
const NODES_MAX: usize = 64;
/// Characters of the secret that its nodes share.
const SECRET_CHARS: usize = 48;
/// I/O buffers of each shard. The number is low because the nodes share a machine, and each must zero its buffers at
/// startup.
const BUFFERS: &str = "64";
/// Interval for polling whether a node is ready.
const LOOK: Duration = Duration::from_millis(10);

/// One node.
struct Node {
    name: String,
    is_gateway: bool,
    url: String,
    /// Its state and its mountpaths.
    dir: PathBuf,
    child: Child,
}

/// The running nodes. Dropping this value stops them and waits for them.
pub(super) struct Cluster {
    nodes: Vec<Node>,
    _lock: fs::File,
}

impl Cluster {
    /// Starts all nodes at once. `origins` has the URLs of their origins, and `keys` the access key ID and the secret
    /// for these.
    pub(super) fn start(
        args: &PlaygroundArgs,
        dir: &Path,
        origins: &[String],
        keys: Option<(&str, &str)>,
    ) -> Result<Self, ToolError> {
        let (gateways, targets) = (args.gateways.unwrap_or(1), args.targets.unwrap_or(1));
        let all = gateways + targets;
        if gateways == 0 || targets == 0 || all > NODES_MAX {
            return Err(ToolError::Usage(format!(
                "expected a gateway, a target, and at most {NODES_MAX} nodes"
            )));
        }
        let last = usize::from(args.port) + 3 * all - 1;
        if last > usize::from(u16::MAX) {
            return Err(ToolError::Usage(format!(
                "--port: {all} nodes need {} ports from there on",
                3 * all
            )));
        }
        let root = dir.join("cluster");
        make(&root)?;
        let mut cluster = Self { nodes: Vec::new(), _lock: take_over(&root)? };
        let secret = secret(root.join("secret"))?;
        for i in 0..all {
            let (role, name) = match i.checked_sub(gateways) {
                None => ("gateway", format!("p{}", i + 1)),
                Some(target) => ("target", format!("t{}", target + 1)),
            };
            let at = |part: usize, i: usize| format!("127.0.0.1:{}", usize::from(args.port) + part * all + i);
            let mut command = Command::new(std::env::current_exe().map_err(ToolError::file("weir"))?);
            command.args(["serve", "--until-stdin-ends", "--no-pin", "--role", role, "--log", &args.log]);
            command.args(["--listen", &at(0, i), "--intra-control", &at(1, i), "--intra-data", &at(2, i)]);
            command.args(["--shards", &args.shards.max(1).to_string(), "--buffers", BUFFERS]);
            command.arg("--join-secret").arg(&secret).arg("--dir").arg(root.join(&name).join("node"));
            command.args((0..gateways).flat_map(|seed| ["--seed".to_owned(), at(1, seed)]));
            if args.share {
                command.arg("--config").arg(share(&root, &root.join(&name).join("node"))?);
            }
            if role == "target" {
                for mountpath in (1..=args.mountpaths).map(|n| root.join(&name).join(format!("mp{n}"))) {
                    make(&mountpath)?;
                    command.arg("--mountpath").arg(mountpath);
                }
                for promote_dir in &args.promote_dirs {
                    command.arg("--promote-dir").arg(promote_dir);
                }
            }
            command.args(origins.iter().flat_map(|url| ["--origin", url]));
            if let Some((id, secret)) = keys {
                command.env("AWS_ACCESS_KEY_ID", id).env("AWS_SECRET_ACCESS_KEY", secret);
                command.env("AWS_REGION", "us-east-1");
            }
            // Ctrl-C signals the terminal's whole process group. A node would take it as a second request to stop, and
            // exit at once. So each node gets its own group.
            command.process_group(0);
            let child = command.stdin(Stdio::piped()).spawn().map_err(ToolError::file("weir serve"))?;
            let (dir, url) = (root.join(&name), format!("http://{}", at(0, i)));
            cluster.nodes.push(Node { name, is_gateway: role == "gateway", url, dir, child });
        }
        Ok(cluster)
    }

    /// Waits until every node is ready and knows all others, and the gateways vote; or until somebody asks for a stop.
    pub(super) fn ready(&mut self, stop: &StopSignals) -> Result<(), ToolError> {
        let begin = Instant::now();
        while !stop.came() {
            self.drop_removed()?;
            let Some(node) = self.unsettled()? else { break };
            if begin.elapsed() > READY_MAX {
                return Err(ToolError::Node(format!("{} at {} is not ready", node.name, node.url)));
            }
            std::thread::sleep(LOOK);
        }
        Ok(())
    }

    /// The first node that is not ready, or does not know the others yet.
    fn unsettled(&self) -> Result<Option<&Node>, ToolError> {
        let gateways = self.nodes.iter().filter(|node| node.is_gateway).count();
        let wanted = (gateways, self.nodes.len() - gateways);
        for node in &self.nodes {
            let client = Client::new(&node.url, None)?;
            let settled = || -> Result<bool, ToolError> {
                client.ready()?;
                Ok(known(&client)? == wanted && (!node.is_gateway || vote(&client, gateways)?))
            };
            if !settled().unwrap_or(false) {
                return Ok(Some(node));
            }
        }
        Ok(None)
    }

    /// Forgets nodes that exited because a command had removed them from the cluster. Fails if a node exited for
    /// another reason.
    fn drop_removed(&mut self) -> Result<(), ToolError> {
        let mut left = Vec::with_capacity(self.nodes.len());
        let mut failed = None;
        for mut node in self.nodes.drain(..) {
            match node.child.try_wait() {
                Ok(Some(status)) if status.code() == Some(i32::from(NOT_TAKEN)) => {
                    let (name, dir) = (&node.name, node.dir.display());
                    eprintln!(
                        "{name} was removed from this cluster: remove {dir} to have a new node in its place"
                    );
                }
                Ok(Some(status)) => failed = Some(format!("{} ended: {status}", node.name)),
                Ok(None) | Err(_) => left.push(node),
            }
        }
        self.nodes = left;
        let of_role = |gateway: bool| self.nodes.iter().any(|node| node.is_gateway == gateway);
        match failed {
            Some(what) => Err(ToolError::Node(what)),
            None if !of_role(true) || !of_role(false) => {
                Err(ToolError::Node("expected a gateway and a target: none of a kind is left".into()))
            }
            None => Ok(()),
        }
    }

    /// URLs of the gateways, then of the targets.
    pub(super) fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|n| n.url.clone()).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A node stops when its standard input closes. Close all inputs first, and then wait for each node.
        self.nodes.iter_mut().for_each(|node| drop(node.child.stdin.take()));
        for node in &mut self.nodes {
            match node.child.wait() {
                Ok(status) if status.success() => {}
                Ok(status) => tracing::warn!("{} ended: {status}", node.name),
                Err(error) => tracing::warn!("{}: {error}", node.name),
            }
        }
    }
}

/// Gateways and targets on a node's map.
fn known(client: &Client) -> Result<(usize, usize), ToolError> {
    let map = client.cluster_map()?;
    Ok((map.pmap.len(), map.tmap.len()))
}

/// Whether all gateways are voters, or all but one if their number is even. A gateway becomes a voter a moment after it
/// appears on the map.
fn vote(client: &Client, gateways: usize) -> Result<bool, ToolError> {
    let figures = client.metrics()?;
    let voters = format!("weir_raft_voters {}", ((gateways - 1) | 1).min(VOTERS_MAX));
    Ok(figures.lines().any(|line| line == voters))
}

/// Gives the node with the state directory `dir` the token key of all nodes. Returns the configuration of `--share`.
fn share(root: &Path, dir: &Path) -> Result<PathBuf, ToolError> {
    let (key, config) = (secret(root.join("token.key"))?, root.join("share.toml"));
    make(dir)?;
    fs::copy(key, dir.join("token.key")).map_err(ToolError::file(dir))?;
    // Nodes that have started may be reading the file.
    if !fs::read(&config).is_ok_and(|text| text == SHARED.as_bytes()) {
        fs::write(&config, SHARED).map_err(ToolError::file(&config))?;
    }
    Ok(config)
}

/// The file of a secret that the nodes share, made once.
fn secret(path: PathBuf) -> Result<PathBuf, ToolError> {
    if !path.exists() {
        let text: String = rand::rng().sample_iter(Alphanumeric).take(SECRET_CHARS).map(char::from).collect();
        let file = fs::File::options().write(true).create_new(true).mode(0o600).open(&path);
        file.and_then(|mut f| f.write_all(text.as_bytes())).map_err(ToolError::file(&path))?;
    }
    Ok(path)
}

/// Locks the directory of a cluster. The nodes of a playground that was killed take a moment to stop, so this waits
/// for them.
fn take_over(root: &Path) -> Result<fs::File, ToolError> {
    let lock = fs::File::open(root).map_err(ToolError::file(root))?;
    if lock.try_lock().is_err() {
        let text = format!(
            "directory {} is in use by another process: stop it, or choose another --dir",
            root.display()
        );
        return Err(ToolError::Node(text));
    }
    let begin = Instant::now();
    for entry in fs::read_dir(root).map_err(ToolError::file(root))?.flatten() {
        let Ok(of_node) = fs::File::open(entry.path().join("node/lock")) else { continue };
        // If a node stays, the start of its successor reports that.
        while of_node.try_lock().is_err() && begin.elapsed() < READY_MAX {
            std::thread::sleep(LOOK);
        }
    }
    Ok(lock)
}
