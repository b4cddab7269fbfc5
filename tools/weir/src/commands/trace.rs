//! `weir trace`: prints requests as they end. It polls, so a proxy needs no streaming and no sticky sessions.

use std::io::{self, Write};
use std::net::IpAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::activity::{Missing, Trace, TraceMsg};
use weir_cluster::units::parse_duration;
use weir_types::usage::{Record, TraceFilter};

use super::{Context, activity};
use crate::complete;
use crate::error::ToolError;
use crate::output::{controls_terminal, printable, size};
use crate::uri::Uri;

/// The pause between two polls.
const POLL: Duration = Duration::from_millis(500);
/// How long the gateway may take. It waits only a few seconds for the other nodes.
const ANSWER_MAX: Duration = Duration::from_secs(15);
const OPERATIONS: [&str; 9] =
    ["get", "put", "head", "delete", "copy", "multipart", "batch", "list", "control"];

/// Needs an administrator. With --json, each line is one request.
#[derive(Args, Debug)]
pub(crate) struct TraceArgs {
    /// Only this bucket or prefix, as in s3://data/train/
    #[arg(value_name = "BUCKET[/PREFIX]", add = ArgValueCompleter::new(complete::buckets))]
    place: Option<Uri>,
    /// Only this user, person or access key ID
    #[arg(long, add = ArgValueCompleter::new(complete::users))]
    user: Option<String>,
    /// Only this client
    #[arg(long, value_name = "ADDRESS")]
    client: Option<IpAddr>,
    /// Only requests to this node or host
    #[arg(long, value_name = "ID", add = ArgValueCompleter::new(complete::nodes))]
    node: Option<String>,
    /// Only this operation
    #[arg(long, value_parser = OPERATIONS)]
    op: Option<String>,
    /// Only requests that took at least this long, as in 100ms
    #[arg(long, value_name = "TIME", value_parser = duration)]
    slower_than: Option<Duration>,
    /// Only failed and throttled requests
    #[arg(long, short)]
    errors: bool,
    /// Only cache misses
    #[arg(long)]
    misses: bool,
    /// Also requests between nodes
    #[arg(long)]
    internal: bool,
    /// Stop after this many requests
    #[arg(long, short = 'n', value_name = "N")]
    count: Option<usize>,
    /// Stop after this time, as in 30s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    duration: Option<Duration>,
}

/// A number without a unit would mean nanoseconds.
fn duration(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text)
        .filter(|_| text.contains(char::is_alphabetic))
        .ok_or("expected a time such as 100ms or 30s")
}

impl TraceArgs {
    fn message(self) -> TraceMsg {
        let Self { user, client, node, op, errors, misses, internal, .. } = self;
        let (bucket, prefix) = self.place.map(|uri| (uri.bucket.to_string(), uri.name)).unzip();
        let micros_min = self.slower_than.unwrap_or_default().as_micros().try_into().unwrap_or(u64::MAX);
        let filter = TraceFilter { user, bucket, prefix, client, op, micros_min, errors, misses, internal };
        TraceMsg { id: rand::random(), filter, node }
    }
}

pub(crate) fn run(context: &Context, args: TraceArgs) -> Result<(), ToolError> {
    let (mut left, duration) = (args.count.unwrap_or(usize::MAX), args.duration.unwrap_or(Duration::MAX));
    let (client, message) = (context.client.waiting(ANSWER_MAX), args.message());
    let Trace { mut missing, started, .. } = client.poll_trace(&message)?;
    activity::warn_of(context, &missing);
    if started.is_empty() {
        return Err(ToolError::Usage("no node has started the trace".into()));
    }
    context.output.note(&format!(
        "tracing on {} of {} processes",
        started.len(),
        started.len() + missing.len()
    ));
    let print = |line: String| writeln!(io::stdout(), "{line}").map_err(ToolError::Output);
    if !context.output.json {
        let times = ["time", "limit", "disk", "peer", "origin"].map(String::from);
        print(columns(["ended (UTC)", "user", "client", "op", "status", "cache", "size", "object"], times))?;
    }
    let (began, format) = (Instant::now(), if context.output.json { json_line } else { line });
    while left > 0 && began.elapsed() < duration {
        sleep(POLL);
        match client.poll_trace(&message).map_err(ToolError::from) {
            Ok(page) => {
                page.records.iter().take(left).map(format).try_for_each(print)?;
                left = left.saturating_sub(page.records.len());
                warn_of_gaps(context, &page, &missing);
                missing = page.missing;
            }
            // A proxy returns 502 or 504 while a gateway restarts.
            Err(error)
                if error.may_pass() || matches!(error, ToolError::Refused { status: 502 | 504, .. }) =>
            {
                context.output.note(&printable(&format!("warning: the trace may have a gap: {error}")));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn warn_of_gaps(context: &Context, page: &Trace, missing_before: &[Missing]) {
    if page.missing != missing_before {
        activity::warn_of(context, &page.missing);
    }
    let late = |node: &String| format!("warning: the trace lacks earlier requests of {}", printable(node));
    context.output.notes(&Vec::from_iter(page.started.iter().map(late)));
    if page.dropped > 0 {
        context.output.note(&format!("warning: {} more requests are not shown: add a filter", page.dropped));
    }
}

fn columns([ended, user, client, op, status, cache, size, object]: [&str; 8], times: [String; 5]) -> String {
    let times = times.map(|time| format!("{time:>8}")).join(" ");
    printable(&format!(
        "{ended:<12} {user:<12} {client:<15} {op:<7} {status:<9} {cache:<5} {size:>9} {times}  {object}"
    ))
}

fn line(record: &Record) -> String {
    let Record { time_ms: ms, user, client, op, bucket, key, totals, .. } = record;
    let ended =
        format!("{:02}:{:02}:{:02}.{:03}", ms / 3_600_000 % 24, ms / 60_000 % 60, ms / 1000 % 60, ms % 1000);
    let status = match record.status {
        _ if totals.throttled > 0 => "throttled".into(),
        status @ ..400 if totals.errors > 0 => format!("{status} error"),
        status => status.to_string(),
    };
    let cache = match (totals.hits, totals.misses) {
        (0, 0) => "-",
        (_, 0) => "hit",
        _ => "miss",
    };
    // The quotes keep a key from posing as one of the remarks.
    let mut object = format!("{:?}", if bucket.is_empty() { key.clone() } else { format!("{bucket}/{key}") });
    let remarks = [
        ("error", &record.error, true),
        ("cause", &record.cause, totals.errors > 0),
        ("person", &record.person, true),
        ("internal", &record.node, record.internal),
        ("disk", &record.disk, totals.disk_micros > totals.micros / 2),
        ("peer", &record.peer, totals.peer_micros > totals.micros / 2 || totals.errors > 0),
    ];
    let remarks = remarks.iter().filter(|(_, text, applies)| *applies && !text.is_empty());
    object.extend(remarks.map(|(name, text, _)| format!(" {name}={text:?}")));
    let size = size(totals.sent_bytes + totals.received_bytes);
    columns([&ended, user, client, op, &status, cache, &size, &object], activity::times(totals, 1))
}

/// JSON by itself escapes only the first 32 of the characters that control a terminal.
fn json_line(record: &Record) -> String {
    let mut line = String::new();
    for c in json!(record).to_string().chars() {
        match controls_terminal(c) {
            true => line += &format!("\\u{:04x}", u32::from(c)),
            false => line.push(c),
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_text_cannot_control_the_terminal() {
        for text in ["\x1b[2J", "a\r\nb", "\u{9b}2J", "\u{202e}gpj", "\x7f"] {
            let record = Record {
                user: text.into(),
                person: text.into(),
                key: text.into(),
                error: text.into(),
                ..Record::default()
            };
            for line in [line(&record), json_line(&record)] {
                assert!(line.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{line:?}");
            }
            assert_eq!(serde_json::from_str::<Record>(&json_line(&record)).unwrap(), record);
        }
    }
}
