//! `weir promote`: turns files on the hosts of targets into objects.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use weir_ais::PromoteMsg;

use super::Context;
use super::jobs::Waiting;
use crate::complete;
use crate::error::ToolError;
use crate::uri::{Uri, keys};

/// The targets read the files themselves, from the directories that `promote_dirs` of their configuration allows.
#[derive(Args, Debug)]
pub(crate) struct PromoteArgs {
    /// A file or a directory on the hosts of the targets, as an absolute path
    path: String,
    /// BUCKET[/DIRECTORY/]; for a single file without -r also BUCKET/OBJECT
    #[arg(add = ArgValueCompleter::new(complete::uris))]
    uri: Uri,
    /// Include subdirectories
    #[arg(long, short)]
    recursive: bool,
    /// Replace existing objects
    #[arg(long)]
    overwrite: bool,
    /// Delete each file once its object is stored
    #[arg(long)]
    delete_source: bool,
    /// Only the files of this target, by its host or ID: for a directory that several targets share
    #[arg(long, value_name = "NODE", add = ArgValueCompleter::new(complete::nodes))]
    node: Option<String>,
    #[command(flatten)]
    waiting: Waiting,
}

pub(crate) fn run(context: &Context, args: PromoteArgs) -> Result<(), ToolError> {
    let object = if args.recursive { keys(&args.uri).directory().into() } else { args.uri.name };
    let files = PromoteMsg {
        node: super::cluster::target_id(&context.client, args.node.as_deref())?.unwrap_or_default(),
        source: args.path,
        object,
        recursive: args.recursive,
        overwrite: args.overwrite,
        delete_source: args.delete_source,
    };
    let job = context.client.promote(&args.uri.bucket, &files)?;
    args.waiting.follow(context, job.as_deref(), "promoted")
}
