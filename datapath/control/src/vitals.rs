//! The facts for the list of problems that only this process knows.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_ais::Vitals;
use weir_cluster::ClusterView;
use weir_work::{EMPTIED_DISKS, PANICS, UNSETTLED};

use crate::core::ControlCore;

/// How long an event stays a problem. Operators without alerts must find it on the next morning.
const NOTICE_LASTS: Duration = Duration::from_secs(24 * 3600);

/// Counters of events, each with the time at which its last growth was noticed.
#[derive(Default)]
pub(crate) struct Events(Mutex<BTreeMap<String, (u64, Instant)>>);

impl Events {
    fn is_recent(&self, name: &str, count: u64, now: Instant) -> bool {
        let mut all = self.0.lock();
        if count == 0 {
            all.remove(name);
            return false;
        }
        let known = all.entry(name.into()).or_insert((count, now));
        if known.0 != count {
            *known = (count, now);
        }
        now.saturating_duration_since(known.1) < NOTICE_LASTS
    }
}

pub(crate) async fn of_process(core: &ControlCore, view: &ClusterView) -> Vitals {
    let disks = core.backend.mountpaths().await.unwrap_or_default();
    let (counters, events, now) = (core.backend.counters(), &core.figures.events, Instant::now());
    let is_recent = |name| events.is_recent(name, counters.get(name).map_or(0, |n| n.unsigned_abs()), now);
    let damaged = disks.into_iter().filter(|disk| events.is_recent(&disk.path, disk.corrupt_blocks, now));
    Vitals {
        unready: core.takes_clients(view).err().map(|why| why.to_string()),
        damaged_disks: damaged.map(|disk| disk.path).collect(),
        has_panicked: is_recent(PANICS),
        is_emptying_old: !is_recent(EMPTIED_DISKS),
        is_unsettled: counters.contains_key(UNSETTLED),
        underprotected_objects: core.parts.underprotected.objects(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_a_problem_for_a_day() {
        let (events, start) = (Events::default(), Instant::now());
        let seen = [(0, 0), (2, 1), (2, 24), (2, 25), (3, 26), (0, 27)]
            .map(|(count, hours)| events.is_recent("a", count, start + Duration::from_secs(hours * 3600)));
        assert_eq!(seen, [false, true, true, false, true, false]);
    }
}
