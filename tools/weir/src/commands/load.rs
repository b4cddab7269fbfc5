//! `weir load`: passes its arguments to the load generator.

use std::ffi::OsString;
use std::sync::Arc;

use clap::{Args, Parser};
use weir_client::{Client, Variables};
use weir_load::cli::LoadCli;
use weir_load::{AccessKey, LoadError, Surroundings, Verdict};

use super::env;
use crate::cli::Common;
use crate::error::ToolError;
use crate::output::Output;

/// The load generator reads its flags itself: some have the same names as the global flags, with other
/// meanings.
#[derive(Args, Debug)]
#[command(disable_help_flag = true)]
pub(crate) struct LoadArgs {
    /// Kind of load and its flags; see `weir load --help`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "MODE AND FLAGS")]
    args: Vec<OsString>,
}

pub(crate) fn run(common: &Common, args: LoadArgs) -> Result<(), ToolError> {
    if common.endpoint.is_some() || common.token.is_some() || common.json || common.quiet {
        return Err(ToolError::Usage(
            "flags of `weir load` stand after its mode, as in `weir load get --json -`".into(),
        ));
    }
    let cli = LoadCli::parse_from(std::iter::once(OsString::from("weir load")).chain(args.args));
    crate::profile::warn_if_debug(false);
    match weir_load::execute(cli, &Environment)? {
        Verdict::Good => Ok(()),
        Verdict::Nothing => Err(ToolError::Usage("not one request succeeded".into())),
        Verdict::WrongContent => {
            Err(ToolError::Usage("some objects differ from the bytes that were written".into()))
        }
    }
}

/// Answers the load generator from the variables of this process.
struct Environment;

impl Surroundings for Environment {
    fn tls(&self) -> Result<Arc<rustls::ClientConfig>, LoadError> {
        Variables::of_environment().tls().map_err(|error| LoadError::Usage(error.to_string()))
    }

    fn access_key_id(&self) -> Option<String> {
        env(&["AWS_ACCESS_KEY_ID"])
    }

    fn nodes(
        &self,
        url: &str,
        token: Option<&str>,
        key: Option<&AccessKey>,
    ) -> Result<Vec<String>, LoadError> {
        let key = key.cloned().map(|AccessKey { id, secret, session, .. }| weir_client::AccessKey {
            id,
            secret,
            session,
        });
        let spread =
            Client::new(url, token.map(str::to_owned)).and_then(|client| client.signing(key).spread());
        let advice = "it needs permission to read all buckets; without that, name each node with --endpoint";
        let (nodes, left_out) = spread.map_err(|error| match ToolError::from(error) {
            ToolError::Refused { status: 403, .. } => LoadError::Usage(format!("--spread: {advice}")),
            error => LoadError::Usage(format!("--spread: {error}")),
        })?;
        left_out.iter().for_each(|note| Output { json: false }.note(note));
        Ok(nodes)
    }
}

impl From<LoadError> for ToolError {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Unreachable { endpoint, error } => {
                weir_client::Error::unanswered(&endpoint, error).into()
            }
            LoadError::File { path, error } => Self::File { path, error },
            error => Self::Usage(error.to_string()),
        }
    }
}
