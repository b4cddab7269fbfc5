//! The registry of the node's disks: path, identity, epoch and state of each. With it, a start refuses a
//! swapped or outdated disk. It also finds disks that were attached at run time, and does not use detached
//! ones.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weir_agreement::PROCEDURE;
use weir_store::{Attach, Identity};

use crate::{NodeConfig, NodeError, owner};

mod losses;
mod renames;

const FILE: &str = "mountpaths.toml";

/// The content of the registry.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Registry {
    /// The greatest epoch with which any disk was attached. New commit IDs continue from it, even if that
    /// disk is gone.
    #[serde(default)]
    epoch: u64,
    /// Whether every name was on the right disk.
    #[serde(default = "yes")]
    pub(crate) settled: bool,
    /// Whether all copies were in sync when the node stopped. It is false after a crash.
    #[serde(default)]
    pub(crate) even: bool,
    /// Whether the node has lost objects, and the cluster may not know that yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lost: bool,
    /// Whether that loss may include all copies of a mirrored object.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lost_mirrors: bool,
    /// Whether a disk was lost since the last resilver, so that mirrored objects may have only one copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) degraded: bool,
    #[serde(default)]
    mountpaths: BTreeMap<String, Known>,
}

impl Default for Registry {
    fn default() -> Self {
        Self {
            epoch: 0,
            settled: true,
            even: true,
            lost: false,
            lost_mirrors: false,
            degraded: false,
            mountpaths: BTreeMap::new(),
        }
    }
}

fn yes() -> bool {
    true
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Known {
    uuid: String,
    epoch: u64,
    #[serde(default)]
    standing: Standing,
    /// Whether the disk was in the configuration at the last start. If not, it was attached at run time.
    #[serde(default = "yes")]
    given: bool,
    /// Why the disk is out of service.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    why: String,
    /// The operator's label.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    label: String,
    /// The disk went out of service while names were being moved, so any name may be on it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    any: bool,
    /// The operator sets this if the disk is lost and an empty one is mounted at its path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    replaced: bool,
    /// Its file system, and its path within that. An empty directory with the same seat is this disk, emptied.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    seat: String,
    /// The internal buckets whose write-back has continued while the disk was out of service.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    stale_pending: BTreeSet<String>,
    /// It has just been found empty. This is never stored, because the disk may be unmounted at the next start.
    #[serde(skip)]
    is_emptied: bool,
}

/// The state of a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Standing {
    /// Placement assigns names to the disk.
    #[default]
    Attached,
    /// The disk is returning to service. First, the node removes each of its objects for which another disk has the
    /// same or a newer version.
    Returning,
    /// Objects are moved away from the disk. Then it leaves the node.
    Detaching,
    /// Objects are moved away from the disk. Then it goes out of service.
    Disabling,
    /// Like `Detaching`, for a disk that was missing from the configuration at a start.
    Removed,
    /// Out of service. The node does not give up the objects on it.
    Disabled,
    /// The disk does not belong to the node any more. It can return only if it is empty.
    Detached,
}

impl Standing {
    /// Whether the disk is open.
    pub(crate) fn is_open(self) -> bool {
        !matches!(self, Self::Disabled | Self::Detached)
    }
}

/// A disk that is out of service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Out {
    pub(crate) path: PathBuf,
    pub(crate) why: String,
    pub(crate) any: bool,
}

impl Registry {
    /// Reads the registry. A missing file is an empty registry.
    pub(crate) fn read(dir: &Path) -> Result<Self, NodeError> {
        let path = dir.join(FILE);
        let damaged = |why: &str| NodeError::Unreadable {
            path: path.display().to_string(),
            why: format!(
                "the file is damaged ({why}). Move it aside, and list in `mountpaths` exactly the disks that were in \
                 service. A standalone node then rebuilds the file; for a node of a cluster, {PROCEDURE}"
            ),
        };
        match fs::read_to_string(&path) {
            Ok(text) => toml::from_str(&text).map_err(|e| damaged(e.message())),
            Err(e) if e.kind() == std::io::ErrorKind::InvalidData => Err(damaged("it is not text")),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => {
                let error = owner::explained(error, &path, dir);
                Err(NodeError::Io { what: path.display().to_string(), error })
            }
        }
    }

    /// Reads the registry, with each disk under the path that a start with this configuration gives it.
    pub(crate) fn read_for(config: &NodeConfig) -> Result<Self, NodeError> {
        let mut registry = Self::read(&config.dir)?;
        registry.follow_renames(&config.mountpaths);
        Ok(registry)
    }

    /// Returns the disks to open at startup, and updates the state of each disk. The new state depends on the old one
    /// and on whether the disk is in `configured`:
    ///
    /// | state in the registry | configured | not configured |
    /// |---|---|---|
    /// | unknown | attached | - |
    /// | attached, from the configuration | attached | removed: its names move to the others |
    /// | attached at run time | attached | attached |
    /// | detaching, disabling, returning | continues | continues |
    /// | removed | attached | continues |
    /// | disabled | stays out of service | stays out of service |
    /// | detached | is not used | is not used |
    pub(crate) fn begin(&mut self, configured: &[PathBuf]) -> Vec<(PathBuf, Standing)> {
        for (former, path) in self.follow_renames(configured) {
            tracing::info!("{path} is the disk that was known as {former}");
        }
        let told: BTreeSet<String> = configured.iter().map(|path| key(path)).collect();
        let before = self.placed();
        // A node that has lost its registry cannot know which names are on which disk.
        let forgot = self.mountpaths.is_empty() && configured.iter().any(|path| is_marked(path));
        // Nor can it know whether a disk is missing, or whether it has stopped cleanly.
        (self.lost, self.even) = (self.lost || forgot, self.even && !forgot);
        self.lost_mirrors |= forgot;
        if self.is_older_than(configured) {
            tracing::warn!(
                "the node's directory is an older copy than its disks. If buckets are missing, {PROCEDURE}"
            );
        }
        for (path, known) in &mut self.mountpaths {
            let told = told.contains(path);
            known.standing = match known.standing {
                Standing::Disabled if known.replaced || known.is_emptied => Standing::Attached,
                Standing::Attached if !told && known.given => Standing::Removed,
                Standing::Removed if told => Standing::Attached,
                other => other,
            };
            known.given = told;
            if told && known.standing == Standing::Detached {
                tracing::warn!(
                    "{path} was detached and is not used: `weir mountpath attach {path}` attaches it again"
                );
            }
        }
        let mut open: Vec<(PathBuf, Standing)> = configured
            .iter()
            .filter(|path| !self.mountpaths.contains_key(&key(path)))
            .map(|path| (path.clone(), Standing::Attached))
            .collect();
        let known = self.mountpaths.iter().filter(|(_, known)| known.standing.is_open());
        open.extend(known.map(|(path, known)| (PathBuf::from(path), known.standing)));
        open.sort();
        let after = open.iter().filter(|(_, standing)| *standing == Standing::Attached);
        let same = before == after.map(|(path, _)| key(path)).collect();
        let all_attached = open.iter().all(|(_, standing)| *standing == Standing::Attached);
        self.settled &= all_attached && !forgot && (same || before.is_empty());
        open
    }

    /// Whether a known disk was attached later than the registry records. The registry is an old copy then.
    pub(crate) fn is_older_than(&self, disks: &[PathBuf]) -> bool {
        let known = disks.iter().filter(|path| self.knows(path));
        known.filter_map(|path| identity_at(path)).any(|disk| disk.epoch > self.epoch)
    }

    fn placed(&self) -> BTreeSet<String> {
        let attached = self.mountpaths.iter().filter(|(_, known)| known.standing == Standing::Attached);
        attached.map(|(path, _)| path.clone()).collect()
    }

    /// Whether an empty disk takes the place of a lost one from the next start on.
    pub(crate) fn has_replaced(&self) -> bool {
        self.mountpaths.values().any(|known| known.replaced)
    }

    /// Disks that are out of service.
    pub(crate) fn out(&self) -> Vec<Out> {
        let disabled = self.mountpaths.iter().filter(|(_, known)| known.standing == Standing::Disabled);
        let out = |(path, known): (&String, &Known)| Out {
            path: path.into(),
            why: known.why.clone(),
            any: known.any,
        };
        disabled.map(out).collect()
    }

    /// UUID of a known disk, and why it is out of service (empty if it is in service).
    pub(crate) fn identity_of(&self, path: &Path) -> Option<(String, String)> {
        self.mountpaths.get(&key(path)).map(|known| (known.uuid.clone(), known.why.clone()))
    }

    /// The path of the disk with this UUID.
    pub(crate) fn path_of(&self, uuid: &str) -> Option<&str> {
        self.mountpaths.iter().find(|(_, known)| known.uuid == uuid).map(|(path, _)| path.as_str())
    }

    /// Whether the disk at `path` is attached, and no other attached disk has its UUID.
    pub(crate) fn is_in_use_once(&self, path: &Path) -> bool {
        let is_attached = |known: &&Known| known.standing == Standing::Attached;
        self.mountpaths.get(&key(path)).filter(is_attached).is_some_and(|own| {
            self.mountpaths.values().filter(is_attached).filter(|known| known.uuid == own.uuid).count() == 1
        })
    }

    /// The paths of all disks, in any state.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.mountpaths.keys().map(Path::new)
    }

    /// The state of a disk; `None` if it is unknown.
    pub(crate) fn standing(&self, path: &Path) -> Option<Standing> {
        self.mountpaths.get(&key(path)).map(|known| known.standing)
    }

    /// Number of the node's disks, including those out of service.
    pub(crate) fn count(&self) -> usize {
        self.mountpaths.values().filter(|known| known.standing != Standing::Detached).count()
    }

    /// The lowest epoch for the next disk that is attached. The caller must write the registry before it uses
    /// the epoch.
    pub(crate) fn next_epoch(&mut self) -> u64 {
        self.epoch = self.mountpaths.values().map(|known| known.epoch).fold(self.epoch, u64::max) + 1;
        self.epoch
    }

    /// Refuses disks with objects on a node that joins a cluster of several nodes. A node that knows no disks is new to
    /// the cluster. Objects from an earlier membership may have been deleted or replaced in the meantime.
    pub(crate) fn refuse_earlier_membership(&self, configured: &[PathBuf]) -> Result<(), NodeError> {
        for path in configured.iter().filter(|_| self.mountpaths.is_empty()) {
            if holds_objects(path)? {
                let why = format!(
                    "it holds objects of an earlier membership of this node, which may be their last copy: {FILE} in `dir` \
                     is missing or empty. Keep them, and {PROCEDURE}"
                );
                return Err(NodeError::Mountpath { path: path.display().to_string(), why });
            }
        }
        Ok(())
    }

    /// The identity that the disk at `path` must have. A known disk must match the registry. A new disk keeps
    /// its own identity, or gets one if it is empty.
    pub(crate) fn expect(&self, path: &Path, cluster: &str, node: &str) -> Attach {
        let known = self.mountpaths.get(&key(path)).filter(|known| !known.replaced);
        let marked = is_marked(path);
        // An operator may have emptied a detached disk, including its identity file.
        let known = known.filter(|known| marked || known.standing != Standing::Detached);
        let fresh = || uuid::Uuid::new_v4().to_string();
        Attach {
            cluster: cluster.to_owned(),
            node: node.to_owned(),
            mountpath: known.map(|k| k.uuid.clone()).or_else(|| (!marked).then(fresh)),
            epoch_min: known.filter(|k| !k.is_emptied).map_or(0, |k| k.epoch),
            create: known.is_none_or(|k| k.is_emptied),
        }
    }

    /// Stores an attached disk.
    pub(crate) fn note(&mut self, path: &Path, identity: &Identity, standing: Standing, given: bool) {
        self.epoch = self.epoch.max(identity.epoch);
        let label = self.mountpaths.get(&key(path)).map_or_else(String::new, |known| known.label.clone());
        let known = Known {
            uuid: identity.mountpath.clone(),
            epoch: identity.epoch,
            standing,
            given,
            why: String::new(),
            label,
            any: false,
            replaced: false,
            seat: String::new(),
            stale_pending: BTreeSet::new(),
            is_emptied: false,
        };
        self.mountpaths.insert(key(path), known);
    }

    /// Stores the seat of a known disk.
    pub(crate) fn seat(&mut self, path: &Path, seat: String) {
        if let Some(known) = self.mountpaths.get_mut(&key(path)) {
            known.seat = seat;
        }
    }

    /// The disks in one of these states with their seats, without those that an operator has taken out.
    pub(crate) fn seats(&self, standings: &[Standing]) -> impl Iterator<Item = (PathBuf, String)> {
        let counts =
            |known: &Known| standings.contains(&known.standing) && known.why != weir_work::BY_COMMAND;
        let known = self.mountpaths.iter().filter(move |(_, known)| counts(known) && !known.seat.is_empty());
        known.map(|(path, known)| (path.into(), known.seat.clone()))
    }

    /// Lets a known disk get its identity anew, or ends that permission. The disk keeps its UUID, so that a crash
    /// before the next write of the registry leaves a disk that fits it.
    pub(crate) fn set_emptied(&mut self, path: &Path, is_emptied: bool) {
        if let Some(known) = self.mountpaths.get_mut(&key(path)) {
            known.is_emptied = is_emptied;
            // Other disks may have copies of its objects.
            (self.lost, self.settled, self.even) = (true, false, false);
        }
    }

    /// Stores the label of a known disk.
    pub(crate) fn label(&mut self, path: &Path, label: &str) {
        if let Some(known) = self.mountpaths.get_mut(&key(path)) {
            label.clone_into(&mut known.label);
        }
    }

    /// The labels of all disks that have one.
    pub(crate) fn labels(&self) -> BTreeMap<PathBuf, String> {
        let called = self.mountpaths.iter().filter(|(_, known)| !known.label.is_empty());
        called.map(|(path, known)| (path.into(), known.label.clone())).collect()
    }

    /// Stores the state of a known disk.
    pub(crate) fn set(&mut self, path: &Path, standing: Standing) {
        if let Some(known) = self.mountpaths.get_mut(&key(path)) {
            known.standing = standing;
        }
    }

    /// Stores that a disk is out of service.
    pub(crate) fn disable(&mut self, path: &Path, why: &str, any: bool) {
        if let Some(known) = self.mountpaths.get_mut(&key(path)) {
            (known.standing, known.why, known.any) = (Standing::Disabled, why.to_owned(), any);
        }
    }

    /// Whether the registry has the disk. Only such a disk can be taken out of service.
    pub(crate) fn knows(&self, path: &Path) -> bool {
        self.mountpaths.get(&key(path)).is_some_and(|known| !known.replaced)
    }

    /// Writes the registry durably. The new file replaces the old one atomically.
    pub(crate) fn write(&self, dir: &Path) -> Result<(), NodeError> {
        let path = dir.join(FILE);
        let text = toml::to_string_pretty(self)
            .map_err(|e| NodeError::Config { place: path.display().to_string(), got: e.to_string() })?;
        replace(&path, &text).map_err(|error| NodeError::Io { what: path.display().to_string(), error })
    }
}

/// Replaces a small file atomically and durably.
pub(crate) fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    replace_with_mode(path, text, 0o666)
}

/// Like [`replace`], for a file with these permissions.
pub(crate) fn replace_with_mode(path: &Path, bytes: impl AsRef<[u8]>, mode: u32) -> std::io::Result<()> {
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    // A file that is there already would keep its own mode. If it stays, the next line reports that.
    let _ = fs::remove_file(&new);
    let mut file = File::options().write(true).create_new(true).mode(mode).open(&new)?;
    file.write_all(bytes.as_ref())?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// The path exactly as written. Placement hashes its bytes, so `/m/` differs from `/m`.
fn key(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// The identity of the disk at `path`; `None` if it cannot be read.
pub(crate) fn identity_at(path: &Path) -> Option<Identity> {
    Identity::parse(&fs::read_to_string(path.join(Identity::PATH)).ok()?).ok()
}

fn is_marked(path: &Path) -> bool {
    path.join(Identity::PATH).exists()
}

/// Whether there is any file below a bucket's directory. Only the directories of buckets begin with `@`
/// (docs/FORMAT.md). A path that does not exist has no objects.
pub(crate) fn holds_objects(root: &Path) -> Result<bool, NodeError> {
    let mut dirs = vec![root.to_owned()];
    while let Some(dir) = dirs.pop() {
        let failed = |error| NodeError::Io { what: dir.display().to_string(), error };
        let entries = match fs::read_dir(&dir) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => continue,
            entries => entries.map_err(failed)?,
        };
        for entry in entries {
            let entry = entry.map_err(failed)?;
            if dir == root && !entry.file_name().as_encoded_bytes().starts_with(b"@") {
                continue;
            }
            if !entry.file_type().map_err(failed)?.is_dir() {
                return Ok(true);
            }
            dirs.push(entry.path());
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(epoch: u64) -> Identity {
        Identity { cluster: "c".into(), node: "n".into(), mountpath: "m".into(), format: 1, epoch }
    }

    #[test]
    fn known_disks_are_expected_as_they_were() {
        let dir = tempfile::tempdir().unwrap();
        let disk = dir.path().join("mp1");
        fs::create_dir(&disk).unwrap();
        let mut registry = Registry::read(dir.path()).unwrap();
        let first = registry.expect(&disk, "c", "n");
        assert!(first.create && first.mountpath.is_some() && first.epoch_min == 0);
        registry.note(&disk, &identity(3), Standing::Attached, true);
        registry.write(dir.path()).unwrap();
        let mut again = Registry::read(dir.path()).unwrap();
        let expected = again.expect(&disk, "c", "n");
        assert_eq!(
            (expected.mountpath.as_deref(), expected.epoch_min, expected.create),
            (Some("m"), 3, false)
        );
        assert_eq!(again.next_epoch(), 4, "no epoch is used twice");
        // A disk with an identity, at a path that is new to the node, keeps its identity.
        let moved = dir.path().join("mp2");
        fs::create_dir_all(moved.join(".weir")).unwrap();
        fs::write(moved.join(".weir/identity"), "").unwrap();
        assert_eq!(registry.expect(&moved, "c", "n").mountpath, None);
    }

    #[test]
    fn copies_count_as_even_where_somebody_wrote_down_that_they_are() {
        let dir = tempfile::tempdir().unwrap();
        let mut registry = Registry::read(dir.path()).unwrap();
        assert!(registry.even, "a new node has none");
        fs::write(dir.path().join(FILE), "epoch = 3\n").unwrap();
        assert!(!Registry::read(dir.path()).unwrap().even, "nobody knows");
        for even in [false, true] {
            registry.even = even;
            registry.write(dir.path()).unwrap();
            assert_eq!(Registry::read(dir.path()).unwrap().even, even);
        }
    }

    #[test]
    fn objects_of_an_earlier_membership_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let disk = dir.path().join("mp1");
        fs::create_dir(&disk).unwrap();
        let mut registry = Registry::default();
        let disks = [disk.clone()];
        registry.refuse_earlier_membership(&disks).unwrap();
        fs::create_dir_all(disk.join("@ais/b/%ob")).unwrap();
        registry.refuse_earlier_membership(&disks).unwrap();
        fs::write(disk.join("@ais/b/%ob/o"), "o").unwrap();
        let refused = registry.refuse_earlier_membership(&disks).unwrap_err();
        assert!(refused.to_string().contains("earlier membership"), "{refused}");
        // A node that knows the disk is still a member of the cluster.
        registry.note(&disk, &identity(3), Standing::Attached, true);
        registry.refuse_earlier_membership(&disks).unwrap();
    }

    #[test]
    fn states_of_disks_at_a_start() {
        use Standing::{Attached, Detached, Detaching, Disabled, Removed};
        let check =
            |known: &[(&str, Standing, bool)], told: &[&str], open: &[(&str, Standing)], settled: bool| {
                let mut registry = Registry::default();
                for (path, standing, given) in known {
                    registry.note(Path::new(path), &identity(1), *standing, *given);
                }
                let told: Vec<_> = told.iter().map(PathBuf::from).collect();
                let got = registry.begin(&told);
                let open: Vec<_> =
                    open.iter().map(|(path, standing)| (PathBuf::from(path), *standing)).collect();
                assert_eq!((got, registry.settled), (open, settled), "{known:?} {told:?}");
            };
        check(&[], &["/b", "/a"], &[("/a", Attached), ("/b", Attached)], true);
        let both = [("/a", Attached, true), ("/b", Attached, true)];
        check(&both, &["/b", "/a"], &[("/a", Attached), ("/b", Attached)], true);
        check(&both, &["/a"], &[("/a", Attached), ("/b", Removed)], false);
        check(&both[..1], &["/a", "/b"], &[("/a", Attached), ("/b", Attached)], false);
        check(&[both[0], ("/b", Attached, false)], &["/a"], &[("/a", Attached), ("/b", Attached)], true);
        check(
            &[both[0], ("/b", Removed, false)],
            &["/a", "/b"],
            &[("/a", Attached), ("/b", Attached)],
            false,
        );
        check(
            &[both[0], ("/b", Detaching, true)],
            &["/a", "/b"],
            &[("/a", Attached), ("/b", Detaching)],
            false,
        );
        check(&[both[0], ("/b", Disabled, true)], &["/a", "/b"], &[("/a", Attached)], true);
        check(&[both[0], ("/b", Detached, true)], &["/a", "/b"], &[("/a", Attached)], true);
    }

    #[test]
    fn a_disk_said_to_be_replaced_may_be_a_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let disk = dir.path().join("mp1");
        let text = format!("[mountpaths.{:?}]\nuuid = \"m\"\nepoch = 3\n", key(&disk));
        fs::write(dir.path().join(FILE), &text).unwrap();
        assert!(!Registry::read(dir.path()).unwrap().expect(&disk, "c", "n").create);
        fs::write(dir.path().join(FILE), text + "standing = \"disabled\"\nreplaced = true\n").unwrap();
        let mut registry = Registry::read(dir.path()).unwrap();
        assert_eq!(registry.begin(std::slice::from_ref(&disk)), [(disk.clone(), Standing::Attached)]);
        let expected = registry.expect(&disk, "c", "n");
        assert!(expected.create && expected.epoch_min == 0 && expected.mountpath.as_deref() != Some("m"));
    }

    #[test]
    fn objects_are_seen() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("@ais/bucket/%ob/deep")).unwrap();
        assert!(!holds_objects(dir.path()).unwrap(), "directories hold nothing");
        fs::write(dir.path().join("journal"), "").unwrap();
        assert!(!holds_objects(dir.path()).unwrap(), "not a bucket's");
        fs::write(dir.path().join("@ais/bucket/%ob/deep/object"), "").unwrap();
        assert!(holds_objects(dir.path()).unwrap());
    }
}
