//! `weir prefetch`: has the cluster fetch remote objects before they are read.

mod lines;
mod list;
mod paths;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use weir_cluster::Selection;

use super::jobs::Waiting;
use super::{Context, prefetch_hub};
use crate::complete;
use crate::error::ToolError;
use crate::template;
use crate::uri::{Uri, keys};
use paths::Directories;

/// An argument.
#[derive(Clone, Debug)]
enum Named {
    Uri(Uri),
    /// A path within a directory that is an origin.
    Path(PathBuf),
}

/// Objects that are here already are not fetched again.
#[derive(Args, Debug, Default)]
pub(crate) struct PrefetchArgs {
    /// BUCKET/OBJECT of a remote bucket, many by a template as in s3://data/shard-{000..127}.tar. With -r a prefix, or
    /// a bucket alone for all of it. hf://models/OWNER/NAME[@REVISION] is a whole repository. A directory that is an origin
    /// may be named by its absolute path
    #[arg(required_unless_present = "from", value_name = "URI", value_parser = remote, add = ArgValueCompleter::new(complete::uris))]
    uris: Vec<Named>,
    /// Read a list from this file, or with - from standard input. Each line has a URI, or a key below the one URI argument
    #[arg(long, value_name = "FILE", conflicts_with_all = ["recursive", "no_wait"])]
    from: Option<PathBuf>,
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
    let directories = Directories::of(&context.client);
    let located = |named: &Named| match named {
        Named::Uri(uri) => Ok(uri.clone()),
        Named::Path(path) => directories.argument(path, args.recursive || args.from.is_some()),
    };
    let uris = args.uris.iter().map(located).collect::<Result<Vec<_>, ToolError>>()?;
    match (&args.from, &uris[..]) {
        (None, _) => fetch(context, &uris, &args),
        (Some(file), [] | [_]) => {
            list::run(context, file, uris.first(), &directories, (args.latest, args.waiting))
        }
        (Some(_), _) => Err(ToolError::Call("--from takes at most one URI, below which its keys are".into())),
    }
}

/// Fetches the object with this name, or else the directory.
pub(crate) fn all_of(context: &Context, mut uri: Uri) -> Result<(), ToolError> {
    let is_repository = prefetch_hub::revision(&uri).is_some();
    let is_object = !is_repository
        && keys(&uri).object.is_some()
        && context.client.head_object(&uri.bucket, &uri.name).is_ok();
    let objects = match () {
        () if is_repository => return fetch(context, &[uri], &PrefetchArgs::default()),
        () if is_object => Selection::Names(vec![std::mem::take(&mut uri.name)]),
        () => Selection::Prefix(keys(&uri).directory().into()),
    };
    Waiting::default().follow(
        context,
        Some(&context.client.prefetch_objects(&uri.bucket, &objects, false)?),
        "fetched",
    )
}

fn fetch(context: &Context, uris: &[Uri], args: &PrefetchArgs) -> Result<(), ToolError> {
    // Names of one bucket are fetched by one job.
    let mut names: BTreeMap<_, Vec<String>> = BTreeMap::new();
    let mut orders = Vec::new();
    for uri in uris {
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
fn remote(text: &str) -> Result<Named, String> {
    if text.starts_with('/') {
        return Ok(Named::Path(text.into()));
    }
    let uri: Uri = text.parse()?;
    match uri.bucket.is_remote() {
        true => Ok(Named::Uri(uri)),
        false => Err(format!("{} has no origin to fetch from", uri.bucket)),
    }
}
