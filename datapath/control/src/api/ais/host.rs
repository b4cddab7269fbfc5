//! Memory and CPU use of this host and this process, from the kernel's files. A value that cannot be read is
//! zero.

use std::fs::read_to_string;

use parking_lot::Mutex;
use weir_ais::{LoadAvg, MemCpu, MemStat, ProcCpu, ProcMem, ProcStat};

/// Duration of the tick in which the kernel counts CPU time, in milliseconds. Linux reports 100 ticks a
/// second to processes on every machine.
const TICK_MS: u64 = 10;

/// Fewest ticks of all CPUs between two samples of the host's utilisation. Fewer give a coarse percentage.
const SAMPLE_TICKS_MIN: u64 = 100;

/// The host's CPU time at the last sample, and its utilisation between that sample and the one before.
struct Sample {
    busy_ticks: u64,
    all_ticks: u64,
    percent: i64,
}

impl Sample {
    /// The utilisation since the last sample in percent, from the first line of `/proc/stat`.
    fn next(&mut self, stat: &str) -> i64 {
        let fields = stat.split_ascii_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = fields.map_while(|field| field.parse().ok()).collect();
        let all_ticks: u64 = ticks.iter().sum();
        // The fourth and fifth fields are idle time and the wait for I/O.
        let busy_ticks = all_ticks - ticks.iter().skip(3).take(2).sum::<u64>();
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
    let read = |path: &str| read_to_string(path).unwrap_or_default();
    let page = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok().flatten();
    let page = page.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(4096);
    let proc = ProcStat {
        cpu: cpu_of(&read("/proc/self/stat"), &read("/proc/uptime")),
        mem: pages_of(&read("/proc/self/statm"), page),
    };
    let cpu_util = SAMPLE.lock().next(&read("/proc/stat"));
    MemCpu { cpu_util, ..host_of(&read("/proc/meminfo"), &read("/proc/loadavg"), proc) }
}

/// As in AIS, the fields for used memory and CPU are those of the process (AIS: `api/apc/sys.go`).
fn host_of(meminfo: &str, loadavg: &str, proc: ProcStat) -> MemCpu {
    let bytes = |name: &str| -> u64 {
        let line = meminfo.lines().find_map(|l| l.strip_prefix(name)?.strip_prefix(':'));
        line.and_then(|l| l.trim().trim_end_matches("kB").trim().parse::<u64>().ok()).unwrap_or(0) << 10
    };
    let (all, mem_avail) = (bytes("MemTotal"), bytes("MemAvailable"));
    let mem_used = proc.mem.resident;
    let mut loads = loadavg.split(' ').map(|n| n.parse().unwrap_or(0.0));
    let mut load = || loads.next().unwrap_or(0.0);
    let load_avg = LoadAvg { one: load(), five: load(), fifteen: load() };
    let pct_mem_used = if all == 0 { 0.0 } else { mem_used as f64 * 100.0 / all as f64 };
    let (free, swap_total, swap_free) = (bytes("MemFree"), bytes("SwapTotal"), bytes("SwapFree"));
    let mem = MemStat {
        total: all,
        used: all.saturating_sub(free),
        free,
        buff_cache: bytes("Buffers") + bytes("Cached"),
        actual_free: mem_avail,
        actual_used: all.saturating_sub(mem_avail),
        swap_total,
        swap_free,
        swap_used: swap_total.saturating_sub(swap_free),
    };
    MemCpu {
        mem_used,
        mem_avail,
        pct_mem_used,
        pct_cpu_used: proc.cpu.percent,
        load_avg,
        cpu_util: 0,
        mem,
        proc,
    }
}

/// CPU time of a process, calculated from its `stat` file and the host's `uptime`.
fn cpu_of(stat: &str, uptime: &str) -> ProcCpu {
    // The second field is the program's name in parentheses, which may contain spaces. The third field
    // follows it.
    let fields: Vec<&str> =
        stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_ascii_whitespace().collect();
    let ms = |number: usize| {
        let ticks = fields.get(number - 3).and_then(|field| field.parse::<u64>().ok());
        ticks.unwrap_or(0).saturating_mul(TICK_MS)
    };
    let (user, system, started) = (ms(14), ms(15), ms(22));
    let total = user + system;
    let up_s: f64 = uptime.split(' ').next().and_then(|seconds| seconds.parse().ok()).unwrap_or(0.0);
    let lived_ms = up_s * 1000.0 - started as f64;
    let percent = if lived_ms > 0.0 { total as f64 * 100.0 / lived_ms } else { 0.0 };
    ProcCpu { user, system, total, last_time: 0, percent }
}

/// Memory of a process, calculated from its `statm` file, which counts pages.
fn pages_of(statm: &str, page: u64) -> ProcMem {
    let mut fields = statm.split_ascii_whitespace().map(|pages| pages.parse::<u64>().unwrap_or(0));
    let mut bytes = || fields.next().unwrap_or(0).saturating_mul(page);
    ProcMem { size: bytes(), resident: bytes(), share: bytes() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_files() {
        let meminfo = "MemTotal:  4 kB\nMemFree: 0 kB\nMemAvailable:  1 kB\nBuffers: 1 kB\nCached: 2 kB\n";
        let proc = ProcStat { mem: pages_of("3 2 1", 512), ..ProcStat::default() };
        let info = host_of(meminfo, "0.50 1.00 2.00 1/2 3\n", proc);
        assert_eq!((info.mem_used, info.mem_avail, info.pct_mem_used), (1024, 1024, 25.0));
        assert_eq!((info.load_avg.fifteen, info.mem.actual_used), (2.0, 3072));
        assert_eq!(
            (info.mem.total, info.mem.used, info.mem.buff_cache, info.mem.actual_free),
            (4096, 4096, 3072, 1024)
        );
        assert_eq!(host_of("", "", ProcStat::default()), MemCpu::default());
    }

    #[test]
    fn utilisation_is_that_of_the_time_since_the_last_sample() {
        let mut sample = Sample { busy_ticks: 0, all_ticks: 0, percent: 0 };
        assert_eq!(sample.next("cpu  50 0 50 800 100 0 0 0 7 7\ncpu0 1"), 10);
        assert_eq!(sample.next("cpu  60 0 50 800 100 0 0 0"), 10, "too early for another sample");
        assert_eq!(sample.next("cpu  200 0 50 850 100 0 0 0"), 75);
        assert_eq!(sample.next(""), 75);
    }

    #[test]
    fn a_process_with_any_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 1 0 0 0 150 50 0 0 20 0 5 0 1000 1 2 3";
        let cpu = cpu_of(stat, "20.00 9.9\n");
        assert_eq!((cpu.user, cpu.system, cpu.total, cpu.percent), (1500, 500, 2000, 20.0));
        assert_eq!((cpu_of("", ""), cpu_of("1 (x", "x")), (ProcCpu::default(), ProcCpu::default()));
        assert_eq!(pages_of("3 2 1 0\n", 4096), ProcMem { size: 12_288, resident: 8192, share: 4096 });
        assert_eq!(pages_of("", 4096), ProcMem::default());
    }

    #[test]
    fn this_process_is_read() {
        let here = mem_cpu();
        assert!(here.proc.mem.resident > 0 && here.mem.total > here.proc.mem.resident, "{here:?}");
    }
}
