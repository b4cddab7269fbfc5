//! The settings that a joining host takes from another host, with the files that they name.
//!
//! Every key is inherited unless this file lists it. So a new security setting cannot be lost by a join.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use toml::{Table, Value};

use super::files::CONFIG;
use crate::error::ToolError;

/// Keys that identify a node. `weir init` sets them for each host, or the node does.
const IDENTITY: [&str; 12] = [
    "dir",
    "mountpaths",
    "listen",
    "intra_control",
    "intra_data",
    "intra_tls",
    "advertise",
    "seeds",
    "join_cluster",
    "join_secret",
    "gateway_id",
    "target_id",
];
/// Keys about one host's place, hardware and local files. They keep their defaults, and the operator is told.
const OF_HOST: [&str; 17] = [
    "role",
    "domain",
    "replace_predecessor",
    "ephemeral",
    "serve_clients",
    "first_buckets",
    "disks_encrypted",
    "reserved_percent",
    "promote_dirs",
    "mount_socket",
    "shards",
    "service_cores",
    "pin",
    "spin_us",
    "buffers",
    "zero_copy",
    "io_backend",
];

/// The part of a configuration that all hosts share.
#[derive(Default)]
pub(super) struct Inherited {
    pub(super) settings: Table,
    /// The contents and modes of the files that the settings name, by their new paths.
    pub(super) files: BTreeMap<PathBuf, (Vec<u8>, u32)>,
    /// A line for each thing that the new host does not get.
    pub(super) warnings: Vec<String>,
}

/// The places of the directory of the configuration.
struct Directories<'p> {
    /// On the other host.
    original: &'p Path,
    copy: &'p Path,
    own: &'p Path,
}

impl Inherited {
    /// Reads a copy of another host's directory. `own` is that directory on this host.
    pub(super) fn read(copy: &Path, own: &Path) -> Result<Self, ToolError> {
        let path = copy.join(CONFIG);
        let text = fs::read_to_string(&path).map_err(ToolError::file(&path))?;
        let mut settings: Table =
            text.parse().map_err(|error| ToolError::Usage(format!("{}: {error}", path.display())))?;
        let mut inherited = Self { warnings: left_out(&settings, copy), ..Self::default() };
        let secret = settings.get("join_secret").and_then(Value::as_str).map(PathBuf::from);
        settings.retain(|key, _| !IDENTITY.contains(&key) && !OF_HOST.contains(&key));
        if let Some(Value::Table(tls)) = settings.get_mut("tls") {
            tls.retain(|key, _| !["certificate", "key"].contains(&key));
        }
        if let Some(original) = secret.as_deref().and_then(Path::parent).filter(|dir| dir.is_absolute()) {
            let dirs = Directories { original, copy, own };
            settings.iter_mut().try_for_each(|(_, value)| inherited.relocate(value, &dirs))?;
        }
        Ok(Self { settings, ..inherited })
    }

    /// Takes the files of the other host's directory that a value names, and changes it to their new paths.
    fn relocate(&mut self, value: &mut Value, dirs: &Directories<'_>) -> Result<(), ToolError> {
        match value {
            Value::Table(table) => table.iter_mut().try_for_each(|(_, value)| self.relocate(value, dirs)),
            Value::Array(list) => list.iter_mut().try_for_each(|value| self.relocate(value, dirs)),
            Value::String(text) => {
                let below = Path::new(text).strip_prefix(dirs.original).ok();
                let Some(below) = below.filter(|path| path.iter().all(|part| part != "..")) else {
                    return Ok(());
                };
                let (from, to) = (dirs.copy.join(below), dirs.own.join(below));
                *text = to.to_string_lossy().into_owned();
                self.take(&from, to)
            }
            _ => Ok(()),
        }
    }

    /// Reads a file, or all files below a directory.
    fn take(&mut self, from: &Path, to: PathBuf) -> Result<(), ToolError> {
        if !from.is_dir() {
            let file = fs::metadata(from).and_then(|metadata| Ok((fs::read(from)?, metadata.mode() & 0o755)));
            self.files.insert(to, file.map_err(ToolError::file(from))?);
            return Ok(());
        }
        for entry in fs::read_dir(from).map_err(ToolError::file(from))? {
            let entry = entry.map_err(ToolError::file(from))?;
            self.take(&entry.path(), to.join(entry.file_name()))?;
        }
        Ok(())
    }
}

fn left_out(settings: &Table, copy: &Path) -> Vec<String> {
    let keys = OF_HOST.iter().filter_map(|key| Some(format!("{key} = {}", settings.get(*key)?)));
    let weaker = settings.get("intra_tls").filter(|mode| mode.as_str() != Some("required"));
    let keys = keys.chain(weaker.map(|mode| format!("intra_tls = {mode}")));
    let pattern = format!("{}/**/*.toml", glob::Pattern::escape(&copy.to_string_lossy()));
    let files = glob::glob(&pattern).into_iter().flatten().flatten().filter(|path| !path.ends_with(CONFIG));
    let files = files.map(|path| path.display().to_string());
    let warning = |what| {
        format!("warning: the other host has {what}, which is not copied: add it if this host needs it")
    };
    keys.chain(files).map(warning).collect()
}
