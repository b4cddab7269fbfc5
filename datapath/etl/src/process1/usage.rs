//! Measures the processes of a sandbox, and stops the largest ones when all together use too much memory.
//!
//! This works on hosts that give the node no control group ([`crate::cgroup`]). Each process also has a limit of its own
//! (`RLIMIT_DATA`), which applies between two samples.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, SysconfVar, sysconf};

use super::{USAGE, report};

/// Interval between two samples of the processes.
const LOOK: Duration = Duration::from_millis(100);
/// Number of samples between two reports to the node.
const REPORT: u32 = 10;

/// One process.
struct Process {
    id: i32,
    /// The process's private memory and its part of shared memory, in bytes.
    bytes: u64,
    /// Processor time in clock ticks, with that of ended children.
    ticks: u64,
}

pub(super) fn watch(memory_bytes: u64) {
    let hertz =
        sysconf(SysconfVar::CLK_TCK).ok().flatten().and_then(|n| u64::try_from(n).ok()).unwrap_or(100);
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
            report(&format!("{USAGE} {} {bytes}", ticks * 1000 / hertz.max(1)));
        }
        sleep(LOOK);
    }
}

/// All processes of the sandbox: its `/proc` has no others.
fn processes() -> Vec<Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.filter_map(read).collect()
}

/// `None` if the process has ended meanwhile.
fn read(id: i32) -> Option<Process> {
    let bytes_of = |text: &str, field: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(field))?;
        line.trim().trim_end_matches(" kB").parse::<u64>().ok().map(|kib| kib << 10)
    };
    let status = fs::read_to_string(format!("/proc/{id}/status")).ok()?;
    let (private, mut shared) = (bytes_of(&status, "RssAnon:")?, bytes_of(&status, "RssShmem:")?);
    if shared > 0 {
        // `smaps_rollup` gives this process's share of the shared pages. It is expensive, so read it
        // only if there are any.
        let divided = fs::read_to_string(format!("/proc/{id}/smaps_rollup")).unwrap_or_default();
        shared = bytes_of(&divided, "Pss_Shmem:").unwrap_or(shared);
    }
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    // The name may have spaces and parentheses. After it come the state and numbers.
    let (_, rest) = stat.rsplit_once(')')?;
    // User and system time of the process, then those of its ended children.
    let ticks = rest.split_whitespace().skip(11).take(4).filter_map(|n| n.parse::<u64>().ok()).sum();
    Some(Process { id, bytes: private + shared, ticks })
}
