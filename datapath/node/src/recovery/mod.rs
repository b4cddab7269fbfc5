//! Salvages and restores a stopped node, and keeps the files of that and of backups.
//!
//! The reasons: docs/decisions/0068-restore.md.

mod survey;

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use weir_agreement::{AllowedGaps, DiskFacts, RecoveryError, Restored, SAVED_BYTES_MAX, Saved};
use weir_cluster::{ClusterUuid, NodeId};
use weir_control::ControlConfig;
use weir_disks::{Admission, Walkers};
use weir_ring::sys;
use weir_store::{BootId, Identity};

use crate::disk_thread::{DiskManager, DiskManagerConfig};
use crate::lock::ProcessLocks;
use crate::node::control_config;
use crate::registry::{self, Registry};
use crate::starting_shard::shard_error;
use crate::{NodeConfig, NodeError, preflight};

impl From<RecoveryError> for NodeError {
    fn from(error: RecoveryError) -> Self {
        Self::Recovery(error.to_string())
    }
}

/// Checks the bytes of a backup, and writes them to `path`. Returns their content in a few words.
pub fn keep_backup(bytes: &[u8], path: &Path) -> Result<String, NodeError> {
    write(&Saved::decode(bytes).map_err(|e| NodeError::Recovery(format!("the node's response {e}")))?, path)
}

/// Writes the state of a stopped node and the buckets on its disks to `path`. Returns the content in a few words.
pub fn salvage(config: &NodeConfig, path: &Path) -> Result<String, NodeError> {
    let (_locks, control) = stopped(config)?;
    write(&salvaged(config, &control)?, path)
}

/// Gives a stopped gateway the newest state of `files` and its own, completed by the content of the disks.
pub fn restore(config: &NodeConfig, files: &[PathBuf], allowed: &AllowedGaps) -> Result<Restored, NodeError> {
    let named = |path: &PathBuf| Ok((path.display().to_string(), read(path)?));
    let files = files.iter().map(named).collect::<Result<_, NodeError>>()?;
    let (_locks, control) = stopped(config)?;
    Ok(control.restore(salvaged(config, &control)?, files, allowed)?)
}

/// Takes the locks of a node, so that it cannot run meanwhile.
fn stopped(config: &NodeConfig) -> Result<(ProcessLocks, ControlConfig), NodeError> {
    preflight::before_start(config)?;
    let user = |path: &Path| fs::metadata(path).ok().map(|meta| meta.uid());
    let marks = config.mountpaths.iter().map(|path| path.join(Identity::PATH));
    if user(Path::new("/proc/self")) == Some(0)
        && let Some(path) =
            marks.chain([config.dir.clone()]).find(|path| user(path).is_some_and(|uid| uid != 0))
    {
        return Err(NodeError::Recovery(format!(
            "{} belongs to another user, who could not open the files that root makes: run the command as that user",
            path.display()
        )));
    }
    let locks = ProcessLocks::take(&config.dir, config.listeners().map(|(_, address)| address));
    let locks = locks.map_err(|error| match error {
        NodeError::Locked { what, .. } => {
            NodeError::Recovery(format!("{what} is in use: stop the node first"))
        }
        other => other,
    })?;
    Ok((locks, control_config(config)?))
}

fn salvaged(config: &NodeConfig, control: &ControlConfig) -> Result<Saved, NodeError> {
    let mut saved = weir_agreement::salvage(&control.member, disk_facts(config)?.as_ref())?;
    if let Some((cluster, target)) = saved.target() {
        let disks = write_back(config, cluster, target)?;
        saved.buckets = survey::buckets(&disks, &saved.known_buckets()?)?;
    }
    Ok(saved)
}

/// The owner that the disks name; `None` if no disk has an identity.
fn disk_facts(config: &NodeConfig) -> Result<Option<DiskFacts>, NodeError> {
    let registry = Registry::read(&config.dir)?;
    let refused = |path: &Path, why: String| NodeError::Mountpath { path: path.display().to_string(), why };
    let (mut marks, mut unmarked) = (Vec::new(), None);
    for path in &config.mountpaths {
        match fs::read_to_string(path.join(Identity::PATH)) {
            Ok(text) => marks.push(Identity::parse(&text).map_err(|e| refused(path, e.to_string()))?),
            // A start takes a known disk out of service if it cannot be read.
            Err(_) if registry.knows(path) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => unmarked = Some(path),
            Err(error) => return Err(refused(path, error.to_string())),
        }
    }
    let Some(first) = marks.first() else { return Ok(None) };
    if let Some(path) = unmarked {
        let why = "has no identity file: mount the disk, or take it out of `mountpaths` if it is lost";
        return Err(refused(path, why.into()));
    }
    let invalid = |e: weir_cluster::ClusterError| NodeError::Recovery(format!("identity of the disks: {e}"));
    Ok(Some(DiskFacts {
        cluster: ClusterUuid::new(&first.cluster).map_err(invalid)?,
        target: NodeId::new(&first.node).map_err(invalid)?,
        are_newer: registry.is_older_than(&config.mountpaths),
    }))
}

/// Opens and closes the disks as a start and a stop do, and returns those in service. The objects in the journals are
/// plain files afterwards, and a lost registry exists again.
fn write_back(
    config: &NodeConfig,
    cluster: &ClusterUuid,
    target: &NodeId,
) -> Result<Vec<PathBuf>, NodeError> {
    let boot = sys::boot_id().map_err(|error| NodeError::Io { what: "boot ID".into(), error })?;
    let manager = DiskManagerConfig {
        reserved_percent: config.reserved_percent,
        keeps_uploads: true,
        extent_index_bytes: 0,
        allowance: None,
        dir: config.dir.clone(),
        cluster: cluster.to_string(),
        node: target.to_string(),
        of_several: false,
        boot: BootId(boot),
        closed: Admission::until_heeded(),
    };
    let manager = DiskManager::open(manager, &config.mountpaths)?;
    let paths = manager.disks().now().disks.iter().map(|disk| PathBuf::clone(&disk.path)).collect();
    let walker = Walkers::start(manager.disks()).map_err(shard_error)?;
    let ended = manager.run(walker.port.clone(), None)?.join().and(walker.join());
    ended.map(|()| paths).map_err(|_| NodeError::Recovery("a thread of the disks has panicked".into()))
}

fn read(path: &Path) -> Result<Saved, NodeError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(SAVED_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| NodeError::Io { what: path.display().to_string(), error })?;
    Saved::decode(&bytes).map_err(|e| NodeError::Recovery(format!("{}: {e}", path.display())))
}

/// Writes a file atomically and durably. Only its owner can read it, because it has the users' encrypted keys.
fn write(saved: &Saved, path: &Path) -> Result<String, NodeError> {
    let refused =
        |why: String| Err(NodeError::Recovery(format!("{} {why}: name another file", path.display())));
    if fs::symlink_metadata(path).is_ok_and(|meta| !meta.is_file()) {
        return refused("is not a regular file".into());
    }
    if let Some(other) = read(path).ok().filter(|other| !saved.may_replace(other)) {
        return refused(format!("has {}, and may be the last copy of it", other.describe()));
    }
    let bytes = saved.encode()?;
    let written =
        std::path::absolute(path).and_then(|path| registry::replace_with_mode(&path, &bytes, 0o600));
    written.map_err(|error| NodeError::Io { what: path.display().to_string(), error })?;
    Ok(saved.describe())
}
