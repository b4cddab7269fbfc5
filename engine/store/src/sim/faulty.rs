//! A wrapper around a simulated disk that fails at a chosen call.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{SimDir, SimDisk, Yield};
use crate::{Access, DirEntry, Disk, DiskError, DiskErrorKind, DiskPath, FileStat, Space};

type Done<T> = Result<T, DiskError>;

/// The fault at the chosen call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The process dies: this call and all later ones fail.
    Die {
        /// Whether the call took effect before the process died.
        applied: bool,
    },
    /// An I/O error. A sync that fails this way permanently loses the data that it should have written.
    Io {
        /// Whether the call took effect nevertheless.
        applied: bool,
    },
    /// No space on the disk.
    NoSpace,
    /// A read returns half of its bytes. A write stores half of its bytes and then finds no space. Other
    /// calls succeed.
    Short,
    /// The process has no free descriptor, from this call until [`Faulty::end_shortage`].
    Shortage,
}

/// The calls that may open a file or a directory.
const OPENING: [&str; 10] =
    ["open", "create", "reopen", "mkdir", "rename", "unlink", "rmdir", "sync_dir", "open_dir", "list_dir"];

/// A simulated disk that fails once, at the n-th call.
#[derive(Clone)]
pub struct Faulty {
    inner: SimDisk,
    plan: Arc<Mutex<Plan>>,
}

struct Plan {
    calls: u64,
    at: u64,
    fault: Fault,
    dead: bool,
    is_short: bool,
    fired: Option<&'static str>,
    opens: usize,
    opens_most: usize,
}

enum Verdict {
    Go,
    Fail { kind: DiskErrorKind, applied: bool },
    Short,
}

impl Faulty {
    /// Fails at call `at`, where the first call is 1. With 0, it never fails.
    pub fn new(inner: SimDisk, at: u64, fault: Fault) -> Self {
        let plan =
            Plan { calls: 0, at, fault, dead: false, is_short: false, fired: None, opens: 0, opens_most: 0 };
        Self { inner, plan: Arc::new(Mutex::new(plan)) }
    }

    /// The simulated disk that is wrapped.
    pub fn inner(&self) -> &SimDisk {
        &self.inner
    }

    /// The number of calls so far.
    pub fn calls(&self) -> u64 {
        self.plan.lock().calls
    }

    /// The operation that failed, if the fault has happened.
    pub fn fired(&self) -> Option<&'static str> {
        self.plan.lock().fired
    }

    /// The most opens that were in progress at once since the last call of this function.
    pub fn take_opens_most(&self) -> usize {
        std::mem::take(&mut self.plan.lock().opens_most)
    }

    /// Whether the process has died.
    pub fn is_dead(&self) -> bool {
        self.plan.lock().dead
    }

    /// Ends a [`Fault::Shortage`] that has begun.
    pub fn end_shortage(&self) {
        self.plan.lock().is_short = false;
    }

    fn verdict(&self, operation: &'static str) -> Verdict {
        let mut plan = self.plan.lock();
        if plan.dead {
            return Verdict::Fail { kind: DiskErrorKind::Io, applied: false };
        }
        plan.calls += 1;
        if plan.calls == plan.at {
            (plan.fired, plan.is_short) = (Some(operation), plan.fault == Fault::Shortage);
        } else if !plan.is_short {
            return Verdict::Go;
        }
        match plan.fault {
            Fault::Shortage if OPENING.contains(&operation) => {
                Verdict::Fail { kind: DiskErrorKind::Busy, applied: false }
            }
            Fault::Shortage => Verdict::Go,
            Fault::Die { applied } => {
                plan.dead = true;
                Verdict::Fail { kind: DiskErrorKind::Io, applied }
            }
            Fault::Io { applied } => Verdict::Fail { kind: DiskErrorKind::Io, applied },
            Fault::NoSpace => Verdict::Fail { kind: DiskErrorKind::NoSpace, applied: false },
            Fault::Short => Verdict::Short,
        }
    }

    async fn sync_as(&self, operation: &'static str, file: u64) -> Done<()> {
        match self.verdict(operation) {
            Verdict::Go | Verdict::Short => self.inner.sync(&file).await,
            Verdict::Fail { kind, applied } => {
                if applied {
                    let _ = self.inner.sync(&file).await;
                } else if !self.is_dead() {
                    self.inner.lose_unsynced(file);
                }
                Err(DiskError::of_file(operation, kind))
            }
        }
    }

    async fn run<T>(&self, operation: &'static str, call: impl Future<Output = Done<T>>) -> Done<T> {
        match self.verdict(operation) {
            Verdict::Go | Verdict::Short => call.await,
            Verdict::Fail { kind, applied } => {
                if applied {
                    let _ = call.await;
                }
                Err(DiskError::of_file(operation, kind))
            }
        }
    }
}

impl Disk for Faulty {
    type File = u64;
    type Buf = Vec<u8>;
    type Dir = SimDir;

    async fn buffer(&self, bytes: usize) -> Done<Vec<u8>> {
        self.inner.buffer(bytes).await
    }
    async fn open(&self, path: &DiskPath, access: Access) -> Done<u64> {
        {
            let mut plan = self.plan.lock();
            plan.opens += 1;
            plan.opens_most = plan.opens_most.max(plan.opens);
        }
        let opened = self.run("open", self.inner.open(path, access)).await;
        self.plan.lock().opens -= 1;
        opened
    }
    async fn create(&self, path: &DiskPath, direct: bool) -> Done<u64> {
        self.run("create", self.inner.create(path, direct)).await
    }
    async fn reopen(&self, path: &DiskPath, direct: bool) -> Done<u64> {
        self.run("reopen", self.inner.reopen(path, direct)).await
    }
    async fn stat(&self, file: &u64) -> Done<FileStat> {
        self.run("stat", self.inner.stat(file)).await
    }
    async fn read(&self, file: &u64, offset: u64, len: usize, buf: Vec<u8>) -> (Vec<u8>, Done<usize>) {
        match self.verdict("read") {
            Verdict::Go => self.inner.read(file, offset, len, buf).await,
            Verdict::Short => self.inner.read(file, offset, len.div_ceil(2), buf).await,
            Verdict::Fail { kind, .. } => (buf, Err(DiskError::of_file("read", kind))),
        }
    }
    async fn write(&self, file: &u64, offset: u64, buf: Vec<u8>) -> (Vec<u8>, Done<()>) {
        let half = match self.verdict("write") {
            Verdict::Go => return self.inner.write(file, offset, buf).await,
            Verdict::Short => Some(DiskErrorKind::NoSpace),
            Verdict::Fail { kind, applied: true } => Some(kind),
            Verdict::Fail { kind, applied: false } => return (buf, Err(DiskError::of_file("write", kind))),
        };
        let part = buf.get(..buf.len() / 2).unwrap_or_default().to_vec();
        let _ = self.inner.write(file, offset, part).await;
        (buf, half.map_or(Ok(()), |kind| Err(DiskError::of_file("write", kind))))
    }
    async fn write_through(&self, file: &u64, offset: u64, buf: Vec<u8>) -> (Vec<u8>, Done<()>) {
        // This write takes long, so that the committer does other work meanwhile.
        for _ in 0..4 {
            Yield::default().await;
        }
        let half = match self.verdict("write_through") {
            Verdict::Go => return self.inner.write_through(file, offset, buf).await,
            Verdict::Short => DiskErrorKind::NoSpace,
            Verdict::Fail { kind, applied: true } => {
                let (buf, _) = self.inner.write_through(file, offset, buf).await;
                return (buf, Err(DiskError::of_file("write_through", kind)));
            }
            Verdict::Fail { kind, applied: false } => kind,
        };
        let part = buf.get(..buf.len() / 2).unwrap_or_default().to_vec();
        let _ = self.inner.write(file, offset, part).await;
        (buf, Err(DiskError::of_file("write_through", half)))
    }
    async fn allocate(&self, file: &u64, bytes: u64) -> Done<()> {
        self.run("allocate", self.inner.allocate(file, bytes)).await
    }
    async fn allocate_at(&self, file: &u64, offset: u64, bytes: u64) -> Done<()> {
        self.run("allocate", self.inner.allocate_at(file, offset, bytes)).await
    }
    async fn deallocate(&self, file: &u64, offset: u64, bytes: u64) -> Done<()> {
        self.run("deallocate", self.inner.deallocate(file, offset, bytes)).await
    }
    async fn truncate(&self, file: &u64, bytes: u64) -> Done<()> {
        self.run("truncate", self.inner.truncate(file, bytes)).await
    }
    async fn sync(&self, file: &u64) -> Done<()> {
        self.sync_as("sync", *file).await
    }
    async fn sync_data(&self, file: &u64) -> Done<()> {
        self.sync_as("sync_data", *file).await
    }
    async fn sync_all(&self) -> Done<()> {
        self.run("sync_all", self.inner.sync_all()).await
    }
    async fn xattr_get(&self, file: &u64, name: &str) -> Done<Option<Vec<u8>>> {
        self.run("xattr_get", self.inner.xattr_get(file, name)).await
    }
    async fn xattr_set(&self, file: &u64, name: &str, value: &[u8]) -> Done<()> {
        self.run("xattr_set", self.inner.xattr_set(file, name, value)).await
    }
    async fn clone_range(&self, from: &u64, offset: u64, len: u64, to: &u64, at: u64) -> Done<bool> {
        self.run("clone_range", self.inner.clone_range(from, offset, len, to, at)).await
    }
    async fn mkdir(&self, path: &DiskPath) -> Done<()> {
        self.run("mkdir", self.inner.mkdir(path)).await
    }
    async fn rename(&self, from: &DiskPath, to: &DiskPath) -> Done<()> {
        self.run("rename", self.inner.rename(from, to)).await
    }
    async fn unlink(&self, path: &DiskPath) -> Done<()> {
        self.run("unlink", self.inner.unlink(path)).await
    }
    async fn rmdir(&self, path: &DiskPath) -> Done<()> {
        self.run("rmdir", self.inner.rmdir(path)).await
    }
    async fn sync_dir(&self, path: &DiskPath) -> Done<()> {
        // The root is always open.
        let operation =
            if path.is_root() && self.plan.lock().fault == Fault::Shortage { "sync" } else { "sync_dir" };
        self.run(operation, self.inner.sync_dir(path)).await
    }
    async fn open_dir(&self, path: &DiskPath) -> Done<SimDir> {
        self.run("open_dir", self.inner.open_dir(path)).await
    }
    async fn next_entry(&self, dir: &mut SimDir) -> Done<Option<DirEntry>> {
        self.run("next_entry", self.inner.next_entry(dir)).await
    }
    async fn list_dir(&self, path: &DiskPath, each: &mut dyn FnMut(DirEntry)) -> Done<()> {
        self.run("list_dir", self.inner.list_dir(path, each)).await
    }
    async fn space(&self) -> Done<Space> {
        self.run("space", self.inner.space()).await
    }
}
