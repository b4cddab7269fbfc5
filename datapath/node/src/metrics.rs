//! The node's metrics. AIS's statistics show those of the shards, and `/metrics` shows those of shards and
//! disks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use weir_disks::{Disk, DiskSet};
use weir_http::prometheus::Kind::{self, Counter, Gauge, Untyped};
use weir_http::prometheus::Metrics;
use weir_origin::OriginsHandle;
use weir_shard::records::Recorder;
use weir_shard::{Op, ShardMetrics, render_metrics};
use weir_work::{CacheTraffic, NodeLoad};

/// Requests, errors, bytes and times of all shards, under AIS's names and with AIS's meaning. An operation counts on
/// the node that served it, an absent object is no error, and times are sums in nanoseconds. Two names do not exist in
/// AIS: `cold.get` for cold reads from all backends, and `redir` for redirected requests.
pub(crate) fn counters(shards: &[Arc<ShardMetrics>]) -> BTreeMap<String, i64> {
    let sum = |of: &dyn Fn(&ShardMetrics) -> u64| shards.iter().map(|m| of(m)).sum::<u64>() as i64;
    let mut all = BTreeMap::from([
        ("get.size".into(), sum(&|m| m.bytes_out.load(Ordering::Relaxed))),
        ("put.size".into(), sum(&|m| m.bytes_in.load(Ordering::Relaxed))),
    ]);
    let ops = [
        ("get", &[Op::Get, Op::ColdGet][..]),
        ("cold.get", &[Op::ColdGet]),
        ("put", &[Op::Put]),
        ("head", &[Op::Head]),
        ("del", &[Op::Delete]),
    ];
    for (name, ops) in ops {
        let total = |of: &dyn Fn(&ShardMetrics, Op) -> u64| sum(&|m| ops.iter().map(|op| of(m, *op)).sum());
        all.insert(format!("{name}.n"), total(&|m, op| m.served(op).requests));
        all.insert(format!("{name}.ns.total"), total(&|m, op| m.served(op).nanos));
        all.insert(format!("err.{name}.n"), total(&|m, op| m.failed(op)));
        all.insert(format!("{name}.redir.n"), total(&|m, op| m.redirected(op)));
    }
    all.insert("cold.get.size".into(), sum(&|m| m.served(Op::ColdGet).sent));
    let panics = sum(&|m| m.panics.load(Ordering::Relaxed));
    all.extend((panics > 0).then(|| (weir_work::PANICS.into(), panics)));
    for (at, (name, _)) in weir_ais::mount::COUNTS.into_iter().enumerate() {
        let counts = shards.iter().map(|shard| shard.mounts[at].load(Ordering::Relaxed));
        let count = counts.fold(0, u64::wrapping_add).cast_signed();
        all.extend((count > 0).then(|| (format!("mount.{name}"), count)));
    }
    all
}

/// The figures that set the pace of jobs on a node with this many disks.
pub(crate) fn load(shards: &[Arc<ShardMetrics>], disks: usize) -> NodeLoad {
    let sums = |op: Op| {
        let all = shards.iter().map(|shard| shard.client_waits(op));
        all.fold((0u64, 0u64), |sums, (units, nanos)| {
            (sums.0.wrapping_add(units), sums.1.wrapping_add(nanos))
        })
    };
    let waits = [Op::Get, Op::ColdGet, Op::Head, Op::Put, Op::Delete, Op::Multipart].map(sums).to_vec();
    NodeLoad { disks, shards: shards.len(), waits }
}

/// Adds the hits and misses of all shards, and the traffic of the origin threads.
pub(crate) fn cache_traffic(shards: &[Arc<ShardMetrics>], origins: &OriginsHandle, sums: &mut CacheTraffic) {
    for shard in shards {
        shard.cache.add_to(&mut sums.buckets);
        sums.all.hit_bytes += shard.hit_bytes.load(Ordering::Relaxed);
        sums.all.missed_bytes += shard.missed_bytes.load(Ordering::Relaxed);
    }
    origins.counts().add_to(&mut sums.buckets);
    sums.all.origin_bytes += origins.stats().bytes;
    sums.silent_origins = origins.silent();
    sums.failing_origins = origins.failing();
    sums.unauthenticated_origins = origins.unauthenticated();
}

/// The metrics of the shards and of a disk set, in Prometheus's text format.
pub(crate) fn text(shards: &[Arc<ShardMetrics>], recorder: &Recorder, set: &DiskSet, emptied: u64) -> String {
    let mut out = Metrics::default();
    render_metrics(&mut out, shards);
    recorder.render(&mut out);
    type Figure = (&'static str, Kind, &'static str, fn(&Disk) -> u64);
    let figures: [Figure; 10] = [
        ("weir_disk_size_bytes", Gauge, "Bytes of the disk, in use and free.", |d| {
            d.mountpath.space().total()
        }),
        // `_total` is the suffix of counters, but the name is already released. Prometheus allows it for
        // untyped metrics.
        ("weir_disk_bytes_total", Untyped, "Old name of weir_disk_size_bytes.", |d| {
            d.mountpath.space().total()
        }),
        ("weir_disk_bytes_free", Gauge, "Free bytes of the disk.", |d| d.mountpath.space().free),
        ("weir_disk_commits_total", Counter, "Changes committed.", |d| d.mountpath.stats().commits),
        ("weir_disk_batches_total", Counter, "Batches in which changes were committed.", |d| {
            d.mountpath.stats().batches
        }),
        ("weir_disk_unfiled", Gauge, "Objects whose last change is only in the journal.", |d| {
            d.mountpath.stats().pending_write_back as u64
        }),
        ("weir_disk_unfiled_bytes", Gauge, "Bytes of objects that are only in the journal.", |d| {
            d.mountpath.stats().pending_write_back_bytes as u64
        }),
        ("weir_disk_corrupt_blocks_total", Counter, "Blocks that did not match their checksum.", |d| {
            d.mountpath.stats().corrupt_blocks
        }),
        ("weir_disk_read_errors_total", Counter, "Reads that the disk failed.", |d| {
            d.mountpath.stats().read_errors
        }),
        ("weir_disk_poisoned", Gauge, "1: the disk accepts no more writes.", |d| {
            u64::from(d.mountpath.poisoned().is_some())
        }),
    ];
    for (name, kind, help, value) in figures {
        out.begin(name, kind, help);
        set.disks.iter().for_each(|disk| out.sample(&[("mountpath", &disk.path.display())], value(disk)));
    }
    out.begin("weir_disk_in_service", Gauge, "0: the disk is out of service.");
    let disks = set.disks.iter().map(|disk| (&disk.path, u8::from(!disk.watch.is_stalled())));
    for (path, value) in disks.chain(set.away.iter().map(|away| (&away.path, 0))) {
        out.sample(&[("mountpath", &path.display())], value);
    }
    out.begin("weir_disks_emptied_total", Counter, "Disks that were found empty and returned to service.");
    out.sample(&[], emptied);
    out.begin(
        "weir_stall_slept_longest_seconds",
        Gauge,
        "The longest time for which an I/O thread was blocked.",
    );
    for (shard, metrics) in shards.iter().enumerate() {
        out.sample(&[("shard", &shard)], metrics.stall_slept_longest.load(Ordering::Relaxed) as f64 / 1e6);
    }
    out.gauge(
        "weir_disks_settled",
        "1: every object is on the disk that it belongs to.",
        u8::from(set.settled),
    );
    out.into_text()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Released names that break Prometheus's rules. They stay, and correct names exist besides them.
    const OLD: [&str; 1] = ["weir_stall_slept_longest_us"];
    /// Abbreviated units. Prometheus wants base units, written in full.
    const ABBREVIATED: [&str; 9] = ["s", "ms", "us", "ns", "sec", "b", "kb", "mb", "gb"];

    /// Checks names, types and help texts by the rules of `promtool check metrics`.
    #[test]
    fn names_follow_prometheus() {
        let text = text(
            &[Arc::default()],
            &Recorder::new("node".into(), 0, Default::default()),
            &DiskSet::new(1, Vec::new(), Vec::new(), true),
            0,
        );
        let types: Vec<(&str, &str)> =
            text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')).collect();
        assert!(types.len() > 20, "{types:?}");
        for (name, kind) in types.into_iter().filter(|(name, _)| !OLD.contains(name)) {
            assert!(text.contains(&format!("# HELP {name} ")), "{name} has no help");
            assert!(
                kind == "untyped" || (kind == "counter") == name.ends_with("_total"),
                "{name} is a {kind}"
            );
            let parts: Vec<&str> = name.split('_').collect();
            assert!(!parts.iter().any(|part| ABBREVIATED.contains(part)), "{name} has a unit in short");
            assert!(!["count", "sum", "bucket"].iter().any(|suffix| parts.last() == Some(suffix)), "{name}");
        }
    }
}
