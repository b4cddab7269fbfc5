//! Facts about this machine from the kernel: counters of CPUs and disks, memory, and the CPUs of kernel
//! workers.

use std::path::{Path, PathBuf};

use procfs::{CpuInfo, CpuTime, Current, CurrentSI, KernelStats, Meminfo};

use crate::error::{PerfError, Result};

/// Unit of /proc/diskstats in bytes. It is independent of the device's sector size.
const SECTOR: u64 = 512;
/// CPU mask of kernel workers that are not bound to a CPU. The workers of loop devices are among them.
const WORKQUEUES: &str = "/sys/devices/virtual/workqueue/cpumask";
/// File in which the original mask is kept while it is changed.
const MASK_NOTE: &str = "workqueue-cpumask";

/// Bytes that these devices (for example `loop0`) have read and written since boot.
pub(crate) fn disk_bytes(is_watched: impl Fn(&str) -> bool) -> (u64, u64) {
    let disks = procfs::diskstats().unwrap_or_default().into_iter().filter(|disk| is_watched(&disk.name));
    disks
        .fold((0, 0), |sum, disk| (sum.0 + disk.sectors_read * SECTOR, sum.1 + disk.sectors_written * SECTOR))
}

/// Ticks that one CPU has spent in soft interrupts since boot.
pub(crate) fn softirq_ticks(cpu: usize) -> Option<u64> {
    KernelStats::current().ok()?.cpu_time.get(cpu)?.softirq
}

/// Number of CPUs.
pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// CPU seconds that all processes and the kernel have used since boot.
pub(crate) fn busy_seconds() -> Result<f64> {
    let CpuTime { user, nice, system, irq, softirq, .. } = KernelStats::current()?.total;
    Ok((user + nice + system + irq.unwrap_or(0) + softirq.unwrap_or(0)) as f64 / TICKS)
}

/// Ticks per second in /proc. The kernel's interface fixes this value.
pub(crate) const TICKS: f64 = 100.0;

/// Reads a file of /proc or /sys.
pub(crate) fn read(path: &str) -> Result<String> {
    std::fs::read_to_string(path).map_err(PerfError::io(path))
}

/// The machine of a report.
#[derive(Debug, Clone, serde::Serialize)]
pub(crate) struct Machine {
    cpu: String,
    cores: usize,
    memory_gib: f64,
    kernel: String,
}

impl Machine {
    pub(crate) fn here() -> Self {
        let cpus = CpuInfo::current().ok();
        let field = |name| cpus.as_ref().and_then(|cpus| cpus.get_field(0, name)).unwrap_or("?");
        let memory = Meminfo::current().map_or(0, |memory| memory.mem_total);
        Self {
            cpu: format!(
                "{} (family {}, model {})",
                field("model name"),
                field("cpu family"),
                field("model")
            ),
            cores: cores(),
            memory_gib: (memory >> 20) as f64 / 1024.0,
            kernel: read("/proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned(),
        }
    }
}

impl std::fmt::Display for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}, {} cores, {:.1} GiB, Linux {}", self.cpu, self.cores, self.memory_gib, self.kernel)
    }
}

/// Keeps the unbound kernel workers, which include those of loop devices, on one CPU until this value is
/// dropped.
#[derive(Debug)]
pub(crate) struct Workers {
    base: PathBuf,
}

impl Workers {
    /// `cpu` should be the core of the load generator, so that the server has its core for itself.
    pub(crate) fn keep_to(base: &Path, cpu: usize) -> Result<Self> {
        let before = read(WORKQUEUES)?;
        let note = base.join(MASK_NOTE);
        std::fs::write(&note, &before).map_err(PerfError::io(note.display().to_string()))?;
        let workers = Self { base: base.to_owned() };
        std::fs::write(WORKQUEUES, mask(cpu)).map_err(PerfError::io(WORKQUEUES))?;
        Ok(workers)
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        restore_workqueues(&self.base);
    }
}

/// Restores the original CPU mask from its file in `base`, if there is one.
pub(crate) fn restore_workqueues(base: &Path) {
    let note = base.join(MASK_NOTE);
    if let Ok(before) = std::fs::read_to_string(&note) {
        if let Err(error) = std::fs::write(WORKQUEUES, before.trim()) {
            eprintln!("could not restore {WORKQUEUES} to {}: {error}", before.trim());
        }
        let _ = std::fs::remove_file(note);
    }
}

/// A CPU in the form of the kernel's hexadecimal masks, in groups of 32 bits.
fn mask(cpu: usize) -> String {
    let groups = vec!["00000000".to_owned(); cpu / 32];
    let first = format!("{:x}", 1u32 << (cpu % 32));
    std::iter::once(first).chain(groups).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masks() {
        assert_eq!(mask(0), "1");
        assert_eq!(mask(5), "20");
        assert_eq!(mask(33), "2,00000000");
    }
}
