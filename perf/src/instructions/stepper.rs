//! Runs threads of another process one instruction at a time, and counts the instructions.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::ptrace;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::error::{PerfError, Result};
use crate::rig::stop;

/// If no instruction is counted for this long, all threads are waiting in the kernel.
const QUIET: Duration = Duration::from_millis(3);
/// Passes over all threads between two checks for the answer.
const PASSES: u32 = 64;
/// Number of the system call in which a reactor waits, and its result if a timer was due.
const IO_URING_ENTER: u64 = 426;
const TIMED_OUT: i64 = -62;

/// The traced threads with their counts.
#[derive(Debug)]
pub(crate) struct Stepper {
    process: Pid,
    threads: Vec<Thread>,
    /// How often the instruction at each address was counted. `None` if nobody asked for it.
    addresses: Option<HashMap<u64, u64>>,
}

#[derive(Debug)]
struct Thread {
    id: Pid,
    name: String,
    count: u64,
    /// Address of the previous instruction. It does not change while a string instruction repeats.
    at: Option<u64>,
    /// Whether the thread is in a turn of the reactor that only a timer started. Such a turn belongs to no
    /// request. There are many, because stepped threads are slow.
    timer: bool,
}

impl Stepper {
    /// Attaches to the threads of `pid` whose names `wanted` accepts, and starts to step them.
    /// With `addresses`, it also counts each address.
    pub(crate) fn seize(pid: u32, wanted: impl Fn(&str) -> bool, addresses: bool) -> Result<Self> {
        let process = Pid::from_raw(pid.cast_signed());
        let mut threads = Vec::new();
        let tasks = format!("/proc/{pid}/task");
        for task in std::fs::read_dir(&tasks).map_err(PerfError::io(tasks.clone()))?.flatten() {
            let name =
                std::fs::read_to_string(task.path().join("comm")).unwrap_or_default().trim().to_owned();
            let id = task.file_name().to_string_lossy().parse().map(Pid::from_raw);
            if let (true, Ok(id)) = (wanted(&name), id) {
                ptrace::seize(id, ptrace::Options::empty()).map_err(failed("seize"))?;
                ptrace::interrupt(id).map_err(failed("interrupt"))?;
                threads.push(Thread { id, name, count: 0, at: None, timer: false });
            }
        }
        if threads.is_empty() {
            return Err(PerfError::Refused(format!("no thread of process {pid} serves requests")));
        }
        Ok(Self { process, threads, addresses: addresses.then(HashMap::new) })
    }

    /// Instructions of all threads so far.
    pub(crate) fn total(&self) -> u64 {
        self.threads.iter().map(|t| t.count).sum()
    }

    /// Returns the counts by thread name and resets them to zero.
    pub(crate) fn take_threads(&mut self) -> Vec<(String, u64)> {
        self.threads.iter_mut().map(|t| (t.name.clone(), std::mem::take(&mut t.count))).collect()
    }

    /// Returns the counts by address and resets them.
    pub(crate) fn take_addresses(&mut self) -> HashMap<u64, u64> {
        self.addresses.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Steps until `done` returns true, and then until all threads wait in the kernel.
    pub(crate) fn step_until(&mut self, mut done: impl FnMut() -> Result<bool>) -> Result<()> {
        let (mut is_done, mut total, mut since) = (false, self.total(), Instant::now());
        for pass in 0u32.. {
            let mut stepped = false;
            for index in 0..self.threads.len() {
                stepped |= self.step(index)?;
            }
            if !stepped {
                std::thread::yield_now();
            }
            if stepped && !pass.is_multiple_of(PASSES) {
                continue;
            }
            stop::check()?;
            is_done = is_done || done()?;
            if self.total() != total {
                (total, since) = (self.total(), Instant::now());
            }
            if is_done && since.elapsed() > QUIET {
                break;
            }
        }
        Ok(())
    }

    /// Lets a stopped thread execute one instruction. Returns false if it is running or waiting.
    fn step(&mut self, index: usize) -> Result<bool> {
        let Some(thread) = self.threads.get_mut(index) else { return Ok(false) };
        let flags = WaitPidFlag::__WALL | WaitPidFlag::WNOHANG;
        let signal = match waitpid(thread.id, Some(flags)).map_err(failed("wait"))? {
            WaitStatus::StillAlive => return Ok(false),
            WaitStatus::Stopped(_, Signal::SIGTRAP) => {
                let (at, waited) = state(thread.id)?;
                if let Some(outcome) = waited {
                    thread.timer = outcome == TIMED_OUT;
                }
                if thread.at != Some(at) && !thread.timer {
                    thread.count += 1;
                    if let Some(addresses) = &mut self.addresses {
                        *addresses.entry(at).or_default() += 1;
                    }
                }
                thread.at = Some(at);
                None
            }
            // A signal for the thread is passed on to it.
            WaitStatus::Stopped(_, signal) => Some(signal),
            WaitStatus::PtraceEvent(..) => None,
            other => return Err(PerfError::Server { name: thread.name.clone(), got: format!("{other:?}") }),
        };
        ptrace::step(thread.id, signal).map_err(failed("step"))?;
        Ok(true)
    }
}

/// Kills the process, because it cannot continue after it was stepped.
impl Drop for Stepper {
    fn drop(&mut self) {
        let _ = kill(self.process, Signal::SIGKILL);
        for thread in &self.threads {
            // The parent cannot reap the process until the tracer has reaped each of its threads.
            while let Ok(WaitStatus::Stopped(..) | WaitStatus::PtraceEvent(..)) =
                waitpid(thread.id, Some(WaitPidFlag::__WALL))
            {}
        }
    }
}

fn failed(what: &'static str) -> impl FnOnce(Errno) -> PerfError {
    move |error| PerfError::Io { what: format!("ptrace {what}"), error: error.into() }
}

/// The instruction pointer of a stopped thread, and the result of `io_uring_enter` if the thread has just returned from
/// that call.
#[cfg(target_arch = "x86_64")]
fn state(thread: Pid) -> Result<(u64, Option<i64>)> {
    let regs = ptrace::getregs(thread).map_err(failed("registers"))?;
    // `orig_rax` holds the number of a system call only if the thread stopped at the end of that call.
    let waited = (regs.orig_rax == IO_URING_ENTER).then(|| regs.rax.cast_signed());
    Ok((regs.rip, waited))
}

/// On this architecture the registers do not show whether a system call has just ended.
#[cfg(target_arch = "aarch64")]
fn state(thread: Pid) -> Result<(u64, Option<i64>)> {
    ptrace::getregs(thread).map(|regs| (regs.pc, None)).map_err(failed("registers"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_stepped_and_ended() {
        // `yes` never ends by itself.
        let mut child =
            std::process::Command::new("yes").stdout(std::process::Stdio::null()).spawn().unwrap();
        // A new process has its program's name only after exec.
        let comm = format!("/proc/{}/comm", child.id());
        while std::fs::read_to_string(&comm).unwrap() != "yes\n" {
            std::thread::yield_now();
        }
        let mut stepper = Stepper::seize(child.id(), |name| name == "yes", true).unwrap();
        for _ in 0..1_000_000 {
            stepper.step(0).unwrap();
            if stepper.total() >= 100 {
                break;
            }
        }
        assert!(stepper.total() >= 100, "{}", stepper.total());
        assert_eq!(stepper.take_addresses().values().sum::<u64>(), stepper.total());
        let threads = stepper.take_threads();
        assert_eq!((threads.len(), threads[0].0.as_str()), (1, "yes"));
        assert_eq!(stepper.total(), 0);
        drop(stepper);
        // The child's only thread was traced, so the stepper has already reaped it.
        assert!(!child.wait().is_ok_and(|status| status.success()));
    }

    #[test]
    fn a_process_without_matching_threads_is_refused() {
        assert!(matches!(Stepper::seize(std::process::id(), |_| false, false), Err(PerfError::Refused(_))));
    }
}
