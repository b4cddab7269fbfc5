//! The prediction. Each kind of thread has a number of cores on the large host. Those cores, divided by the kind's CPU
//! time for a unit of work, give a rate. The lowest rate is the ceiling.

use std::collections::BTreeMap;

use serde::Serialize;
use weir_load::Usage;
use weir_types::limits::{Hardware, Sizes};

/// The large host.
pub(super) const HOST: Hardware = Hardware { cores: 64, memory: 512 << 30, open_files: 1 << 22 };
pub(super) const DISKS: usize = 12;
/// The hosts of the cluster in which it serves HTTPS.
pub(super) const CLUSTER_HOSTS: usize = 16;
/// Bytes per second of two links of 200 Gbit/s.
const NETWORK_BYTES: f64 = 50e9;
/// Bytes per second that one NVMe disk reads, and that it writes.
const DISK_BYTES: (f64, f64) = (7e9, 4e9);
/// The name for threads that lived too briefly to be seen. Each has one task, so their number follows the load.
const BRIEF: &str = "brief threads";

/// A kind of work, and the bytes that one unit of it moves.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct Kind {
    pub(super) name: &'static str,
    pub(super) network: u64,
    pub(super) read: u64,
    pub(super) written: u64,
    /// Whether clients spread their requests over a cluster, whose nodes relay them to the owners.
    pub(super) is_in_cluster: bool,
}

/// The measured cost of a kind of work.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Cost {
    pub(super) kind: Kind,
    pub(super) units: u64,
    pub(super) seconds: f64,
    /// CPU microseconds for a unit, by kind of thread.
    pub(super) cpu_us: BTreeMap<String, f64>,
}

/// The number of threads of a kind on the large host. `None` if it grows with neither the cores nor the disks.
pub(super) fn growing(thread: &str) -> Option<usize> {
    let shards = HOST.cores - 1;
    let sizes = Sizes::of(HOST, shards);
    match thread {
        "shard" | BRIEF => Some(shards),
        "committer" | "walker" => Some(DISKS),
        "origin" | "origin-doubts" => Some(sizes.origin_threads),
        "control-worker" => Some(sizes.control_workers),
        _ => None,
    }
}

impl Cost {
    pub(super) fn of(kind: Kind, units: u64, usage: &Usage) -> Self {
        let mut cpu_us = BTreeMap::new();
        let threads = usage.threads.iter().map(|thread| (thread.kind(), thread.seconds()));
        for (thread, seconds) in threads.chain([(BRIEF, usage.ended_seconds)]).filter(|(_, s)| *s > 0.0) {
            *cpu_us.entry(thread.to_owned()).or_default() += seconds * 1e6 / units as f64;
        }
        Self { kind, units, seconds: usage.seconds, cpu_us }
    }

    /// The cost in a cluster of `hosts`, from this one in a cluster of `measured` hosts.
    ///
    /// Unless clients route them, more requests are relayed there.
    /// The shards' time grows in that ratio, which is a little too much, because a direct
    /// request has a cost too. Threads of a fixed number are left out: no request passes them, and the idle time of several
    /// nodes would count against the requests of one core.
    pub(super) fn in_cluster_of(mut self, hosts: usize, measured: usize) -> Self {
        self.cpu_us.retain(|thread, _| growing(thread).is_some());
        if self.kind.is_in_cluster {
            self.cpu_us.entry("shard".into()).and_modify(|us| *us *= relayed(hosts) / relayed(measured));
        }
        self
    }

    pub(super) fn total_us(&self) -> f64 {
        self.cpu_us.values().sum()
    }

    /// Units per second that the threads of the large host allow, and the kind of thread that sets this limit.
    pub(super) fn cpu_ceiling(&self) -> (f64, &str) {
        let rate = |cores: usize, us: f64| cores as f64 * 1e6 / us;
        let kinds =
            self.cpu_us.iter().map(|(thread, us)| (rate(growing(thread).unwrap_or(1), *us), &**thread));
        kinds.fold((rate(HOST.cores, self.total_us()), "all cores"), lower)
    }

    /// The same, within the bandwidth of the host's network and disks.
    pub(super) fn ceiling(&self) -> (f64, &str) {
        let Kind { network, read, written, .. } = self.kind;
        let disk_seconds = read as f64 / DISK_BYTES.0 + written as f64 / DISK_BYTES.1;
        // A relayed byte leaves two hosts, and enters two.
        let network =
            network as f64 * if self.kind.is_in_cluster { 1.0 + relayed(CLUSTER_HOSTS) } else { 1.0 };
        let devices = [(NETWORK_BYTES / network, "network"), (DISKS as f64 / disk_seconds, "disks")];
        devices.into_iter().fold(self.cpu_ceiling(), lower)
    }
}

/// The share of the requests that reach another node than the owner.
fn relayed(hosts: usize) -> f64 {
    1.0 - 1.0 / hosts as f64
}

fn lower<'n>(one: (f64, &'n str), other: (f64, &'n str)) -> (f64, &'n str) {
    if other.0 < one.0 { other } else { one }
}

#[cfg(test)]
mod tests {
    use weir_load::ThreadTime;

    use super::*;

    /// The cost of a million units, so that a thread's seconds are its microseconds for a unit.
    fn cost(kind: Kind, threads: &[(&str, f64, f64)]) -> Cost {
        let thread = |&(name, own_seconds, worker_seconds): &(&str, f64, f64)| ThreadTime {
            name: name.into(),
            own_seconds,
            worker_seconds,
        };
        Cost::of(
            kind,
            1_000_000,
            &Usage { threads: threads.iter().map(thread).collect(), ..Usage::default() },
        )
    }

    #[test]
    fn the_scarcest_resource_is_the_ceiling() {
        let check = |kind, threads: &[(&str, f64, f64)], expected| {
            assert_eq!(cost(kind, threads).ceiling(), expected)
        };
        let plain = Kind::default();
        check(plain, &[("shard-0", 5.0, 0.0), ("shard-1", 5.0, 0.0)], (6.3e6, "shard"));
        check(plain, &[("shard-0", 40.0, 0.0), ("committer", 40.0, 20.0)], (200e3, "committer"));
        check(plain, &[("shard-0", 40.0, 0.0), ("unheard-of", 2.0, 0.0)], (500e3, "unheard-of"));
        check(plain, &[("shard-0", 56.0, 0.0), ("walker-3", 8.0, 0.0)], (1e6, "all cores"));
        check(Kind { network: 1_000_000, ..plain }, &[("shard-0", 100.0, 0.0)], (50e3, "network"));
    }

    #[test]
    fn a_larger_cluster_relays_more() {
        let kind = Kind { network: 1_000_000, is_in_cluster: true, ..Kind::default() };
        let measured = cost(kind, &[("shard-0", 80.0, 0.0), ("committer", 9.0, 0.0), ("control", 50.0, 0.0)]);
        let large = measured.in_cluster_of(16, 4);
        assert_eq!(large.total_us(), 109.0);
        assert_eq!(large.ceiling(), (50e9 / 1_937_500.0, "network"));
        let routed =
            cost(Kind { is_in_cluster: false, ..kind }, &[("shard-0", 80.0, 0.0)]).in_cluster_of(16, 4);
        assert_eq!((routed.total_us(), routed.ceiling()), (80.0, (50e3, "network")));
    }
}
