//! Writes the bytes of an object to a local destination.
//!
//! | destination | is |
//! |---|---|
//! | new, or a regular file | replaced atomically by a temporary file; mode and owner stay |
//! | a symbolic link | followed: its target is written by these rules |
//! | a device, a FIFO | opened and written |
//! | an open file of this process, as in `/dev/fd/3` | appended to |

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::ToolError;
use crate::interrupt::PartFile;

/// Most symbolic links that are followed in a row. The kernel has the same limit.
const LINKS_MAX: usize = 40;
/// Most bytes of the destination's name in the name of its temporary file. File names have at most 255 bytes.
const BASE_BYTES_MAX: usize = 100;

/// Opens `path` and calls `write` with the file. Returns the number of bytes written.
pub(super) fn save(
    path: &Path,
    write: impl FnOnce(&File) -> Result<u64, ToolError>,
) -> Result<u64, ToolError> {
    let failed = |error| ToolError::File { path: path.to_owned(), error };
    let written = match fs::metadata(path) {
        Ok(meta) if !meta.is_file() => write(&File::options().write(true).open(path).map_err(failed)?),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
        found => match target(path).map_err(failed)? {
            Target::Open => write(&File::options().append(true).open(path).map_err(failed)?),
            Target::File(target) => replace(&target, found.ok().as_ref(), write),
        },
    };
    // `write` does not know the path, so add it to the error.
    written.map_err(|error| match error {
        ToolError::Output(error) => failed(error),
        other => other,
    })
}

/// Writes a temporary file in the directory of `path`, and renames it to `path`.
pub(super) fn replace(
    path: &Path,
    old: Option<&Metadata>,
    write: impl FnOnce(&File) -> Result<u64, ToolError>,
) -> Result<u64, ToolError> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let base = path.file_name().unwrap_or_default().to_string_lossy();
    let base = base.get(..base.floor_char_boundary(BASE_BYTES_MAX)).unwrap_or_default();
    let (process, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    let part = path.with_file_name(format!(".{base}.{process}-{number}.part"));
    let (part, file) = PartFile::create(part).map_err(ToolError::file(path))?;
    if let Some(old) = old {
        // Set owner and mode before writing, so that nobody can read the content who could not read the old file. Only
        // root can change the owner; the mode is kept in any case.
        drop(fchown(&file, Some(old.uid()), Some(old.gid())));
        file.set_permissions(old.permissions()).map_err(ToolError::file(path))?;
    }
    let bytes = write(&file)?;
    part.rename(path).map_err(ToolError::file(path))?;
    Ok(bytes)
}

/// The result of resolving all symbolic links of a path.
enum Target {
    /// The path of a file, which need not exist.
    File(PathBuf),
    /// A file that this process has open. It must not be replaced, because the descriptor would still refer to the old
    /// file.
    Open,
}

fn target(path: &Path) -> io::Result<Target> {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let Ok(to) = fs::read_link(&path) else { return Ok(Target::File(path)) };
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let parent = parent.canonicalize()?;
        if parent.starts_with("/proc") && parent.ends_with("fd") {
            return Ok(Target::Open);
        }
        path = parent.join(to);
    }
    Err(io::Error::other("too many symbolic links"))
}

/// Whether the path names standard output.
pub(super) fn is_stdout(path: &Path) -> bool {
    ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"].iter().any(|name| path == Path::new(name))
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::io::Write;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn store(path: &Path, text: &str) -> Result<u64, ToolError> {
        save(path, |mut file| file.write_all(text.as_bytes()).map(|()| 3).map_err(ToolError::Output))
    }

    #[test]
    fn a_failed_read_leaves_the_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        store(&path, "old").unwrap();
        assert!(save(&path, |_| Err(ToolError::Usage("no".into()))).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn links_and_modes_stay() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir(at("d")).unwrap();
        fs::write(at("d/f"), "old").unwrap();
        fs::set_permissions(at("d/f"), Permissions::from_mode(0o600)).unwrap();
        symlink("d/f", at("link")).unwrap();
        symlink("link", at("second")).unwrap();
        symlink("d/new", at("dangling")).unwrap();
        symlink("loop", at("loop")).unwrap();
        store(&at("second"), "new").unwrap();
        store(&at("dangling"), "new").unwrap();
        for name in ["second", "link", "d/f", "d/new"] {
            assert_eq!(fs::read(at(name)).unwrap(), b"new", "{name}");
        }
        assert_eq!(fs::read_link(at("second")).unwrap(), Path::new("link"));
        assert_eq!(fs::metadata(at("d/f")).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(store(&at("loop"), "new").is_err());
    }

    #[test]
    fn long_names_have_room() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("\u{436}".repeat(127));
        store(&path, "new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
    }

    #[test]
    fn an_open_file_is_appended_to() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        fs::write(&path, "one ").unwrap();
        let open = File::options().append(true).open(&path).unwrap();
        let number = std::os::fd::AsRawFd::as_raw_fd(&open);
        store(Path::new(&format!("/dev/fd/{number}")), "two").unwrap();
        (&open).write_all(b" three").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"one two three");
    }
}
