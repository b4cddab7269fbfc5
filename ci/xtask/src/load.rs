//! Measures how busy the processors are, without the work at the lowest priority.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The time over which the load is averaged.
const WINDOW: Duration = Duration::from_secs(4);

/// Recent readings of the kernel's counters: the busy ticks, and all ticks.
#[derive(Debug, Default)]
pub(crate) struct Load(VecDeque<(Instant, [u64; 2])>);

impl Load {
    /// The recent load in percent of all processors, or 0 if the kernel does not tell it.
    pub(crate) fn percent(&mut self) -> u64 {
        let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        let Some([busy, all]) = ticks(&stat) else { return 0 };
        self.0.retain(|(at, _)| at.elapsed() < WINDOW);
        self.0.push_back((Instant::now(), [busy, all]));
        let [busy_before, all_before] = self.0[0].1;
        100 * busy.saturating_sub(busy_before) / all.saturating_sub(all_before).max(1)
    }
}

fn ticks(stat: &str) -> Option<[u64; 2]> {
    let fields = Vec::from_iter(stat.split_whitespace().skip(1).map_while(|field| field.parse::<u64>().ok()));
    let [user, nice, system, idle, iowait, irq, softirq, steal, ..] = fields[..] else { return None };
    let busy = user + system + irq + softirq + steal;
    Some([busy, busy + nice + idle + iowait])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_priority_and_waits_for_disks_are_no_load() {
        assert_eq!(ticks("cpu  1 100 2 200 400 4 8 16 0 0\ncpu0 1 1 1"), Some([31, 731]));
        assert_eq!(ticks(""), None);
    }
}
