//! `weir flush --discard`: shows pending changes, and then drops exactly those.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use serde_json::json;
use weir_ais::{DiscardJson, PendingAction, PendingMsg};
use weir_client::api::Backlog;

use super::{Context, FlushArgs, act};
use crate::error::ToolError;
use crate::output::{printable, size};

/// How long a discard runs before it says what it may be waiting for.
const QUIET: Duration = Duration::from_secs(2);

pub(super) fn run(context: &Context, args: &FlushArgs, deadline: Option<Instant>) -> Result<(), ToolError> {
    let (bucket, prefix) = (&args.uri.bucket, args.uri.name.as_str());
    let place = printable(&format!("{bucket}/{prefix}"));
    let order =
        |prefix: &str, action| PendingMsg { exact: args.exact, ..PendingMsg::new(bucket, prefix, action) };
    let mut planned = act(context, deadline, order(prefix, PendingAction::PreviewDiscard))?;
    planned.retain(|rule| !args.exact || prefix.starts_with(&rule.prefix));
    if planned.is_empty() {
        return Err(ToolError::Usage(format!("{place} has no write-back")));
    }
    if !args.force {
        for rule in &planned {
            effects(rule, rule.discard()?).iter().for_each(|line| context.output.note(line));
        }
        context.output.note(
            "warning: a dropped write may be the only copy of an object that was moved or copied here, because only deletions under the same rule are held. Download what you need through Weir first",
        );
        if context.output.ask("Discard these changes?")? != Some(true) {
            return Err(ToolError::Usage(format!(
                "nothing is dropped: confirm it, or add --force to drop the changes of {place}"
            )));
        }
    }
    let (mut done, (running, ended), output) = (Vec::new(), mpsc::channel::<()>(), context.output);
    #[expect(clippy::disallowed_methods, reason = "a command has no plan of CPUs")]
    std::thread::spawn(move || {
        if ended.recv_timeout(QUIET) == Err(RecvTimeoutError::Timeout) {
            output.note("waiting for the cluster: after an earlier discard, this can take a minute");
        }
    });
    for rule in &planned {
        let (preview, mut order) = (rule.discard()?, order(rule.narrow(prefix), PendingAction::Discard));
        (order.until, order.accepts_loss) = (Some(preview.until), Some(preview.accepts_loss));
        done.extend(act(context, deadline, order)?);
    }
    drop(running);
    let rules = done.iter().map(Backlog::discard).collect::<Result<Vec<_>, _>>()?;
    context.output.result(&json!({ "discarded": format!("{bucket}/{prefix}"), "rules": rules }), |out| {
        writeln!(out, "dropped the pending changes of {place}")?;
        let mut lines = done.iter().zip(&rules).flat_map(|(rule, discard)| effects(rule, discard));
        lines.try_for_each(|line| writeln!(out, "{line}"))
    })
}

/// The lines that describe a discard in one rule.
fn effects(rule: &Backlog, discard: &DiscardJson) -> Vec<String> {
    let (bucket, mut lines) = (&rule.bucket, Vec::new());
    let place = format!("{bucket}/{}", rule.prefix);
    for (verb, changes) in [("drop", &discard.dropped), ("hold", &discard.held)] {
        lines.extend(changes.first.iter().map(|change| match change.size {
            Some(bytes) => format!("{verb} PUT {bucket}/{} ({})", change.key, size(bytes)),
            None => format!("{verb} DELETE {bucket}/{}", change.key),
        }));
        let more = changes.changes.saturating_sub(changes.first.len() as u64);
        lines.extend((more > 0).then(|| format!("{verb} {more} more")));
    }
    if discard.dropped.changes == 0 {
        lines.push(format!("no pending change of {place} matches"));
    }
    if discard.held.changes != 0 {
        lines.push(format!(
            "a held deletion may be the source of a move, and blocks later changes: discard it too, or confirm it with `weir flush {place} --resume`"
        ));
    }
    if discard.accepts_loss {
        lines.push(format!("accept the possible loss in {place}"));
    }
    lines.iter().map(|line| printable(line)).collect()
}
