//! Measures the processes of a sandbox, and stops the largest ones when all together use too much memory.
//!
//! This works on hosts that give the node no control group ([`crate::cgroup`]). Each process also has a limit of its own
//! (`RLIMIT_DATA`), which applies between two samples.

use std::io::Read as _;
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use procfs::FromRead as _;
use procfs::process::{Status, all_processes};

use super::{USAGE, report};

/// Interval between two samples of the processes.
const LOOK: Duration = Duration::from_millis(100);
/// Number of samples between two reports to the node.
const REPORT: u32 = 10;
/// Linux counts processor time in 100 ticks a second on every machine.
const TICK_MS: u64 = 10;

/// One process.
struct Process {
    id: i32,
    /// The process's private memory and its part of shared memory, in bytes.
    bytes: u64,
    /// Processor time in clock ticks, with that of ended children.
    ticks: u64,
}

pub(super) fn watch(memory_bytes: u64) {
    for look in 0_u32.. {
        let mut processes = processes();
        processes.sort_unstable_by_key(|process| std::cmp::Reverse(process.bytes));
        let mut bytes: u64 = processes.iter().map(|process| process.bytes).sum();
        for largest in processes.iter().filter(|process| process.id > 1) {
            if bytes <= memory_bytes {
                break;
            }
            eprintln!(
                "process {} is stopped: all use {} MiB of memory, expected at most {} MiB",
                largest.id,
                bytes >> 20,
                memory_bytes >> 20
            );
            // It may have ended by itself.
            let _ = kill(Pid::from_raw(largest.id), Signal::SIGKILL);
            bytes -= largest.bytes;
        }
        if look % REPORT == 0 {
            let ticks: u64 = processes.iter().map(|process| process.ticks).sum();
            report(&format!("{USAGE} {} {bytes}", ticks * TICK_MS));
        }
        sleep(LOOK);
    }
}

/// All processes of the sandbox: its `/proc` has no others.
fn processes() -> Vec<Process> {
    all_processes().into_iter().flatten().flatten().filter_map(|process| read(&process)).collect()
}

/// `None` if the process has ended meanwhile.
fn read(process: &procfs::process::Process) -> Option<Process> {
    // The library refuses a process whose name is not UTF-8, and such a process must count too.
    let mut status = Vec::new();
    process.open_relative("status").ok()?.read_to_end(&mut status).ok()?;
    let status = Status::from_read(String::from_utf8_lossy(&status).as_bytes()).ok()?;
    let (private, mut shared) = (status.rssanon? << 10, status.rssshmem? << 10);
    if shared > 0 {
        // `smaps_rollup` gives this process's share of the shared pages. It is expensive, so read it
        // only if there are any.
        let mut divided = process.smaps_rollup().into_iter().flat_map(|all| all.memory_map_rollup);
        shared = divided.find_map(|all| all.extension.map.get("Pss_Shmem").copied()).unwrap_or(shared);
    }
    let stat = process.stat().ok()?;
    let ticks = (stat.utime + stat.stime).saturating_add_signed(stat.cutime + stat.cstime);
    Some(Process { id: process.pid, bytes: private + shared, ticks })
}
