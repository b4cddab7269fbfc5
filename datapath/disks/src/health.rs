//! Checks on request whether a disk works (AIS: FSHC). Reads and writes a few files, past the page cache if
//! the file system allows it.
//!
//! All calls are blocking. Run them on a thread that may block forever, because a failing disk may never
//! answer.

use std::fs::{self, File, OpenOptions};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use weir_store::{DiskError, DiskErrorKind, Identity};
use weir_types::limits::{HEALTH_FILE_BYTES_MAX, HEALTH_FILES_MAX};

/// Alignment of transfers past the page cache, in bytes.
const ALIGN: usize = 4096;
/// Maximum depth of the random walk to a file, in directories.
const DEPTH_MAX: usize = 64;
/// Number of entries of a directory from which one is chosen.
const ENTRIES_MAX: usize = 100;
/// Pause before a failed check is repeated.
const PAUSE: Duration = Duration::from_secs(1);

/// How thoroughly a disk is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealthBounds {
    /// Number of files to read, and number of files to write.
    pub files: usize,
    /// The disk counts as failed once this many operations have failed.
    pub errors: usize,
}

/// The number of failures, and the text of the first.
#[derive(Default)]
struct Failed {
    count: usize,
    first: Option<String>,
}

impl Failed {
    fn note(&mut self, what: &str, path: &Path, error: &io::Error) {
        let is_disks = error
            .raw_os_error()
            .is_none_or(|errno| DiskError::from_errno("check", "", errno).kind == DiskErrorKind::Io);
        if is_disks && error.kind() != io::ErrorKind::NotFound {
            self.count += 1;
            self.first.get_or_insert_with(|| format!("{what} {}: {error}", path.display()));
        }
    }
}

/// Checks the disk of the mountpath with this UUID. Returns why it has failed. If there are too many
/// failures, the check is repeated once with more files.
pub fn check_disk(root: &Path, uuid: &str, bounds: HealthBounds) -> Result<(), String> {
    is_the_one(root, uuid)?;
    let (mut files, errors) = (bounds.files.clamp(1, HEALTH_FILES_MAX), bounds.errors.max(1));
    for last in [false, true] {
        let mut failed = Failed::default();
        read_some(root, files, &mut failed);
        write_some(root, files, &mut failed);
        let Failed { count, first: Some(first) } = failed else { return Ok(()) };
        if count < errors {
            tracing::warn!(
                "{}: {count} reads or writes failed, too few to take the disk out of service: {first}",
                root.display()
            );
            return Ok(());
        }
        if last {
            return Err(format!("{count} reads or writes failed: {first}"));
        }
        std::thread::sleep(PAUSE);
        files = (2 * files).min(HEALTH_FILES_MAX);
    }
    Ok(())
}

/// Checks that the right mountpath is mounted there.
fn is_the_one(root: &Path, uuid: &str) -> Result<(), String> {
    let path = root.join(Identity::PATH);
    match fs::read_to_string(&path) {
        Ok(text) if text.contains(uuid) => Ok(()),
        Ok(_) => Err(format!("{}: it is another mountpath", path.display())),
        Err(error) if is_shortage(&error) => Ok(()),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}

/// Whether the process lacked descriptors, threads or memory. That says nothing about a disk.
pub fn is_shortage(error: &io::Error) -> bool {
    let is_busy = |errno| DiskError::from_errno("check", "", errno).kind == DiskErrorKind::Busy;
    error.raw_os_error().map_or(error.kind() == io::ErrorKind::OutOfMemory, is_busy)
}

/// Reads the first bytes of some objects.
fn read_some(root: &Path, files: usize, failed: &mut Failed) {
    let mut read = 0;
    // Try twice as many random walks as files, because some end in an empty directory.
    for _ in 0..2 * files {
        if read == files {
            return;
        }
        let path = match some_file(root) {
            Ok(Some(path)) => path,
            Ok(None) => continue,
            Err((path, error)) => {
                failed.note("list", &path, &error);
                continue;
            }
        };
        match open(&path, OpenOptions::new().read(true)).and_then(|file| read_begin(file).map(drop)) {
            Ok(()) => read += 1,
            Err(error) => failed.note("read", &path, &error),
        }
    }
}

/// Walks down from the root at random. Returns the file at which the walk ends, or `None` if it ends in an
/// empty directory.
fn some_file(root: &Path) -> Result<Option<PathBuf>, (PathBuf, io::Error)> {
    let mut dir = root.to_owned();
    for depth in 0..DEPTH_MAX {
        let entries = fs::read_dir(&dir).map_err(|error| (dir.clone(), error))?;
        // In the root, only bucket directories hold objects.
        let of_bucket =
            |entry: &fs::DirEntry| depth > 0 || entry.file_name().as_encoded_bytes().starts_with(b"@");
        let entries: Vec<_> = entries.flatten().filter(of_bucket).take(ENTRIES_MAX).collect();
        let at = RandomState::new().hash_one(depth) % (entries.len().max(1) as u64);
        let Some(entry) = entries.get(at as usize) else { return Ok(None) };
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => dir = entry.path(),
            Ok(kind) if kind.is_file() => return Ok(Some(entry.path())),
            Ok(_) => return Ok(None),
            Err(error) => return Err((entry.path(), error)),
        }
    }
    Ok(None)
}

/// Writes some files, reads them back and removes them. A full disk does not count as a failed one.
fn write_some(root: &Path, files: usize, failed: &mut Failed) {
    for n in 0..files {
        // If the process dies, the next start removes these files.
        let path = root.join(format!("%wk/health-{n}"));
        let done = match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => write_one(&path, n as u64),
        };
        let removed = match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        };
        if let Err(error) = done.and(removed) {
            failed.note("write", &path, &error);
        }
    }
}

fn write_one(path: &Path, seed: u64) -> io::Result<()> {
    let mut block = aligned();
    let chance = RandomState::new();
    for (i, word) in block.bytes_mut().chunks_exact_mut(8).enumerate() {
        word.copy_from_slice(&chance.hash_one((seed, i)).to_le_bytes());
    }
    let mut file = open(path, OpenOptions::new().write(true).create_new(true))?;
    file.write_all(block.bytes_mut())?;
    file.sync_all()?;
    drop(file);
    let mut back = read_begin(open(path, OpenOptions::new().read(true))?)?;
    match back.bytes_mut() == block.bytes_mut() {
        true => Ok(()),
        false => Err(io::Error::other("the bytes read differ from the bytes written")),
    }
}

/// Reads at most `HEALTH_FILE_BYTES_MAX` bytes.
pub(crate) fn read_begin(mut file: File) -> io::Result<Block> {
    let mut block = aligned();
    let mut at = 0;
    while at < HEALTH_FILE_BYTES_MAX {
        match file.read(&mut block.bytes_mut()[at..])? {
            0 => break,
            // A direct read can only continue at an aligned position.
            n if !n.is_multiple_of(ALIGN) => break,
            n => at += n,
        }
    }
    Ok(block)
}

/// Opens a file with O_DIRECT, or without it if the file system refuses that.
pub(crate) fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    let direct = options.custom_flags(libc::O_DIRECT | libc::O_NOFOLLOW).open(path);
    match direct {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            options.custom_flags(libc::O_NOFOLLOW).open(path).or_else(|again| {
                // The refused call may have created the file.
                let made = again.kind() == io::ErrorKind::AlreadyExists;
                if made { options.create_new(false).open(path) } else { Err(again) }
            })
        }
        opened => opened,
    }
}

/// Aligned memory for one transfer, as direct I/O needs it.
pub(crate) struct Block {
    memory: Vec<u8>,
    at: usize,
}

fn aligned() -> Block {
    let memory = vec![0; HEALTH_FILE_BYTES_MAX + ALIGN];
    let at = memory.as_ptr().align_offset(ALIGN).min(ALIGN);
    Block { memory, at }
}

impl Block {
    fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.at..self.at + HEALTH_FILE_BYTES_MAX]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: HealthBounds = HealthBounds { files: 4, errors: 2 };

    fn mountpath() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for made in [".weir", "%wk", "@ais/b/%ob/d"] {
            fs::create_dir_all(dir.path().join(made)).unwrap();
        }
        fs::write(dir.path().join(".weir/identity"), "mountpath = \"m1\"\n").unwrap();
        fs::write(dir.path().join("@ais/b/%ob/d/o"), vec![7; 10_000]).unwrap();
        dir
    }

    #[test]
    fn a_disk_that_is_well_is_left_as_it_was() {
        let dir = mountpath();
        assert_eq!(check_disk(dir.path(), "m1", BOUNDS), Ok(()));
        assert_eq!(fs::read_dir(dir.path().join("%wk")).unwrap().count(), 0);
        // Left behind by a check that died.
        fs::write(dir.path().join("%wk/health-0"), "x").unwrap();
        assert_eq!(check_disk(dir.path(), "m1", BOUNDS), Ok(()));
        assert_eq!(fs::read_dir(dir.path().join("%wk")).unwrap().count(), 0);
        let mut some = 0;
        (0..20).for_each(|_| some += usize::from(some_file(dir.path()).unwrap().is_some()));
        assert_eq!(some, 20, "there is one way, and it ends at an object");
    }

    #[test]
    fn another_file_system_at_its_path_is_a_failed_disk() {
        let dir = mountpath();
        assert!(check_disk(dir.path(), "m2", BOUNDS).unwrap_err().contains("another mountpath"));
        fs::remove_dir_all(dir.path().join(".weir")).unwrap();
        assert!(check_disk(dir.path(), "m1", BOUNDS).unwrap_err().contains(".weir/identity"));
    }

    #[test]
    fn errors_of_the_caller_do_not_count_against_a_disk() {
        let mut failed = Failed::default();
        for (errno, counts) in
            [(libc::EIO, 1), (libc::ENOENT, 1), (libc::ENOSPC, 1), (libc::EROFS, 2), (libc::EINTR, 3)]
        {
            failed.note("read", Path::new("/m/o"), &io::Error::from_raw_os_error(errno));
            assert_eq!(failed.count, counts, "{errno}");
        }
        failed.note("write", Path::new("/m/o"), &io::Error::other("other bytes"));
        assert_eq!(failed.count, 4);
        assert!(failed.first.unwrap().starts_with("read /m/o: "));
    }
}
