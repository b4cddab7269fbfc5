//! `weir prefetch`: has the cluster fetch remote objects before they are read.

use std::collections::BTreeMap;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use weir_cluster::Selection;

use super::jobs::Waiting;
use super::{Context, prefetch_hub};
use crate::complete;
use crate::error::ToolError;
use crate::template;
use crate::uri::{Uri, keys};

/// Objects that are here already are not fetched again.
#[derive(Args, Debug)]
pub(crate) struct PrefetchArgs {
    /// BUCKET/OBJECT of a remote bucket, many by a template as in s3://data/shard-{000..127}.tar. With -r a prefix, or
    /// a bucket alone for all of it. hf://models/OWNER/NAME[@REVISION] is a whole repository
    #[arg(required = true, value_name = "URI", value_parser = remote, add = ArgValueCompleter::new(complete::uris))]
    uris: Vec<Uri>,
    /// Prefetch all objects with this prefix
    #[arg(long, short)]
    recursive: bool,
    /// Revalidate cached objects, and fetch those that have changed at the origin
    #[arg(long)]
    latest: bool,
    #[command(flatten)]
    waiting: Waiting,
}

pub(crate) fn run(context: &Context, args: PrefetchArgs) -> Result<(), ToolError> {
    // Names of one bucket are fetched by one job.
    let mut names: BTreeMap<_, Vec<String>> = BTreeMap::new();
    let mut orders = Vec::new();
    for uri in &args.uris {
        if let Some(revision) = prefetch_hub::revision(uri).filter(|_| !args.recursive) {
            prefetch_hub::run(context, uri, &revision, &args.waiting)?;
            continue;
        }
        match (
            args.recursive || uri.name.ends_with('/') || template::is_template(&uri.name),
            uri.name.as_str(),
        ) {
            (false, "") => {
                return Err(ToolError::Usage(format!(
                    "{}: expected BUCKET/OBJECT; -r fetches the whole bucket",
                    uri.bucket
                )));
            }
            (false, name) => names.entry(&uri.bucket).or_default().push(name.into()),
            (true, name) if name.ends_with('*') => {
                orders.push((&uri.bucket, Selection::Prefix(keys(uri).directory().into())));
            }
            (true, template) => orders.push((&uri.bucket, Selection::Template(template.into()))),
        }
    }
    orders.extend(names.into_iter().map(|(bucket, names)| (bucket, Selection::Names(names))));
    for (bucket, objects) in orders {
        let job = context.client.prefetch_objects(bucket, &objects, args.latest)?;
        args.waiting.follow(context, Some(&job), "fetched")?;
    }
    Ok(())
}

/// Parses a URI and requires a remote bucket, because other buckets have no origin to fetch from.
fn remote(text: &str) -> Result<Uri, String> {
    let uri: Uri = text.parse()?;
    match uri.bucket.is_remote() {
        true => Ok(uri),
        false => Err(format!("{} has no origin to fetch from", uri.bucket)),
    }
}
