//! A simulated disk in memory, with a volatile cache.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use super::names::{bytes_of, read_only};
use super::state::{FileOp, Inode, ROOT, State};
use super::{Crash, Random, Yield};
use crate::{Access, DirEntry, Disk, DiskError, DiskErrorKind, DiskPath, FileStat, Space};

type Done<T> = Result<T, DiskError>;

/// A disk in memory with a volatile cache. Clones are the same disk, and threads can share it.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
    /// The value that fills new buffers, so that a test notices bytes that nobody wrote.
    poison: u8,
}

/// Marks files whose reads must be aligned, as with O_DIRECT.
const DIRECT: u64 = 1 << 63;
/// The alignment of direct reads, in bytes.
const ALIGN: u64 = 4096;

impl Default for SimDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl SimDisk {
    /// An empty disk without a size limit, which can share extents.
    pub fn new() -> Self {
        Self { state: Arc::new(Mutex::new(State::new())), poison: 0xa5 }
    }

    /// Limits the total bytes of all files.
    pub fn set_capacity(&self, bytes: u64) {
        self.state.lock().capacity = bytes;
    }

    /// Limits the number of files and directories.
    pub fn set_inodes_max(&self, count: usize) {
        self.state.lock().inodes_max = Some(count);
    }

    /// Limits the size of an attribute in bytes, like a file system with small blocks. With 0 there are no attributes.
    pub fn set_attribute_bytes_max(&self, bytes: usize) {
        self.state.lock().attribute_bytes_max = bytes;
    }

    /// Makes the file system give up, as ext4 does when it cannot write its log. All data that was not
    /// durable is lost, and changes that need the log fail. But a sync of everything still succeeds, and so
    /// do writes over blocks that a file already has.
    pub fn give_up(&self) {
        let mut state = self.state.lock();
        state.gave_up = true;
        state.inodes.values_mut().for_each(Inode::lose_pending);
    }

    /// Sets whether [`Disk::clone_range`] works.
    pub fn set_shares(&self, shares: bool) {
        self.state.lock().shares = shares;
    }

    /// The number of directory entries read so far, over all calls.
    pub fn entries_read(&self) -> u64 {
        self.state.lock().entries_read
    }

    /// The disk as the next process finds it after a crash.
    pub fn crash(&self, crash: Crash, seed: u64) -> Self {
        let state = self.state.lock().crash(crash, &mut Random::new(seed));
        Self { state: Arc::new(Mutex::new(state)), poison: self.poison }
    }

    /// Drops the unsynced writes of a file. They never reach the disk, though the cache still shows them, as
    /// after a failed sync.
    pub fn lose_unsynced(&self, file: u64) {
        if let Some(Inode::File { pending, landed, .. }) = self.state.lock().inodes.get_mut(&file) {
            *landed += pending.len() as u64;
            pending.clear();
        }
    }

    /// All files by path, with their bytes.
    pub fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let mut out = BTreeMap::new();
        self.each_file(|path, bytes| {
            out.insert(path, bytes.to_vec());
        });
        out
    }

    /// The paths of all files.
    pub fn paths(&self) -> BTreeSet<String> {
        let mut out = BTreeSet::new();
        self.each_file(|path, _| {
            out.insert(path);
        });
        out
    }

    fn each_file(&self, mut each: impl FnMut(String, &[u8])) {
        let state = self.state.lock();
        let mut open = vec![(String::new(), ROOT)];
        while let Some((path, number)) = open.pop() {
            match state.inodes.get(&number) {
                Some(Inode::Dir { cached, .. }) => {
                    for (name, child) in cached {
                        let name = String::from_utf8_lossy(name);
                        let below =
                            if path.is_empty() { name.into_owned() } else { format!("{path}/{name}") };
                        open.push((below, *child));
                    }
                }
                Some(Inode::File { cached, .. }) => each(path, &cached.data),
                None => {}
            }
        }
    }

    /// Flips one bit of a file: on the disk, in the cache, and in unsynced writes.
    pub fn flip_bit(&self, path: &DiskPath, byte: usize) -> bool {
        let mut state = self.state.lock();
        let Ok(number) = state.find("flip", path) else { return false };
        let Some(Inode::File { cached, durable, pending, .. }) = state.inodes.get_mut(&number) else {
            return false;
        };
        for content in [cached, durable] {
            if let Some(b) = content.data.get_mut(byte) {
                *b ^= 1;
            }
        }
        for op in pending {
            if let FileOp::Write(offset, bytes) = op
                && let Some(b) = byte.checked_sub(*offset as usize).and_then(|at| bytes.get_mut(at))
            {
                *b ^= 1;
            }
        }
        true
    }

    fn with_file<T>(&self, operation: &'static str, file: u64, f: impl FnOnce(&mut Inode) -> T) -> Done<T> {
        let mut state = self.state.lock();
        let inode = state.inodes.get_mut(&(file & !DIRECT));
        inode.map(f).ok_or_else(|| DiskError::of_file(operation, DiskErrorKind::Io))
    }

    /// Changes a file in the cache.
    fn change(&self, operation: &'static str, file: u64, op: FileOp) -> Done<()> {
        let file = file & !DIRECT;
        {
            let state = self.state.lock();
            let end = match &op {
                FileOp::Write(offset, bytes) => offset + bytes.len() as u64,
                FileOp::Truncate(size) => *size,
                FileOp::Xattr(..) => 0,
            };
            state.check_room(operation, file, end)?;
            if state.gave_up {
                drop(state);
                return self.overwrite(operation, file, &op);
            }
        }
        self.with_file(operation, file, |inode| {
            if let Inode::File { cached, pending, .. } = inode {
                cached.apply(&op);
                pending.push(op);
            }
        })
    }

    /// Changes a file after the file system has given up. Only writes within the file's durable bytes
    /// succeed, and they are durable at once.
    fn overwrite(&self, operation: &'static str, file: u64, op: &FileOp) -> Done<()> {
        let done = self.with_file(operation, file, |inode| match (inode, op) {
            (Inode::File { cached, durable, .. }, FileOp::Write(offset, bytes))
                if offset + bytes.len() as u64 <= durable.data.len() as u64 =>
            {
                cached.apply(op);
                durable.apply(op);
                true
            }
            _ => false,
        });
        if done? { Ok(()) } else { Err(read_only(operation)) }
    }

    /// Syncs one inode.
    fn land(&self, operation: &'static str, number: u64) -> Done<()> {
        if self.state.lock().gave_up {
            return Err(read_only(operation));
        }
        self.with_file(operation, number, |inode| inode.land(u64::MAX))
    }
}

/// A directory of a [`SimDisk`] that is being read.
pub struct SimDir {
    number: u64,
    /// The entry that was returned last.
    last: Option<Vec<u8>>,
}

impl Disk for SimDisk {
    /// The inode's number, with [`DIRECT`] if the file bypasses the page cache.
    type File = u64;
    type Buf = Vec<u8>;
    type Dir = SimDir;

    async fn buffer(&self, bytes: usize) -> Done<Vec<u8>> {
        let mut buf = vec![self.poison; bytes];
        buf.clear();
        Ok(buf)
    }

    async fn open(&self, path: &DiskPath, _: Access) -> Done<u64> {
        Yield::default().await;
        let state = self.state.lock();
        let number = state.find("open", path)?;
        if state.is_dir(number) {
            return Err(DiskError::at("open", path, DiskErrorKind::IsDirectory));
        }
        Ok(number)
    }

    async fn create(&self, path: &DiskPath, direct: bool) -> Done<u64> {
        Yield::default().await;
        let number = self.state.lock().make("create", path, Inode::file())?;
        Ok(if direct { number | DIRECT } else { number })
    }

    async fn reopen(&self, path: &DiskPath, direct: bool) -> Done<u64> {
        let number = self.open(path, Access::Buffered).await?;
        Ok(if direct { number | DIRECT } else { number })
    }

    async fn stat(&self, file: &u64) -> Done<FileStat> {
        Yield::default().await;
        self.with_file("stat", *file, |inode| FileStat {
            size: bytes_of(inode),
            mtime_ns: 0,
            regular: matches!(inode, Inode::File { .. }),
        })
    }

    async fn read(&self, file: &u64, offset: u64, len: usize, mut buf: Vec<u8>) -> (Vec<u8>, Done<usize>) {
        Yield::default().await;
        if file & DIRECT != 0 && !offset.is_multiple_of(ALIGN) {
            return (buf, Err(DiskError::of_file("read", DiskErrorKind::Refused)));
        }
        let got = self.with_file("read", *file, |inode| {
            let Inode::File { cached, .. } = inode else { return 0 };
            let start = (offset as usize).min(cached.data.len());
            let end = (start + len).min(cached.data.len());
            buf.clear();
            buf.extend_from_slice(&cached.data[start..end]);
            end - start
        });
        (buf, got)
    }

    async fn write(&self, file: &u64, offset: u64, buf: Vec<u8>) -> (Vec<u8>, Done<()>) {
        Yield::default().await;
        let done = self.change("write", *file, FileOp::Write(offset, buf.clone()));
        (buf, done)
    }

    async fn write_through(&self, file: &u64, offset: u64, buf: Vec<u8>) -> (Vec<u8>, Done<()>) {
        Yield::default().await;
        let op = FileOp::Write(offset, buf.clone());
        let land = || match self.state.lock().gave_up {
            true => Err(read_only("write_through")),
            false => Ok(()),
        };
        let done = self
            .change("write_through", *file, op)
            .and_then(|()| land())
            .and_then(|()| self.with_file("write_through", *file, Inode::land_last));
        (buf, done)
    }

    async fn allocate(&self, file: &u64, bytes: u64) -> Done<()> {
        Yield::default().await;
        // Let the size grow, as fallocate does without FALLOC_FL_KEEP_SIZE. A store that forgets to truncate
        // the file then fails its tests.
        let size = self.with_file("allocate", *file, |inode| bytes_of(inode))?;
        self.change("allocate", *file, FileOp::Truncate(size.max(bytes)))
    }

    async fn allocate_at(&self, file: &u64, offset: u64, bytes: u64) -> Done<()> {
        self.allocate(file, offset + bytes).await
    }

    async fn deallocate(&self, file: &u64, offset: u64, bytes: u64) -> Done<()> {
        Yield::default().await;
        let size = self.with_file("deallocate", *file, |inode| bytes_of(inode))?;
        match bytes.min(size.saturating_sub(offset)) {
            0 => Ok(()),
            bytes => self.change("deallocate", *file, FileOp::Write(offset, vec![0; bytes as usize])),
        }
    }

    async fn truncate(&self, file: &u64, bytes: u64) -> Done<()> {
        Yield::default().await;
        self.change("truncate", *file, FileOp::Truncate(bytes))
    }

    async fn sync(&self, file: &u64) -> Done<()> {
        Yield::default().await;
        self.land("sync", *file)
    }

    async fn sync_data(&self, file: &u64) -> Done<()> {
        Yield::default().await;
        self.land("sync_data", *file)
    }

    async fn sync_all(&self) -> Done<()> {
        // Changes made while the sync runs are not covered.
        let marks: Vec<(u64, u64)> =
            self.state.lock().inodes.iter().map(|(number, inode)| (*number, inode.mark())).collect();
        Yield::default().await;
        let mut state = self.state.lock();
        if state.gave_up {
            return Ok(());
        }
        for (number, mark) in marks {
            if let Some(inode) = state.inodes.get_mut(&number) {
                inode.land(mark);
            }
        }
        Ok(())
    }

    async fn xattr_get(&self, file: &u64, name: &str) -> Done<Option<Vec<u8>>> {
        Yield::default().await;
        self.with_file("xattr_get", *file, |inode| match inode {
            Inode::File { cached, .. } => cached.xattrs.get(name).cloned(),
            Inode::Dir { .. } => None,
        })
    }

    async fn xattr_set(&self, file: &u64, name: &str, value: &[u8]) -> Done<()> {
        const EOPNOTSUPP: i32 = 95;
        Yield::default().await;
        match self.state.lock().attribute_bytes_max {
            0 => return Err(DiskError::from_errno("xattr_set", "(simulated)", EOPNOTSUPP)),
            max if value.len() > max => return Err(DiskError::of_file("xattr_set", DiskErrorKind::NoSpace)),
            _ => {}
        }
        self.change("xattr_set", *file, FileOp::Xattr(name.to_owned(), value.to_vec()))
    }

    async fn clone_range(&self, from: &u64, offset: u64, len: u64, to: &u64, at: u64) -> Done<bool> {
        Yield::default().await;
        if !self.state.lock().shares {
            return Ok(false);
        }
        let bytes = self.with_file("clone_range", *from, |inode| match inode {
            Inode::File { cached, .. } => {
                let size = cached.data.len();
                let start = (offset as usize).min(size);
                cached.data[start..(start + len as usize).min(size)].to_vec()
            }
            Inode::Dir { .. } => Vec::new(),
        })?;
        // The kernel refuses ranges that are not aligned to the file system's blocks.
        let aligned = offset.is_multiple_of(4096) && at.is_multiple_of(4096) && bytes.len() as u64 == len;
        if !aligned {
            return Err(DiskError::of_file("clone_range", DiskErrorKind::Refused));
        }
        self.change("clone_range", *to, FileOp::Write(at, bytes))?;
        Ok(true)
    }

    async fn mkdir(&self, path: &DiskPath) -> Done<()> {
        Yield::default().await;
        self.state.lock().make("mkdir", path, Inode::dir()).map(|_| ())
    }

    async fn rename(&self, from: &DiskPath, to: &DiskPath) -> Done<()> {
        Yield::default().await;
        let mut state = self.state.lock();
        state.refuse_given_up("rename")?;
        let (from_dir, from_name, child) = state.place("rename", from)?;
        let child = child.ok_or_else(|| DiskError::at("rename", from, DiskErrorKind::NotFound))?;
        let (to_dir, to_name, old) = state.place("rename", to)?;
        let kind = match old {
            Some(old) if state.is_dir(old) && !state.is_dir(child) => Some(DiskErrorKind::IsDirectory),
            Some(_) if state.is_dir(child) => Some(DiskErrorKind::AlreadyExists),
            _ => None,
        };
        if let Some(kind) = kind {
            return Err(DiskError::at("rename", to, kind));
        }
        state.set_entry(to_dir, to_name, Some(child));
        state.set_entry(from_dir, from_name, None);
        Ok(())
    }

    async fn unlink(&self, path: &DiskPath) -> Done<()> {
        Yield::default().await;
        let mut state = self.state.lock();
        state.refuse_given_up("unlink")?;
        let (dir, name, child) = state.place("unlink", path)?;
        let kind = match child {
            None => DiskErrorKind::NotFound,
            Some(child) if state.is_dir(child) => DiskErrorKind::IsDirectory,
            Some(_) => {
                state.set_entry(dir, name, None);
                return Ok(());
            }
        };
        Err(DiskError::at("unlink", path, kind))
    }

    async fn rmdir(&self, path: &DiskPath) -> Done<()> {
        Yield::default().await;
        let mut state = self.state.lock();
        state.refuse_given_up("rmdir")?;
        let (dir, name, child) = state.place("rmdir", path)?;
        let child = child.ok_or_else(|| DiskError::at("rmdir", path, DiskErrorKind::NotFound))?;
        if !state.entries("rmdir", path, child)?.is_empty() {
            return Err(DiskError::at("rmdir", path, DiskErrorKind::NotEmpty));
        }
        state.set_entry(dir, name, None);
        Ok(())
    }

    async fn sync_dir(&self, path: &DiskPath) -> Done<()> {
        Yield::default().await;
        let mut state = self.state.lock();
        state.refuse_given_up("sync_dir")?;
        let number = state.find("sync_dir", path)?;
        state.entries("sync_dir", path, number)?;
        if let Some(inode) = state.inodes.get_mut(&number) {
            inode.land(u64::MAX);
        }
        Ok(())
    }

    async fn open_dir(&self, path: &DiskPath) -> Done<SimDir> {
        Yield::default().await;
        let state = self.state.lock();
        let number = state.find("open_dir", path)?;
        state.entries("open_dir", path, number)?;
        Ok(SimDir { number, last: None })
    }

    async fn next_entry(&self, dir: &mut SimDir) -> Done<Option<DirEntry>> {
        use std::ops::Bound;
        Yield::default().await;
        let mut state = self.state.lock();
        // A removed directory has no entries.
        let Some(Inode::Dir { cached, .. }) = state.inodes.get(&dir.number) else { return Ok(None) };
        let after = dir.last.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let Some((name, child)) = cached.range::<Vec<u8>, _>((after, Bound::Unbounded)).next() else {
            return Ok(None);
        };
        let entry = DirEntry { name: name.clone(), kind: state.kind(*child) };
        dir.last = Some(entry.name.clone());
        state.entries_read += 1;
        Ok(Some(entry))
    }

    async fn list_dir(&self, path: &DiskPath, each: &mut dyn FnMut(DirEntry)) -> Done<()> {
        Yield::default().await;
        let entries: Vec<DirEntry> = {
            let mut state = self.state.lock();
            let number = state.find("list_dir", path)?;
            let entries = state.entries("list_dir", path, number)?.iter();
            let entries = entries.map(|(name, n)| DirEntry { name: name.clone(), kind: state.kind(*n) });
            let entries: Vec<_> = entries.collect();
            state.entries_read += entries.len() as u64;
            entries
        };
        entries.into_iter().for_each(each);
        Ok(())
    }

    async fn space(&self) -> Done<Space> {
        let state = self.state.lock();
        let used: u64 = state.inodes.values().map(bytes_of).sum();
        Ok(Space { used, free: state.capacity.saturating_sub(used), files: 0, free_files: 0 })
    }
}
