//! `weir cache`: the figures and the rules of the cache.

mod rules;

use clap::{Args, Subcommand};

use super::Context;
use crate::error::ToolError;

/// The path of the cache in the API.
const PATH: &str = "/v1/cache";

#[derive(Args, Debug)]
pub(crate) struct CacheArgs {
    #[command(subcommand)]
    command: CacheCommand,
}

#[derive(Subcommand, Debug)]
enum CacheCommand {
    /// Set rules for a remote bucket, or for a prefix. For each setting, the longest prefix that has it decides
    Set(rules::SetArgs),
    /// Remove the rule of a bucket or a prefix, or only some of its settings
    Unset(rules::UnsetArgs),
}

pub(crate) fn run(context: &Context, args: CacheArgs) -> Result<(), ToolError> {
    match args.command {
        CacheCommand::Set(args) => rules::set(context, &args),
        CacheCommand::Unset(args) => rules::unset(context, &args),
    }
}
