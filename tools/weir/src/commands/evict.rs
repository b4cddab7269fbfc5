//! `weir evict`: deletes the cached copies of remote objects.

use std::sync::atomic::{AtomicUsize, Ordering};

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::LsoFlags;

use super::{Context, parallel, rm};
use crate::complete;
use crate::error::ToolError;
use crate::uri::Uri;

#[derive(Args, Debug)]
pub(crate) struct EvictArgs {
    /// BUCKET/OBJECT of a remote bucket; many with a template. With -r a directory, or a bucket alone for all of it
    #[arg(required = true, value_name = "URI", value_parser = remote,
        add = ArgValueCompleter::new(complete::uris))]
    uris: Vec<Uri>,
    /// Also evict all objects below this directory. With a * at its end, as in 's3://data/shard-0*', the URI is a prefix
    #[arg(long, short)]
    recursive: bool,
    /// Number of objects to evict in parallel. By default it follows the latency, from 32 to 128
    #[arg(long, short, value_name = "N")]
    jobs: Option<usize>,
}

pub(crate) fn run(context: &Context, args: EvictArgs) -> Result<(), ToolError> {
    let mut objects = Vec::new();
    for uri in &args.uris {
        if uri.name.is_empty() && !args.recursive {
            return Err(ToolError::Usage(format!(
                "{}: expected BUCKET/OBJECT; -r evicts all cached objects of a bucket",
                uri.bucket
            )));
        }
        objects.extend(rm::objects(
            context,
            uri,
            args.recursive.then_some(LsoFlags::CACHED | LsoFlags::PARTIAL),
        )?);
    }
    let items = objects.into_iter().map(Ok);
    let gone = AtomicUsize::new(0);
    let total = parallel::run(args.jobs, items, |uri| {
        match context.client.evict_object(&uri.bucket, uri.name.as_str()) {
            // A full cache evicts objects between the listing and this request.
            Err(error) if args.recursive && error.is_missing_object() => {
                gone.fetch_add(1, Ordering::Relaxed);
                Ok(0)
            }
            // The object is not cached, but it may still exist at the origin.
            Err(error) if error.is_missing_object() => Err(ToolError::Usage(format!("{uri} is not cached"))),
            evicted => Ok(evicted.map(|()| 0)?),
        }
    })?;
    let evicted = total.objects - gone.into_inner();
    context.output.result(&json!({ "evicted": evicted }), |out| writeln!(out, "evicted {evicted}"))
}

/// Parses a URI and requires a remote bucket: an evicted object without an origin could not be fetched again.
fn remote(text: &str) -> Result<Uri, String> {
    let uri: Uri = text.parse()?;
    if uri.bucket.is_remote() {
        Ok(uri)
    } else {
        Err(format!("{} has no origin to fetch from again; `weir rm` deletes objects", uri.bucket))
    }
}
