//! `weir cp`: copies within the cluster, or at the origin. The bytes do not pass through this program.

use std::collections::{HashMap, HashSet};

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use weir_ais::LsoFlags;
use weir_client::api::{CopyJob, ListQuery};
use weir_client::bulk::Changes;
use weir_cluster::Selection;

use super::jobs::Waiting;
use super::{Context, absent, listed_object, names_with, parallel};
use crate::complete;
use crate::error::ToolError;
use crate::output::printable;
use crate::template;
use crate::uri::{ObjectUri, Uri, keys};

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
        if from.bucket == to.bucket && !to.name.is_empty() && !args.waiting.no_wait {
            within_bucket(context, from, &to, (flags, args.follow))?;
            continue;
        }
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
    let pairs = from
        .into_iter()
        .map(|uri| (Uri { bucket: to.bucket.clone(), name: named(to, &uri.name) }, uri, None));
    one_by_one(context, pairs.collect(), follow)
}

/// Makes each copy from its source, whose size may be known.
fn one_by_one(
    context: &Context,
    copies: Vec<(Uri, Uri, Option<u64>)>,
    follow: Follow,
) -> Result<(), ToolError> {
    let changes = Changes::of(&context.client);
    let total = parallel::counted(context, copies, |(copy, source, size)| {
        expect_objects([&source, &copy])?;
        changes
            .copy(&source, &copy, follow.latest || follow.sync)
            .map_err(|error| absent(context, &source, error.into()))?;
        size.map_or_else(|| Ok(context.client.object_props(&copy.bucket, &copy.name, None)?.size), Ok)
    })?;
    total.print(context.output, "copied")
}

/// Copies a directory into another one of its bucket. A job would meet its own copies, so this lists first.
fn within_bucket(
    context: &Context,
    from: &Uri,
    to: &Uri,
    (flags, follow): (LsoFlags, Follow),
) -> Result<(), ToolError> {
    let at = |name: String| Uri { bucket: from.bucket.clone(), name };
    let mut sources = Vec::from_iter(listed_object(context, from, flags)?.map(|name| (name, None)));
    for prefix in keys(from).prefixes {
        for entry in context
            .client
            .objects(&from.bucket, ListQuery { props: "name,size".into(), ..names_with(&prefix, flags) })
        {
            sources.push(entry.map(|entry| (entry.name, Some(entry.size)))?);
        }
    }
    let copies = Vec::from_iter(
        sources.into_iter().map(|(name, size)| (at(format!("{}{name}", to.name)), at(name), size)),
    );
    expect_apart(from, copies.iter().map(|(copy, source, _)| (source, copy)))?;
    one_by_one(context, copies, follow)
}

/// Fails unless both URIs have valid keys.
pub(super) fn expect_objects(uris: [&Uri; 2]) -> Result<(), ToolError> {
    uris.into_iter()
        .try_for_each(|uri| ObjectUri::new(&uri.bucket, &uri.name).map(drop))
        .map_err(ToolError::Usage)
}

/// Fails if there is no source, or if a destination is also a source.
pub(super) fn expect_apart<'u>(
    from: &Uri,
    mut pairs: impl Iterator<Item = (&'u Uri, &'u Uri)> + Clone,
) -> Result<(), ToolError> {
    let sources = HashSet::<_>::from_iter(pairs.clone().map(|(source, _)| (&source.bucket, &source.name)));
    let text = match pairs.find(|(_, to)| sources.contains(&(&to.bucket, &to.name))) {
        Some((source, to)) => {
            format!("{source} would replace {to}, which is a source too: nothing was changed")
        }
        None if sources.is_empty() => format!("no object matches {from}"),
        None => return Ok(()),
    };
    Err(ToolError::Usage(printable(&text)))
}

/// The name of an object at its destination. If `to` is a bucket or ends with a slash, the last part of `name` is
/// appended to it.
pub(super) fn named(to: &Uri, name: &str) -> String {
    match to.name.is_empty() || to.name.ends_with('/') {
        true => format!("{}{}", to.name, name.rsplit('/').next().unwrap_or(name)),
        false => to.name.clone(),
    }
}

/// Parses a URI. For a local path, the error points to `weir put` and `weir get`.
pub(super) fn place(text: &str) -> Result<Uri, String> {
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
