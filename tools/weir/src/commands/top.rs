//! The state of the cluster in a terminal: the same as the live page in a browser.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write as _};
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use serde_json::Value;
use ureq::http::Method;

use super::Context;
use super::job::seconds;
use crate::client::{Client, Payload};
use crate::error::ToolError;
use crate::output::{printable, size, table};

/// Path of the live page. Programs get the page's data from it.
const TARGET: &str = "/metrics/live";
/// How long the node may take. It waits only a few seconds for the other nodes.
const ANSWER_MAX: Duration = Duration::from_secs(15);
/// Jobs that are shown; the node sends the running ones first.
const JOBS_MAX: usize = 8;
/// Remote buckets that are shown; the node sends the busiest ones first.
const BUCKETS_MAX: usize = 5;
/// Width of a page that is not shown on a terminal.
const WIDTH: usize = 100;

#[derive(Args, Debug)]
pub(crate) struct TopArgs {
    /// Print the state once. This is the default without a terminal, and with --json
    #[arg(long)]
    once: bool,
    /// Print the URL of the console's overview, presigned with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY if they are set
    #[arg(long)]
    url: bool,
    /// Seconds between refreshes
    #[arg(long, short, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    interval: u64,
}

pub(crate) fn run(context: &Context, args: &TopArgs) -> Result<(), ToolError> {
    if args.url {
        return super::presign::live_page(context);
    }
    let client = context.client.waiting(ANSWER_MAX);
    if args.once || context.output.json || !io::stdout().is_terminal() {
        let live = look(&client)?;
        return context.output.result(&live, |out| write!(out, "{}", text(&live, WIDTH)));
    }
    loop {
        let (width, height) = match terminal_size::terminal_size() {
            Some((width, height)) => (usize::from(width.0), usize::from(height.0)),
            None => (WIDTH, usize::MAX),
        };
        let page = match look(&client) {
            Ok(live) => text(&live, width),
            Err(error) if error.may_pass() => format!("{error}\n"),
            Err(error) => return Err(error),
        };
        // Draw over the old page from the top instead of clearing the screen, so that nothing flickers.
        let mut screen = String::from("\x1b[H");
        for line in page.lines().take(height.saturating_sub(1)) {
            screen.extend([line, "\x1b[K\r\n"]);
        }
        screen.push_str("\x1b[J");
        let mut out = io::stdout().lock();
        out.write_all(screen.as_bytes()).and_then(|()| out.flush()).map_err(ToolError::Output)?;
        drop(out);
        sleep(Duration::from_secs(args.interval));
    }
}

/// The data of the live page.
pub(crate) fn look(client: &Client) -> Result<Value, ToolError> {
    let headers = [("accept", "application/json".to_owned())];
    let mut answer = client.send(Method::GET, TARGET, &headers, Payload::None)?;
    answer.body_mut().read_json().map_err(|e| ToolError::Protocol {
        what: TARGET.into(),
        expected: "the cluster state in JSON (is this a Weir node of a current release?)",
        got: e.to_string(),
    })
}

/// The fallback costs only CPU time, so it is not among the problems.
fn fallback_note(nodes: &[Value]) -> Option<String> {
    let affected = Vec::from_iter(nodes.iter().filter(|node| node["io_fallback"] == true));
    let first = printable(affected.first()?["id"].as_str()?);
    Some(format!(
        "\nNOTE: {} of {} nodes use the epoll fallback, which takes more CPU time\n  \
         io_uring needs Linux 6.1, and a seccomp profile that allows it\n  \
         For the cause: weir logs {first} --errors\n",
        affected.len(),
        nodes.len()
    ))
}

/// The whole page.
fn text(live: &Value, width: usize) -> String {
    let mut out = String::new();
    let word = |value: &Value, path: &str| {
        printable(value.pointer(path).and_then(Value::as_str).unwrap_or_default())
    };
    let number = |value: &Value, name: &str| value.get(name).and_then(Value::as_u64).unwrap_or(0);
    let list = |name: &str| live.get(name).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    let hosts = BTreeSet::from_iter(list("nodes").iter().map(|node| word(node, "/host"))).len();
    // Writing to a String cannot fail.
    let _ = writeln!(
        out,
        "cluster {}  {} nodes on {hosts} host{}  {} buckets  {}",
        word(live, "/cluster/uuid"),
        list("nodes").len(),
        if hosts == 1 { "" } else { "s" },
        live.pointer("/cluster/buckets").and_then(Value::as_u64).unwrap_or(0),
        seconds(&word(live, "/cluster/time")),
    );
    if list("problems").is_empty() {
        let has_evidence =
            live["problems"].is_array() && live["cluster"]["has_leader"] == true && !list("nodes").is_empty();
        out.push_str(if has_evidence {
            "all well\n"
        } else {
            "health unknown: the node's report is incomplete\n"
        });
    }
    for problem in list("problems") {
        let _ =
            writeln!(out, "\n{}: {}", word(problem, "/severity").to_uppercase(), word(problem, "/problem"));
        let _ = writeln!(out, "  {}", word(problem, "/action"));
    }
    out.push_str(&fallback_note(list("nodes")).unwrap_or_default());
    out.push('\n');
    let step = live.pointer("/history/step_seconds").and_then(Value::as_u64).unwrap_or(1).max(1);
    let series = |name: &str| -> Vec<Option<u64>> {
        let values = live.pointer(&format!("/history/{name}")).and_then(Value::as_array);
        values.into_iter().flatten().map(Value::as_u64).collect()
    };
    let speed = |bytes: u64| format!("{}/s", size(bytes / step));
    let rate = |count: u64| format!("{}/s", count / step);
    type Show<'s> = &'s dyn Fn(u64) -> String;
    let lines: [(&str, &str, Show<'_>); 8] = [
        ("read", "get_bytes", &speed),
        ("written", "put_bytes", &speed),
        ("reads", "gets", &rate),
        ("writes", "puts", &rate),
        ("read time", "get_micros", &time),
        ("write time", "put_micros", &time),
        ("hit rate", "hit_percent", &|percent| format!("{percent} %")),
        ("from origin", "origin_bytes", &speed),
    ];
    // The last two lines are for remote buckets.
    for (title, name, show) in lines.into_iter().take(if list("cache").is_empty() { 6 } else { 8 }) {
        let values = series(name);
        let now = values.last().copied().flatten().map_or("-".into(), show);
        let most = values.iter().flatten().max().copied().map_or("-".into(), show);
        let plot = plot(&values, width.saturating_sub(45).clamp(10, 90));
        let _ = writeln!(out, "{title:<12}{plot}  {now:>12}  max {most}");
    }
    let mut nodes = table(["node", "role", "state", "up", "memory", "reads", "writes", "host"]);
    for node in list("nodes") {
        let leads = if node.get("leads") == Some(&true.into()) { ", leader" } else { "" };
        let work = |count: &str, bytes: &str| match word(node, "/role").as_str() {
            "target" => format!("{}/s, {}/s", number(node, count), size(number(node, bytes))),
            _ => String::new(),
        };
        nodes.add_row([
            word(node, "/id"),
            word(node, "/role") + leads,
            match word(node, "/state").as_str() {
                "away" if node["fault"].is_string() => format!("offline ({})", word(node, "/fault")),
                "away" => "offline".to_owned(),
                "silent" => "unreachable".to_owned(),
                other => other.to_owned(),
            },
            age(number(node, "uptime_seconds")),
            size(number(node, "memory_bytes")),
            work("gets_per_second", "get_bytes_per_second"),
            work("puts_per_second", "put_bytes_per_second"),
            word(node, "/host"),
        ]);
    }
    let mut disks = table(["disk", "node", "state", "used", "of", "busy", "read", "written", "host"]);
    for disk in list("disks") {
        let io = |name: &str| format!("{}/s", size(number(disk, name)));
        disks.add_row([
            word(disk, "/path"),
            word(disk, "/node"),
            word(disk, "/state"),
            format!("{} %", number(disk, "used_percent")),
            size(number(disk, "total_bytes")),
            format!("{} %", number(disk, "busy_percent")),
            io("read_bytes_per_second"),
            io("written_bytes_per_second"),
            word(disk, "/host"),
        ]);
    }
    let mut jobs = table(["job", "kind", "buckets", "state", "objects", "started"]);
    for job in list("jobs").iter().take(JOBS_MAX) {
        jobs.add_row([
            word(job, "/id"),
            word(job, "/kind"),
            word(job, "/buckets"),
            word(job, "/state"),
            format!("{} ({})", number(job, "objects"), size(number(job, "bytes"))),
            seconds(&word(job, "/started")),
        ]);
    }
    out.push_str(&mounts(list("nodes")));
    let cache = super::cache::figures(list("cache").get(..BUCKETS_MAX).unwrap_or(list("cache")));
    for (rows, table) in [("cache", cache), ("nodes", nodes), ("disks", disks), ("jobs", jobs)] {
        if !list(rows).is_empty() {
            let _ = writeln!(out, "\n{table}");
        }
    }
    out
}

/// The figures of all mounts, since the start of the nodes that they report to. Empty if there are none.
fn mounts(nodes: &[Value]) -> String {
    let sum = |name: &str| {
        nodes.iter().filter_map(|node| node.get("mounts")?.get(name)?.as_u64()).fold(0, u64::saturating_add)
    };
    let [passed, cached, fetched] = ["passed_opens", "cached_opens", "fetched_opens"].map(sum);
    let [read, written, errors] = ["read_bytes", "written_bytes", "errors"].map(sum);
    if [passed, cached, fetched, written, errors] == [0; 5] {
        return String::new();
    }
    format!(
        "\nmounts      opens: {passed} passed through ({}), {cached} from memory, {fetched} fetched\n            \
         {} read, {} written, {errors} errors\n",
        size(sum("passed_bytes")),
        size(read),
        size(written),
    )
}

/// Draws a sparkline. Each block shows the greatest value in its interval.
fn plot(values: &[Option<u64>], width: usize) -> String {
    const BLOCKS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let most = values.iter().flatten().max().copied().unwrap_or(0).max(1);
    let each = values.len().div_ceil(width).max(1);
    // Align the groups so that the newest value is at the right end.
    let first = values.len() % each;
    let (head, rest) = values.split_at(first);
    let groups = [head].into_iter().filter(|head| !head.is_empty()).chain(rest.chunks(each));
    let block = |group: &[Option<u64>]| match group.iter().flatten().max() {
        Some(0) | None => ' ',
        Some(value) => BLOCKS[usize::try_from(u128::from(*value) * 7 / u128::from(most)).unwrap_or(7).min(7)],
    };
    let line: String = groups.map(block).collect();
    format!("{line:>width$}")
}

fn time(micros: u64) -> String {
    match micros {
        0..1_000 => format!("{micros} us"),
        1_000..1_000_000 => format!("{:.1} ms", micros as f64 / 1e3),
        _ => format!("{:.1} s", micros as f64 / 1e6),
    }
}

fn age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn plots_end_with_the_newest_value() {
        let plot = |values: &[u64], width| plot(&values.iter().copied().map(Some).collect::<Vec<_>>(), width);
        assert_eq!(plot(&[0, 1, 4, 8], 6), "   ▁▄█");
        assert_eq!(plot(&[8, 0, 0, 0, 4], 3), "█ ▄");
        assert_eq!(plot(&[], 3), "   ");
        assert_eq!(super::plot(&[None, Some(3)], 2), " █");
    }

    #[test]
    fn all_is_well_only_by_a_complete_report() {
        let whole = json!({ "cluster": { "has_leader": true }, "problems": [], "nodes": [{ "id": "t1" }] });
        assert!(text(&whole, 80).contains("all well"));
        for missing in ["cluster", "problems", "nodes"] {
            let mut live = whole.clone();
            live[missing] = Value::Null;
            assert!(text(&live, 80).contains("health unknown"), "{missing}");
        }
    }

    #[test]
    fn the_page_has_problems_first() {
        let live = json!({
            "cluster": { "uuid": "u", "time": "2026-12-22T22:14:43.5Z", "buckets": 2 },
            "problems": [{ "severity": "critical", "problem": "a disk\u{1b}", "action": "replace it" }],
            "history": { "step_seconds": 10, "get_bytes": [0, 20480], "get_micros": [null, 1500] },
            "nodes": [{ "id": "t1", "role": "target", "state": "ok", "uptime_seconds": 7300, "gets_per_second": 5 }],
        });
        let text = text(&live, 80);
        for part in [
            "2 buckets  2026-12-22 22:14:43 UTC",
            "CRITICAL: a disk\\u{1b}\n  replace it",
            "2.0 KiB/s",
            "1.5 ms",
            "2 h",
            "5/s",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!text.contains("all well") && text.lines().all(|line| line.chars().count() <= 80), "{text}");
    }
}
