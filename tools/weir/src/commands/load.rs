//! `weir load`: passes its arguments to the load generator.

use std::ffi::OsString;

use clap::{Args, Parser};
use weir_load::cli::LoadCli;
use weir_load::{LoadError, Verdict};

use crate::cli::Common;
use crate::error::ToolError;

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
    match weir_load::execute(cli)? {
        Verdict::Good => Ok(()),
        Verdict::Nothing => Err(ToolError::Usage("not one request succeeded".into())),
        Verdict::WrongContent => {
            Err(ToolError::Usage("some objects differ from the bytes that were written".into()))
        }
    }
}

impl From<LoadError> for ToolError {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Unreachable { endpoint, error } => {
                Self::Unreachable { endpoint, got: error.to_string() }
            }
            LoadError::File { path, error } => Self::File { path, error },
            error => Self::Usage(error.to_string()),
        }
    }
}
