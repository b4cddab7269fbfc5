//! Memory and CPU use of this host and this process, from the kernel's files. A value that cannot be read is
//! zero.

use parking_lot::Mutex;
use procfs::process::{Stat, StatM};
use procfs::{
    CpuTime, Current as _, ExplicitSystemInfo, FromRead as _, FromReadSI as _, KernelStats, LoadAverage,
    Meminfo, Uptime,
};
use weir_ais::{LoadAvg, MemCpu, MemStat, ProcCpu, ProcMem, ProcStat};

/// Linux counts CPU time in 100 ticks a second on every machine. `/proc/stat` needs no other field.
const SYSTEM: ExplicitSystemInfo =
    ExplicitSystemInfo { ticks_per_second: 100, boot_time_secs: 0, page_size: 0, is_little_endian: true };

/// Fewest ticks of all CPUs between two samples of the host's utilisation. Fewer give a coarse percentage.
const SAMPLE_TICKS_MIN: u64 = 100;

/// The host's CPU time at the last sample, and its utilisation between that sample and the one before.
struct Sample {
    busy_ticks: u64,
    all_ticks: u64,
    percent: i64,
}

impl Sample {
    /// The utilisation since the last sample in percent.
    fn next(&mut self, cpu: &CpuTime) -> i64 {
        let busy_ticks = cpu.user
            + cpu.nice
            + cpu.system
            + [cpu.irq, cpu.softirq, cpu.steal].iter().flatten().sum::<u64>();
        let all_ticks = busy_ticks + cpu.idle + cpu.iowait.unwrap_or(0);
        let passed = all_ticks.saturating_sub(self.all_ticks);
        if passed >= SAMPLE_TICKS_MIN {
            let percent = (busy_ticks.saturating_sub(self.busy_ticks) * 100 / passed).min(100) as i64;
            *self = Self { busy_ticks, all_ticks, percent };
        }
        self.percent
    }
}

/// Reads all values. Call this on a thread that may block.
pub(super) fn mem_cpu() -> MemCpu {
    static SAMPLE: Mutex<Sample> = Mutex::new(Sample { busy_ticks: 0, all_ticks: 0, percent: 0 });
    let cpu =
        Stat::from_file("/proc/self/stat").and_then(|stat| Ok(cpu_of(&stat, Uptime::current()?.uptime)));
    let page = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE)
        .ok()
        .flatten()
        .map_or(4096, i64::unsigned_abs);
    let pages = StatM::from_file("/proc/self/statm").map(|pages| pages_of(&pages, page));
    let proc = ProcStat { cpu: cpu.unwrap_or_default(), mem: pages.unwrap_or_default() };
    let mem = Meminfo::current().map(|info| memory_of(&info)).unwrap_or_default();
    MemCpu {
        load_avg: LoadAverage::current().map(|load| load_of(&load)).unwrap_or_default(),
        cpu_util: KernelStats::from_file("/proc/stat", &SYSTEM)
            .map_or(0, |stats| SAMPLE.lock().next(&stats.total)),
        ..host_of(mem, proc)
    }
}

/// As in AIS, the fields for used memory and CPU are those of the process (AIS: `api/apc/sys.go`).
fn host_of(mem: MemStat, proc: ProcStat) -> MemCpu {
    let mem_used = proc.mem.resident;
    MemCpu {
        mem_used,
        mem_avail: mem.actual_free,
        pct_mem_used: if mem.total == 0 { 0.0 } else { mem_used as f64 * 100.0 / mem.total as f64 },
        pct_cpu_used: proc.cpu.percent,
        mem,
        proc,
        ..MemCpu::default()
    }
}

fn memory_of(info: &Meminfo) -> MemStat {
    let available = info.mem_available.unwrap_or(0);
    MemStat {
        total: info.mem_total,
        used: info.mem_total.saturating_sub(info.mem_free),
        free: info.mem_free,
        buff_cache: info.buffers + info.cached,
        actual_free: available,
        actual_used: info.mem_total.saturating_sub(available),
        swap_total: info.swap_total,
        swap_free: info.swap_free,
        swap_used: info.swap_total.saturating_sub(info.swap_free),
    }
}

/// The kernel gives two decimals. Without rounding, JSON would show the error of an `f32`.
fn load_of(load: &LoadAverage) -> LoadAvg {
    let [one, five, fifteen] =
        [load.one, load.five, load.fifteen].map(|n| (f64::from(n) * 100.0).round() / 100.0);
    LoadAvg { one, five, fifteen }
}

/// CPU time of a process on a host that has been up for `up_s` seconds.
fn cpu_of(stat: &Stat, up_s: f64) -> ProcCpu {
    let [user, system, started] =
        [stat.utime, stat.stime, stat.starttime].map(|ticks| ticks * 1000 / SYSTEM.ticks_per_second);
    let total = user + system;
    let lived_ms = up_s * 1000.0 - started as f64;
    let percent = if lived_ms > 0.0 { total as f64 * 100.0 / lived_ms } else { 0.0 };
    ProcCpu { user, system, total, last_time: 0, percent }
}

fn pages_of(pages: &StatM, page: u64) -> ProcMem {
    ProcMem { size: pages.size * page, resident: pages.resident * page, share: pages.shared * page }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_files() {
        let mut host = Meminfo::current().unwrap();
        (host.mem_total, host.mem_free, host.mem_available) = (4096, 0, Some(1024));
        (host.buffers, host.cached) = (1024, 2048);
        let pages = StatM::from_read(&b"3 2 1 0 0 0 0"[..]).unwrap();
        assert_eq!(pages_of(&pages, 4096), ProcMem { size: 12_288, resident: 8192, share: 4096 });
        let info = host_of(memory_of(&host), ProcStat { mem: pages_of(&pages, 512), ..ProcStat::default() });
        assert_eq!((info.mem_used, info.mem_avail, info.pct_mem_used), (1024, 1024, 25.0));
        let load = load_of(&LoadAverage::from_read(&b"0.53 1.00 2.00 1/2 3\n"[..]).unwrap());
        assert_eq!((load.one, load.fifteen, info.mem.actual_used), (0.53, 2.0, 3072));
        assert_eq!(
            (info.mem.total, info.mem.used, info.mem.buff_cache, info.mem.actual_free),
            (4096, 4096, 3072, 1024)
        );
        assert_eq!(host_of(MemStat::default(), ProcStat::default()), MemCpu::default());
    }

    #[test]
    fn utilisation_is_that_of_the_time_since_the_last_sample() {
        let mut sample = Sample { busy_ticks: 0, all_ticks: 0, percent: 0 };
        let mut next = |ticks: &str| {
            let text = format!("cpu  {ticks}\nctxt 0\nbtime 0\nprocesses 0\n");
            sample.next(&KernelStats::from_read(text.as_bytes(), &SYSTEM).unwrap().total)
        };
        assert_eq!(next("50 0 50 800 100 0 0 0 7 7"), 10);
        assert_eq!(next("60 0 50 800 100 0 0 0"), 10, "too early for another sample");
        assert_eq!(next("200 0 50 850 100 0 0 0"), 75);
    }

    #[test]
    fn a_process_with_any_name() {
        let stat =
            format!("7 (a) b) S 1 7 7 0 -1 4194560 1 0 0 0 150 50 0 0 20 0 5 0 1000{}", " 0".repeat(30));
        let cpu = cpu_of(&Stat::from_read(stat.as_bytes()).unwrap(), 20.0);
        assert_eq!((cpu.user, cpu.system, cpu.total, cpu.percent), (1500, 500, 2000, 20.0));
    }

    #[test]
    fn this_process_is_read() {
        let here = mem_cpu();
        assert!(here.proc.mem.resident > 0 && here.mem.total > here.proc.mem.resident, "{here:?}");
    }
}
