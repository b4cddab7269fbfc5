//! The staging directory of one mount. A file is named by its ID, and its manifest is `ID.json`.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::sync::Arc;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use parking_lot::Mutex;
use weir_files::{Result, Staging};

use crate::failure::of_staging;

/// The extension of a manifest.
pub(crate) const MANIFEST: &str = "json";

/// A file whose space is given up when the disk is too full for a manifest, and its size.
const RESERVE: &str = "reserve";
const RESERVE_BYTES: i64 = 256 << 10;

pub(crate) struct StagingDir {
    /// `None` for a read-only mount.
    dir: Option<PathBuf>,
    open: Mutex<HashMap<u64, Arc<File>>>,
}

impl StagingDir {
    pub(crate) fn new(dir: Option<PathBuf>) -> Arc<Self> {
        Arc::new(Self { dir, open: Mutex::default() })
    }

    fn dir(&self) -> io::Result<&PathBuf> {
        self.dir.as_ref().ok_or_else(|| ErrorKind::ReadOnlyFilesystem.into())
    }

    pub(crate) fn file(&self, id: u64) -> io::Result<Arc<File>> {
        if let Some(file) = self.open.lock().get(&id) {
            return Ok(file.clone());
        }
        let dir = self.dir()?;
        let open = || {
            File::options()
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .open(dir.join(id.to_string()))
        };
        // A cleaner of /var/tmp may have ignored the directory's lock.
        let file = match open() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                crate::claim_staging(dir).and_then(|()| open())
            }
            file => file,
        }?;
        Ok(self.open.lock().entry(id).or_insert(Arc::new(file)).clone())
    }

    pub(crate) fn remove(&self, id: u64) {
        let _closed = self.open.lock().remove(&id);
        // A draft may have had no content.
        drop(self.write_manifest(id, None).and_then(|()| fs::remove_file(self.dir()?.join(id.to_string()))));
    }

    /// Allocates [`RESERVE`], if there is room.
    pub(crate) fn keep_reserve(&self) {
        if let Ok(file) =
            self.dir().and_then(|dir| File::options().append(true).create(true).open(dir.join(RESERVE)))
        {
            let _ = nix::fcntl::posix_fallocate(&file, 0, RESERVE_BYTES);
        }
    }

    /// The total and the free bytes of its file system.
    pub(crate) fn space(&self) -> Option<(u64, u64)> {
        let stat = nix::sys::statvfs::statvfs(self.dir.as_ref()?.parent()?).ok()?;
        Some((stat.blocks() * stat.fragment_size(), stat.blocks_available() * stat.fragment_size()))
    }

    fn write_manifest(&self, id: u64, manifest: Option<&[u8]>) -> io::Result<()> {
        let path = self.dir()?.join(format!("{id}.{MANIFEST}"));
        if let Some(manifest) = manifest {
            self.file(id)?.sync_data()?;
            let new = path.with_extension("new");
            File::create(&new)
                .and_then(|mut file| file.write_all(manifest).and_then(|()| file.sync_data()))?;
            fs::rename(new, path)?;
        } else if let Err(error) = fs::remove_file(path) {
            return if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) };
        }
        File::open(self.dir()?)?.sync_all()
    }
}

impl Staging for StagingDir {
    fn read(&self, file: u64, offset: u64, room: &mut [u8]) -> Result<()> {
        self.file(file).and_then(|file| file.read_exact_at(room, offset)).map_err(of_staging)
    }

    fn write(&self, file: u64, offset: u64, bytes: &[u8]) -> Result<()> {
        self.file(file).and_then(|file| file.write_all_at(bytes, offset)).map_err(of_staging)
    }

    fn size(&self, file: u64) -> u64 {
        self.dir().and_then(|dir| dir.join(file.to_string()).metadata()).map_or(0, |stat| stat.len())
    }

    fn resize(&self, file: u64, size: u64) -> Result<()> {
        self.file(file).and_then(|file| file.set_len(size)).map_err(of_staging)
    }

    fn reserve(&self, file: u64, range: Range<u64>) -> Result<()> {
        let (file, len) = (self.file(file).map_err(of_staging)?, range.end - range.start);
        match fallocate(
            &*file,
            FallocateFlags::FALLOC_FL_KEEP_SIZE,
            range.start.cast_signed(),
            len.cast_signed(),
        ) {
            // Such a file system can only tell whether the bytes would fit at present.
            Err(Errno::EOPNOTSUPP) if len <= self.free_bytes() => Ok(()),
            Err(Errno::EOPNOTSUPP) => Err(of_staging(Errno::ENOSPC.into())),
            Err(_) if len == 0 => Ok(()),
            done => done.map_err(|errno| of_staging(errno.into())),
        }
    }

    fn free_bytes(&self) -> u64 {
        self.space().map_or(0, |(_, free)| free)
    }

    fn set_manifest(&self, file: u64, manifest: Option<&[u8]>) -> Result<()> {
        let write = || self.write_manifest(file, manifest);
        write()
            .or_else(|error| fs::remove_file(self.dir()?.join(RESERVE)).or(Err(error)).and_then(|()| write()))
            .map_err(of_staging)
    }
}
