//! I/O rates of disks, calculated from two readings of their counters; and the list of mountpaths for AIS
//! clients.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Value, json};
use weir_ais::{DiskStat, Mountpaths};
use weir_work::{Backend, DiskCounters, MountpathFacts};

/// A target's mountpaths by state, in the form that AIS clients read. The additional field `why` has the
/// reason for each mountpath that is out of service. AIS clients ignore fields that they do not know.
pub(crate) fn mountpaths_json(facts: Vec<MountpathFacts>) -> Value {
    let mut out = Mountpaths::default();
    for MountpathFacts { path, disabled, leaving, .. } in facts {
        if let Some(reason) = disabled {
            out.why.insert(path.clone(), reason);
            out.disabled.push(path);
        } else if leaving {
            out.waiting_dd.push(path);
        } else {
            out.available.push(path);
        }
    }
    json!(out)
}

/// An earlier reading must be at least this old, or the rates are too inaccurate.
const AGE_MIN: Duration = Duration::from_millis(200);
/// An earlier reading must be at most this old, or the rates do not describe the present.
const AGE_MAX: Duration = Duration::from_secs(30);
/// Time between two fresh readings. They are taken if the saved reading is missing, too recent or too old.
const WAIT: Duration = Duration::from_millis(500);

#[derive(Clone)]
struct Look {
    at: Instant,
    counters: BTreeMap<String, DiskCounters>,
}

/// Keeps the last reading for clients that poll.
#[derive(Default)]
pub(crate) struct DiskRates {
    last: Mutex<Option<Look>>,
}

impl DiskRates {
    /// Rates of each disk since the last request if that was recent, otherwise over half a second.
    pub(crate) async fn now(&self, backend: &dyn Backend) -> BTreeMap<String, DiskStat> {
        let look = || Look { at: Instant::now(), counters: backend.disk_counters() };
        let last = self.last.lock().clone();
        let before = match last.filter(|l| (AGE_MIN..=AGE_MAX).contains(&l.at.elapsed())) {
            Some(last) => last,
            None => {
                let first = look();
                tokio::time::sleep(WAIT).await;
                first
            }
        };
        let after = look();
        let elapsed = after.at.duration_since(before.at);
        let of = |(name, now): (&String, &DiskCounters)| {
            let then = before.counters.get(name)?;
            Some((name.clone(), stat(then, now, elapsed)))
        };
        let rates = after.counters.iter().filter_map(of).collect();
        *self.last.lock() = Some(after);
        rates
    }
}

fn stat(then: &DiskCounters, now: &DiskCounters, elapsed: Duration) -> DiskStat {
    let ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX).max(1);
    let number = |n: u128| i64::try_from(n).unwrap_or(i64::MAX);
    let per_second = |n: u64| number(u128::from(n) * 1000 / u128::from(ms));
    let average = |bytes: u64, count: u64| number(u128::from(bytes / count.max(1)));
    let (read, written) = (
        now.read_bytes.saturating_sub(then.read_bytes),
        now.written_bytes.saturating_sub(then.written_bytes),
    );
    DiskStat {
        read_bps: per_second(read),
        read_avg: average(read, now.reads.saturating_sub(then.reads)),
        write_bps: per_second(written),
        write_avg: average(written, now.writes.saturating_sub(then.writes)),
        // The kernel's clock and ours differ slightly, so the result could exceed 100 %.
        util: number(u128::from(now.busy_ms.saturating_sub(then.busy_ms)) * 100 / u128::from(ms)).min(100),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mountpath_out_of_service_has_its_reason() {
        let mountpath = |path: &str, leaving: bool, disabled: Option<&str>| MountpathFacts {
            path: path.into(),
            leaving,
            disabled: disabled.map(str::to_owned),
            ..MountpathFacts::default()
        };
        let (here, goes) = (mountpath("/0", false, None), mountpath("/1", true, None));
        let all = json!({ "available": ["/0"], "waiting_dd": ["/1"], "disabled": [] });
        assert_eq!(mountpaths_json(vec![here, goes]), all);
        let out = json!({ "available": [], "waiting_dd": [], "disabled": ["/2"], "why": { "/2": "EIO" } });
        assert_eq!(mountpaths_json(vec![mountpath("/2", false, Some("EIO"))]), out);
    }

    #[test]
    fn rates_are_differences_over_time() {
        let then = DiskCounters { reads: 10, read_bytes: 1 << 20, writes: 5, written_bytes: 7, busy_ms: 100 };
        let now = DiskCounters {
            reads: 14,
            read_bytes: (1 << 20) + (64 << 10),
            written_bytes: 7,
            busy_ms: 600,
            ..then
        };
        let got = stat(&then, &now, Duration::from_secs(2));
        let want = DiskStat { read_bps: 32 << 10, read_avg: 16 << 10, write_bps: 0, write_avg: 0, util: 25 };
        assert_eq!(got, want);
        assert_eq!(stat(&now, &then, Duration::ZERO), DiskStat::default(), "counters that went back");
        let busy = DiskCounters { busy_ms: 1100, ..then };
        assert_eq!(stat(&then, &busy, Duration::from_millis(999)).util, 100);
    }
}
