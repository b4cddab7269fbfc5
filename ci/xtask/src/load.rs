//! Measures how busy the processors are, without the work at the lowest priority.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use procfs::{CpuTime, CurrentSI as _, KernelStats};

/// The time over which the load is averaged.
const WINDOW: Duration = Duration::from_secs(4);

/// Recent readings of the kernel's counters: the busy ticks, and all ticks.
#[derive(Debug, Default)]
pub(crate) struct Load(VecDeque<(Instant, [u64; 2])>);

impl Load {
    /// The recent load in percent of all processors, or 0 if the kernel does not tell it.
    pub(crate) fn percent(&mut self) -> u64 {
        let Ok([busy, all]) = KernelStats::current().map(|stats| ticks(&stats.total)) else { return 0 };
        self.0.retain(|(at, _)| at.elapsed() < WINDOW);
        self.0.push_back((Instant::now(), [busy, all]));
        let [busy_before, all_before] = self.0[0].1;
        100 * busy.saturating_sub(busy_before) / all.saturating_sub(all_before).max(1)
    }
}

fn ticks(cpu: &CpuTime) -> [u64; 2] {
    let busy = cpu.user + cpu.system + [cpu.irq, cpu.softirq, cpu.steal].iter().flatten().sum::<u64>();
    [busy, busy + cpu.nice + cpu.idle + cpu.iowait.unwrap_or(0)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_priority_and_waits_for_disks_are_no_load() {
        let text = &b"cpu  1 100 2 200 400 4 8 16 0 0\nctxt 0\nbtime 0\nprocesses 0\n"[..];
        let stats: KernelStats = procfs::FromReadSI::from_read(text, procfs::current_system_info()).unwrap();
        assert_eq!(ticks(&stats.total), [31, 731]);
    }
}
