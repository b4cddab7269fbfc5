//! One file per command.

pub(crate) mod archive;
pub(crate) mod bench;
pub(crate) mod bucket;
pub(crate) mod budgets;
pub(crate) mod cache;
pub(crate) mod cluster;
pub(crate) mod completion;
pub(crate) mod config;
mod content;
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
pub(crate) mod logs;
pub(crate) mod ls;
pub(crate) mod mountpath;
pub(crate) mod parallel;
pub(crate) mod prefetch;
mod prefetch_hub;
pub(crate) mod presign;
pub(crate) mod promote;
pub(crate) mod put;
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
pub(crate) mod user;
pub(crate) mod walk;

use std::path::PathBuf;

use weir_load::AccessKey;

use crate::cli::Common;
use crate::client::{Client, ENDPOINT_DEFAULT, ListAsk};
use crate::error::ToolError;
use crate::output::Output;
use crate::uri::Uri;

/// The beginning of the ID of each access key that a cluster makes.
const KEY_PREFIX: &str = "WEIR";

/// The client and the output settings that a command runs with.
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) output: Output,
    /// Whether progress bars may be shown.
    pub(crate) progress: bool,
}

impl Context {
    /// Takes each setting from the flags, or else from the environment, or else its default.
    pub(crate) fn new(common: &Common) -> Result<Self, ToolError> {
        let Caller { endpoint, token, token_file, key } = Caller::of(common, &env)?;
        Ok(Self {
            client: Client::new(&endpoint, token)?.signing(key).renewing(token_file),
            output: Output { json: common.json },
            progress: !common.quiet && !common.json,
        })
    }
}

/// Gives the first of some variables that is set and not empty.
pub(crate) type Variables = dyn Fn(&[&str]) -> Option<String>;

/// The node that a command asks, and its credential.
pub(crate) struct Caller {
    pub(crate) endpoint: String,
    pub(crate) token: Option<String>,
    /// The file that the token is from. Its issuer replaces it before the token ends.
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) key: Option<AccessKey>,
}

impl Caller {
    pub(crate) fn of(common: &Common, env: &Variables) -> Result<Self, ToolError> {
        let (token, of_s3) = (token_in(common, env)?, env(&["AWS_ENDPOINT_URL"]));
        let named = common.endpoint.clone().or_else(|| env(&["WEIR_ENDPOINT", "AIS_ENDPOINT"]));
        // The variables of AWS may be meant for another service, such as the origin.
        let is_for_weir =
            |key: &AccessKey| key.id.starts_with(KEY_PREFIX) || (named.is_some() && named == of_s3);
        let key = key_in(env).filter(|key| token.is_none() && is_for_weir(key));
        // A pod may have this variable for its cloud too. Such a token must reach no other server than the one that AWS's
        // clients would send it to.
        let of_sts = env(&["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"]);
        let is_sts = of_sts.is_some() && named.as_ref().or(of_s3.as_ref()) == of_sts.as_ref();
        let token_file =
            env(&["AWS_WEB_IDENTITY_TOKEN_FILE"]).filter(|_| is_sts && token.is_none() && key.is_none());
        let token_file = token_file.map(PathBuf::from);
        let token = token.or(token_file.as_deref().map(crate::client::token_in_file).transpose()?);
        let has_credential = key.is_some() || token_file.is_some();
        let endpoint = named.or(of_s3.filter(|_| has_credential)).unwrap_or(ENDPOINT_DEFAULT.to_owned());
        Ok(Self { endpoint, token, token_file, key })
    }
}

/// The token of the flag, or else of the environment, or else a new one by the key that the environment names.
pub(crate) fn token_of(common: &Common) -> Result<Option<String>, ToolError> {
    token_in(common, &env)
}

fn token_in(common: &Common, env: &Variables) -> Result<Option<String>, ToolError> {
    match common.token.clone().or_else(|| env(&["WEIR_TOKEN", "AIS_AUTHN_TOKEN"])) {
        None => env(&["WEIR_TOKEN_KEY_FILE"]).map(|file| token::for_a_command(file.as_ref())).transpose(),
        token => Ok(token),
    }
}

/// The access key in the variables of AWS.
fn key_of_environment() -> Option<AccessKey> {
    key_in(&env)
}

fn key_in(env: &Variables) -> Option<AccessKey> {
    let (id, secret) = env(&["AWS_ACCESS_KEY_ID"]).zip(env(&["AWS_SECRET_ACCESS_KEY"]))?;
    // A token of AWS may be left over from another key.
    let session = env(&["AWS_SESSION_TOKEN"]).filter(|token| weir_auth::is_session_token(token));
    Some(AccessKey { id, secret, region: "us-east-1".into(), session })
}

/// Improves the error for a missing object. Users often name a directory, so it suggests `-r` if objects exist below
/// the name.
fn absent(context: &Context, uri: &Uri, error: ToolError) -> ToolError {
    if !error.is_missing_object() {
        return error;
    }
    let prefix = format!("{}/", uri.name.trim_end_matches('/'));
    let ask = ListAsk { prefix: prefix.clone(), props: "name,size".into(), ..ListAsk::default() };
    match context.client.objects(&uri.bucket, ask).next() {
        Some(Ok(_)) => ToolError::Usage(format!(
            "{}/{} does not exist, but objects below {prefix} do: add -r for all of them",
            uri.bucket, uri.name
        )),
        _ => error,
    }
}

/// The first of these variables that is set and not empty.
pub(crate) fn env(names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| std::env::var(name).ok().filter(|v| !v.is_empty()))
}
