//! `weir rmb`: deletes buckets with all their objects.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_client::api::ListQuery;
use weir_types::Bucket;

use super::Context;
use crate::complete;
use crate::error::ToolError;
use crate::uri::BucketUri;

/// A remote bucket keeps its objects at the origin: the node drops its copies and forgets the bucket.
#[derive(Args, Debug)]
pub(crate) struct RmbArgs {
    /// Buckets, as in ais://data
    #[arg(required = true, value_name = "BUCKET", add = ArgValueCompleter::new(complete::buckets))]
    buckets: Vec<BucketUri>,
    /// Delete buckets that have objects without asking, and ignore missing buckets
    #[arg(long, short)]
    force: bool,
}

pub(crate) fn run(context: &Context, args: RmbArgs) -> Result<(), ToolError> {
    if !args.force {
        args.buckets.iter().try_for_each(|BucketUri(bucket)| confirm(context, bucket))?;
    }
    for BucketUri(bucket) in &args.buckets {
        match context.client.destroy_bucket(bucket) {
            Err(error) if args.force && error.is_absence() => {}
            other => other?,
        }
    }
    let names: Vec<_> = args.buckets.iter().map(|b| b.0.to_string()).collect();
    context.output.result(&json!({ "deleted": names }), |out| {
        args.buckets.iter().try_for_each(|BucketUri(bucket)| match bucket.is_remote() {
            true => {
                writeln!(out, "forgot {bucket}: its cached objects are evicted, the origin keeps its objects")
            }
            false => writeln!(out, "deleted {bucket}"),
        })
    })
}

/// Fails unless the deletion of a bucket loses no object, or a person agrees to it.
fn confirm(context: &Context, bucket: &Bucket) -> Result<(), ToolError> {
    if bucket.is_remote() || matches!(context.client.backend_of(bucket), Ok(Some(_))) {
        return Ok(());
    }
    let ask = ListQuery { props: "name".into(), page_size: 1, ..ListQuery::default() };
    let fact = match context.client.objects(bucket, ask).next() {
        None => return Ok(()),
        Some(Ok(_)) => format!("{bucket} is not empty"),
        Some(Err(error)) if error.status() == Some(403) => {
            format!("{bucket} may have objects that you cannot list")
        }
        Some(Err(error)) => return Err(error.into()),
    };
    match context.output.ask(&format!("{fact}. Delete it with all its objects?"))? {
        Some(true) => Ok(()),
        _ => {
            Err(ToolError::Usage(format!("nothing was deleted, because {fact}: confirm it, or add --force")))
        }
    }
}
