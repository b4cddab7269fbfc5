//! One file per command.

pub(crate) mod activity;
pub(crate) mod archive;
pub(crate) mod bench;
pub(crate) mod bucket;
pub(crate) mod budgets;
pub(crate) mod cache;
pub(crate) mod cluster;
pub(crate) mod completion;
pub(crate) mod config;
pub(crate) mod cp;
pub(crate) mod create;
pub(crate) mod documents;
pub(crate) mod download;
pub(crate) mod dsort;
pub(crate) mod etl;
pub(crate) mod evict;
pub(crate) mod filter;
pub(crate) mod flush;
pub(crate) mod get;
pub(crate) mod head;
pub(crate) mod job;
pub(crate) mod jobs;
pub(crate) mod key;
pub(crate) mod load;
mod local;
pub(crate) mod logs;
pub(crate) mod ls;
pub(crate) mod mountpath;
pub(crate) mod mv;
pub(crate) mod parallel;
pub(crate) mod prefetch;
mod prefetch_hub;
pub(crate) mod presign;
pub(crate) mod promote;
pub(crate) mod put;
mod redundancy;
pub(crate) mod remote;
pub(crate) mod rights;
pub(crate) mod rm;
pub(crate) mod rmb;
mod save;
pub(crate) mod scrub;
pub(crate) mod settings;
pub(crate) mod show;
pub(crate) mod summary;
pub(crate) mod sync;
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod trace;
pub(crate) mod transfer;
pub(crate) mod user;
mod walk;

use weir_ais::LsoFlags;
use weir_client::api::ListQuery;
use weir_client::{AccessKey, Client, ENDPOINT_DEFAULT, Options, Profile, Sources, Variables};

use crate::cli::Common;
use crate::error::ToolError;
use crate::output::Output;
use crate::uri::{Uri, keys};

/// The client and the output settings that a command runs with.
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) output: Output,
    /// Whether progress bars may be shown.
    pub(crate) progress: bool,
}

impl Context {
    /// Takes each setting from the flags, or else from the environment. Without either, it takes those of this host's
    /// node, or else the defaults.
    pub(crate) fn new(common: &Common) -> Result<Self, ToolError> {
        let sources = match (common.endpoint.clone(), common.token.clone()) {
            (None, None) => local::sources().unwrap_or_default(),
            (endpoint, token) => Sources { endpoint, token, ..Sources::default() },
        };
        Ok(Self {
            client: Client::of(Profile::find(sources)?, Options::command()),
            output: Output { json: common.json },
            progress: !common.quiet && !common.json,
        })
    }
}

/// The token of the flag, or else of the environment, or else a new one by the key that the environment names.
pub(crate) fn token_of(common: &Common) -> Result<Option<String>, ToolError> {
    // The caller chooses the server, which a web identity token may not be meant for.
    let variables = vec![("AWS_WEB_IDENTITY_TOKEN_FILE".into(), String::new())];
    let sources = Sources {
        endpoint: Some(ENDPOINT_DEFAULT.into()),
        token: common.token.clone(),
        file: None,
        variables,
    };
    Ok(Client::of(Profile::find(sources)?, Options::command()).token())
}

/// The access key in the variables of AWS.
fn key_of_environment() -> Option<AccessKey> {
    Variables::of_environment().access_key()
}

/// Improves the error for a missing object. Users often name a directory, so it suggests `-r` if objects exist below
/// the name.
fn absent(context: &Context, uri: &Uri, error: ToolError) -> ToolError {
    if !error.is_missing_object() {
        return error;
    }
    let prefix = format!("{}/", uri.name.trim_end_matches('/'));
    let ask = ListQuery { prefix: prefix.clone(), props: "name,size".into(), ..ListQuery::default() };
    match context.client.objects(&uri.bucket, ask).next() {
        Some(Ok(_)) => ToolError::Usage(format!(
            "{}/{} does not exist, but objects below {prefix} do: add -r for all of them",
            uri.bucket, uri.name
        )),
        _ => error,
    }
}

/// Asks for the names of the objects with a literal prefix.
fn names_with(prefix: &str, flags: LsoFlags) -> ListQuery {
    // The node drops one star at the end.
    let prefix = if prefix.ends_with('*') { format!("{prefix}*") } else { prefix.to_owned() };
    ListQuery { prefix, props: "name".into(), flags: LsoFlags::NO_DIRS | flags, ..ListQuery::default() }
}

/// The object that has the name of a directory, if it exists. A caller who may list only the directory finds none.
fn listed_object(context: &Context, uri: &Uri, flags: LsoFlags) -> Result<Option<String>, ToolError> {
    let Some(key) = keys(uri).object else { return Ok(None) };
    // A key sorts before all that begin with it.
    let ask = ListQuery { page_size: 1, ..names_with(&key, flags) };
    match context.client.objects(&uri.bucket, ask).next().transpose() {
        Err(error) if error.status() == Some(403) => Ok(None),
        first => Ok(first?.map(|entry| entry.name).filter(|name| *name == key)),
    }
}

/// The first of these variables that is set and not empty.
pub(crate) fn env(names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| std::env::var(name).ok().filter(|v| !v.is_empty()))
}
