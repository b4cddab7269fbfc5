//! `weir cluster backup`, `salvage` and `restore`: the way back from lost or old state.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;
use weir_node::{AllowedGaps, NodeError, SAVED_BYTES_MAX};

use crate::commands::Context;
use crate::error::ToolError;
use crate::logging;
use crate::serve::{self, ConfigArgs};

#[derive(Args, Debug)]
pub(crate) struct BackupArgs {
    /// The file to write. Only its owner can read it
    file: PathBuf,
}

#[derive(Args, Debug)]
pub(crate) struct SalvageArgs {
    /// The file to write. Only its owner can read it
    file: PathBuf,
    #[command(flatten, next_help_heading = "The node, as for `weir serve`")]
    node: ConfigArgs,
}

#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// The files of `weir cluster salvage` from the other nodes, and a backup if there is one
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Continue without the salvage file of this target, because it is down or lost; may be repeated
    #[arg(long, value_name = "ID")]
    without: Vec<String>,
    /// Continue even if no cluster state survives. This recovers buckets and objects, but not users or settings
    #[arg(long)]
    from_disks: bool,
    #[command(flatten, next_help_heading = "The node, as for `weir serve`")]
    node: ConfigArgs,
}

pub(super) fn backup(context: &Context, args: &BackupArgs) -> Result<(), ToolError> {
    let mut bytes = Vec::new();
    let read = context.client.backup()?.take(SAVED_BYTES_MAX).read_to_end(&mut bytes);
    read.map_err(|e| ToolError::Protocol {
        what: "GET /v1/cluster/backup".into(),
        expected: "a backup",
        got: e.to_string(),
    })?;
    tell_saved(context, &args.file, &weir_node::keep_backup(&bytes, &args.file).map_err(failed)?)
}

pub(super) fn salvage(context: &Context, args: SalvageArgs) -> Result<(), ToolError> {
    logging::start("warn");
    let content = weir_node::salvage(&serve::config(args.node)?, &args.file).map_err(failed)?;
    tell_saved(context, &args.file, &content)
}

pub(super) fn restore(context: &Context, args: RestoreArgs) -> Result<(), ToolError> {
    logging::start("warn");
    let allowed = AllowedGaps { without: args.without, from_disks: args.from_disks };
    let done = weir_node::restore(&serve::config(args.node)?, &args.files, &allowed).map_err(failed)?;
    context.output.result(&done, |out| {
        let source = done.source.as_deref().unwrap_or("the disks");
        writeln!(out, "cluster {} is restored from {source}", done.cluster)?;
        writeln!(
            out,
            "targets: {}, buckets: {}, users: {}, gaps: {}",
            done.targets,
            done.buckets,
            done.users,
            done.gaps.len()
        )?;
        done.gaps.iter().try_for_each(|gap| writeln!(out, "  {gap}"))?;
        writeln!(out, "start this node first, then the others")
    })
}

fn tell_saved(context: &Context, file: &Path, content: &str) -> Result<(), ToolError> {
    let file = file.display().to_string();
    context
        .output
        .result(&json!({ "file": file, "content": content }), |out| writeln!(out, "{file} has {content}"))
}

fn failed(error: NodeError) -> ToolError {
    ToolError::Node(error.to_string())
}
