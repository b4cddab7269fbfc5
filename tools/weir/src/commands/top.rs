//! The state of the cluster in a terminal: the same as the live page in a browser.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write as _};
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use comfy_table::Table;
use weir_ais::hosts::{Host, hosts};
use weir_ais::live::{LiveJson, NodeRole, NodeRow, NodeState};
use weir_ais::mount::COUNTS;

use super::Context;
use super::activity::{self, By};
use super::cache::waits;
use super::job::seconds;
use crate::error::ToolError;
use crate::output::{latency, printable, size, table};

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
    /// Show only this table, with all its rows
    #[arg(long, value_enum, conflicts_with = "url")]
    by: Option<By>,
    /// Seconds between refreshes
    #[arg(long, short, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    interval: u64,
}

impl TopArgs {
    /// The flags of `weir status`.
    pub(crate) fn once() -> Self {
        Self { once: true, url: false, by: None, interval: 1 }
    }
}

pub(crate) fn run(context: &Context, args: &TopArgs) -> Result<(), ToolError> {
    if args.url {
        return super::presign::live_page(context);
    }
    let client = context.client.waiting(ANSWER_MAX);
    let fetch = |width| -> Result<_, ToolError> {
        Ok(match args.by {
            None => client.live().map(|live| (live.raw().clone(), text(&live, width)))?,
            by => client.activity().map(|recent| (recent.raw().clone(), activity::text(&recent, by)))?,
        })
    };
    if args.once || context.output.json || !io::stdout().is_terminal() {
        let (json, page) = fetch(WIDTH)?;
        return context.output.result(&json, |out| write!(out, "{page}"));
    }
    loop {
        let (width, height) = match terminal_size::terminal_size() {
            Some((width, height)) => (usize::from(width.0), usize::from(height.0)),
            None => (WIDTH, usize::MAX),
        };
        let page = match fetch(width) {
            Ok((_, page)) => page,
            Err(error) if error.may_pass() => format!("{error}\n"),
            Err(error) => return Err(error),
        };
        // Draw over the old page from the top instead of clearing the screen, so that nothing flickers.
        let mut screen = String::from("\x1b[H");
        for line in fitting(&page, width, height) {
            screen.extend([line, "\x1b[K\r\n"]);
        }
        screen.push_str("\x1b[J");
        let mut out = io::stdout().lock();
        out.write_all(screen.as_bytes()).and_then(|()| out.flush()).map_err(ToolError::Output)?;
        drop(out);
        sleep(Duration::from_secs(args.interval));
    }
}

/// The first lines that fit on the screen. A long line takes several rows, and must not scroll the problems away.
fn fitting(page: &str, width: usize, height: usize) -> impl Iterator<Item = &str> {
    page.lines().map(str::trim_end).scan(0, move |rows, line| {
        *rows += line.chars().count().div_ceil(width.max(1)).max(1);
        (*rows < height).then_some(line)
    })
}

/// The fallback costs only CPU time, so it is not among the problems.
fn fallback_note(nodes: &[NodeRow]) -> Option<String> {
    let affected = Vec::from_iter(nodes.iter().filter(|node| node.io_fallback));
    let first = printable(&affected.first()?.id);
    Some(format!(
        "\nNOTE: {} of {} nodes use the epoll fallback, which takes more CPU time\n  \
         io_uring needs Linux 6.1, and a seccomp profile that allows it\n  \
         For the cause: weir logs {first} --errors\n",
        affected.len(),
        nodes.len()
    ))
}

/// A single copy may be what the owner wants, so it is not among the problems either.
fn redundancy_note(live: &LiveJson) -> Option<String> {
    let targets = live.nodes.iter().filter(|node| node.role == NodeRole::Target).count();
    let (part, remedy) = match (targets, live.disks.len()) {
        (2.., _) => ("host", "To protect a bucket: weir bucket props set BUCKET --replicas 2"),
        (_, 2..) => ("disk", "To mirror a bucket: weir bucket props set BUCKET mirror.enabled=true"),
        _ => ("disk", "A second copy needs another disk or host"),
    };
    (!live.without_redundancy.is_empty()).then(|| {
        format!(
            "\nNOTE: the loss of a {part} would destroy objects of {}\n  {remedy}\n  \
             To accept a single copy: weir bucket props set BUCKET --replicas 1\n",
            printable(&live.without_redundancy)
        )
    })
}

/// The whole page.
fn text(live: &LiveJson, width: usize) -> String {
    let hosts = hosts(&live.nodes);
    let mut out = format!(
        "cluster {}  {}  {} buckets  {}\n",
        printable(&live.cluster.uuid),
        census(&hosts),
        live.cluster.buckets,
        seconds(&printable(&live.cluster.time)),
    );
    if live.problems.is_empty() {
        out.push_str(match live.cluster.has_leader && !live.nodes.is_empty() {
            true => "all well\n",
            false => "health unknown: the node's report is incomplete\n",
        });
    }
    // Writing to a String cannot fail.
    for problem in &live.problems {
        let _ =
            writeln!(out, "\n{}: {}", problem.severity.as_str().to_uppercase(), printable(&problem.problem));
        let _ = writeln!(out, "  {}", printable(&problem.action));
    }
    out.extend(fallback_note(&live.nodes));
    out.extend(redundancy_note(live));
    let _ = write!(out, "\n{}{}", history(live, width), mounts(&live.nodes));
    let _ = match &live.activity {
        Some(recent) => write!(out, "\n{}", activity::text(recent, None)),
        None if live.is_activity_denied => {
            writeln!(out, "\nThe load by user and by client needs an administrator")
        }
        None => Ok(()),
    };
    let cache = live.cache.iter().take(BUCKETS_MAX).map(|row| (&row.bucket, Some(&row.figures)));
    if !live.cache.is_empty() {
        let waits = waits::paragraph(live.waits.iter().take(waits::BRIEF_MAX));
        let _ = write!(out, "\nthe cache since each node started\n{}\n{waits}", super::cache::figures(cache));
    }
    let tables = [
        (format!("{} nodes on {}\n", live.nodes.len(), census(&hosts)), host_rows(&hosts)),
        (String::new(), disks(live, &hosts)),
        (String::new(), jobs(live)),
    ];
    for (title, table) in tables {
        if !table.is_empty() {
            let _ = writeln!(out, "\n{title}{table}");
        }
    }
    out
}

/// A sparkline for each figure of the last hour.
fn history(LiveJson { history, cache, .. }: &LiveJson, width: usize) -> String {
    let step = history.step_seconds.max(1);
    let all = |values: &[u64]| Vec::from_iter(values.iter().copied().map(Some));
    let speed = |bytes: u64| format!("{}/s", size(bytes / step));
    let rate = |count: u64| format!("{}/s", count / step);
    let mut out = String::new();
    let mut line = |title: &str, values: &[Option<u64>], show: &dyn Fn(u64) -> String| {
        let now = values.last().copied().flatten().map_or("-".into(), show);
        let most = values.iter().flatten().max().copied().map_or("-".into(), show);
        let plot = plot(values, width.saturating_sub(45).clamp(10, 90));
        let _ = writeln!(out, "{title:<12}{plot}  {now:>12}  max {most}");
    };
    line("read", &all(&history.get_bytes), &speed);
    line("written", &all(&history.put_bytes), &speed);
    line("reads", &all(&history.gets), &rate);
    line("writes", &all(&history.puts), &rate);
    line("errors", &all(&history.errors), &|count| format!("{:.1}/s", count as f64 / step as f64));
    line("read time", &history.get_micros, &latency);
    line("  p99", &history.get_p99_micros, &latency);
    line("write time", &history.put_micros, &latency);
    line("  p99", &history.put_p99_micros, &latency);
    if !cache.is_empty() {
        line("hit rate", &history.hit_percent, &|percent| format!("{percent} %"));
        line("from origin", &all(&history.origin_bytes), &speed);
    }
    out
}

/// The hosts, and how many of them do not respond. A host is degraded while only some of its processes do.
fn census(processes: &[Host<'_>]) -> String {
    let mut hosts = BTreeMap::<_, Vec<_>>::new();
    processes.iter().for_each(|one| hosts.entry(&one.main.host).or_default().push(one.worst().state));
    let word = |states: &Vec<NodeState>| {
        let absent =
            states.iter().filter(|state| matches!(state, NodeState::Away | NodeState::Silent)).count();
        match absent {
            0 => "",
            _ if absent < states.len() => "degraded",
            _ if states.contains(&NodeState::Away) => "offline",
            _ => "unreachable",
        }
    };
    let mut text = format!("{} host{}", hosts.len(), if hosts.len() == 1 { "" } else { "s" });
    for wanted in ["offline", "unreachable", "degraded"] {
        let some = hosts.values().filter(|states| word(states) == wanted).count();
        text.extend((some > 0).then(|| format!(", {some} {wanted}")));
    }
    text
}

fn host_rows(hosts: &[Host<'_>]) -> Table {
    let mut table = table(["host", "roles", "state", "up", "memory", "reads", "writes"]);
    for host in hosts {
        let (node, worst) = (host.main, host.worst());
        let mut roles = Vec::from_iter(host.nodes.iter().map(|node| node.role.as_str()));
        roles.extend(host.nodes.iter().any(|node| node.leads).then_some("leader"));
        let state = match (worst.state, worst.fault) {
            (NodeState::Away, Some(fault)) => format!("offline ({})", fault.as_str()),
            (NodeState::Away, None) => "offline".into(),
            (NodeState::Silent, _) => "unreachable".into(),
            (state, _) => state.as_str().into(),
        };
        let work = |count: u64, bytes: u64| format!("{count}/s, {}/s", size(bytes));
        let figures = [
            age(node.uptime_seconds),
            size(node.memory_bytes),
            work(node.gets_per_second, node.get_bytes_per_second),
            work(node.puts_per_second, node.put_bytes_per_second),
        ];
        let figures = figures.map(|figure| if node.memory_bytes > 0 { figure } else { "-".into() });
        table.add_row([printable(&host.name()), roles.join(", "), state].into_iter().chain(figures));
    }
    table
}

fn disks(live: &LiveJson, hosts: &[Host<'_>]) -> Table {
    let mut table = table(["disk", "state", "used", "of", "busy", "read", "written", "host"]);
    let speed = |bytes: i64| format!("{}/s", size(bytes.unsigned_abs()));
    let names = BTreeMap::from_iter(hosts.iter().map(|host| (&host.main.id, host.name())));
    let mut disks = Vec::from_iter(&live.disks);
    disks.sort_by_key(|disk| (&disk.host, &disk.node));
    for disk in disks {
        table.add_row([
            printable(&disk.path),
            disk.state.as_str().into(),
            format!("{} %", disk.used_percent),
            size(disk.total_bytes),
            format!("{} %", disk.busy_percent),
            speed(disk.read_bytes_per_second),
            speed(disk.written_bytes_per_second),
            printable(names.get(&disk.node).unwrap_or(&disk.host)),
        ]);
    }
    table
}

fn jobs(live: &LiveJson) -> Table {
    let mut table = table(["job", "kind", "buckets", "state", "objects", "started"]);
    for job in live.jobs.iter().take(JOBS_MAX) {
        table.add_row([
            printable(&job.id),
            printable(&job.kind),
            printable(&job.buckets),
            job.state.as_str().into(),
            format!("{} ({})", job.objects, size(job.bytes)),
            seconds(&printable(&job.started)),
        ]);
    }
    table
}

/// The figures of all mounts, since the start of the nodes that they report to. Empty if there are none.
fn mounts(nodes: &[NodeRow]) -> String {
    let sum = |name: &str| {
        nodes.iter().filter_map(|node| node.mounts.get(name).copied()).fold(0, u64::saturating_add)
    };
    let [passed, cached, fetched, passed_bytes, read, written, errors, ..] =
        COUNTS.map(|(name, _)| sum(name));
    if [passed, cached, fetched, written, errors] == [0; 5] {
        return String::new();
    }
    format!(
        "\nmounts      opens: {passed} passed through ({}), {cached} from memory, {fetched} fetched\n            \
         {} read, {} written, {errors} errors\n",
        size(passed_bytes),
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
    use weir_ais::live::{Kind, NodeRole, Problem, Severity};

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
        for (has_leader, nodes, verdict) in
            [(true, 1, "all well"), (false, 1, "health unknown"), (true, 0, "health unknown")]
        {
            let mut live = LiveJson { nodes: vec![NodeRow::default(); nodes], ..LiveJson::default() };
            live.cluster.has_leader = has_leader;
            assert!(text(&live, 80).contains(verdict), "{has_leader} {nodes}");
        }
    }

    #[test]
    fn each_figure_of_the_mounts_has_its_place() {
        let names = "passed_opens passed_bytes cached_opens fetched_opens read_bytes written_bytes errors";
        let node =
            NodeRow { mounts: names.split(' ').map(String::from).zip(1..).collect(), ..NodeRow::default() };
        assert_eq!(String::from_iter(mounts(&[node]).matches(char::is_numeric)), "1234567");
    }

    #[test]
    fn the_page_has_problems_first() {
        let problem = Problem {
            severity: Severity::Critical,
            problem: "a disk\u{1b}".into(),
            action: "replace it".into(),
            kind: Kind::DiskOut,
            host: None,
            redacted: None,
        };
        let node = NodeRow {
            role: NodeRole::Target,
            uptime_seconds: 7300,
            gets_per_second: 5,
            memory_bytes: 1,
            ..NodeRow::default()
        };
        let mut live = LiveJson { problems: vec![problem], nodes: vec![node], ..LiveJson::default() };
        (live.cluster.time, live.cluster.buckets) = ("2026-12-22T22:14:43.5Z".into(), 2);
        live.history.step_seconds = 10;
        (live.history.get_bytes, live.history.get_micros) = (vec![0, 20480], vec![None, Some(1500)]);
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
