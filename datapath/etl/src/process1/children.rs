//! Starts and reaps child processes. Process 1 must reap its own children, and every orphan in the sandbox.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::process::{Child, Command};

use nix::errno::Errno;
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid, waitpid};
use nix::unistd::Pid;
use parking_lot::{Condvar, Mutex};

/// The children that somebody waits for, and how they ended.
#[derive(Default)]
pub(crate) struct Children {
    known: Mutex<HashMap<Pid, Option<Ended>>>,
    changed: Condvar,
}

/// How a process ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ended {
    /// With this exit status.
    Status(i32),
    /// By a signal.
    Signal(&'static str),
}

impl Ended {
    pub(crate) fn is_success(self) -> bool {
        self == Self::Status(0)
    }
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(status) => write!(f, "exit status {status}"),
            Self::Signal(name) => write!(f, "stopped by {name}"),
        }
    }
}

impl Children {
    /// Starts a process. Wait for it with [`Children::wait`], not with [`Child::wait`].
    pub(crate) fn spawn(&self, command: &mut Command) -> io::Result<(Child, Pid)> {
        // If the program does not exist, `Command::spawn` reaps the child itself. The lock keeps `reap_forever` from
        // reaping that child first.
        let mut known = self.known.lock();
        let child = command.spawn()?;
        let id = Pid::from_raw(i32::try_from(child.id()).map_err(io::Error::other)?);
        known.insert(id, None);
        self.changed.notify_all();
        Ok((child, id))
    }

    /// Waits until a process has ended.
    pub(crate) fn wait(&self, id: Pid) -> Ended {
        let mut known = self.known.lock();
        loop {
            match known.get(&id) {
                Some(None) => self.changed.wait(&mut known),
                Some(Some(ended)) => {
                    let ended = *ended;
                    known.remove(&id);
                    return ended;
                }
                None => return Ended::Status(-1),
            }
        }
    }

    /// Says that nobody waits for a process.
    pub(crate) fn forget(&self, id: Pid) {
        self.known.lock().remove(&id);
    }

    /// Collects all processes that end.
    pub(crate) fn reap_forever(&self) {
        loop {
            // Wait without reaping, because a child may be reaped only under the lock: see `spawn`.
            let peeked = waitid(Id::All, WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT);
            let mut known = self.known.lock();
            match peeked.map(|status| status.pid()) {
                Ok(Some(id)) => {
                    let Ok(status) = waitpid(id, Some(WaitPidFlag::WNOHANG)) else { continue };
                    if let (Some(known), Some(ended)) = (known.get_mut(&id), ended(status)) {
                        *known = Some(ended);
                        self.changed.notify_all();
                    }
                }
                // There is no process to wait for until the next one starts.
                Err(Errno::ECHILD) if !known.values().any(Option::is_none) => self.changed.wait(&mut known),
                _ => {}
            }
        }
    }
}

fn ended(status: WaitStatus) -> Option<Ended> {
    match status {
        WaitStatus::Exited(_, status) => Some(Ended::Status(status)),
        WaitStatus::Signaled(_, signal, _) => Some(Ended::Signal(signal.as_str())),
        _ => None,
    }
}
