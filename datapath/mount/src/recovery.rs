//! The staging directories of ended mounts. The next mount of the same user and source takes their unsaved files over.
//!
//! All processes of a running mount hold a shared `flock` on its directory, which systemd-tmpfiles respects too.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use weir_files::{FileSystem, Host};

use crate::staging::MANIFEST;

/// The file that names the cluster, the bucket and the prefix.
const SOURCE: &str = "source";

/// Creates a mount's staging directory, and locks it for this process and all that it starts or becomes.
pub fn claim_staging(dir: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && is_own(dir) => {}
        created => created?,
    }
    let lock = File::open(dir)?;
    lock.lock_shared()?;
    fcntl(&lock, FcntlArg::F_SETFD(FdFlag::empty()))?;
    std::mem::forget(lock);
    Ok(())
}

/// Removes a staging directory, unless it has unsaved files.
pub fn release_staging(dir: &Path) {
    let shown = dir.display();
    match manifests(dir)
        .and_then(|all| if all.is_empty() { fs::remove_dir_all(dir).map(|()| 0) } else { Ok(all.len()) })
    {
        Ok(0) => {}
        Ok(count) => tracing::warn!(
            "{shown} has {count} unsaved files: mount its source again with --write to upload them"
        ),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => tracing::warn!("the staging files in {shown} stay: {error}"),
    }
}

/// Anybody can create names in /var/tmp.
fn is_own(dir: &Path) -> bool {
    dir.symlink_metadata().is_ok_and(|stat| stat.is_dir() && stat.uid() == nix::unistd::geteuid().as_raw())
}

fn manifests(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == MANIFEST));
    Ok(paths)
}

/// Names the source of a staging directory, if it lacks that name.
pub(crate) fn label(dir: &Path, source: &str) -> io::Result<()> {
    let path = dir.join(SOURCE);
    if fs::read(&path).is_ok_and(|text| text == source.as_bytes()) {
        return Ok(());
    }
    fs::write(&path, source).and_then(|()| File::open(path)?.sync_all())
}

/// Gives `files` the unsaved files of its own directory. Call this before it takes requests.
pub(crate) fn recover_own(dir: &Path, files: &FileSystem, host: &dyn Host) -> io::Result<()> {
    manifests(dir)?.iter().try_for_each(|path| recover(path, files, host))
}

fn recover(manifest: &Path, files: &FileSystem, host: &dyn Host) -> io::Result<()> {
    // A missing file must not be uploaded as an empty one.
    manifest.with_extension("").metadata()?;
    files.recover(&fs::read(manifest)?).unwrap_or_else(|failure| host.warn(&failure));
    Ok(())
}

/// Moves the unsaved files of ended mounts of this source to `dir`, and removes the directories that have no others.
pub(crate) fn adopt(dir: &Path, source: &str, files: &FileSystem, host: &dyn Host) -> io::Result<()> {
    let siblings = fs::read_dir(dir.parent().unwrap_or(dir))?.flatten();
    let siblings = siblings.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b"weir-mount-"));
    for other in siblings.map(|entry| entry.path()).filter(|other| other != dir && is_own(other)) {
        let (Ok(theirs), Ok(lock)) = (fs::read(other.join(SOURCE)), File::open(&other)) else { continue };
        if lock.try_lock().is_err() {
            continue;
        }
        for manifest in manifests(&other)?.iter().filter(|_| theirs == source.as_bytes()) {
            let moved = dir.join(manifest.file_name().unwrap_or_default());
            // After a crash at any point, exactly one directory has both the manifest and the bytes.
            match fs::hard_link(manifest.with_extension(""), moved.with_extension("")) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                linked => linked?,
            }
            fs::rename(manifest, &moved)?;
            File::open(dir)?.sync_all()?;
            recover(&moved, files, host)?;
        }
        if manifests(&other)?.is_empty() {
            fs::remove_dir_all(&other)?;
        }
    }
    Ok(())
}
