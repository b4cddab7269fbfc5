//! Completion of words at a shell's prompt.
//!
//! At every TAB, the shell's script runs `weir __complete WORD...` and shows the answer. Each line is one candidate:
//! the value, a tab, and its meaning. So the scripts stay valid when commands change, and the names of buckets,
//! settings, nodes and jobs come from the cluster. The environment says which node to ask. If that node does not answer
//! at once, it contributes no candidates.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};

use clap::Args;
use clap_complete::engine::{CompletionCandidate, PathCompleter, ValueCompleter};
use serde_json::Value;
use weir_ais::{EntryFlags, LsoFlags};
use weir_client::Client;
use weir_client::api::{Jobs, ListQuery};

use crate::cli::Common;
use crate::commands::{Context, config, settings::Settings};
use crate::error::ToolError;
use crate::uri::Uri;

/// Most candidates that are offered at a time. If there are more, the user types further characters.
const OFFERED_MAX: usize = 200;
/// Properties that a bucket's document leaves out while they have no value.
const PROPERTIES: [&str; 3] = ["extra.custom", "extra.aws.endpoint", "extra.aws.cloud_region"];
/// Kinds of jobs that users can start.
const KINDS: [(&str, &str); 6] = [
    ("lru", "evict cached objects from full disks"),
    ("cleanup", "remove unused work files and abandoned appends"),
    ("mirror", "make missing mirror copies of a bucket's objects"),
    ("scrub", "read and compare every copy of a bucket's objects"),
    ("rebalance", "move objects to the targets that own them"),
    ("resilver", "move objects to the disks that they belong to"),
];

#[derive(Args, Debug)]
pub(crate) struct CompleteArgs {
    /// The command line up to the cursor; the last word is the one to complete
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<OsString>,
}

/// Prints the candidates for the last word.
pub(crate) fn run(mut definition: clap::Command, args: CompleteArgs) -> Result<(), ToolError> {
    let last = args.words.len().saturating_sub(1);
    let here = std::env::current_dir().ok();
    let found = clap_complete::engine::complete(&mut definition, args.words, last, here.as_deref());
    let mut text = Vec::new();
    for candidate in found.unwrap_or_default().iter().filter(|candidate| !candidate.is_hide_set()) {
        text.extend_from_slice(candidate.get_value().as_encoded_bytes());
        if let Some(help) = candidate.get_help() {
            let help = help.to_string();
            text.push(b'\t');
            text.extend_from_slice(help.lines().next().unwrap_or_default().as_bytes());
        }
        text.push(b'\n');
    }
    io::stdout().write_all(&text).map_err(ToolError::Output)
}

/// The candidates that begin with the current word.
fn fitting(current: &OsStr, all: impl IntoIterator<Item = (String, String)>) -> Vec<CompletionCandidate> {
    let Some(current) = current.to_str() else { return Vec::new() };
    let all = all.into_iter().filter(|(value, _)| value.starts_with(current)).take(OFFERED_MAX);
    all.map(|(value, help)| CompletionCandidate::new(value).help((!help.is_empty()).then(|| help.into())))
        .collect()
}

fn context() -> Option<Context> {
    let mut context = Context::new(&Common::default()).ok()?;
    context.client = context.client.hurried();
    Some(context)
}

/// Sends a query to the node. `None` if it fails.
fn asked<T>(ask: impl FnOnce(&Client) -> weir_client::Result<T>) -> Option<T> {
    ask(&context()?.client).ok()
}

/// Completes the names of buckets.
pub(crate) fn buckets(current: &OsStr) -> Vec<CompletionCandidate> {
    let buckets = asked(|client| client.buckets(None)).unwrap_or_default();
    fitting(current, buckets.iter().map(|bucket| (bucket.to_string(), String::new())))
}

/// Buckets, and after a bucket's slash its objects and directories.
pub(crate) fn uris(current: &OsStr) -> Vec<CompletionCandidate> {
    let uri = current.to_str().and_then(|text| text.parse::<Uri>().ok());
    let Some(Uri { bucket, name }) = uri.filter(|uri| uri.bucket.to_string().len() < current.len()) else {
        return buckets(current);
    };
    let ask = ListQuery {
        prefix: name,
        props: "name,size".into(),
        flags: LsoFlags::NO_RECURSION,
        ..ListQuery::default()
    };
    let entries =
        asked(|client| client.objects(&bucket, ask).take(OFFERED_MAX).collect::<Result<Vec<_>, _>>());
    let names = entries.unwrap_or_default().into_iter().map(|entry| {
        let slash = if entry.flags.has(EntryFlags::DIR) && !entry.name.ends_with('/') { "/" } else { "" };
        (format!("{bucket}/{}{slash}", entry.name), String::new())
    });
    fitting(current, names)
}

/// Completes local files, and the candidates of [`uris`].
pub(crate) fn files_and_uris(current: &OsStr) -> Vec<CompletionCandidate> {
    let files = PathCompleter::any().complete(current);
    if files.is_empty() || current.is_empty() {
        files.into_iter().chain(uris(current)).collect()
    } else {
        files
    }
}

/// Names of the cluster's settings.
pub(crate) fn config_names(current: &OsStr) -> Vec<CompletionCandidate> {
    named(current, context().and_then(|context| config::read(&context).ok()), "")
}

/// Names of the cluster's settings, each followed by `=`.
pub(crate) fn config_assignments(current: &OsStr) -> Vec<CompletionCandidate> {
    named(current, context().and_then(|context| config::read(&context).ok()), "=")
}

/// Names of bucket properties, each followed by `=`. All buckets have the same properties.
pub(crate) fn property_assignments(current: &OsStr) -> Vec<CompletionCandidate> {
    let mut props = asked(|client| match client.buckets(None)?.first() {
        Some(bucket) => client.bucket_props(bucket).map(|props| Settings::of(&props)),
        None => Ok(Settings::default()),
    });
    if let Some(props) = &mut props {
        props.0.extend(PROPERTIES.map(|name| (name.to_owned(), "".into())));
    }
    named(current, props, "=")
}

fn named(current: &OsStr, settings: Option<Settings>, sign: &str) -> Vec<CompletionCandidate> {
    let value = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let settings = settings.unwrap_or_default().0;
    fitting(current, settings.iter().map(|(name, now)| (format!("{name}{sign}"), value(now))))
}

/// IDs of nodes.
pub(crate) fn nodes(current: &OsStr) -> Vec<CompletionCandidate> {
    let Some(map) = asked(Client::cluster_map) else {
        return Vec::new();
    };
    let role = |id| if map.tmap.contains_key(id) { "target" } else { "gateway" };
    fitting(current, map.nodes().map(|(id, _)| (id.clone(), role(id).to_owned())))
}

/// Names of users.
pub(crate) fn users(current: &OsStr) -> Vec<CompletionCandidate> {
    let users = asked(Client::users).unwrap_or_default();
    fitting(current, users.iter().map(|user| (user.name.clone(), String::new())))
}

/// Access key IDs of users.
pub(crate) fn keys(current: &OsStr) -> Vec<CompletionCandidate> {
    let users = asked(Client::users).unwrap_or_default();
    fitting(
        current,
        users.iter().flat_map(|user| user.keys.iter().map(|key| (key.id.clone(), user.name.clone()))),
    )
}

/// IDs of jobs that run, then kinds of jobs.
pub(crate) fn jobs(current: &OsStr) -> Vec<CompletionCandidate> {
    let parts = asked(|client| client.job_parts(Jobs::All)).unwrap_or_default();
    let running = parts.into_values().flatten().filter(|part| !part.has_ended());
    let mut found = fitting(current, running.map(|part| (part.id, part.kind)));
    found.dedup_by(|a, b| a.get_value() == b.get_value());
    found.extend(kinds(current));
    found
}

/// Completes the kinds of jobs that users can start.
pub(crate) fn kinds(current: &OsStr) -> Vec<CompletionCandidate> {
    fitting(current, KINDS.map(|(kind, help)| (kind.to_owned(), help.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_begin_as_the_word_does() {
        let found = kinds(OsStr::new("re"));
        let names: Vec<_> = found.iter().map(|candidate| candidate.get_value().to_str().unwrap()).collect();
        assert_eq!(names, ["rebalance", "resilver"]);
        assert!(found[0].get_help().is_some());
    }
}
