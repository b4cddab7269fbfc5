//! The tables of the `scaling` report.

use std::collections::BTreeSet;

use serde_json::json;

use super::ScalingArgs;
use super::model::{CLUSTER_HOSTS, Cost, DISKS, HOST, growing};
use crate::report::Report;
use crate::report::table::{figure, table};

/// The aim for the share of the CPU time that threads of a fixed number have.
const FIXED_SHARE_MAX: f64 = 0.02;
/// A kind of thread gets a column if it has this share of the CPU time of some work.
const SHOWN_SHARE: f64 = 0.005;

/// Prints one line of progress.
pub(super) fn progress(cost: &Cost) {
    let shown = cost.cpu_us.iter().filter(|(_, us)| **us >= cost.total_us() * SHOWN_SHARE);
    let threads: Vec<String> = shown.map(|(thread, us)| format!("{thread} {}", figure(*us))).collect();
    eprintln!("{}: fixed {}; CPU-us: {}", cost.kind.name, fixed(cost), threads.join(", "));
}

/// Fills the report with text, tables and data.
pub(super) fn fill(report: &mut Report, costs: &[Cost], args: &ScalingArgs) {
    report.text(format!(
        "A node with one shard and two mountpaths shares all cores with its clients. Each kind of work runs once, with {} \
         small objects or a twentieth as many large ones. Writes are durable. The origin is another node, without TLS or \
         delay, and its time does not count. Get-batch and rebalance run on two targets, and both count. The CPU time is \
         from the scheduler's statistics. The kernel's workers for an io_uring count with the thread that owns the ring.",
        args.objects
    ));
    report.text(format!(
        "The rows *HTTPS* are signed S3 requests to the four hosts of a cluster of `weir init`, which share one core. Three \
         of four requests are relayed. The shards' time is raised by a quarter, for a cluster of {CLUSTER_HOSTS} hosts, and \
         the threads of a fixed number are left out. The prediction is for one host of that cluster. In the rows \
         *routed* the client asks the owners, so nothing is relayed or raised."
    ));
    report.text("## Measured: CPU microseconds for a unit of work");
    report.text(format!(
        "\"Fixed\" is the share of the threads whose number grows with neither the cores nor the disks. The aim is at \
         most {} %, and **bold** figures miss it. The heading of a thread has the number of such threads on the large \
         host. Threads below {} % have no column, but count in the sums.",
        FIXED_SHARE_MAX * 100.0,
        SHOWN_SHARE * 100.0
    ));
    report.text(measured(costs));
    report
        .text(format!("## Prediction, not measured: {} cores, {DISKS} NVMe disks, 2 x 200 GbE", HOST.cores));
    report.text(
        "Each kind of thread allows its number of threads, divided by its CPU time. All kinds together cannot use more \
         than all cores. The links carry 50 GB/s, and a disk reads 7 GB/s or writes 4 GB/s. The prediction assumes cores \
         as fast as these, and the same CPU time for a unit at any rate. It knows nothing of NUMA, of the kernel's locks, \
         of IOPS or of a real network. A page of a listing costs more with more disks. `weir bench` measures a real host.",
    );
    report.text(predicted(costs));
    for cost in costs {
        let (ceiling, limit) = cost.ceiling();
        let predicted = json!({"per_second": ceiling, "limit": limit});
        report.row(json!({"measured": cost, "fixed_share": cost.fixed_share(), "predicted": predicted}));
    }
}

fn measured(costs: &[Cost]) -> String {
    let mut threads = BTreeSet::new();
    for cost in costs {
        let shown = cost.cpu_us.iter().filter(|(_, us)| **us >= cost.total_us() * SHOWN_SHARE);
        threads.extend(shown.map(|(thread, _)| (growing(thread).is_none(), thread.as_str())));
    }
    let names: Vec<String> =
        threads.iter().map(|(_, thread)| format!("{thread} ({})", growing(thread).unwrap_or(1))).collect();
    let mut head = vec!["work", "unit", "units/s", "all threads", "fixed"];
    head.extend(names.iter().map(String::as_str));
    let row = |cost: &Cost| {
        let rate = figure(cost.units as f64 / cost.seconds);
        let first =
            [cost.kind.name.into(), cost.kind.unit.into(), rate, figure(cost.total_us()), fixed(cost)];
        let own = threads
            .iter()
            .map(|(_, thread)| cost.cpu_us.get(*thread).map_or(String::new(), |us| figure(*us)));
        first.into_iter().chain(own).collect()
    };
    table(&head, 2, &costs.iter().map(row).collect::<Vec<_>>())
}

fn predicted(costs: &[Cost]) -> String {
    let row = |cost: &Cost| {
        let ((by_cpu, thread), (ceiling, limit)) = (cost.cpu_ceiling(), cost.ceiling());
        let bytes = cost.kind.network.max(cost.kind.written);
        let throughput = if bytes == 0 { String::new() } else { figure(ceiling * bytes as f64 / 1e9) };
        vec![cost.kind.name.into(), figure(by_cpu), thread.into(), figure(ceiling), throughput, limit.into()]
    };
    let head = ["work", "threads allow, units/s", "first to be full", "predicted units/s", "GB/s", "limit"];
    table(&head, 1, &costs.iter().map(row).collect::<Vec<_>>())
}

fn fixed(cost: &Cost) -> String {
    let bold = if cost.fixed_share() > FIXED_SHARE_MAX { "**" } else { "" };
    format!("{bold}{:.1} %{bold}", cost.fixed_share() * 100.0)
}
