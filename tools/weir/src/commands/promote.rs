//! `weir promote`: turns files on the hosts of targets into objects.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use ureq::http::Method;

use super::Context;
use super::jobs::Waiting;
use crate::complete;
use crate::error::ToolError;
use crate::uri::{Uri, bucket_target};

/// The targets read the files themselves, from the directories that `promote_dirs` of their configuration allows.
#[derive(Args, Debug)]
pub(crate) struct PromoteArgs {
    /// A file or a directory on the hosts of the targets, as an absolute path
    path: String,
    /// BUCKET[/PREFIX/]; for a single file also BUCKET/OBJECT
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
    /// Only the files of this target: for a directory that several targets share
    #[arg(long, value_name = "ID", add = ArgValueCompleter::new(complete::nodes))]
    node: Option<String>,
    #[command(flatten)]
    waiting: Waiting,
}

pub(crate) fn run(context: &Context, args: PromoteArgs) -> Result<(), ToolError> {
    let PromoteArgs { path, uri, .. } = &args;
    let value = json!({ "tid": args.node.as_deref().unwrap_or_default(), "src": path, "obj": uri.name, "rcr": args.recursive,
        "ovw": args.overwrite, "dls": args.delete_source });
    let target = bucket_target(&uri.bucket).replacen("/v1/buckets/", "/v1/objects/", 1);
    let body = json!({ "action": "promote", "name": path, "value": value });
    let job = context.client.begin(Method::POST, &target, &body)?;
    args.waiting.follow(context, job.as_deref(), "promoted")
}
