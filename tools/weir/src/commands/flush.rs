//! `weir flush`: waits until an origin has the changes that write-back has acknowledged.

mod discard;

use std::sync::mpsc;
use std::time::{Duration, Instant};

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::{PendingAction, PendingMsg};
use weir_client::Client;
use weir_client::api::Backlog;
use weir_types::Keys;
use weir_types::limits::ORIGIN_DOUBT_SECONDS;

use super::Context;
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, size};
use crate::progress::Progress;
use crate::uri::{Uri, keys};

/// Pause between two questions.
const LOOK: Duration = Duration::from_millis(100);
/// The time that an answer gets even after the deadline.
const ANSWER_MIN: Duration = Duration::from_secs(3);
/// How long the cluster may fail to answer, as it does while a target is lost or a node restarts.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// After this long without progress or a known problem, the command explains the likely cause.
const EXPLAIN_AFTER: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
#[command(after_help = "The command does not wait for changes that are acknowledged after it starts.")]
pub(crate) struct FlushArgs {
    /// A remote bucket, a directory, an object, or a prefix as in 's3://data/run-*'
    #[arg(value_name = "URI", add = ArgValueCompleter::new(complete::uris))]
    uri: Uri,
    /// Fail after this many seconds. The changes stay pending
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Continue without the changes that may be lost with a disk or a target. Pending deletions and overwrites are held
    #[arg(long, conflicts_with = "discard")]
    accept_loss: bool,
    /// Confirm the changes that are held after a discard or an accepted loss
    #[arg(long, conflicts_with = "discard")]
    resume: bool,
    /// Show and drop the pending changes of this URI. One that is in flight may still reach the origin
    #[arg(long)]
    discard: bool,
    /// With --discard: only the object with this name, and no directory
    #[arg(long, requires = "discard")]
    exact: bool,
    /// With --discard: do not ask for confirmation
    #[arg(long, short, requires = "discard")]
    force: bool,
}

pub(crate) fn run(context: &Context, args: &FlushArgs) -> Result<(), ToolError> {
    let (bucket, began) = (&args.uri.bucket, Instant::now());
    let deadline = args.timeout.and_then(|seconds| began.checked_add(Duration::from_secs(seconds)));
    if args.discard {
        return discard::run(context, args, deadline);
    }
    let action = match args {
        FlushArgs { resume: true, .. } => PendingAction::Resume,
        FlushArgs { accept_loss: true, .. } => PendingAction::AcceptLoss,
        _ => PendingAction::Retry,
    };
    let (prefix, rules) = begin(context, args, action, deadline)?;
    let place = printable(&format!("{bucket}/{}", args.uri.name));
    let uri = Uri { bucket: bucket.clone(), name: prefix.clone() };
    if rules.is_empty() {
        context.output.note(&format!("{place} has no write-back, so no change waits for its origin"));
    }
    // The figures are those of whole rules.
    let wider = rules.iter().map(|rule| &rule.prefix).find(|rule| rule.len() < prefix.len());
    let place = wider.map_or(place, |rule| printable(&format!("{bucket}/{rule}")));
    let changes: u64 = rules.iter().map(|rule| rule.pending.changes).sum();
    let bytes = rules.iter().map(|rule| rule.pending.bytes).sum();
    let progress = Progress::start(&place, bytes, !context.output.json);
    let waited = rules.iter().try_for_each(|rule| wait(context, &uri, rule, &progress, deadline));
    progress.end();
    waited?;
    let seconds = began.elapsed().as_secs_f64();
    context.output.result(&json!({ "changes": changes, "bytes": bytes, "seconds": seconds }), |out| {
        match changes {
            0 => writeln!(out, "nothing is pending in {place}"),
            1 => writeln!(
                out,
                "the origin has the 1 pending change of {place}: {} in {seconds:.1} s",
                size(bytes)
            ),
            _ => writeln!(
                out,
                "the origin has the {changes} pending changes of {place}: {} in {seconds:.1} s",
                size(bytes)
            ),
        }
    })
}

/// The orders for the directory or prefix that the URI names, and then for its object.
fn orders(args: &FlushArgs, action: PendingAction) -> Vec<PendingMsg> {
    let Keys { object, prefixes } = match args.exact {
        true => Keys { object: Some(args.uri.name.clone()), prefixes: Vec::new() },
        false => keys(&args.uri),
    };
    let accepts_loss = (args.resume && args.accept_loss).then_some(true);
    let order = |name: &str, exact| PendingMsg {
        exact,
        accepts_loss,
        ..PendingMsg::new(&args.uri.bucket, name, action)
    };
    prefixes.iter().map(|prefix| order(prefix, false)).chain(object.map(|key| order(&key, true))).collect()
}

/// Sends the action. Returns the prefix for which the cluster has accepted it, and the rules that it has affected.
fn begin(
    context: &Context,
    args: &FlushArgs,
    action: PendingAction,
    deadline: Option<Instant>,
) -> Result<(String, Vec<Backlog>), ToolError> {
    let send = |order: PendingMsg| Ok((order.prefix.clone(), act(context, deadline, order)?));
    let mut orders = orders(args, action);
    let (object, directory) = (orders.pop_if(|order| order.exact), orders.swap_remove(0));
    let Some(object) = object else { return send(directory) };
    if action == PendingAction::Retry {
        // To wait for the neighbours too does no harm, but the caller may have a permission only for the directory.
        return send(PendingMsg { exact: false, ..object }).or_else(|error: ToolError| {
            match error.may_pass() {
                true => Err(error),
                false => send(directory),
            }
        });
    }
    // An action affects whole rules. The cluster refuses it unless the directory, or the object, has all held changes.
    send(directory).or_else(|error| send(object).ok().filter(|(_, rules)| !rules.is_empty()).ok_or(error))
}

/// Warns of pending changes, and of those that may be lost, for a command that stops or removes nodes.
pub(super) fn warn_of_pending(context: &Context) {
    let deadline = Some(Instant::now() + 2 * ANSWER_MIN);
    let all = match ask(context, deadline, |client| client.cache(None)) {
        Ok(all) => all,
        Err(error @ ToolError::Protocol { .. }) => {
            return context.output.note(&format!("warning: the pending changes are unknown: {error}"));
        }
        Err(_) => return,
    };
    for rule in all.buckets.iter().flat_map(|bucket| &bucket.write_back) {
        let place = format!("{}/{}", rule.bucket, rule.prefix);
        let keep = format!("keep the cluster's disks until `weir flush {place}` succeeds");
        let warning = match (&rule.loss, &rule.pending) {
            (Some(loss), _) => format!("{}. {}", loss.problem, loss.action),
            (None, Some(pending)) if pending.changes == 0 => continue,
            (None, Some(pending)) => format!(
                "{place} has {} pending with {} that its origin lacks: {keep}",
                pending.changes,
                size(pending.bytes)
            ),
            (None, None) => format!("{place} may have pending changes: {keep}"),
        };
        context.output.note(&format!("warning: {}", printable(&warning)));
    }
}

/// Sends an action, and returns the rules in the response.
fn act(context: &Context, deadline: Option<Instant>, order: PendingMsg) -> Result<Vec<Backlog>, ToolError> {
    ask(context, deadline, move |client| client.act_on_pending(&order))
}

/// Makes a call, and stops waiting for it at the deadline.
fn ask<T: Send + 'static>(
    context: &Context,
    deadline: Option<Instant>,
    call: impl FnOnce(&Client) -> weir_client::Result<T> + Send + 'static,
) -> Result<T, ToolError> {
    let Some(deadline) = deadline else { return Ok(call(&context.client)?) };
    let ((tell, told), client) = (mpsc::channel(), context.client.clone());
    #[expect(clippy::disallowed_methods, reason = "a command has no plan of CPUs")]
    std::thread::spawn(move || drop(tell.send(call(&client).map_err(ToolError::from))));
    let silent = || {
        ToolError::Pending(
            "timed out, and the cluster does not say what is pending: see `weir show cluster`".into(),
        )
    };
    told.recv_timeout(deadline.saturating_duration_since(Instant::now()).max(ANSWER_MIN))
        .map_err(|_| silent())?
}

/// Waits until the origin has the changes that a rule had in its `first` answer.
fn wait(
    context: &Context,
    uri: &Uri,
    first: &Backlog,
    progress: &Progress,
    deadline: Option<Instant>,
) -> Result<(), ToolError> {
    let (mut pending, mut shown, mut answered, mut told) = (first.pending.clone(), 0, Instant::now(), false);
    let (mut last, mut advanced, mut explained) = ((0, 0), Instant::now(), false);
    loop {
        let left = pending.bytes.saturating_sub(pending.staged_bytes);
        let done = first.pending.bytes.saturating_sub(left).max(shown);
        progress.add(usize::try_from(done - shown).unwrap_or(0));
        shown = done;
        let (changes, stuck) = (pending.changes, pending.stuck.as_ref());
        let [problem, action] = stuck
            .map_or(["", ""], |stuck| [stuck.problem.trim_end_matches('.'), &stuck.action])
            .map(printable);
        if changes == 0 {
            return Ok(());
        } else if stuck.is_some_and(|stuck| stuck.lasting) {
            return Err(ToolError::Pending(format!("{problem}. {action}")));
        } else if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            let why = if problem.is_empty() { problem } else { format!("; {problem}") };
            return Err(ToolError::Pending(format!(
                "timed out, and the origin still lacks {changes} of the changes, with {}{why}",
                size(left)
            )));
        } else if !problem.is_empty() && !std::mem::replace(&mut told, true) {
            context.output.note(&format!("{problem}. {action}"));
        }
        if std::mem::replace(&mut last, (changes, left)) != (changes, left) {
            advanced = Instant::now();
        } else if !told && advanced.elapsed() >= EXPLAIN_AFTER && !std::mem::replace(&mut explained, true) {
            context.output.note(&format!(
                "still waiting. After a failover or a restart, the next change of a pending key waits {ORIGIN_DOUBT_SECONDS} s, \
                 so that a delayed request to the origin cannot overwrite it"
            ));
        }
        std::thread::sleep(LOOK);
        let (uri, first) = (uri.clone(), first.clone());
        match ask(context, deadline, move |client| client.still_pending(&uri.bucket, &uri.name, &first)) {
            Ok(Some(rest)) => (pending, answered) = (rest, Instant::now()),
            Ok(None) => return Ok(()),
            Err(error) if error.may_pass() && answered.elapsed() < SILENCE_MAX => {}
            Err(error) => return Err(error),
        }
    }
}
