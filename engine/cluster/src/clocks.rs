//! The skew between the clocks of hosts. Each response on the control network has the time of its sender, even a refusal.
//!
//! The cluster's time is the median of the hosts' clocks. So a leader with a wrong clock is blamed, and not its followers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_types::limits::{PEER_SKEW_NOTICE_SECONDS, PEER_SKEW_SECONDS_MAX};

use crate::ClusterView;

/// The longest round trip that gives a reading. It bounds the error, so it is below [`PEER_SKEW_NOTICE_SECONDS`].
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);
/// How long a reading counts.
const TTL: Duration = Duration::from_secs(10);

/// The latest reading of each peer's clock by its ID: when it arrived, and its milliseconds since 1970. It does not
/// depend on this host's wall clock, so a step of that clock shows at once.
#[derive(Debug, Default)]
pub struct ClockReadings(Mutex<BTreeMap<String, (Instant, u64)>>);

impl ClockReadings {
    /// Records the time in the response of node `id`.
    pub fn note(&self, id: &str, time_ms: u64, sent: Instant, received: Instant) {
        if received.saturating_duration_since(sent) > ROUND_TRIP_MAX {
            return;
        }
        let mut all = self.0.lock();
        match all.get_mut(id) {
            Some(reading) => *reading = (received, time_ms),
            None => drop(all.insert(id.to_owned(), (received, time_ms))),
        }
    }

    /// When the last reading of a node arrived.
    pub fn read_at(&self, id: &str) -> Option<Instant> {
        self.0.lock().get(id).map(|(at, _)| *at)
    }
}

impl ClusterView {
    /// Compares the recent readings with this host's clock, which shows `now_ms` at `now`. Drops the old readings.
    pub fn clocks(&self, now: Instant, now_ms: u64) -> Clocks<'_> {
        let mut readings = self.health.clocks.0.lock();
        readings.retain(|_, (at, _)| now.saturating_duration_since(*at) < TTL);
        // A process with both roles answers under two IDs.
        let mut latest = BTreeMap::new();
        for (id, (at, time_ms)) in readings.iter() {
            let Some(node) = self.smap.node(id).filter(|node| !self.me.is(node)) else { continue };
            let time_ms = i128::from(*time_ms) + now.saturating_duration_since(*at).as_millis() as i128;
            let ahead_ms = bounded(time_ms - i128::from(now_ms));
            let reading = (*at, node.host(), ahead_ms);
            let known = latest.entry((&node.intra_control.host, node.intra_control.port)).or_insert(reading);
            *known = reading.max(*known);
        }
        drop(readings);
        let own = self.me.ids().find_map(|id| self.smap.node(id.as_str())).map_or("", |node| node.host());
        Clocks::new(own, latest.into_values().map(|(_, host, ahead_ms)| (host, ahead_ms)))
    }
}

/// Limits a peer's figure so that no difference of two overflows.
fn bounded(ms: i128) -> i64 {
    ms.clamp(-(1 << 60), 1 << 60) as i64
}

/// The known clocks with their hosts, sorted by the milliseconds that they are ahead of this process's, which is among them.
#[derive(Debug)]
pub struct Clocks<'v>(Vec<(&'v str, i64)>);

impl<'v> Clocks<'v> {
    /// Whether a difference in milliseconds is worth a warning.
    pub fn is_notable(ms: i64) -> bool {
        ms.unsigned_abs() >= PEER_SKEW_NOTICE_SECONDS * 1000
    }

    /// Whether two nodes refuse each other at a difference in milliseconds.
    pub fn is_excessive(ms: i64) -> bool {
        ms.unsigned_abs() > PEER_SKEW_SECONDS_MAX * 1000
    }

    /// Processes that share a host and its time count once.
    pub fn new(own_host: &'v str, others: impl IntoIterator<Item = (&'v str, i64)>) -> Self {
        let mut all = Vec::from_iter(others.into_iter().chain([(own_host, 0)]));
        all.sort_unstable();
        all.dedup_by(|one, other| one.0 == other.0 && !Self::is_notable(one.1 - other.1));
        all.sort_by_key(|(_, ahead_ms)| *ahead_ms);
        Self(all)
    }

    /// The two middle clocks, which are the same one if their number is odd.
    fn medians(&self) -> (i64, i64) {
        (self.0[(self.0.len() - 1) / 2].1, self.0[self.0.len() / 2].1)
    }

    fn skew(&self, ahead_ms: i64) -> i64 {
        let (low, high) = self.medians();
        ahead_ms - if ahead_ms - low < high - ahead_ms { high } else { low }
    }

    /// Whether half of the clocks disagree with the other half. Each half's skew is then its distance from the other.
    pub fn is_tied(&self) -> bool {
        let (low, high) = self.medians();
        Self::is_notable(high - low)
    }

    /// The milliseconds by which this process's clock is ahead of the cluster's.
    pub fn own_skew_ms(&self) -> i64 {
        self.skew(0)
    }

    /// The hosts with a notable skew, and the milliseconds by which each is ahead of the cluster.
    pub fn skews(&self) -> BTreeMap<&'v str, i64> {
        let all = self.0.iter().map(|(host, ahead_ms)| (*host, self.skew(*ahead_ms)));
        all.filter(|(_, skew_ms)| Self::is_notable(*skew_ms)).collect()
    }

    /// Whether at least half of the hosts refuse this process for its clock.
    pub fn is_own_refused(&self) -> bool {
        self.refusing().count() * 2 >= self.0.len()
    }

    /// The hosts that refuse this process for the difference of their clocks.
    pub fn refusing(&self) -> impl Iterator<Item = &'v str> {
        self.0.iter().filter(|(_, ahead_ms)| Self::is_excessive(*ahead_ms)).map(|(host, _)| *host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Bmd, ClusterUuid, NetInfo, Node, NodeId, Role, Smap};

    /// The own host is `a`. The others and the skews are in seconds.
    fn check(others: &[(&'static str, i64)], skews: &[(&'static str, i64)], is_tied: bool, is_refused: bool) {
        let in_ms =
            |all: &[(&'static str, i64)]| Vec::from_iter(all.iter().map(|(host, s)| (*host, s * 1000)));
        let clocks = Clocks::new("a", in_ms(others));
        assert_eq!(
            (Vec::from_iter(clocks.skews()), clocks.is_tied(), clocks.is_own_refused()),
            (in_ms(skews), is_tied, is_refused),
            "{others:?}"
        );
    }

    #[test]
    fn the_minority_has_the_wrong_clock() {
        check(&[], &[], false, false);
        check(&[("b", 1), ("c", -1)], &[], false, false);
        check(&[("b", 90), ("c", 0)], &[("b", 90)], false, false);
        check(&[("b", -90), ("c", -90)], &[("a", 90)], false, true);
        check(&[("b", 50), ("c", 50), ("d", 50)], &[("a", -50)], false, false);
        check(&[("b", 90), ("b", 90), ("b", 90), ("c", 0)], &[("b", 90)], false, false);
        check(&[("b", 90)], &[("a", -90), ("b", 90)], true, true);
    }

    #[test]
    fn only_prompt_and_recent_readings_count() {
        let node = |id| Node::new(NodeId::new(id).unwrap(), Role::Gateway, NetInfo::new(id, 1));
        let uuid = ClusterUuid::new("Yx3l2Jk9p").unwrap();
        let view = ClusterView::new(Smap::new(uuid.clone(), 0, node("gateway0")), Bmd::new(uuid));
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let skew = |seconds: u32, now_ms| view.clocks(start + second * seconds, now_ms).own_skew_ms();
        view.health.clocks.note("gateway0", 1000, start, start + second * 3);
        assert_eq!(skew(3, 50_000), 0);
        view.health.clocks.note("gateway0", 1000, start, start);
        assert_eq!([skew(4, 5000), skew(4, 95_000), skew(10, 101_000)], [0, 90_000, 0]);
    }
}
