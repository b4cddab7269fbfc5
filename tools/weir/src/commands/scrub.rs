//! `weir scrub`: has the targets read every copy of a bucket's objects, and repair damaged ones.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_types::Provider;

use super::{Context, job, jobs};
use crate::complete;
use crate::error::ToolError;
use crate::output::size;
use crate::uri::BucketUri;

/// Damaged copies are replaced by good ones. A damaged object without another copy is named, and stays.
#[derive(Args, Debug)]
pub(crate) struct ScrubArgs {
    /// Buckets, as in ais://data. The default is all buckets in the cluster
    #[arg(value_name = "BUCKET", add = ArgValueCompleter::new(complete::buckets))]
    buckets: Vec<BucketUri>,
}

pub(crate) fn run(context: &Context, mut args: ScrubArgs) -> Result<(), ToolError> {
    if args.buckets.is_empty() {
        args.buckets = context.client.buckets(Some(Provider::Ais))?.into_iter().map(BucketUri).collect();
    }
    let (mut rows, mut bad) = (Vec::new(), None);
    // Run one job at a time, because each reads every byte of its bucket.
    for bucket in &args.buckets {
        let Some(id) = jobs::begin(context, "scrub", std::slice::from_ref(bucket), None)? else { continue };
        let (status, done) = job::wait_for(context, &id, None, false)?;
        rows.push((bucket.0.to_string(), done, status.err.clone()));
        if !status.err.is_empty() {
            bad.get_or_insert(ToolError::Job { id, state: status.err });
        }
    }
    let value = rows.iter().map(|(bucket, done, error)| {
        json!({ "bucket": bucket, "objects": done.objects, "bytes": done.bytes, "error": error })
    });
    context.output.result(&value.collect::<Vec<_>>(), |out| {
        rows.iter().try_for_each(|(bucket, done, error)| match (error.is_empty(), done.objects) {
            (true, 0) => writeln!(out, "{bucket}: every copy is good"),
            (true, n) => writeln!(out, "{bucket}: {n} objects repaired, {}", size(done.bytes)),
            (false, n) => writeln!(out, "{bucket}: {n} objects repaired, and damage remains"),
        })
    })?;
    bad.map_or(Ok(()), Err)
}
