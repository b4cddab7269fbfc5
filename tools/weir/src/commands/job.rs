//! Shows jobs, and waits for them.

pub(crate) mod report;

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::{JobStatus, Snap};
use weir_client::api::Jobs;

use super::Context;
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, size, table};
use crate::progress::Parts;
use report::Tally;

/// The pause between two looks at a job is a twentieth of its time so far, within these bounds.
const LOOK_MIN: Duration = Duration::from_millis(2);
const LOOK_MAX: Duration = Duration::from_millis(200);
/// How long a target may take to learn that a job has ended.
const LEARN_MAX: Duration = Duration::from_secs(5);
/// How long polling continues while the node does not answer. Jobs survive a node's restart.
const AWAY_MAX: Duration = Duration::from_secs(30);

#[derive(Args, Debug)]
pub(crate) struct ShowJobArgs {
    /// A job ID, to show each target's progress; or a kind, as in copy-bck
    #[arg(add = ArgValueCompleter::new(complete::jobs))]
    job: Option<String>,
    /// Include finished jobs
    #[arg(long)]
    all: bool,
}

#[derive(Args, Debug)]
pub(crate) struct WaitArgs {
    /// IDs of jobs, as their commands print them
    #[arg(required = true, add = ArgValueCompleter::new(complete::jobs))]
    jobs: Vec<String>,
    /// Stop waiting after this many seconds. The jobs continue
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Succeed even if a job skipped input, such as objects that do not exist
    #[arg(long)]
    allow_gaps: bool,
}

/// Parts by target.
type ByTarget = BTreeMap<String, Vec<Snap>>;

/// The parts of one job on all targets.
struct Whole<'p> {
    parts: Vec<(&'p str, &'p Snap)>,
}

pub(crate) fn show(context: &Context, args: &ShowJobArgs) -> Result<(), ToolError> {
    let parts = match &args.job {
        None => context.client.job_parts(Jobs::All)?,
        // Try the argument as a job's ID first, and then as a kind.
        Some(text) => match context.client.job_parts(Jobs::Id(text)) {
            Err(error) if error.is_absence() => {
                let of_kind = context.client.job_parts(Jobs::Kind(text));
                return jobs(context, &of_kind?, args.all);
            }
            found => return targets(context, text, &found?),
        },
    };
    jobs(context, &parts, args.all)
}

/// Prints one line for each job.
fn jobs(context: &Context, parts: &ByTarget, all: bool) -> Result<(), ToolError> {
    let mut jobs: BTreeMap<(&str, &str), Whole<'_>> = BTreeMap::new();
    for (target, part) in parts.iter().flat_map(|(target, parts)| parts.iter().map(move |p| (target, p))) {
        let whole = jobs.entry((&part.start_time, &part.id)).or_insert_with(|| Whole { parts: Vec::new() });
        whole.parts.push((target, part));
    }
    jobs.retain(|_, job| all || !job.is_over());
    let value: Vec<_> = jobs.values().map(Whole::value).collect();
    context.output.result(&value, |out| {
        if jobs.is_empty() {
            let hint = if all { "no job is known" } else { "no job runs; --all shows those that have ended" };
            return writeln!(out, "{hint}");
        }
        let mut table = table(["job", "kind", "buckets", "objects", "bytes", "started", "state"]);
        for job in jobs.values() {
            table.add_row(job.row());
        }
        writeln!(out, "{table}")
    })
}

/// The part of each target in one job.
fn targets(context: &Context, id: &str, parts: &ByTarget) -> Result<(), ToolError> {
    let status = context.client.job_status(id)?;
    let targets =
        parts.iter().map(|(target, parts)| (target, Vec::from_iter(parts.iter().map(report::part_json))));
    let value = json!({ "status": report::status_json(&status), "targets": BTreeMap::from_iter(targets) });
    context.output.result(&value, |out| {
        let headings = ["target", "objects", "bytes", "sent", "received", "started", "ended", "state"];
        let mut table = table(headings);
        for (target, part) in parts.iter().flat_map(|(target, parts)| parts.iter().map(move |p| (target, p)))
        {
            let ended = if part.has_ended() { seconds(&part.end_time) } else { String::new() };
            let state = state(part.has_ended(), part.aborted, &part.err, &part.ctlmsg);
            let (done, started) = (Tally::done(part), seconds(&part.start_time));
            let [sent, received] = [Tally::sent(part), Tally::received(part)].map(tally);
            let (objects, bytes) = (done.objects.to_string(), size(done.bytes));
            table.add_row([target.clone(), objects, bytes, sent, received, started, ended, state]);
        }
        let buckets = parts.values().flatten().map(report::buckets).next().unwrap_or_default();
        writeln!(out, "{} {id} {}", status.kind, printable(&buckets))?;
        writeln!(out, "{table}")?;
        status.left_out.iter().try_for_each(|left_out| writeln!(out, "{}", printable(&left_out.text)))
    })
}

/// Waits for jobs, one after the other; an error if one of them did not end well.
pub(crate) fn wait(context: &Context, args: &WaitArgs) -> Result<(), ToolError> {
    let until = args.timeout.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let mut ended = Vec::with_capacity(args.jobs.len());
    for id in &args.jobs {
        ended.push(wait_for(context, id, until, false)?);
    }
    let value = ended.iter().map(|(status, done)| {
        json!({ "id": status.uuid, "kind": status.kind, "objects": done.objects, "bytes": done.bytes,
            "aborted": status.aborted, "error": status.err, "left_out": status.left_out })
    });
    let value: Vec<_> = value.collect();
    context.output.result(&value, |out| {
        for (status, Tally { objects, bytes }) in &ended {
            let state = state(true, status.aborted, &status.err, "");
            let state = with_gaps(state, status.left_out.as_ref().map_or(0, |left_out| left_out.count));
            writeln!(out, "{} {}: {objects} objects, {}: {state}", status.kind, status.uuid, size(*bytes))?;
            if let Some(left_out) =
                status.left_out.as_ref().filter(|_| args.allow_gaps && status.err.is_empty())
            {
                writeln!(out, "{}", printable(&left_out.text))?;
            }
        }
        Ok(())
    })?;
    ended.iter().try_for_each(|(status, _)| report::expect_no_error(status))?;
    ended.iter().try_for_each(|(status, _)| report::expect_no_gaps(status, args.allow_gaps))
}

/// Waits until a job has ended, and returns its status and its totals. `lines` prints lines of progress if there is no
/// terminal.
pub(crate) fn wait_for(
    context: &Context,
    id: &str,
    until: Option<Instant>,
    lines: bool,
) -> Result<(JobStatus, Tally), ToolError> {
    follow(context, id, until, &Parts::start(context.progress, "targets").or_lines(lines), &|_| ())
}

/// Like [`wait_for`], but `progress` gets the totals so far.
pub(crate) fn watch(
    context: &Context,
    id: &str,
    progress: &dyn Fn(Tally),
) -> Result<(JobStatus, Tally), ToolError> {
    follow(context, id, None, &Parts::start(false, ""), progress)
}

fn follow(
    context: &Context,
    id: &str,
    until: Option<Instant>,
    bar: &Parts,
    progress: &dyn Fn(Tally),
) -> Result<(JobStatus, Tally), ToolError> {
    let (began, mut away_since, mut ended_since) = (Instant::now(), None, None);
    loop {
        let is_late = until.is_some_and(|until| Instant::now() >= until);
        match look(context, id, bar).inspect(|(_, done, _)| progress(*done)) {
            // A target may learn a moment later that the job has ended. Its counts are complete only from then on.
            Ok((status, done, is_whole)) if status.end_time != 0 => {
                let since = *ended_since.get_or_insert_with(Instant::now);
                if is_whole || is_late || since.elapsed() > LEARN_MAX {
                    bar.end();
                    return Ok((status, done));
                }
            }
            Ok(_) => away_since = None,
            Err(error) if error.may_pass() => {
                let since = *away_since.get_or_insert_with(Instant::now);
                if since.elapsed() > AWAY_MAX {
                    return Err(error);
                }
            }
            Err(error) => return Err(error),
        }
        if is_late {
            bar.end();
            return Err(ToolError::Job { id: id.to_owned(), state: "it goes on".into() });
        }
        sleep((began.elapsed() / 20).clamp(LOOK_MIN, LOOK_MAX));
    }
}

/// The status of a job, its work so far, and whether all targets say that their parts are over.
fn look(context: &Context, id: &str, bar: &Parts) -> Result<(JobStatus, Tally, bool), ToolError> {
    let status = context.client.job_status(id).map_err(|error| match error.is_absence() {
        true => ToolError::Usage(format!("no job {id}: `weir show job --all` lists them")),
        false => error.into(),
    })?;
    // The status above comes from the job's record. Only the targets know the progress of their parts, so ask them.
    let parts = match context.client.job_parts(Jobs::Id(id)) {
        Err(error) if error.is_absence() => ByTarget::new(),
        parts => parts?,
    };
    let all = || parts.values().flatten();
    let done: Tally = all().map(Tally::done).sum();
    let over = all().filter(|part| part.has_ended()).count();
    let text = format!("{} {id}  {} objects  {}", status.kind, done.objects, size(done.bytes));
    bar.show(over, all().count(), text);
    Ok((status, done, over == all().count()))
}

impl Whole<'_> {
    fn is_over(&self) -> bool {
        self.parts.iter().all(|(_, part)| part.has_ended())
    }

    fn done(&self) -> Tally {
        self.parts.iter().map(|(_, part)| Tally::done(part)).sum()
    }

    fn first(&self) -> Option<&Snap> {
        self.parts.first().map(|(_, part)| *part)
    }

    fn state(&self) -> String {
        let aborted = self.parts.iter().any(|(_, part)| part.aborted);
        let said = |of: fn(&Snap) -> &str| {
            self.parts.iter().map(|(_, part)| of(part)).find(|text| !text.is_empty()).unwrap_or_default()
        };
        let gaps = self.parts.iter().filter_map(|(_, part)| Some(part.left_out.as_ref()?.count)).sum();
        with_gaps(state(self.is_over(), aborted, said(|part| &part.err), said(|part| &part.ctlmsg)), gaps)
    }

    fn row(&self) -> [String; 7] {
        let text = |of: &dyn Fn(&Snap) -> String| self.first().map(of).unwrap_or_default();
        let done = self.done();
        [
            text(&|part| part.id.clone()),
            text(&|part| part.kind.clone()),
            printable(&text(&report::buckets)),
            done.objects.to_string(),
            size(done.bytes),
            text(&|part| seconds(&part.start_time)),
            self.state(),
        ]
    }

    fn value(&self) -> serde_json::Value {
        let targets: BTreeMap<_, _> =
            self.parts.iter().map(|(target, part)| (target, report::part_json(part))).collect();
        let done = self.done();
        json!({ "id": self.first().map(|p| &p.id), "kind": self.first().map(|p| &p.kind),
            "objects": done.objects, "bytes": done.bytes, "state": self.state(), "targets": targets })
    }
}

/// Formats the number and size of moved objects, or a dash if there are none.
fn tally(moved: Tally) -> String {
    match moved {
        Tally { objects: 0, .. } => "-".into(),
        Tally { objects, bytes } => format!("{objects} ({})", size(bytes)),
    }
}

fn state(is_over: bool, aborted: bool, error: &str, left: &str) -> String {
    match (is_over, aborted) {
        (_, true) => "aborted".into(),
        (_, false) if !error.is_empty() => format!("failed: {}", printable(error)),
        (true, _) => "done".into(),
        (false, _) if !left.is_empty() => format!("runs; {}", printable(left)),
        (false, _) => "runs".into(),
    }
}

/// Adds the number of inputs that a job left out to its state.
fn with_gaps(state: String, gaps: u64) -> String {
    if gaps == 0 { state } else { format!("{state} ({gaps} left out in all)") }
}

/// Formats an RFC 3339 time without fractions of a second.
pub(super) fn seconds(time: &str) -> String {
    let whole = time.split('.').next().unwrap_or(time).trim_end_matches('Z');
    format!("{} UTC", whole.replace('T', " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_for_people() {
        assert_eq!(seconds("2026-11-21T19:46:04.123Z"), "2026-11-21 19:46:04 UTC");
        assert_eq!(seconds("2026-11-21T19:46:04Z"), "2026-11-21 19:46:04 UTC");
        for (over, aborted, error, left, expected) in [
            (false, false, "", "", "runs"),
            (false, false, "", "2 left: b/x\n", "runs; 2 left: b/x\\n"),
            (true, false, "", "", "done"),
            (true, true, "user abort", "", "aborted"),
            (true, false, "disk\u{1b}", "", "failed: disk\\u{1b}"),
        ] {
            assert_eq!(state(over, aborted, error, left), expected);
        }
    }
}
