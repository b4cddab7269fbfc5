//! `weir mv`: renames a bucket, or moves objects.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::LsoFlags;
use weir_client::bulk::Changes;

use super::cp::{expect_apart, expect_objects, named, place};
use super::jobs::Waiting;
use super::{Context, absent, parallel, rm};
use crate::complete;
use crate::error::ToolError;
use crate::output::printable;
use crate::uri::{ObjectUri, Uri, keys};

/// Renames a bucket, or moves objects. A move copies each object, and then deletes the version that it has copied.
#[derive(Args, Debug)]
pub(crate) struct MvArgs {
    /// BUCKET or BUCKET/OBJECT, or with -r a directory
    #[arg(value_parser = place, add = ArgValueCompleter::new(complete::uris))]
    from: Uri,
    /// Its new name, as in ais://data or s3://data/x.bin
    #[arg(value_parser = place, add = ArgValueCompleter::new(complete::uris))]
    to: Uri,
    /// Move all objects below this directory. The destination replaces it in their keys
    #[arg(long, short, conflicts_with = "no_wait")]
    recursive: bool,
    #[command(flatten)]
    waiting: Waiting,
}

pub(crate) fn run(
    context: &Context,
    MvArgs { from, to, recursive, waiting }: MvArgs,
) -> Result<(), ToolError> {
    let at = |of: &Uri, name: String| Uri { bucket: of.bucket.clone(), name };
    match (from.name.is_empty(), recursive) {
        (true, false) if to.name.is_empty() => {
            let job = context.client.rename_bucket(&from.bucket, &to.bucket)?;
            waiting.follow(context, Some(&job), &format!("renamed {} to {}:", from.bucket, to.bucket))
        }
        (true, false) => {
            Err(ToolError::Usage(format!("{} is a bucket: add -r to move its objects", from.bucket)))
        }
        (false, false) => {
            let to = at(&to, named(&to, &from.name));
            if from.bucket == to.bucket && !from.bucket.is_remote() {
                let source = ObjectUri::new(&from.bucket, &from.name).map_err(ToolError::Usage)?;
                let renamed = context.client.rename_object(&source.bucket, source.name.as_str(), &to.name);
                renamed.map_err(|error| absent(context, &from, error.into()))?;
            } else {
                move_all(context, &from, vec![(from.clone(), to.clone())])?;
            }
            let (from, to) = (printable(&from.to_string()), printable(&to.to_string()));
            context.output.result(&json!({ "from": from, "to": to }), |out| writeln!(out, "renamed to {to}"))
        }
        (_, true) if from.name.ends_with('*') => {
            Err(ToolError::Usage("expected a directory, and no prefix".into()))
        }
        (_, true) => {
            let (old, new) = (keys(&from).directory().to_owned(), keys(&to).directory().to_owned());
            let pair = |object: ObjectUri| {
                let name = object
                    .name
                    .as_str()
                    .strip_prefix(&old)
                    .map_or_else(|| named(&to, &from.name), |rest| format!("{new}{rest}"));
                (at(&from, object.name.to_string()), at(&to, name))
            };
            let objects = rm::objects(context, &from, Some(LsoFlags::default()))?;
            let moved = move_all(context, &from, objects.into_iter().map(pair).collect())?;
            context.output.result(&json!({ "moved": moved }), |out| writeln!(out, "moved {moved}"))
        }
    }
}

/// Returns the number of objects.
fn move_all(context: &Context, named: &Uri, mut pairs: Vec<(Uri, Uri)>) -> Result<usize, ToolError> {
    let client = context.client.routing();
    // A bucket can have several names, and a move onto itself would delete the only copy.
    if let Some((from, to)) = pairs.first() {
        let buckets = (client.backing_bucket(&from.bucket)?, client.backing_bucket(&to.bucket)?);
        if buckets.0 == buckets.1 {
            pairs.iter_mut().for_each(|(from, to)| to.bucket = from.bucket.clone());
        }
    }
    // The marker of the directory itself has no key at the top of a bucket.
    pairs.retain(|(_, to)| !to.name.is_empty());
    expect_apart(named, pairs.iter().map(|(from, to)| (from, to)))?;
    let changes = Changes::of(&client);
    let total = parallel::counted(context, pairs, |(from, to)| {
        expect_objects([&from, &to])?;
        let etag = changes.copy_current(&from, &to).map_err(|error| absent(context, &from, error.into()))?;
        Ok(client.delete_if_match(&from.bucket, &from.name, &etag).map(|()| 0)?)
    })?;
    Ok(total.objects)
}
