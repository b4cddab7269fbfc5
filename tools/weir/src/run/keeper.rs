//! The keeper stands between the supervisor and the program, in their process group.
//!
//! It adopts the program's orphans, so it can end exactly the program's descendants, also if the supervisor is killed. And it tells
//! two kinds of signals apart that look alike to the supervisor: if the keeper has got the signal too, it was sent to the whole
//! group, and the program already has it.

use std::collections::HashSet;
use std::ffi::{CStr, OsString};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::RawFd;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{self, ExitStatus};
use std::sync::Arc;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use clap::Args;
use nix::sys::prctl::{set_child_subreaper, set_name};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::{Pid, close, getpgid, getpgrp};
use parking_lot::Mutex;
use procfs::process::all_processes;
use rustix::process::{WaitOptions, wait};
use serde::{Deserialize, Serialize};

use super::mounts::{Mounts, Wanted};
use super::{cache, own_process, prefetch, program, say};
use crate::error::ToolError;

/// The keeper's name lacks the word `weir`. Otherwise `pkill weir` would look like a signal to the group.
pub(super) const NAME: &CStr = c"run-keeper";
/// The name of a supervisor. Another run is not a leftover of this one.
pub(super) const SUPERVISOR_NAME: &CStr = c"weir-run";
/// The name of the processes that serve a mount or a prefetch. They end after the program's leftovers.
pub(crate) const HELPER_NAME: &CStr = c"weir-helper";
/// The terminal stops and continues the whole process group, so these keep their default actions.
const JOB_CONTROL: [Signal; 4] = [Signal::SIGTSTP, Signal::SIGTTIN, Signal::SIGTTOU, Signal::SIGCONT];
/// How long after the supervisor the keeper may get a signal that Slurm sends to one process after the other.
const SIGNAL_SPREAD: Duration = Duration::from_millis(50);
/// How long a process that the program has left may take to end by itself, and again after SIGTERM.
const GRACE: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

#[derive(Args, Debug)]
pub(crate) struct Orders {
    /// The descriptor of a pipe with one byte for each signal that the supervisor gets. It closes if the supervisor is killed
    signals: RawFd,
    /// A `Setup` in JSON
    setup: String,
    #[arg(last = true)]
    program: Vec<OsString>,
}

/// The keeper's work before the program starts.
#[derive(Serialize, Deserialize)]
pub(super) struct Setup {
    /// The URL of the run's port, if a node serves it.
    pub(super) endpoint: Option<String>,
    /// Whether that node keeps objects.
    pub(super) is_caching: bool,
    pub(super) mounts: Vec<Wanted>,
    pub(super) prefetches: Vec<String>,
}

/// The signals that the supervisor and the keeper block and read.
pub(super) fn caught() -> SigSet {
    let mut caught = SigSet::all();
    JOB_CONTROL.into_iter().for_each(|signal| caught.remove(signal));
    caught
}

struct Program {
    /// `None` after its end, because another process may get the number.
    pid: Option<Pid>,
    /// The keeper's own signals, until the supervisor reports the same.
    signals: HashSet<Signal>,
    mounts: Mounts,
}

impl Program {
    /// Removes the mounts, and kills all that is left.
    fn clean_up(&mut self) {
        drop(std::mem::take(&mut self.mounts));
        kill_all(&[]);
    }
}

/// The caller has blocked [`caught`].
pub(super) fn run(orders: &Orders) -> Result<(), ToolError> {
    let failed = |error: io::Error| ToolError::Node(format!("cannot supervise the program: {error}"));
    _ = (set_name(NAME), set_child_subreaper(true));
    let pipe = File::open(format!("/proc/self/fd/{}", orders.signals)).map_err(failed)?;
    _ = close(orders.signals);
    let setup: Setup = serde_json::from_str(&orders.setup).map_err(|error| failed(error.into()))?;
    let mounts = Mounts::make(&setup.mounts, setup.endpoint.as_deref(), setup.is_caching)
        .inspect_err(|_| kill_all(&[]))?;
    for endpoint in setup.endpoint.iter().filter(|_| setup.is_caching) {
        setup.prefetches.iter().try_for_each(|uri| prefetch::start(endpoint, uri)).map_err(failed)?;
    }
    let mut command = own_process("program").map_err(failed)?;
    let child = command.arg(process::id().to_string()).arg("--").args(&orders.program).spawn();
    let pid = child.map_err(failed)?.id().cast_signed();
    let shared =
        Arc::new(Mutex::new(Program { pid: Some(Pid::from_raw(pid)), signals: HashSet::new(), mounts }));
    let program = shared.clone();
    thread::spawn(move || deliver(pipe, &program));
    let status = 'running: loop {
        let Ok(signal) = caught().wait() else { continue };
        let mut program = shared.lock();
        program.signals.insert(signal);
        while let Ok(Some((ended, status))) = wait(WaitOptions::NOHANG) {
            if ended.as_raw_pid() == pid {
                program.pid = None;
                break 'running ExitStatus::from_raw(status.as_raw());
            }
        }
    };
    end_leftovers();
    if !(setup.mounts.is_empty() && setup.prefetches.is_empty()) {
        shared.lock().clean_up();
    }
    program::exit_like(status)
}

fn deliver(mut pipe: File, program: &Mutex<Program>) {
    let mut number = [0];
    while pipe.read_exact(&mut number).is_ok() {
        let Ok(signal) = Signal::try_from(i32::from(number[0])) else { continue };
        if !program.lock().signals.contains(&signal) {
            sleep(SIGNAL_SPREAD);
        }
        let mut program = program.lock();
        let was_to_group = program.signals.remove(&signal);
        // A program that has left the group has not got the group's signal.
        if let Some(pid) = program.pid.filter(|pid| !was_to_group || getpgid(Some(*pid)) != Ok(getpgrp())) {
            _ = kill(pid, signal);
        }
    }
    // The lock keeps the other thread from a gentler end.
    let mut program = program.lock();
    kill_all(&[HELPER_NAME]);
    program.clean_up();
    process::exit(1)
}

/// Ends the processes that the program has left. Their proxy is about to close, and another user could take its port.
fn end_leftovers() {
    for signal in [None, Some(Signal::SIGTERM)] {
        let (end, mut left) = (Instant::now() + GRACE, descendants(&[HELPER_NAME]));
        if signal.is_some() && !left.is_empty() {
            say(&format!("ending the processes that the program has left: {}", left.len()));
        }
        left.iter().for_each(|pid| _ = kill(*pid, signal));
        while !left.is_empty() && Instant::now() < end {
            sleep(POLL);
            left = descendants(&[HELPER_NAME]);
        }
        if left.is_empty() {
            return;
        }
    }
    kill_all(&[HELPER_NAME]);
}

/// A process may fork while the list is read, so this repeats until the list is empty.
fn kill_all(spared: &[&CStr]) {
    let end = Instant::now() + GRACE;
    while descendants(spared).iter().filter(|pid| kill(**pid, Signal::SIGKILL).is_ok()).count() > 0
        && Instant::now() < end
    {
        sleep(POLL);
    }
}

/// The keeper's descendants, without other runs, caches, the processes with the `spared` names, and theirs.
///
/// A process that forks and exits during the listing stays in it as a zombie, so the list is empty only if no process is left.
fn descendants(spared: &[&CStr]) -> Vec<Pid> {
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
    let all = all_processes().into_iter().flatten().flat_map(|process| process?.stat());
    let spared = [&[SUPERVISOR_NAME, cache::NAME], spared].concat();
    let others = all.filter(|stat| spared.iter().all(|name| stat.comm.as_bytes() != name.to_bytes()));
    let mut others = Vec::from_iter(others.map(|stat| (stat.pid, stat.ppid)));
    let mut found = HashSet::from([process::id().cast_signed()]);
    loop {
        let count = found.len();
        others.retain(|(pid, parent)| !(found.contains(parent) && found.insert(*pid)));
        if found.len() == count {
            return found.into_iter().map(Pid::from_raw).filter(|pid| *pid != Pid::this()).collect();
        }
    }
}
