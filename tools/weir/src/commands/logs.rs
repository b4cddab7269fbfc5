//! `weir logs`: reads the logs of nodes through the node that the client is connected to.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_client::api::LogLevel;

use super::Context;
use super::cluster::{Wanted, node_id};
use crate::complete;
use crate::error::ToolError;

/// Interval for polling new lines.
const LOOK: Duration = Duration::from_secs(1);

/// A node keeps the last 1 MiB of its log for this. The host keeps the whole log, as in `journalctl -u weir`.
#[derive(Args, Debug)]
pub(crate) struct LogsArgs {
    /// The node's host or ID, as shown by `weir show cluster`. The default is the node at the endpoint
    #[arg(value_name = "NODE", add = ArgValueCompleter::new(complete::nodes))]
    node: Option<String>,
    /// Only warnings and errors
    #[arg(long, short)]
    errors: bool,
    /// Only the last lines
    #[arg(long, short = 'n', value_name = "N")]
    lines: Option<usize>,
    /// Keep printing new lines
    #[arg(long, short, conflicts_with = "save")]
    follow: bool,
    /// Save the logs into this directory, an archive for each node: of all nodes, unless one is named
    #[arg(long, value_name = "DIR", conflicts_with = "lines")]
    save: Option<PathBuf>,
}

pub(crate) fn run(context: &Context, mut args: LogsArgs) -> Result<(), ToolError> {
    args.node = args.node.map(|name| node_id(&context.client, &name, Wanted::Process)).transpose()?;
    if let Some(dir) = &args.save {
        return save(context, &args, dir.clone());
    }
    let text = read(context, &args, 0)?;
    let mut at = text.len();
    print(context, args.lines.map_or(text.as_str(), |lines| last(&text, lines)))?;
    if !args.follow {
        return Ok(());
    }
    loop {
        sleep(LOOK);
        match read(context, &args, at) {
            Ok(new) => {
                at += new.len();
                print(context, &new)?;
            }
            // The node has rotated its log buffer, so the offset starts at 0 again.
            Err(ToolError::Refused { status: 400, .. }) => at = 0,
            Err(error) if error.may_pass() => {}
            Err(error) => return Err(error),
        }
    }
}

/// The last lines of a text.
fn last(text: &str, lines: usize) -> &str {
    let breaks = text.trim_end_matches('\n').rmatch_indices('\n');
    let from = match lines {
        0 => text.len(),
        lines => breaks.skip(lines - 1).map(|(at, _)| at + 1).next().unwrap_or(0),
    };
    text.get(from..).unwrap_or_default()
}

fn level(args: &LogsArgs) -> LogLevel {
    if args.errors { LogLevel::Error } else { LogLevel::Info }
}

/// Reads the log, starting at byte offset `from`.
fn read(context: &Context, args: &LogsArgs, from: usize) -> Result<String, ToolError> {
    Ok(context.client.log(args.node.as_deref(), level(args), from)?)
}

/// Prints log lines. With `--json`, each line is a separate JSON object, because a followed log has no end.
fn print(context: &Context, text: &str) -> Result<(), ToolError> {
    let mut out = std::io::stdout().lock();
    let written = text.lines().try_for_each(|line| match context.output.json {
        true => writeln!(out, "{}", json!({ "line": line })),
        false => writeln!(out, "{}", crate::output::printable(line)),
    });
    written.and_then(|()| out.flush()).map_err(ToolError::Output)
}

fn save(context: &Context, args: &LogsArgs, dir: PathBuf) -> Result<(), ToolError> {
    let nodes = match &args.node {
        Some(node) => vec![node.clone()],
        None => context.client.cluster_map()?.nodes().map(|(id, _)| id.clone()).collect(),
    };
    fs::create_dir_all(&dir).map_err(ToolError::file(&dir))?;
    let (mut saved, mut failed) = (Vec::new(), Vec::new());
    for node in nodes {
        match archive(context, args, &node, &dir) {
            Ok(path) => saved.push(path.display().to_string()),
            Err(error) => failed.push(error),
        }
    }
    context.output.result(&json!({ "saved": saved }), |out| {
        saved.iter().try_for_each(|path| writeln!(out, "saved {path}"))
    })?;
    match failed.len() {
        0 => Ok(()),
        count => Err(ToolError::Some { failed: count, all: count + saved.len(), untried: 0, errors: failed }),
    }
}

/// Saves the archive of one node.
fn archive(
    context: &Context,
    args: &LogsArgs,
    node: &str,
    dir: &std::path::Path,
) -> Result<PathBuf, ToolError> {
    let bytes = context.client.log_archive(node, level(args))?;
    // Valid IDs have only letters and digits. Replace other characters, so that no name can lead out of the directory.
    let name: String = node
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() || c == '-' || c == '_' { c } else { '_' })
        .collect();
    let path = dir.join(format!("{name}.tar.gz"));
    fs::write(&path, bytes).map_err(ToolError::file(&path))?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_lines() {
        let text = "a\nb\nc\n";
        for (lines, expected) in [(0, ""), (1, "c\n"), (2, "b\nc\n"), (3, text), (9, text)] {
            assert_eq!(last(text, lines), expected, "{lines}");
        }
        assert_eq!(last("", 1), "");
    }
}
