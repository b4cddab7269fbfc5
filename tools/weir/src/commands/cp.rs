//! Copies within the cluster, and renames. The bytes do not pass through this program.

use std::collections::HashMap;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::LsoFlags;
use weir_client::api::CopyJob;
use weir_cluster::Selection;

use super::jobs::Waiting;
use super::{Context, absent, listed_object, names_with, parallel};
use crate::complete;
use crate::error::ToolError;
use crate::output::printable;
use crate::template;
use crate::uri::{ObjectUri, Uri, keys};

/// Single objects that are copied at once.
const AT_ONCE: usize = 8;

/// `weir cp ais://a ais://b` copies a bucket. Objects that are there already with the same content stay as they are.
#[derive(Args, Debug)]
#[command(override_usage = "weir cp [OPTIONS] <URI>... <DEST>")]
pub(crate) struct CpArgs {
    /// A bucket, BUCKET/OBJECT, many objects by a template as in ais://data/shard-{000..127}.tar, or with -r a directory.
    /// The last one is the destination: a bucket, a directory, or BUCKET/OBJECT for one object
    #[arg(required = true, num_args = 2.., value_name = "URI", value_parser = place,
        add = ArgValueCompleter::new(complete::uris))]
    uris: Vec<Uri>,
    /// Also copy all objects below this directory, or with a prefix that ends with *. Each new key is the destination
    /// followed by the full source key
    #[arg(long, short)]
    recursive: bool,
    /// For a remote bucket, copy only the objects that are fully cached. A copy onto itself always does
    #[arg(long)]
    cached: bool,
    /// Also copy objects that are not cached. This is the default
    #[arg(long, alias = "all", hide = true, conflicts_with = "cached")]
    origin: bool,
    #[command(flatten)]
    follow: Follow,
    #[command(flatten)]
    waiting: Waiting,
}

/// Options for objects that were copied before and have changed at the source since.
#[derive(Args, Clone, Copy, Debug)]
struct Follow {
    /// Revalidate the cached objects of a remote source first. If the destination is the same bucket, only revalidate
    #[arg(long)]
    latest: bool,
    /// Like --latest, and also delete objects that are not in the source. Nothing is deleted at an origin
    #[arg(long)]
    sync: bool,
}

impl Follow {
    fn job<'a>(self, from: &'a Uri, to: &'a Uri) -> CopyJob<'a> {
        CopyJob {
            from: &from.bucket,
            to: &to.bucket,
            prepend: &to.name,
            latest: self.latest,
            sync: self.sync,
        }
    }
}

/// Renames a bucket, or an object within its bucket.
#[derive(Args, Debug)]
pub(crate) struct MvArgs {
    /// BUCKET or BUCKET/OBJECT
    #[arg(value_parser = place, add = ArgValueCompleter::new(complete::uris))]
    from: Uri,
    /// Its new name, as in ais://data or ais://data/x.bin
    #[arg(value_parser = place, add = ArgValueCompleter::new(complete::uris))]
    to: Uri,
    #[command(flatten)]
    waiting: Waiting,
}

pub(crate) fn copy(context: &Context, mut args: CpArgs) -> Result<(), ToolError> {
    let Some(to) = args.uris.pop() else { return Ok(()) };
    let is_set = |uri: &Uri| args.recursive || uri.name.is_empty() || template::is_template(&uri.name);
    let (sets, single): (Vec<_>, Vec<_>) = args.uris.iter().cloned().partition(is_set);
    if !single.is_empty() {
        objects(context, single, &to, (args.uris.len() > 1, args.follow))?;
    }
    let to = Uri { name: keys(&to).directory().into(), ..to };
    if args.follow.sync && !sets.is_empty() && !to.name.is_empty() {
        return Err(ToolError::Usage(format!(
            "--sync keeps the keys, so its destination is a bucket, such as {}",
            to.bucket
        )));
    }
    for from in &sets {
        // A copy onto itself refreshes the cache, and must not fetch the whole bucket.
        let at_origin = args.origin || !(args.cached || from.bucket == to.bucket && to.name.is_empty());
        let job = args.follow.job(from, &to);
        let wait = |id: String| args.waiting.follow(context, Some(&id), "copied");
        if template::is_template(&from.name) && !args.recursive {
            wait(context.client.copy_objects(&job, &Selection::Template(from.name.clone()))?)?;
            continue;
        }
        let flags = if at_origin { LsoFlags::default() } else { LsoFlags::CACHED };
        let object = listed_object(context, from, flags)?;
        let is_empty = |prefix: &String| {
            context.client.objects(&from.bucket, names_with(prefix, flags)).next().is_none()
        };
        let must_exist = at_origin && !args.follow.sync && !from.name.is_empty();
        if must_exist && object.is_none() && keys(from).prefixes.iter().all(is_empty) {
            return Err(ToolError::Usage(printable(&format!("no object matches {from}"))));
        }
        if let Some(key) = &object {
            wait(context.client.copy_objects(&job, &Selection::Names(vec![key.clone()]))?)?;
        }
        for prefix in keys(from).prefixes {
            if object.is_none() || args.follow.sync || !is_empty(&prefix) {
                wait(context.client.copy_bucket(&job, &prefix, at_origin)?)?;
            }
        }
    }
    Ok(())
}

/// Copies objects one by one. [`named`] gives the name of each copy.
fn objects(
    context: &Context,
    from: Vec<Uri>,
    to: &Uri,
    (many, follow): (bool, Follow),
) -> Result<(), ToolError> {
    if many && !to.name.is_empty() && !to.name.ends_with('/') {
        return Err(ToolError::Usage(format!(
            "{}/{}: several objects need a prefix that ends with a slash",
            to.bucket, to.name
        )));
    }
    let mut sources = HashMap::new();
    for uri in &from {
        let name = named(to, &uri.name);
        if let Some(other) = sources.insert(name.clone(), uri).filter(|other| *other != uri) {
            let text = format!("{other} and {uri} would both be {}/{name}: nothing was copied", to.bucket);
            return Err(ToolError::Usage(printable(&text)));
        }
    }
    let total = parallel::run(AT_ONCE, from.into_iter().map(Ok), |uri| {
        let source = ObjectUri::new(&uri.bucket, &uri.name).map_err(ToolError::Usage)?;
        let copy = ObjectUri::new(&to.bucket, &named(to, &uri.name)).map_err(ToolError::Usage)?;
        let key = copy.name.as_str();
        let copied = context.client.copy_object(
            (&source.bucket, source.name.as_str()),
            (&to.bucket, key),
            follow.latest || follow.sync,
        );
        copied.map_err(|error| absent(context, &uri, error.into()))?;
        Ok(context.client.object_props(&to.bucket, key, None)?.size)
    })?;
    total.print(context.output, "copied")
}

/// The name of an object at its destination. If `to` is a bucket or ends with a slash, the last part of `name` is
/// appended to it.
fn named(to: &Uri, name: &str) -> String {
    match to.name.is_empty() || to.name.ends_with('/') {
        true => format!("{}{}", to.name, name.rsplit('/').next().unwrap_or(name)),
        false => to.name.clone(),
    }
}

pub(crate) fn rename(context: &Context, args: MvArgs) -> Result<(), ToolError> {
    let MvArgs { from, to, waiting } = args;
    let whole = |uri: &Uri| printable(&format!("{}/{}", uri.bucket, uri.name));
    match (from.name.is_empty(), to.name.is_empty()) {
        (true, true) => {
            let job = context.client.rename_bucket(&from.bucket, &to.bucket)?;
            waiting.follow(context, Some(&job), &format!("renamed {} to {}:", from.bucket, to.bucket))
        }
        (false, false) if from.bucket == to.bucket => {
            let source = ObjectUri::new(&from.bucket, &from.name).map_err(ToolError::Usage)?;
            let name = named(&to, &from.name);
            let renamed = context.client.rename_object(&source.bucket, source.name.as_str(), &name);
            renamed.map_err(|error| absent(context, &from, error.into()))?;
            let name = printable(&format!("{}/{name}", to.bucket));
            context.output.result(&json!({ "from": whole(&from), "to": name }), |out| {
                writeln!(out, "renamed to {name}")
            })
        }
        _ => Err(ToolError::Usage(format!(
            "an object keeps its bucket: copy it with `weir cp {} {}`, then remove the old one with `weir rm`",
            whole(&from),
            whole(&to)
        ))),
    }
}

/// Parses a URI. For a local path, the error points to `weir put` and `weir get`.
fn place(text: &str) -> Result<Uri, String> {
    if !text.contains("://") {
        return Err(format!(
            "{text:?} is no BUCKET/OBJECT: `weir put FILE ais://BUCKET/` stores files, `weir get ais://BUCKET/OBJECT FILE` reads them"
        ));
    }
    text.parse()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_get_their_names() {
        let check =
            |to: &str, name: &str, expected: &str| assert_eq!(named(&to.parse().unwrap(), name), expected);
        check("ais://b", "d/x", "x");
        check("ais://b/new/", "d/x", "new/x");
        check("ais://b/new", "d/x", "new");
    }
}
