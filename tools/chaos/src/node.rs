//! One node: a `weir serve` process with its own directories, on loopback or in a network namespace.

use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::error::ChaosError;

/// Mountpaths of a new target.
const MOUNTPATHS: usize = 2;
/// Log level of the nodes.
const LOG_LEVEL: &str = "info";

/// The role of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// Answers cluster requests and redirects object requests.
    Gateway,
    /// Stores objects.
    Target,
}

/// Settings that all nodes of a cluster share.
#[derive(Clone, Debug)]
pub struct Common {
    /// The binary.
    pub weir: PathBuf,
    /// The directory that contains the directories of all nodes.
    pub dir: PathBuf,
    /// Control addresses of the gateways.
    pub seeds: Vec<SocketAddr>,
    /// Shards of each node.
    pub shards: usize,
    /// A bug to inject into every node.
    pub injected: Option<String>,
    /// The key for tokens, if clients need them.
    pub token_key: Option<String>,
}

/// A node's addresses.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    /// Public listener, for clients.
    pub public: SocketAddr,
    /// Intra-control listener, for the control cores of other nodes.
    pub control: SocketAddr,
    /// Intra-data listener, for objects of other nodes.
    pub data: SocketAddr,
}

impl Ports {
    /// Three consecutive ports at an address, from `first` on.
    pub fn at(ip: IpAddr, first: u16) -> Self {
        let [public, control, data] = [0, 1, 2].map(|more| SocketAddr::new(ip, first + more));
        Self { public, control, data }
    }
}

/// A node. Its process may be running or not.
#[derive(Debug)]
pub struct Node {
    role: Role,
    number: usize,
    ports: Ports,
    dir: PathBuf,
    /// The network namespace of its process.
    namespace: Option<String>,
    /// Number of identities that this node has had in the cluster. See [`Self::renew`].
    life: u32,
    mountpaths: Vec<PathBuf>,
    next_mountpath: usize,
    child: Option<Child>,
}

impl Node {
    /// Creates a node without starting its process.
    pub fn new(
        common: &Common,
        number: usize,
        role: Role,
        ports: Ports,
        namespace: Option<String>,
    ) -> Result<Self, ChaosError> {
        let dir = common.dir.join(format!("n{number}"));
        let mut node = Self {
            role,
            number,
            ports,
            dir,
            namespace,
            life: 0,
            mountpaths: Vec::new(),
            next_mountpath: 0,
            child: None,
        };
        node.renew(common)?;
        Ok(node)
    }

    /// Gives the node a new identity and new, empty directories. Its process must not be running.
    pub fn renew(&mut self, common: &Common) -> Result<(), ChaosError> {
        self.life += 1;
        let state = self.dir.join("node");
        for dir in self.mountpaths.drain(..).chain([state.clone()]) {
            remove(&dir)?;
        }
        fs::create_dir_all(&state).map_err(ChaosError::io("create", &state))?;
        if let Some(key) = &common.token_key {
            let path = state.join("token.key");
            fs::write(&path, key).map_err(ChaosError::io("write", &path))?;
            let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
            fs::set_permissions(&path, private).map_err(ChaosError::io("protect", &path))?;
            let config = self.dir.join("weir.toml");
            fs::write(&config, "[auth]\ntokens = true\n").map_err(ChaosError::io("write", &config))?;
        }
        if self.role == Role::Target {
            for _ in 0..MOUNTPATHS {
                let fresh = self.fresh_mountpath()?;
                self.mountpaths.push(fresh);
            }
        }
        Ok(())
    }

    /// Creates a directory for a new mountpath. The path was never used before.
    pub fn fresh_mountpath(&mut self) -> Result<PathBuf, ChaosError> {
        self.next_mountpath += 1;
        let path = self.dir.join(format!("mp{}", self.next_mountpath));
        fs::create_dir_all(&path).map_err(ChaosError::io("create", &path))?;
        Ok(path)
    }

    /// Its ID in the cluster.
    pub fn id(&self) -> String {
        match self.role {
            Role::Gateway => format!("gateway{}", self.number),
            Role::Target => format!("target{}x{}", self.number, self.life),
        }
    }

    /// Its role.
    pub fn role(&self) -> Role {
        self.role
    }

    /// Its addresses.
    pub fn ports(&self) -> Ports {
        self.ports
    }

    /// The directory with all its files.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Its mountpaths, the oldest first.
    pub fn mountpaths(&self) -> &[PathBuf] {
        &self.mountpaths
    }

    /// Records that a mountpath was attached.
    pub fn attached(&mut self, path: PathBuf) {
        self.mountpaths.push(path);
    }

    /// Records that a mountpath was detached. Its directory stays.
    pub fn detached(&mut self, path: &Path) {
        self.mountpaths.retain(|mountpath| mountpath != path);
    }

    /// Whether its process was started and has not been killed.
    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// Starts its process, without waiting until it is ready.
    pub fn start(&mut self, common: &Common) -> Result<(), ChaosError> {
        if self.child.is_some() {
            return Ok(());
        }
        let path = self.dir.join("log");
        let log =
            File::options().create(true).append(true).open(&path).map_err(ChaosError::io("open", &path))?;
        let mut command = self.command(common);
        // The node stops when its input ends (`--until-stdin-ends`). So it cannot outlive this process.
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log);
        let failed = |e: std::io::Error| ChaosError::Program {
            command: common.weir.display().to_string(),
            got: e.to_string(),
        };
        self.child = Some(command.spawn().map_err(failed)?);
        Ok(())
    }

    fn command(&self, common: &Common) -> Command {
        let mut command = match &self.namespace {
            Some(namespace) => {
                // Use `nsenter`: `ip netns exec` would also give the node a mount namespace, which lacks disks that are
                // mounted later.
                let mut command = Command::new("nsenter");
                command.arg(format!("--net=/run/netns/{namespace}")).arg(&common.weir);
                command
            }
            None => Command::new(&common.weir),
        };
        command.args([
            "serve",
            "--shards",
            &common.shards.to_string(),
            "--until-stdin-ends",
            "--log",
            LOG_LEVEL,
        ]);
        // The only shard of every node would take the same CPU, and many shards would take much memory.
        command.args(if common.shards == 1 { &["--no-pin"][..] } else { &["--buffers", "32"] });
        command.arg("--dir").arg(self.dir.join("node"));
        let role = if self.role == Role::Gateway { "gateway" } else { "target" };
        command.args(["--role", role, &format!("--{role}-id"), &self.id()]);
        let Ports { public, control, data } = self.ports;
        for (flag, at) in [("--listen", public), ("--intra-control", control), ("--intra-data", data)] {
            command.args([flag, &at.to_string()]);
        }
        for seed in &common.seeds {
            command.args(["--seed", &seed.to_string()]);
        }
        command.arg("--join-secret").arg(common.dir.join("secret"));
        for path in &self.mountpaths {
            command.arg("--mountpath").arg(path);
        }
        if common.token_key.is_some() {
            command.arg("--config").arg(self.dir.join("weir.toml"));
        }
        if let Some(bug) = &common.injected {
            command.env("WEIR_INJECTED", bug);
        }
        command
    }

    /// Kills its process, without a chance to shut down.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // This fails if the process has already ended.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Pauses or resumes its process.
    pub fn stand_still(&mut self, still: bool) {
        if let Some(child) = &self.child
            && let Ok(id) = i32::try_from(child.id())
        {
            let signal = if still { Signal::SIGSTOP } else { Signal::SIGCONT };
            // This fails if the process has already ended.
            let _ = kill(Pid::from_raw(id), signal);
        }
    }

    /// Waits at most `within` for the process to end by itself. Returns whether it did.
    pub fn ends(&mut self, within: Duration) -> bool {
        let begun = Instant::now();
        while let Some(child) = &mut self.child {
            if matches!(child.try_wait(), Ok(Some(_)) | Err(_)) {
                self.child = None;
            } else if begun.elapsed() > within {
                return false;
            } else {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        true
    }

    /// Describes how its process ended, if it ended unexpectedly.
    pub fn died(&mut self) -> Option<String> {
        let status = self.child.as_mut()?.try_wait().ok().flatten()?;
        Some(format!(
            "n{} ended by itself: {status}; its log is {}",
            self.number,
            self.dir.join("log").display()
        ))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Removes a directory and its content. A missing directory is no error.
pub fn remove(dir: &Path) -> Result<(), ChaosError> {
    match fs::remove_dir_all(dir) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(ChaosError::io("remove", dir)(e)),
        _ => Ok(()),
    }
}
