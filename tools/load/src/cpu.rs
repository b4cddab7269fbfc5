//! Measures the CPU time of the load generator's threads, of server processes, and of the kernel's softirqs.

use std::path::PathBuf;
use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use procfs::process::Stat;
use procfs::{
    CpuTime, Current as _, ExplicitSystemInfo, FromRead, FromReadSI as _, KernelStats, Meminfo,
    ProcessCGroups,
};

use crate::error::LoadError;

/// Linux counts CPU time in 100 ticks a second on every machine. `/proc/stat` needs no other field.
const SYSTEM: ExplicitSystemInfo =
    ExplicitSystemInfo { ticks_per_second: 100, boot_time_secs: 0, page_size: 0, is_little_endian: true };

/// CPU time of the calling thread, user and system.
pub(crate) fn of_this_thread() -> Duration {
    getrusage(UsageWho::RUSAGE_THREAD).map_or(Duration::ZERO, |usage| {
        let time = |t: nix::sys::time::TimeVal| {
            Duration::from_secs(t.tv_sec().unsigned_abs()) + Duration::from_micros(t.tv_usec().unsigned_abs())
        };
        time(usage.user_time()) + time(usage.system_time())
    })
}

/// CPU time of servers and of the kernel at one moment, in seconds.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sample {
    servers: Vec<(i32, f64)>,
    softirq: f64,
}

impl Sample {
    /// Takes a sample for these processes, including all their threads.
    pub(crate) fn take(pids: &[i32]) -> Result<Self, LoadError> {
        let tick = 1.0 / SYSTEM.ticks_per_second as f64;
        let one = |pid: &i32| {
            let stat: Stat = process_file(*pid, "stat")?;
            Ok((*pid, (stat.utime + stat.stime) as f64 * tick))
        };
        let softirq = KernelStats::from_file("/proc/stat", &SYSTEM)?.total.softirq.unwrap_or(0);
        Ok(Self {
            servers: pids.iter().map(one).collect::<Result<_, LoadError>>()?,
            softirq: softirq as f64 * tick,
        })
    }

    /// CPU time since `earlier`: of each server, and in softirqs on all CPUs.
    pub(crate) fn since(&self, earlier: &Self) -> (Vec<(i32, f64)>, f64) {
        let servers = self.servers.iter().zip(&earlier.servers);
        let servers = servers.map(|((pid, now), (_, before))| (*pid, (now - before).max(0.0)));
        (servers.collect(), (self.softirq - earlier.softirq).max(0.0))
    }
}

/// Reads a file in `/proc/PID`.
fn process_file<T: FromRead>(pid: i32, name: &str) -> Result<T, LoadError> {
    T::from_file(format!("/proc/{pid}/{name}")).map_err(|error| LoadError::Process { pid, error })
}

/// Ticks of all CPUs of the host since boot: those that were not idle, and all.
pub(crate) fn host_ticks() -> Option<(u64, u64)> {
    Some(busy_ticks(&KernelStats::from_file("/proc/stat", &SYSTEM).ok()?.total))
}

fn busy_ticks(cpu: &CpuTime) -> (u64, u64) {
    let busy =
        cpu.user + cpu.nice + cpu.system + [cpu.irq, cpu.softirq, cpu.steal].iter().flatten().sum::<u64>();
    (busy, busy + cpu.idle + cpu.iowait.unwrap_or(0))
}

/// The memory available to a process, in bytes: its cgroup's limit, or the machine's memory if that is less.
pub fn memory_of(pid: i32) -> Result<u64, LoadError> {
    let ProcessCGroups(groups) = process_file(pid, "cgroup")?;
    let group = groups.iter().find(|group| group.hierarchy == 0).map_or("/", |group| &group.pathname);
    let mut dir = PathBuf::from("/sys/fs/cgroup").join(group.trim_start_matches('/'));
    let mut least = Meminfo::current()?.mem_total;
    // The limits of all parent groups apply as well.
    loop {
        let limit = std::fs::read_to_string(dir.join("memory.max")).ok();
        if let Some(limit) = limit.and_then(|text| text.trim().parse().ok()) {
            least = least.min(limit);
        }
        if !dir.pop() || !dir.starts_with("/sys/fs/cgroup") {
            return Ok(least);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_and_guests_are_not_counted_as_busy() {
        let text = &b"cpu  1 2 3 40 50 6 7 8 9 10\nctxt 0\nbtime 0\nprocesses 0\n"[..];
        let stats = KernelStats::from_read(text, &SYSTEM).unwrap();
        assert_eq!(busy_ticks(&stats.total), (27, 117));
    }

    #[test]
    fn this_process_is_measured() {
        let own = std::process::id() as i32;
        let before = Sample::take(&[own]).unwrap();
        let used = of_this_thread();
        let mut sum = 0_u64;
        while of_this_thread() - used < Duration::from_millis(60) {
            sum = std::hint::black_box(sum + 1);
        }
        let (servers, softirq) = Sample::take(&[own]).unwrap().since(&before);
        assert_eq!(servers[0].0, own);
        assert!(servers[0].1 > 0.0 && softirq >= 0.0);
        assert!(memory_of(own).unwrap() > 1 << 20);
        let missing = Sample::take(&[i32::MAX]).unwrap_err().to_string();
        assert!(missing.contains("expected a running process"), "{missing}");
    }
}
