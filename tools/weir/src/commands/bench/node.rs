//! The node that a benchmark runs on the user's directories, as a child process.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use weir_client::Client;
use weir_load::bench::{Bench, Dir};
use weir_node::NodeConfig;

use crate::error::ToolError;

/// Longest wait for the node to become ready. Its first start writes a journal on each disk.
const READY_MAX: Duration = Duration::from_secs(120);
/// Interval for polling whether the node is ready.
const LOOK: Duration = Duration::from_millis(20);
/// Lines at the end of the node's log that an error quotes.
const LOG_LINES: usize = 5;

/// A running node. Dropping this value kills it.
pub(super) struct Node {
    child: Child,
    log: PathBuf,
    pub(super) url: String,
    pub(super) client: Client,
}

impl Node {
    /// Starts a node with a mountpath in each directory, and waits until it is ready. The first directory has its state.
    pub(super) fn start(dirs: &[Dir], bench: &Bench) -> Result<Self, ToolError> {
        let home = &dirs.first().ok_or_else(|| ToolError::Usage("expected a directory".into()))?.own;
        let free = TcpListener::bind(("127.0.0.1", 0)).and_then(|socket| socket.local_addr());
        let config = NodeConfig {
            dir: home.join("node"),
            listen: free.map_err(|e| ToolError::Node(format!("a port for the node: {e}")))?,
            mountpaths: dirs.iter().map(|dir| dir.own.join("objects")).collect(),
            // The load generator shares the cores. A shard that polls would also look busy while it is idle.
            pin: false,
            spin_us: 0,
            ..NodeConfig::default()
        };
        for dir in config.mountpaths.iter().chain([&config.dir]) {
            fs::create_dir_all(dir).map_err(ToolError::file(dir))?;
        }
        let (file, log) = (home.join("weir.toml"), home.join("weir.log"));
        let text = toml::to_string(&config)
            .map_err(|e| ToolError::Node(format!("the node's configuration: {e}")))?;
        fs::write(&file, text).map_err(ToolError::file(&file))?;
        let url = format!("http://{}", config.listen);
        let client = Client::new(&url, None)?;
        let mut command = Command::new(std::env::current_exe().map_err(ToolError::file("weir"))?);
        command.args(["serve", "--until-stdin-ends", "--log", "warn", "--config"]).arg(&file);
        command.stdin(Stdio::piped()).stdout(Stdio::null());
        // In its own process group the node does not get Ctrl-C from the terminal.
        command.stderr(File::create(&log).map_err(ToolError::file(&log))?).process_group(0);
        let mut node =
            Self { child: command.spawn().map_err(ToolError::file("weir serve"))?, log, url, client };
        let begun = Instant::now();
        while let Err(error) = node.client.ready() {
            bench.check()?;
            node.alive()?;
            if begun.elapsed() > READY_MAX {
                return Err(node.failure(&format!("is not ready ({error})")));
            }
            std::thread::sleep(LOOK);
        }
        Ok(node)
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Fails if the node has ended.
    pub(super) fn alive(&mut self) -> Result<(), ToolError> {
        match self.child.try_wait() {
            Ok(Some(status)) => Err(self.failure(&format!("ended ({status})"))),
            Ok(None) | Err(_) => Ok(()),
        }
    }

    /// Stops the node cleanly. Afterwards all objects are in their files, and none is only in the journal.
    pub(super) fn stop(mut self) -> Result<(), ToolError> {
        // Waiting closes the node's standard input, which stops it.
        match self.child.wait().map_err(ToolError::file("weir serve"))? {
            status if status.success() => Ok(()),
            status => Err(self.failure(&format!("ended ({status})"))),
        }
    }

    /// An error that quotes the log, because the benchmark removes that file.
    fn failure(&self, what: &str) -> ToolError {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let last: Vec<&str> = log.lines().skip(log.lines().count().saturating_sub(LOG_LINES)).collect();
        let said = if last.is_empty() { "its log is empty".into() } else { last.join("; ") };
        ToolError::Node(format!("the benchmark's node {what}: {said}"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Both calls can fail only if the node has ended before.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
