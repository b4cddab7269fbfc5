//! Checks before a start. A mistyped path, a missing secret or a used address is reported before the node
//! creates any file.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::node::STATE_DIR;
use crate::plan::HostPlan;
use crate::registry::Registry;
use crate::{NodeConfig, NodeError, certificates, cluster_https, issuers, keys, mounts, overlap, owner};

/// The byte-order mark of UTF-8. Some editors write it, and it is invisible.
const MARK: &[u8] = b"\xef\xbb\xbf";

/// The directory under which the documentation's examples put the disks. A start creates it if it is missing.
const DISKS: &str = "/disks";

/// Makes the checks of a start without starting: it creates nothing and takes no address. Returns a sentence
/// for each setting that is allowed but probably a mistake.
pub fn check(config: &NodeConfig) -> Result<Vec<String>, NodeError> {
    let mut doubts = before_start(config)?;
    doubts.extend(HostPlan::of(config)?.doubts(config));
    doubts.extend(crate::probes::of_host(config)?);
    doubts.extend(crate::fallback_notice());
    doubts.extend(cluster_https::doubts(config));
    doubts.extend(doubt_of_first_seed(config));
    let there: Vec<&Path> =
        config.mountpaths.iter().map(PathBuf::as_path).filter(|path| path.exists()).collect();
    doubts.extend(doubts_of_disks(&config.dir, &there));
    Ok(doubts)
}

/// Like [`check`], but without checking the disks' file systems. A start checks them after it has created the
/// directories.
pub(crate) fn before_start(config: &NodeConfig) -> Result<Vec<String>, NodeError> {
    config.check()?;
    let mut doubts: Vec<String> = doubt_of_dir(&config.dir)?.into_iter().collect();
    if config.intra_control.is_some() {
        keys::peer_key(config)?;
        doubts.extend(doubts_of_secret(&config.join_secret));
    }
    if let Some(tls) = &config.tls {
        doubts.extend(certificates::check(tls, &config.public_host())?);
    }
    issuers::configured(config)?;
    let registry = Registry::read_for(config)?;
    overlap::check(config, &registry)?;
    for path in config.mountpaths.iter().filter(|path| !registry.knows(path)) {
        can_be(path, &config.dir)?;
        if !path.exists() && path.parent() != config.dir.parent() {
            doubts.push(format!(
                "mountpath {} does not exist: the first start makes the directory",
                path.display()
            ));
        }
    }
    Ok(doubts)
}

/// The warning for a first seed that has made its cluster, and is still allowed to make one.
fn doubt_of_first_seed(config: &NodeConfig) -> Option<String> {
    let listener = config.intra_control.filter(|_| config.join_cluster.is_empty())?;
    let own = [format!("{}:{}", config.advertise.intra_control, listener.port()), listener.to_string()];
    let is_first = config.seeds.first().is_none_or(|first| own.contains(first));
    let doubt = "join_cluster is not set: if this node loses its directory, it creates a second cluster. Once all nodes \
                 run release 0.4.0 or a later one, set it to the ID that `weir show cluster` prints";
    (is_first && config.dir.join(STATE_DIR).exists()).then(|| doubt.into())
}

/// Whether the directory of a new mountpath exists or may be created. It may be created if its parent exists.
/// If the parent is missing too, the path is mistyped or the disk is not mounted. The parent of `dir` counts
/// as existing, because the node creates it as well.
fn can_be(path: &Path, dir: &Path) -> Result<(), NodeError> {
    let refused = |why: String| Err(NodeError::Mountpath { path: path.display().to_string(), why });
    let parent = path.parent().unwrap_or(path);
    if path.is_dir() || parent.is_dir() || dir.starts_with(parent) || parent == Path::new(DISKS) {
        return Ok(());
    }
    if path.exists() {
        return refused("expected a directory".into());
    }
    let parent = parent.display();
    refused(format!(
        "no such directory, nor {parent}: correct the path, or mount the disk and make the directory"
    ))
}

/// Creates the directory of a new mountpath, which [`can_be`] has allowed.
pub(crate) fn make_mountpath(path: &Path) -> Result<(), NodeError> {
    if path.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(path).map_err(|error| {
        let error = owner::explained(error, path, path);
        NodeError::Io { what: format!("directory {}", path.display()), error }
    })?;
    tracing::info!("{} did not exist and was made", path.display());
    Ok(())
}

/// Checks that `dir` is absolute. A relative path depends on where the node is started, and `~` and `$HOME` are not
/// expanded. A relative path is an error unless the directory exists. An existing directory may belong to a node in
/// use, so it causes only a warning.
fn doubt_of_dir(dir: &Path) -> Result<Option<String>, NodeError> {
    if dir.is_absolute() {
        return Ok(None);
    }
    let whole = std::path::absolute(dir).map_err(|error| NodeError::Io { what: "dir".into(), error })?;
    let (at, whole) = (dir.display(), whole.display());
    if !dir.exists() {
        let got = format!("{at}; expected an absolute path (neither ~ nor $HOME is replaced)");
        return Err(NodeError::Config { place: "dir".into(), got });
    }
    Ok(Some(format!("dir {at} depends on where the node is started: write {whole}")))
}

/// Warnings about a secret that other users can read, or that has invisible bytes.
fn doubts_of_secret(path: &Path) -> Vec<String> {
    let mut doubts = Vec::new();
    let at = path.display();
    if fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o004 != 0) {
        doubts.push(format!("join_secret {at} can be read by every user of this host: chmod o-r {at}"));
    }
    let text = fs::read(path).unwrap_or_default();
    if text.starts_with(MARK) || text.contains(&0) {
        doubts.push(format!(
            "join_secret {at} has a byte-order mark or is UTF-16. These bytes count: nodes with a plain file are refused. \
             Save it as plain text for all nodes at one time"
        ));
    }
    doubts
}

/// Warnings about mountpaths that are not on disks of their own. Directories next to `dir` are for trying
/// things out and get no warning.
pub(crate) fn doubts_of_disks(dir: &Path, disks: &[&Path]) -> Vec<String> {
    let real: Vec<&Path> = disks.iter().copied().filter(|disk| disk.parent() != dir.parent()).collect();
    let mut doubts = Vec::new();
    for (at, disk) in real.iter().enumerate() {
        let path = disk.display();
        if mounts::same_file_system(disk, Path::new("/")) {
            doubts.push(format!("mountpath {path} is on the file system of /: is its disk mounted?"));
        } else if let Some(other) = real.iter().take(at).find(|other| mounts::same_file_system(disk, other)) {
            doubts.push(format!(
                "mountpaths {} and {path} are on one file system: they share its space and its failure",
                other.display()
            ));
        }
    }
    doubts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(dir: &Path, mountpath: &Path) -> NodeConfig {
        NodeConfig { dir: dir.into(), mountpaths: vec![mountpath.into()], ..NodeConfig::default() }
    }

    #[test]
    fn mistyped_paths_are_refused_before_anything_is_made() {
        let home = tempfile::tempdir().unwrap();
        let at = |path: &str| home.path().join(path);
        let refused = |dir: &Path, mountpath: &Path| {
            before_start(&config(dir, mountpath)).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(refused(&at("new/node"), &at("new/mp1")), Ok(()), "beside the node's own directory");
        assert_eq!(refused(&at("node"), &at("mp1")), Ok(()), "the parent is there");
        assert_eq!(refused(&at("node"), Path::new("/disks/0")), Ok(()), "as the documents have it");
        let missing = refused(&at("node"), &at("dsiks/0")).unwrap_err();
        assert!(missing.contains("no such directory"), "{missing}");
        for dir in ["~/node", "$HOME/node", "node-that-is-not-there"] {
            let relative = refused(Path::new(dir), &at("mp1")).unwrap_err();
            assert!(relative.contains("expected an absolute path"), "{relative}");
        }
        assert_eq!(std::fs::read_dir(home.path()).unwrap().count(), 0, "nothing was made");
    }

    #[test]
    fn an_issuer_needs_its_audiences() {
        let home = tempfile::tempdir().unwrap();
        let key = concat!(env!("CARGO_MANIFEST_DIR"), "/../../net/auth/tests/keys/issuer.pub");
        for issuer in ["issuers = ['https://127.0.0.1:1']".to_owned(), format!("token_public_key = {key:?}")]
        {
            let mut config = config(&home.path().join("node"), &home.path().join("mp1"));
            config.auth = toml::from_str(&issuer).unwrap();
            let refusal = before_start(&config).unwrap_err().to_string();
            assert!(refusal.contains("auth.audiences"), "{refusal}");
            config.auth.audiences = vec!["weir".into()];
            before_start(&config).unwrap();
        }
    }

    #[test]
    fn a_known_disk_may_be_missing() {
        let home = tempfile::tempdir().unwrap();
        let mountpath = home.path().join("away/0");
        let known = format!("[mountpaths.{:?}]\nuuid = \"m\"\nepoch = 3\n", mountpath.display().to_string());
        fs::write(home.path().join("mountpaths.toml"), known).unwrap();
        assert!(before_start(&config(home.path(), &mountpath)).is_ok());
    }

    #[test]
    fn an_open_or_odd_secret_is_told() {
        let home = tempfile::tempdir().unwrap();
        let secret = home.path().join("secret");
        let doubts = |text: &[u8], mode: u32| {
            fs::write(&secret, text).unwrap();
            fs::set_permissions(&secret, fs::Permissions::from_mode(mode)).unwrap();
            doubts_of_secret(&secret).join("; ")
        };
        assert_eq!(doubts(b"0123456789abcdef\r\n", 0o640), "");
        assert!(doubts(b"0123456789abcdef", 0o644).contains("every user of this host"));
        assert!(doubts(b"\xef\xbb\xbf0123456789abcdef", 0o600).contains("byte-order mark"));
    }
}
