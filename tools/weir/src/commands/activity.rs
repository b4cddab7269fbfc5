//! Shows the totals of requests: those of the last minute for `weir top`, and the daily ones as `weir usage`.

use clap::{Args, ValueEnum};
use comfy_table::{ContentArrangement, Table};
use weir_ais::activity::{Missing, Recent, Row};
use weir_types::usage::Totals;

use super::Context;
use crate::error::ToolError;
use crate::output::{hit_percent, latency, printable, size, speed, table};

/// Origins, disks and peers that the overview shows of each kind.
const WAITS_MAX: usize = 3;
/// Nodes without a report that are named. `--json` has all.
const MISSING_MAX: usize = 5;

#[derive(Args, Debug)]
pub(crate) struct UsageArgs {
    /// The rows of the table
    #[arg(long, value_enum, default_value_t = DailyBy::Day)]
    by: DailyBy,
    /// Number of days, which begin at midnight UTC
    #[arg(long, value_name = "N", default_value_t = 7)]
    days: u32,
    /// End this many days before today
    #[arg(long, value_name = "N", default_value_t = 0)]
    ago: u32,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum DailyBy {
    Day,
    User,
    Bucket,
}

/// A table of the last minute.
#[derive(ValueEnum, Clone, Copy, Debug)]
pub(super) enum By {
    User,
    Bucket,
    Client,
    Wait,
}

pub(crate) fn usage(context: &Context, args: &UsageArgs) -> Result<(), ToolError> {
    let daily = context.client.daily_totals(args.days, args.ago)?;
    let (title, rows) = match args.by {
        DailyBy::Day => ("day", &daily.days),
        DailyBy::User => ("user", &daily.users),
        DailyBy::Bucket => ("bucket", &daily.buckets),
    };
    let mut table = table([
        title,
        "requests",
        "errors",
        "read",
        "written",
        "from origin",
        "saved requests",
        "saved bytes",
    ]);
    for Row { name, totals } in rows {
        table.add_row([
            printable(name),
            totals.requests.to_string(),
            totals.errors.to_string(),
            size(totals.sent_bytes),
            size(totals.received_bytes),
            size(totals.origin_bytes),
            totals.hits.to_string(),
            size(totals.hit_bytes),
        ]);
    }
    warn_of(context, &daily.missing);
    context.output.result(&daily, |out| writeln!(out, "{table}"))
}

/// One table in full, or else the beginning of each.
pub(super) fn text(recent: &Recent, only: Option<By>) -> String {
    let seconds = (recent.millis as f64 / 1e3).max(1.0);
    let table = |by: &By| match by {
        By::User => load("user", &recent.users, seconds),
        By::Bucket => load("bucket", &recent.buckets, seconds),
        By::Client => load("client", &recent.clients, seconds),
        By::Wait => waits(recent, if only.is_some() { usize::MAX } else { WAITS_MAX }),
    };
    let shown = if only.is_some() { only.as_slice() } else { By::value_variants() };
    let mut out = format!("requests of the last {seconds:.0} s, with their mean time and waits\n");
    out.extend(gaps(&recent.missing).map(|line| line + "\n"));
    out.extend(shown.iter().map(table).filter(|table| !table.is_empty()).map(|table| format!("\n{table}\n")));
    out
}

fn load(title: &str, rows: &[Row], seconds: f64) -> Table {
    let mut table = table([
        title,
        "req/s",
        "read",
        "written",
        "throttled",
        "errors",
        "hit rate",
        "time",
        "limit",
        "disk",
        "peer",
        "origin",
    ]);
    // A figure that wraps within its cell would be unreadable.
    table.set_content_arrangement(ContentArrangement::Disabled);
    for Row { name, totals } in rows {
        let counts = [
            printable(name),
            format!("{:.1}", totals.requests as f64 / seconds),
            speed(totals.sent_bytes, seconds),
            speed(totals.received_bytes, seconds),
            totals.throttled.to_string(),
            totals.errors.to_string(),
            hit_percent(totals),
        ];
        table.add_row(counts.into_iter().chain(times(totals, totals.requests)));
    }
    table
}

/// The time, and the waits for limits, disks, peers and the origin, each divided by `requests`.
pub(super) fn times(totals: &Totals, requests: u64) -> [String; 5] {
    [totals.micros, totals.limit_micros, totals.disk_micros, totals.peer_micros, totals.origin_micros]
        .map(|sum| sum.checked_div(requests).filter(|mean| *mean > 0).map_or("-".into(), latency))
}

fn waits(recent: &Recent, each_max: usize) -> Table {
    let mut table = table(["longest waits", "on host", "requests", "mean wait"]);
    for (kind, waits) in [("origin of", &recent.origins), ("disk", &recent.disks), ("peer", &recent.peers)] {
        table.add_rows(waits.iter().take(each_max).map(|wait| {
            let on_host = wait.peer_host.as_ref().map_or(String::new(), |host| format!(" on {host}"));
            let name = printable(&format!("{kind} {}{on_host}", wait.name));
            [name, printable(&wait.host), wait.waited.requests.to_string(), latency(wait.mean_micros())]
        }));
    }
    table
}

fn gaps(missing: &[Missing]) -> impl Iterator<Item = String> {
    let named =
        missing.iter().take(MISSING_MAX).map(|one| format!("{} on {}: {}", one.node, one.host, one.why));
    let more = (missing.len() > MISSING_MAX).then(|| format!("{} more nodes", missing.len() - MISSING_MAX));
    named.chain(more).map(|nodes| format!("warning: no report from {}", printable(&nodes)))
}

/// Names the nodes that a result lacks, on standard error.
pub(super) fn warn_of(context: &Context, missing: &[Missing]) {
    gaps(missing).for_each(|line| context.output.note(&line));
}
