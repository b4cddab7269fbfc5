//! `--mount`: shows a bucket or a directory at a path while the program runs.
//!
//! | the host allows | the path is |
//! |---|---|
//! | FUSE and a [namespace](super::namespace) | a mount that only this run sees, so other runs may use the same path |
//! | FUSE by `fusermount3` | a mount of the host, for one run at a time |
//! | no FUSE | a link to the original directory |

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use weir_mount::Attached;

use super::rules::Rules;
use super::source::{self, Source};
use super::{disk, namespace, say};
use crate::error::ToolError;
use crate::mount::of_run::Checked;
use crate::uri::Uri;

/// The value of one `--mount`.
#[derive(Clone, Debug)]
pub(super) struct Flag {
    pub(super) source: Source,
    /// Absolute. Only its last component may be a symbolic link.
    path: PathBuf,
}

/// A mount that the keeper is to make.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Wanted {
    uri: String,
    /// The source, if it is a directory.
    original: Option<PathBuf>,
    path: PathBuf,
    is_immutable: bool,
}

impl FromStr for Flag {
    type Err = String;

    /// Keys have equals signs more often than mount points do.
    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.rsplit_once('=').filter(|(source, path)| !source.is_empty() && !path.is_empty());
        let (source, path) =
            parts.ok_or("expected SOURCE=PATH, as in /lustre/imagenet=data or s3://data/train=data")?;
        let (source, path): (Source, _) = (
            source.parse()?,
            std::path::absolute(source::expand_home(path)).map_err(|error| error.to_string())?,
        );
        if source.path().is_some_and(|path| !path.is_dir()) {
            return Err("expected a directory before the equals sign".into());
        }
        let name =
            path.file_name().ok_or("expected the name of a new or empty directory after the equals sign")?;
        let parent = path.parent().unwrap_or(&path);
        let path = parent.canonicalize().map_err(disk::at(parent))?.join(name);
        path.to_str().map(|_| Self { source, path: path.clone() }).ok_or("expected a path in UTF-8".into())
    }
}

/// Refuses the path of a mount in another flag, where it would name the empty directory below that mount.
pub(super) fn expect_sources<'s>(
    flags: &[Flag],
    named: impl Iterator<Item = &'s Source>,
) -> Result<(), ToolError> {
    let is_mount_point =
        |path: &&Path| flags.iter().any(|flag| flag.path == *path && flag.source.path() != Some(path));
    named.filter_map(Source::path).find(is_mount_point).map_or(Ok(()), |path| {
        Err(ToolError::Call(format!(
            "{} is the path of a mount: name its source for --immutable and --prefetch",
            path.display()
        )))
    })
}

/// Checks the flags before anything has started.
pub(super) fn wanted(flags: &[Flag], rules: &Rules) -> Result<Vec<Wanted>, ToolError> {
    let one = |(at, Flag { source, path }): (usize, &Flag)| {
        let refuse = |why: &str| Err(ToolError::Call(format!("cannot mount on {}: {why}", path.display())));
        let uri = match source {
            Source::Remote(uri) => uri.clone(),
            Source::Local(directory) => Uri { bucket: source::bucket_of(directory), name: String::new() },
        };
        let wanted = Wanted {
            uri: uri.to_string(),
            original: source.path().map(Path::to_owned),
            path: path.clone(),
            is_immutable: rules.freeze(&uri),
        };
        if flags[..at].iter().any(|other| other.path.starts_with(path) || path.starts_with(&other.path)) {
            return refuse("another --mount has that path");
        }
        if wanted.is_in_place() || Attached::on(path).is_some() {
            return Ok(wanted);
        }
        match fs::read_dir(path).map(|mut entries| entries.next()) {
            Ok(Some(_)) => refuse("the mount would hide its files. Name a new or empty directory"),
            Err(error) if error.kind() != ErrorKind::NotFound || path.is_symlink() => {
                refuse(&error.to_string())
            }
            _ => Ok(wanted),
        }
    };
    flags.iter().enumerate().map(one).collect()
}

impl Wanted {
    /// Whether the path leads to the original already.
    fn is_in_place(&self) -> bool {
        self.original.is_some() && self.path.canonicalize().ok() == self.original
    }
}

/// The mounts of a run. Dropping the value removes them.
#[derive(Default)]
pub(super) struct Mounts {
    attached: Vec<Attached>,
    /// The directories and links that this run has made.
    made: Vec<Made>,
    /// The directories above the paths. Each run holds a shared lock on them.
    parents: Vec<(PathBuf, File)>,
    /// Without a namespace: the names that keep other runs off the same paths.
    claims: Vec<UnixListener>,
}

enum Made {
    Directory(PathBuf),
    /// With whether it has replaced an empty directory.
    Link(PathBuf, bool),
}

impl Mounts {
    /// `endpoint` is `None` without a cache. This process must have one thread.
    pub(super) fn make(all: &[Wanted], endpoint: Option<&str>, is_caching: bool) -> Result<Self, ToolError> {
        let mut mounts = Self::default();
        let fuse = || File::options().read(true).write(true).open("/dev/fuse");
        let is_private = !all.is_empty() && endpoint.is_some() && fuse().is_ok() && namespace::enter();
        for wanted in all {
            mounts.lock_parent(&wanted.path);
            let endpoint = endpoint.filter(|_| is_caching || wanted.original.is_none());
            let checked =
                endpoint.map(|endpoint| Checked::new(&wanted.uri, endpoint, wanted.is_immutable)).transpose();
            let why = match (checked, &wanted.original) {
                (Ok(Some(_)), _) if !is_private && wanted.is_in_place() => {
                    "this user may not mount over a directory in use".into()
                }
                (Ok(Some(checked)), _) => match mounts.mount(wanted, checked, is_private)? {
                    Ok(()) => continue,
                    Err(why) => why,
                },
                (Ok(None), _) => "there is no cache".into(),
                (Err(error), Some(_)) => error.to_string(),
                (Err(error), None) => {
                    return Err(ToolError::Usage(format!("cannot mount {}: {error}", wanted.uri)));
                }
            };
            let Some(original) = &wanted.original else {
                return Err(ToolError::Usage(format!(
                    "cannot mount {}, and a bucket has no other path: {why}",
                    wanted.uri
                )));
            };
            mounts.link(wanted, original).map_err(ToolError::file(&wanted.path))?;
            say(&format!(
                "warning: {} leads to {} itself, without a cache: {why}",
                wanted.path.display(),
                original.display()
            ));
        }
        // The working directory would stay below a mount that hides it.
        if let Some(dir) =
            std::env::current_dir().ok().filter(|dir| all.iter().any(|wanted| dir.starts_with(&wanted.path)))
        {
            std::env::set_current_dir(&dir).map_err(ToolError::file(&dir))?;
        }
        Ok(mounts)
    }

    /// The inner error says why FUSE is not available.
    fn mount(
        &mut self,
        wanted: &Wanted,
        checked: Checked,
        is_private: bool,
    ) -> Result<Result<(), String>, ToolError> {
        if !is_private {
            let name = SocketAddr::from_abstract_name(format!(
                "weir-mount-{}",
                hex::encode(Sha256::digest(wanted.path.as_os_str().as_bytes()))
            ));
            let why = "another run has mounted it, and this host allows no user namespaces. Give each run its own path";
            let taken = |_| ToolError::Usage(format!("cannot mount on {}: {why}", wanted.path.display()));
            if let Err(error) = File::options().read(true).write(true).open("/dev/fuse") {
                return Ok(Err(format!("/dev/fuse: {error}")));
            }
            self.claims.push(name.and_then(|name| UnixListener::bind_addr(&name)).map_err(taken)?);
        }
        let is_new = fs::create_dir(&wanted.path).map(|()| true);
        if is_new
            .or_else(|error| if error.kind() == ErrorKind::AlreadyExists { Ok(false) } else { Err(error) })
            .map_err(ToolError::file(&wanted.path))?
        {
            self.made.push(Made::Directory(wanted.path.clone()));
        }
        // A mount whose processes are gone has no attributes.
        let dir = wanted.path.canonicalize().unwrap_or_else(|_| wanted.path.clone());
        Ok(checked
            .attach(dir, is_private)
            .map(|attached| self.attached.push(attached))
            .map_err(|error| error.to_string()))
    }

    fn link(&mut self, wanted: &Wanted, original: &Path) -> io::Result<()> {
        if wanted.is_in_place() {
            return Ok(());
        }
        let is_own =
            self.made.pop_if(|made| matches!(made, Made::Directory(path) if *path == wanted.path)).is_some();
        let had_directory = fs::remove_dir(&wanted.path).is_ok() && !is_own;
        match std::os::unix::fs::symlink(original, &wanted.path) {
            Ok(()) => self.made.push(Made::Link(wanted.path.clone(), had_directory)),
            // Another host has been faster.
            Err(_) if wanted.is_in_place() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Keeps other runs from removing the path. On a shared file system nobody removes it, because other hosts may be using it.
    fn lock_parent(&mut self, path: &Path) {
        let Some(parent) = path.parent().filter(|parent| disk::is_local(parent)) else { return };
        let Ok(dir) = File::open(parent) else { return };
        // Another run has the exclusive lock only for a moment. Any other program may have it for good.
        let is_locked =
            || dir.try_lock_shared().inspect_err(|_| std::thread::sleep(Duration::from_millis(10))).is_ok();
        if self.parents.iter().all(|(known, _)| known != parent) && (0..50).any(|_| is_locked()) {
            self.parents.push((parent.to_owned(), dir));
        }
    }
}

impl Drop for Mounts {
    fn drop(&mut self) {
        self.attached
            .iter()
            .filter_map(|attached| attached.detach().err())
            .for_each(|error| say(&format!("warning: {error}")));
        self.parents.retain(|(_, dir)| dir.try_lock().is_ok());
        let is_unused = |path: &Path| self.parents.iter().any(|(parent, _)| path.parent() == Some(parent));
        for made in &self.made {
            drop(match made {
                Made::Directory(path) if is_unused(path) => fs::remove_dir(path),
                Made::Link(path, had_directory) if is_unused(path) && path.is_symlink() => {
                    fs::remove_file(path)
                        .and_then(|()| if *had_directory { fs::create_dir(path) } else { Ok(()) })
                }
                _ => Ok(()),
            });
        }
    }
}
