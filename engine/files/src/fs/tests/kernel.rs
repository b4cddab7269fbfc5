//! The system calls of a program, as the kernel turns them into requests.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;

use super::bucket::{Bucket, Crash, Link};
use super::host::Machine;
use crate::*;

pub(super) struct Kernel {
    pub(super) files: FileSystem,
    pub(super) link: Arc<Link>,
    /// The caller of lookups and opens.
    pub(super) thread: u32,
}

impl Names for Vec<(String, u64)> {
    fn wants_inodes(&self) -> bool {
        false
    }

    fn has_room(&self, _: &str) -> bool {
        true
    }

    fn push(&mut self, name: &str, _: u64, named: &Named) {
        self.push((name.into(), named.stat.number));
    }
}

/// The kernel repeats a call by path once.
fn again_if_stale<T>(mut call: impl FnMut() -> Result<T>) -> Result<T> {
    call().or_else(|failure| if failure.errno == Errno::ESTALE { call() } else { Err(failure) })
}

fn start(link: &Arc<Link>) -> FileSystem {
    let (host, ttl) = (&link.1, Some(Duration::from_secs(60)));
    let options = Options {
        id: host.id,
        is_writable: !host.is_read_only,
        ttl,
        prefix_bytes: host.has_prefix.into(),
        listing_bytes_max: 1 << 20,
        inodes_max: 100,
    };
    let tree = Tree::restore(&host.log.lock()).unwrap();
    *host.log.lock() = tree.snapshot().flatten().collect();
    let files = FileSystem::new(options, tree, link.clone(), host.clone(), host.clone());
    host.manifests.lock().values().for_each(|manifest| files.recover(manifest).unwrap());
    files
}

impl Kernel {
    pub(super) fn new(bucket: &Arc<Mutex<Bucket>>, number: u64) -> Self {
        Self::on(bucket, Machine { id: number, clock: (number << 56).into(), ..Machine::default() })
    }

    pub(super) fn on(bucket: &Arc<Mutex<Bucket>>, machine: Machine) -> Self {
        let link = Arc::new(Link(bucket.clone(), Arc::new(machine)));
        Self { files: start(&link), link, thread: 1 }
    }

    /// Only the staging files with a manifest stay.
    pub(super) fn reboot(&mut self) {
        let host = &self.link.1;
        host.log.lock().clear();
        host.files.lock().retain(|file, _| host.manifests.lock().contains_key(file));
        self.files = start(&self.link);
    }

    pub(super) fn restart_worker(&mut self) {
        self.files = start(&self.link);
    }

    /// Sends a request, and resends it to a new worker after a crash.
    pub(super) fn send<T>(&mut self, call: impl Fn(&FileSystem, Request) -> Result<T>) -> Result<T> {
        let request = Request { id: self.link.1.now_ns(), thread: self.thread, is_resent: false };
        match catch_unwind(AssertUnwindSafe(|| call(&self.files, request))) {
            Err(payload) if payload.is::<Crash>() => {
                self.restart_worker();
                call(&self.files, Request { is_resent: true, ..request })
            }
            done => done.unwrap_or_else(|payload| resume_unwind(payload)),
        }
        .inspect(|_| self.files.tree().verify())
    }

    /// Lets some seconds pass.
    pub(super) fn idle(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.link.1.sleep(Duration::from_secs(1));
            self.files.expire();
            self.files.renew_leases();
            self.send(|files, _| Ok([false, true].map(|retries| files.upload_due(retries)))).unwrap();
        }
    }

    pub(super) fn name<'p>(&self, path: &'p str) -> Result<((u64, &'p [u8]), u64)> {
        let (dir, name) = path::split(path);
        let name = (self.node(dir)?, name.as_bytes());
        Ok((name, self.files.look_up(name, self.thread)?.node))
    }

    pub(super) fn node(&self, path: &str) -> Result<u64> {
        if path.is_empty() {
            Ok(ROOT)
        } else {
            Ok(Some(self.name(path)?.1).filter(|node| *node != 0).ok_or(Errno::ENOENT)?)
        }
    }

    /// Makes a directory the caller's working directory.
    pub(super) fn enter(&self, path: &str) -> u64 {
        let node =
            again_if_stale(|| self.node(path).and_then(|node| self.files.change_dir(node).map(|()| node)))
                .unwrap();
        self.link.1.working_dir.store(self.files.tree().get(node).unwrap().number, Relaxed);
        node
    }

    /// `stat` of a file in the top directory.
    pub(super) fn size(&self, name: &str) -> Result<u64> {
        let attempt = || match self.files.look_up((ROOT, name.as_bytes()), self.thread)? {
            Named { node: 0, .. } => Err(Errno::ENOENT.into()),
            Named { node, stat, .. } if stat.ttl.is_zero() => self.files.stat(node, self.thread),
            Named { stat, .. } => Ok(stat),
        };
        Ok(again_if_stale(attempt)?.size)
    }

    /// The modes are those of `fopen`.
    pub(super) fn open(&mut self, path: &str, mode: &str) -> Result<u64> {
        let flags = OpenFlags { truncates: mode == "w", appends: mode == "a", is_exclusive: mode == "x" };
        let link = self.link.clone();
        again_if_stale(|| {
            let (name, node) = self.name(path)?;
            self.send(|files, request| {
                match (node, mode) {
                    (0, "r" | "r+") => Err(Errno::ENOENT.into()),
                    (0, _) => files.create(name, flags, request).map(drop),
                    (_, "x") => Err(Errno::EEXIST.into()),
                    (_, "r") => files.open_to_read(node, request, &mut &*link).map(drop),
                    _ => files.open_to_write(node, flags, request),
                }
                .map(|()| request.id)
            })
        })
    }

    /// Each write comes twice, as after a crash just before its answer.
    pub(super) fn write(&mut self, handle: u64, offset: Option<u64>, bytes: &[u8]) -> Result<()> {
        let write = Write { offset, bytes, owner: Some(1) };
        self.send(|files, request| {
            files.write(handle, write, request).and_then(|()| files.write(handle, write, request))
        })
    }

    pub(super) fn read(&self, handle: u64, offset: u64) -> Result<Vec<u8>> {
        self.files.read(handle, offset..u64::MAX, |source, range| {
            let mut bytes = Vec::new();
            self.link.download(&source, range, &mut |piece| {
                bytes.extend(piece);
                Ok(())
            })?;
            Ok(bytes)
        })
    }

    pub(super) fn close(&mut self, handle: u64) -> Result<()> {
        let flushed = self.send(|files, _| files.flush(handle, 1, 1));
        self.files.release(handle);
        flushed
    }

    pub(super) fn kill(&mut self, handle: u64) {
        self.link.1.is_killing.store(true, Relaxed);
        drop(self.close(handle));
        self.link.1.is_killing.store(false, Relaxed);
    }

    pub(super) fn save(&mut self, path: &str, mode: &str, bytes: &[u8]) -> Result<()> {
        let handle = self.open(path, mode)?;
        self.write(handle, (mode != "a").then_some(0), bytes).and(self.close(handle))
    }

    pub(super) fn load(&mut self, path: &str) -> Result<Vec<u8>> {
        let handle = self.open(path, "r")?;
        let bytes = self.read(handle, 0);
        self.close(handle).and(bytes)
    }

    pub(super) fn list(&self, path: &str) -> Result<Vec<String>> {
        Ok(self.entries(path)?.into_iter().map(|(name, _)| name).collect())
    }

    /// The names of a directory, with their inode numbers.
    pub(super) fn entries(&self, path: &str) -> Result<Vec<(String, u64)>> {
        let open =
            || self.node(path).and_then(|node| self.files.open_dir((node, 0), self.thread).map(|()| node));
        let (node, mut names) = (again_if_stale(open)?, Vec::new());
        // The mount's own names, the pages, and the end.
        (0..8).try_for_each(|_| self.files.read_dir((node, 0), 1, names.len() as u64, &mut names))?;
        self.files.close_dir(0);
        names.sort();
        Ok(names.split_off(2))
    }

    pub(super) fn make_dir(&mut self, path: &str) -> Result<()> {
        again_if_stale(|| {
            let (name, 0) = self.name(path)? else { return Err(Errno::EEXIST.into()) };
            self.send(|files, request| files.make_dir(name, request).map(drop))
        })
    }

    pub(super) fn remove(&mut self, path: &str) -> Result<()> {
        again_if_stale(|| {
            let (name, is_dir) = (self.name(path)?.0, self.files.stat(self.node(path)?, 1)?.is_dir);
            self.send(
                |files, request| {
                    if is_dir { files.remove_dir(name, request) } else { files.unlink(name, request) }
                },
            )
        })
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> Result<()> {
        again_if_stale(|| {
            let (from, to) = (self.node(from).and(self.name(from))?.0, self.name(to)?.0);
            self.send(|files, request| files.rename(from, to, false, request))
        })
    }

    pub(super) fn link(&mut self, from: &str, to: &str) -> Result<()> {
        again_if_stale(|| {
            let (node, (to, 0)) = (self.node(from)?, self.name(to)?) else {
                return Err(Errno::EEXIST.into());
            };
            self.send(|files, request| files.link(node, to, request).map(drop))
        })
    }
}
