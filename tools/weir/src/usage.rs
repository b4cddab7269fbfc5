//! Parses the command line, and reports its errors as text or, with `--json`, as JSON.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, CommandFactory, FromArgMatches};
use serde_json::json;

use crate::cli::Cli;

/// Commands of other tools, each with its equivalent in `weir`.
const KNOWN_ELSEWHERE: [(&[&str], &str); 11] = [
    (
        &["copy"],
        "`weir put FILE ais://BUCKET/` stores, `weir get ais://BUCKET/OBJECT FILE` reads, `weir cp` copies within the cluster",
    ),
    (&["upload"], "`weir put FILE ais://BUCKET/` stores"),
    (&["move", "rename"], "`weir mv ais://BUCKET/OLD ais://BUCKET/NEW` renames"),
    (&["log"], "`weir logs` shows the log of a node, `weir logs --save DIR` saves those of all"),
    (&["cat"], "`weir get ais://BUCKET/OBJECT -` writes to standard output"),
    (&["mb", "mkdir", "make"], "`weir create ais://BUCKET` makes a bucket"),
    (&["rb", "rmdir", "destroy"], "`weir rmb ais://BUCKET` deletes a bucket with all its objects"),
    (&["pin", "unpin"], "`weir cache set s3://BUCKET/DIRECTORY --pin` pins, `weir cache unset` ends a pin"),
    (&["list", "dir"], "`weir ls` lists buckets, `weir ls ais://BUCKET` objects"),
    (&["delete", "del", "remove"], "`weir rm ais://BUCKET/OBJECT` deletes an object"),
    (
        &["stat", "info", "status"],
        "`weir status` shows the cluster's summary, `weir show cluster` its nodes, `weir head ais://BUCKET/OBJECT` an object",
    ),
];

/// Commands that contact no node, and so need neither an endpoint nor a token.
const WITHOUT_NODE: [&str; 7] = ["run", "playground", "init", "version", "serve", "completion", "__complete"];

/// Parses the command line. If it prints help or an error instead, it returns the exit status.
pub(crate) fn read(arguments: Vec<OsString>) -> Result<Cli, ExitCode> {
    let json = wants_json(&arguments);
    let matches = definition().try_get_matches_from(arguments);
    matches.and_then(|matches| Cli::from_arg_matches(&matches)).map_err(|error| {
        let error = advised(error);
        if error.use_stderr() && json {
            eprintln!("{}", value(&error.render().to_string()));
        } else {
            // Printing fails if the stream is closed, as after `weir --help | head`. That needs no report.
            drop(error.print());
        }
        ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(crate::error::STATUS_OF_WRONG_CALL))
    })
}

/// The definition of all commands. Those that contact no node accept `--endpoint` and `--token`, but hide them in their
/// help.
pub(crate) fn definition() -> Command {
    let hidden = |command: Command| {
        let flag = |name| Arg::new(name).long(name).hide(true);
        command.args(["endpoint", "token"].map(flag))
    };
    let all = crate::help::grouped(Cli::command());
    WITHOUT_NODE.into_iter().fold(all, |all, name| all.mut_subcommand(name, hidden))
}

/// Whether the command line has `--json`. Arguments after `load` do not count, because the load generator has its own
/// `--json FILE`.
fn wants_json(arguments: &[OsString]) -> bool {
    let mut before = arguments.iter().skip(1).take_while(|argument| *argument != "--" && *argument != "load");
    before.any(|argument| argument == "--json")
}

/// If an unknown command is one of another tool, adds a tip with the equivalent here.
fn advised(mut error: clap::Error) -> clap::Error {
    if error.kind() != ErrorKind::InvalidSubcommand {
        return error;
    }
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand) else { return error };
    if let Some((_, tip)) = KNOWN_ELSEWHERE.iter().find(|(words, _)| words.contains(&word.as_str())) {
        error.remove(ContextKind::SuggestedSubcommand);
        let tip = ContextValue::StyledStrs(vec![StyledStr::from(*tip)]);
        error.insert(ContextKind::Suggested, tip);
    }
    error
}

/// Converts clap's error text (`error: TEXT`, a blank line, tips and usage) to JSON.
fn value(text: &str) -> serde_json::Value {
    let flat = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let (first, rest) = text.split_once("\n\n").unwrap_or((text, ""));
    json!({ "error": flat(first.strip_prefix("error: ").unwrap_or(first)), "hint": flat(rest) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(line: &str) -> String {
        let error = definition().try_get_matches_from(line.split(' ')).unwrap_err();
        advised(error).render().to_string()
    }

    #[test]
    fn commands_of_other_tools_are_known() {
        for (line, tip) in [
            ("weir cp a ais://b/", "weir put FILE"),
            ("weir mb ais://b", "weir create"),
            ("weir cat ais://b/o", "weir get ais://BUCKET/OBJECT -"),
            ("weir list", "weir ls"),
            ("weir cluster status", "`weir status`"),
            // The parser makes its own suggestions for typos.
            ("weir creat ais://b", "'create'"),
        ] {
            assert!(refusal(line).contains(tip), "{line}: {}", refusal(line));
        }
        assert!(!refusal("weir copy a b").contains("completion"));
    }

    #[test]
    fn a_wrong_call_is_told_as_json() {
        let value = value(&refusal("weir ls --nonsense"));
        assert!(value["error"].as_str().unwrap().starts_with("unexpected argument '--nonsense'"), "{value}");
        assert!(value["hint"].as_str().unwrap().contains("Usage: weir ls"), "{value}");
        let wants = |line: &str| wants_json(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        assert!(wants("weir ls --json x") && !wants("weir load get --json x") && !wants("weir ls -- --json"));
    }

    #[test]
    fn flags_that_mean_nothing_are_taken_but_not_shown() {
        definition().debug_assert();
        let help = refusal("weir playground --help");
        assert!(!help.contains("--endpoint") && help.contains("--json"), "{help}");
        let line = "weir playground --endpoint http://h:1 --json";
        let cli = Cli::from_arg_matches(&definition().get_matches_from(line.split(' '))).unwrap();
        assert!(cli.common.json);
    }
}
