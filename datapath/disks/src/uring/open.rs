//! Opens files and directories beneath the mountpath, in the way that suits the thread's [`Role`].

use std::ffi::CString;
use std::io;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};

use weir_ring::{DiskRing, Fd, OpenHow, sys};
use weir_store::{DiskError, DiskErrorKind, DiskPath};
use weir_types::limits;

use super::calls::{at, c_path};
use super::file::OpenFile;
use super::{FILE_MODE, RingDisk, Role};
use crate::faults::Wait;

/// Number of files that the walker opens before it yields to its other tasks.
const OPENS_PER_TURN: u32 = 32;

impl RingDisk {
    /// Has a disk that was just opened make its calls as a shard does. It keeps its own budget: a walker may block on
    /// another disk at any time, so it must hold none of the budget that the shards share.
    pub(crate) fn never_block(&mut self) {
        Rc::get_mut(&mut self.0).expect("a new disk has no clones").role = Role::Shard { of: 1 };
    }

    /// Opens a file. Also returns whether the kernel may have had to read the disk for it.
    pub(super) async fn open_fd(&self, path: &DiskPath, flags: i32) -> io::Result<(Fd, bool)> {
        let how = OpenHow {
            mode: if flags & libc::O_CREAT != 0 { FILE_MODE } else { 0 },
            ..OpenHow::beneath(flags)
        };
        match self.0.role {
            Role::Committer => return Ok((self.open_in_parent(path, how)?, true)),
            Role::Background => {
                self.breathe().await;
                return Ok((sys::openat2(&self.0.root, &c_path(path)?, how)?, true));
            }
            Role::Shard { .. } => {}
        }
        let wait = if flags & libc::O_ACCMODE == libc::O_RDONLY { Wait::Read } else { Wait::Write };
        self.admit(wait)?;
        let name = c_path(path)?;
        if flags & libc::O_CREAT == 0 {
            match sys::openat2(&self.0.root, &name, how.cached()) {
                // Not in the kernel's caches, or the kernel does not support this flag.
                Err(e) if matches!(e.raw_os_error(), Some(libc::EAGAIN | libc::EINVAL)) => {}
                known => return Ok((known?, false)),
            }
        }
        if flags & libc::O_EXCL != 0 {
            return Ok((self.create_through_ring(path, name, how).await?, true));
        }
        Ok((self.call(wait, |ring| ring.open(&self.0.root, name, how)).await?, true))
    }

    /// A stalled disk may create the file after the caller has failed. Nobody owns that file, so this removes it.
    async fn create_through_ring(&self, path: &DiskPath, name: CString, how: OpenHow) -> io::Result<Fd> {
        let caller = Rc::new(());
        let (waiting, root, path) = (Rc::downgrade(&caller), self.0.root.clone(), path.clone());
        let create = |ring: DiskRing| async move {
            let file = ring.open(&root, name, how).await?;
            if waiting.strong_count() > 0 {
                return Ok(file);
            }
            // The last close of a removed file can block, so the close comes first.
            drop(file);
            let parent = c_path(&path.parent().unwrap_or_default())?;
            let dir = ring.open(&root, parent, OpenHow::beneath(libc::O_RDONLY | libc::O_DIRECTORY)).await?;
            ring.unlink(&dir, CString::new(path.file_name())?).await?;
            Err(io::Error::from_raw_os_error(libc::ECANCELED))
        };
        self.call(Wait::Write, |ring| Box::pin(create(ring.clone()))).await
    }

    /// Lets the other tasks of a background thread run after some opens. Each open may wait for the disk, and
    /// a walk through a large directory makes millions of them in a row.
    async fn breathe(&self) {
        let opened = self.0.opened.get() + 1;
        self.0.opened.set(opened % OPENS_PER_TURN);
        if opened == OPENS_PER_TURN {
            self.0.handle.yield_now().await;
        }
    }

    /// Opens a file by its last name component, in its parent directory.
    fn open_in_parent(&self, path: &DiskPath, how: OpenHow) -> io::Result<Fd> {
        let Some(parent) = path.parent() else { return sys::openat2(&self.0.root, c".", how) };
        let name = CString::new(path.file_name())?;
        self.in_dir(&parent, |dir| sys::openat2(dir, &name, how))
    }

    /// Runs an operation in a directory, which may still be open from earlier. If another thread has removed
    /// that directory, the operation fails with ENOENT. Then the path is opened again. If the process has no free
    /// descriptor, the committer closes the directories that it keeps open.
    pub(super) fn in_dir<T>(
        &self,
        path: &DiskPath,
        mut run: impl FnMut(&Fd) -> io::Result<T>,
    ) -> io::Result<T> {
        match self.in_dir_once(path, &mut run) {
            Err(e) if matches!(e.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) => {
                self.0.dirs.borrow_mut().clear();
                self.in_dir_once(path, &mut run)
            }
            done => done,
        }
    }

    fn in_dir_once<T>(&self, path: &DiskPath, run: &mut impl FnMut(&Fd) -> io::Result<T>) -> io::Result<T> {
        let kept = self.0.dirs.borrow().get(path).cloned();
        if let Some(dir) = kept {
            match run(&dir) {
                Err(e) if e.raw_os_error() == Some(libc::ENOENT) && sys::fstat(&dir)?.links == 0 => {}
                done => return done,
            }
            self.forget_dir(path);
        }
        let dir = self.dir_at(path)?;
        let done = run(&dir);
        self.keep_dir(path, dir);
        done
    }

    /// Keeps a directory open for the committer.
    fn keep_dir(&self, path: &DiskPath, dir: Fd) {
        if self.0.role == Role::Committer && !path.is_root() && !crate::descriptors::is_reserved(&dir) {
            let mut dirs = self.0.dirs.borrow_mut();
            if dirs.len() >= limits::OPEN_DIRS_MAX {
                dirs.clear();
            }
            dirs.insert(path.clone(), dir);
        }
    }

    /// Opens a directory with a new descriptor, because reading moves the descriptor's position. The committer also
    /// keeps the descriptor open, because it removes entries from the directories that it reads.
    pub(super) fn dir_to_read(&self, path: &DiskPath) -> io::Result<Fd> {
        let how = OpenHow::beneath(libc::O_RDONLY | libc::O_DIRECTORY);
        if self.0.role != Role::Committer || path.is_root() {
            return sys::openat2(&self.0.root, &c_path(path)?, how);
        }
        let dir = self.open_in_parent(path, how)?;
        self.keep_dir(path, dir.clone());
        Ok(dir)
    }

    pub(super) fn forget_dir(&self, path: &DiskPath) {
        self.0.dirs.borrow_mut().remove(path);
    }

    /// Opens a file, with O_DIRECT if `direct` is set and the file system allows it.
    pub(super) async fn open_as(
        &self,
        path: &DiskPath,
        mut flags: i32,
        direct: bool,
    ) -> io::Result<OpenFile> {
        let file = |(fd, cold), direct| OpenFile {
            is_layered: false,
            fd,
            aligned: direct,
            direct: AtomicBool::new(direct),
            cold,
            stat: None,
            path: path.clone(),
            is_outdated: AtomicBool::new(false),
            charged: 0.into(),
        };
        if direct && !self.0.buffered_only.load(Ordering::Relaxed) {
            match self.open_fd(path, flags | libc::O_DIRECT).await {
                Err(e) if e.raw_os_error() == Some(libc::EINVAL) => {
                    // Retry without O_EXCL, because the refused call may have created the file. The file did not exist
                    // before that call: otherwise the error would be EEXIST.
                    flags &= !libc::O_EXCL;
                    let opened = self.open_fd(path, flags).await?;
                    // The path of an object may be a directory. Every file system refuses O_DIRECT for directories, so
                    // that refusal says nothing about files.
                    let is_dir = sys::fstat(&opened.0)?.kind == sys::FileKind::Directory;
                    if !is_dir && !self.0.buffered_only.swap(true, Ordering::Relaxed) {
                        tracing::warn!(
                            "the file system refuses O_DIRECT: its files are used through the page cache"
                        );
                    }
                    return Ok(file(opened, false));
                }
                other => return Ok(file(other?, true)),
            }
        }
        Ok(file(self.open_fd(path, flags).await?, false))
    }

    /// Runs a name operation with the open parent directory and the last name component.
    pub(super) fn in_parent<T>(
        &self,
        operation: &'static str,
        path: &DiskPath,
        run: impl Fn(&Fd, &CString) -> io::Result<T>,
    ) -> Result<T, DiskError> {
        let refused = || DiskError::at(operation, path, DiskErrorKind::Refused);
        let parent = path.parent().ok_or_else(refused)?;
        let name = CString::new(path.file_name()).map_err(|_| refused())?;
        self.in_dir(&parent, |dir| run(dir, &name)).map_err(|e| at(operation, path, &e))
    }

    fn dir_at(&self, path: &DiskPath) -> io::Result<Fd> {
        if path.is_root() {
            return Ok(self.0.root.clone());
        }
        sys::openat2(&self.0.root, &c_path(path)?, OpenHow::beneath(libc::O_RDONLY | libc::O_DIRECTORY))
    }
}
