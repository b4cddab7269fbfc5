//! `weir flush --discard`: shows pending changes, and then drops exactly those.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use serde_json::json;
use weir_ais::{DiscardJson, PendingAction, PendingMsg};
use weir_client::api::Backlog;
use weir_types::{Bucket, Keys};

use super::{Context, FlushArgs, act, orders};
use crate::error::ToolError;
use crate::output::{printable, size};

/// How long a discard runs before it says what it may be waiting for.
const QUIET: Duration = Duration::from_secs(2);

pub(super) fn run(context: &Context, args: &FlushArgs, deadline: Option<Instant>) -> Result<(), ToolError> {
    let (bucket, name) = (&args.uri.bucket, args.uri.name.as_str());
    let place = printable(&format!("{bucket}/{name}"));
    let mut planned = Vec::new();
    for order in orders(args, PendingAction::PreviewDiscard) {
        let (prefix, exact) = (order.prefix.clone(), order.exact);
        for rule in act(context, deadline, order)? {
            let preview = rule.discard()?;
            let order = PendingMsg {
                exact,
                until: Some(preview.until),
                accepts_loss: Some(preview.accepts_loss),
                ..PendingMsg::new(bucket, rule.narrow(&prefix), PendingAction::Discard)
            };
            let has_effect = preview.dropped.changes > 0 || preview.accepts_loss;
            planned.extend((!exact || prefix.starts_with(&rule.prefix)).then_some((order, rule, has_effect)));
        }
    }
    // Most names are either a directory or an object, and the other half is not worth a line.
    match planned.iter().any(|(.., has_effect)| *has_effect) {
        true => planned.retain(|(.., has_effect)| *has_effect),
        false => planned.truncate(1),
    }
    if planned.is_empty() {
        return Err(ToolError::Usage(format!("{place} has no write-back")));
    }
    if !args.force {
        for (_, rule, _) in &planned {
            effects(bucket, rule, rule.discard()?).iter().for_each(|line| context.output.note(line));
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
    for (order, ..) in planned {
        done.extend(act(context, deadline, order)?);
    }
    drop(running);
    let rules = done.iter().map(Backlog::discard).collect::<Result<Vec<_>, _>>()?;
    context.output.result(&json!({ "discarded": format!("{bucket}/{name}"), "rules": rules }), |out| {
        writeln!(out, "dropped the pending changes of {place}")?;
        let mut lines = done.iter().zip(&rules).flat_map(|(rule, discard)| effects(bucket, rule, discard));
        lines.try_for_each(|line| writeln!(out, "{line}"))
    })
}

/// The lines that describe a discard in one rule.
fn effects(remote: &Bucket, rule: &Backlog, discard: &DiscardJson) -> Vec<String> {
    let (bucket, mut lines) = (&rule.bucket, Vec::new());
    let place = format!("{bucket}/{}", Keys::name_of(remote, &rule.prefix));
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
