//! `weir job`: starts and stops jobs. Other commands use this file to wait for the jobs that they start.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::{Snap, StartMsg};
use weir_client::api::Jobs;

use super::job::report;
use super::{Context, job};
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, size};
use crate::uri::BucketUri;

#[derive(Subcommand, Debug)]
pub(crate) enum JobCommand {
    /// Start a job
    Start(StartArgs),
    /// Stop jobs. Completed work is not rolled back
    Stop(StopArgs),
    /// Show running jobs, jobs of one kind, or one job's progress on each target
    Ls(job::ShowJobArgs),
    /// Wait for jobs to finish, and fail if one of them failed
    Wait(job::WaitArgs),
}

#[derive(Args, Debug)]
pub(crate) struct StartArgs {
    /// lru, cleanup, mirror, scrub, rebalance or resilver
    #[arg(add = ArgValueCompleter::new(complete::kinds))]
    kind: String,
    /// Buckets to work on. Without them all buckets, where the job allows it
    #[arg(value_name = "BUCKET", add = ArgValueCompleter::new(complete::buckets))]
    buckets: Vec<BucketUri>,
    /// Only on this target, by its host or ID
    #[arg(long, value_name = "NODE", add = ArgValueCompleter::new(complete::nodes))]
    node: Option<String>,
    /// Wait for the job to finish, and fail if it does
    #[arg(long)]
    wait: bool,
    /// With --wait: succeed even if the job skips input
    #[arg(long, requires = "wait")]
    allow_gaps: bool,
}

#[derive(Args, Debug)]
pub(crate) struct StopArgs {
    /// The ID of a job, or a kind for all running jobs of it
    #[arg(add = ArgValueCompleter::new(complete::jobs))]
    job: String,
    /// With a kind: only jobs on this bucket, or that copy from it
    #[arg(long, value_name = "BUCKET", add = ArgValueCompleter::new(complete::buckets))]
    bucket: Option<BucketUri>,
}

/// Whether a command waits for the job that it has started.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct Waiting {
    /// Do not wait: print the ID of the job, which continues in the background
    #[arg(long)]
    pub(super) no_wait: bool,
    /// Print progress lines even if standard error is not a terminal
    #[arg(long, conflicts_with = "no_wait")]
    pub(super) progress: bool,
    /// Succeed even if the job skips input, such as objects that do not exist
    #[arg(long, conflicts_with = "no_wait")]
    pub(super) allow_gaps: bool,
}

pub(crate) fn run(context: &Context, command: JobCommand) -> Result<(), ToolError> {
    match command {
        JobCommand::Start(args) => start(context, &args),
        JobCommand::Stop(args) => stop(context, &args),
        JobCommand::Ls(args) => job::show(context, &args),
        JobCommand::Wait(args) => job::wait(context, &args),
    }
}

/// Starts a job of this kind. Returns its ID, or `None` if there is nothing to do.
pub(super) fn begin(
    context: &Context,
    kind: &str,
    buckets: &[BucketUri],
    node: Option<&str>,
) -> Result<Option<String>, ToolError> {
    let buckets = buckets.iter().map(|bucket| bucket.0.clone()).collect();
    Ok(context.client.start_job(&StartMsg {
        kind: kind.into(),
        buckets,
        node: super::cluster::target_id(&context.client, node)?.unwrap_or_default(),
    })?)
}

fn start(context: &Context, args: &StartArgs) -> Result<(), ToolError> {
    let begun = begin(context, &args.kind, &args.buckets, args.node.as_deref())?;
    let waiting = Waiting { no_wait: !args.wait, progress: false, allow_gaps: args.allow_gaps };
    waiting.follow(context, begun.as_deref(), "worked on")
}

impl Waiting {
    /// Waits for a job that a command has started, and prints its outcome. With `--no-wait`, it prints only the ID.
    pub(super) fn follow(self, context: &Context, job: Option<&str>, verb: &str) -> Result<(), ToolError> {
        let Some(id) = job else {
            return context
                .output
                .result(&json!({ "job": null }), |out| writeln!(out, "there is nothing to do"));
        };
        if self.no_wait {
            return context.output.result(&json!({ "job": id }), |out| {
                writeln!(
                    out,
                    "job {id} has begun: `weir wait {id}` waits for its end, `weir job stop {id}` stops it"
                )
            });
        }
        let (status, done) = job::wait_for(context, id, None, self.progress)?;
        report::expect_no_error(&status)?;
        let mut value =
            json!({ "job": id, "kind": status.kind, "objects": done.objects, "bytes": done.bytes });
        // The job has ended well, also if a target cannot be asked for its explanation.
        let parts = context.client.job_parts(Jobs::Id(id)).unwrap_or_default().into_values().flatten();
        let notes: BTreeSet<String> = parts.map(|part| part.ctlmsg).filter(|note| !note.is_empty()).collect();
        if !notes.is_empty() {
            value["notes"] = json!(notes);
        }
        if let Some(left_out) = &status.left_out {
            value["left_out"] = json!(left_out);
        }
        context.output.result(&value, |out| {
            let s = if done.objects == 1 { "" } else { "s" };
            writeln!(out, "{verb} {} object{s}, {}", done.objects, size(done.bytes))?;
            // Gaps that are not allowed are named in the error.
            if let Some(left_out) = status.left_out.as_ref().filter(|_| self.allow_gaps) {
                writeln!(out, "{}", printable(&left_out.text))?;
            }
            notes.iter().try_for_each(|note| writeln!(out, "{note}"))
        })?;
        report::expect_no_gaps(&status, self.allow_gaps)
    }
}

fn stop(context: &Context, args: &StopArgs) -> Result<(), ToolError> {
    // Try the argument as a job's ID first, and then as a kind.
    let (parts, which) = match context.client.job_parts(Jobs::Id(&args.job)) {
        Err(error) if error.is_absence() => {
            let of_kind =
                context.client.job_parts(Jobs::Kind(&args.job)).map_err(|error| match error.is_absence() {
                    true => {
                        ToolError::Usage(format!("no job or kind {}: `weir job ls` lists the jobs", args.job))
                    }
                    false => error.into(),
                });
            (of_kind?, Jobs::Kind(&args.job))
        }
        found => (found?, Jobs::Id(&args.job)),
    };
    let bucket = args.bucket.as_ref().map(|bucket| &bucket.0);
    // This is the cluster's rule: an ID needs no bucket, and a copy belongs to its source.
    let is_meant = |part: &Snap| {
        matches!(which, Jobs::Id(_)) || bucket.is_none_or(|bucket| part.bck.parse().as_ref() == Some(bucket))
    };
    let running = parts.into_values().flatten().filter(|part| !part.has_ended() && is_meant(part));
    let running: BTreeSet<(String, String)> = running.map(|part| (part.kind, part.id)).collect();
    context.client.stop_jobs(which, bucket)?;
    let ids: Vec<_> = running.iter().map(|(_, id)| id).collect();
    context.output.result(&json!({ "stopped": ids }), |out| {
        if running.is_empty() {
            return writeln!(out, "no such job runs");
        }
        running.iter().try_for_each(|(kind, id)| writeln!(out, "{kind} {id} stops"))
    })
}
