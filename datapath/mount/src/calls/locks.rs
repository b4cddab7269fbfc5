//! The calls of `flock` and `fcntl`. Those that wait take no thread, so the holder's own requests always find one.

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use weir_files::{Errno, Failure, FileLock, Host as _, Result};
use weir_fuse::{Lock, Reply, Request};
use weir_types::ByteLock;

use super::Mount;
use crate::{failure, process};

/// How long a lock on a whole file waits although its caller does not. The kernel reports the holder's `close` only after that
/// call has returned.
const RELEASE_LAG: Duration = Duration::from_millis(100);
/// Pause between two attempts. No message tells when another host unlocks.
const POLL: Duration = Duration::from_millis(50);

struct Waiter {
    unique: u64,
    id: u64,
    handle: u64,
    lock: FileLock,
    /// When it gets `EAGAIN`.
    deadline: Option<Instant>,
}

/// The calls that wait, and whether a lock may have ended since their last attempt.
#[derive(Default)]
pub(super) struct Waiters(Mutex<(Vec<Waiter>, bool)>, Condvar);

fn file_lock(lock: &Lock) -> FileLock {
    FileLock {
        owner: if lock.is_flock { lock.handle } else { lock.owner },
        process: lock.process,
        bytes: ByteLock { first: lock.first, last: lock.last, is_exclusive: lock.kind == libc::F_WRLCK },
    }
}

impl Mount {
    pub(super) fn test_lock(&self, asked: &Lock) -> Result<Reply> {
        Ok(match self.files.test_lock(asked.handle, file_lock(asked))? {
            Some(FileLock { bytes, process, .. }) => {
                let kind = if bytes.is_exclusive { libc::F_WRLCK } else { libc::F_RDLCK };
                Reply::lock((bytes.first, bytes.last), kind, process)
            }
            None => Reply::lock((0, 0), libc::F_UNLCK, 0),
        })
    }

    /// Answers a request now, or once the lock is free.
    pub(super) fn set_lock(&self, request: &Request<'_>, asked: &Lock, waits: bool) {
        let (handle, lock) = (asked.handle, file_lock(asked));
        let is_whole = lock.bytes == ByteLock::whole(lock.bytes.is_exclusive);
        let deadline = (!waits).then(|| Instant::now() + if is_whole { RELEASE_LAG } else { Duration::ZERO });
        let waiter = Waiter { unique: request.unique, id: request.id(), handle, lock, deadline };
        let outcome = match asked.kind {
            libc::F_UNLCK => self.files.unlock(handle, lock).map(|()| true),
            _ => self.files.take_lock(handle, lock),
        };
        // As in Linux, a refused conversion drops the shared lock. Otherwise two converters would wait for each other.
        if asked.is_flock && matches!(outcome, Ok(false)) {
            drop(self.files.unlock(handle, lock));
        }
        if !self.answer_waiter(&waiter, outcome) {
            self.waiters.0.lock().0.push(waiter);
        }
        self.wake_waiters();
    }

    /// Returns `false` if the call goes on waiting.
    fn answer_waiter(&self, waiter: &Waiter, outcome: Result<bool>) -> bool {
        let errno = match outcome.inspect_err(|failure| self.host.warn(failure)) {
            Ok(true) => 0,
            Err(failure) => failure::number(failure.errno) as i32,
            Ok(false) if waiter.deadline.is_some_and(|deadline| deadline <= Instant::now()) => libc::EAGAIN,
            Ok(false) => return false,
        };
        self.host.notify(&weir_fuse::head(waiter.unique, errno, 0));
        true
    }

    /// Has the calls that wait try again.
    pub(super) fn wake_waiters(&self) {
        let (waiters, has_news) = &mut *self.waiters.0.lock();
        *has_news = true;
        if !waiters.is_empty() {
            self.waiters.1.notify_one();
        }
    }

    /// Waits for a reason to try those calls again, and does so.
    pub(crate) fn serve_waiters(&self) {
        let mut state = self.waiters.0.lock();
        self.waiters.1.wait_while(&mut state, |(waiters, _)| waiters.is_empty());
        self.waiters.1.wait_while_for(&mut state, |(_, has_news)| !*has_news, POLL);
        let (mut waiters, _) = std::mem::take(&mut *state);
        drop(state);
        waiters.retain(|waiter| {
            let outcome = match process::has_interrupt(waiter.id) {
                true => Err(Errno::EINTR.into()),
                false => self.files.try_lock(waiter.handle, waiter.lock),
            };
            let is_outage = matches!(outcome, Err(Failure { outage: Some(_), .. }));
            !self.answer_waiter(waiter, if is_outage { Ok(false) } else { outcome })
        });
        self.waiters.0.lock().0.splice(..0, waiters);
    }
}
