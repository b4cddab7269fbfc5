//! Copies within the cluster, and renames. The bytes do not pass through this program.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::{EntryFlags, LsoFlags};
use weir_client::api::{CopyJob, ListQuery};
use weir_cluster::Selection;
use weir_types::Bucket;

use super::jobs::Waiting;
use super::{Context, absent, parallel};
use crate::complete;
use crate::error::ToolError;
use crate::output::printable;
use crate::template;
use crate::uri::{ObjectUri, Uri};

/// Single objects that are copied at once.
const AT_ONCE: usize = 8;
/// Names that an origin lists for the count of objects that are not cached. The copy waits for the count.
const COUNTED_MAX: usize = 100_000;

/// `weir cp ais://a ais://b` copies a bucket. Objects that are there already with the same content stay as they are.
#[derive(Args, Debug)]
#[command(override_usage = "weir cp [OPTIONS] <URI>... <DEST>")]
pub(crate) struct CpArgs {
    /// A bucket, BUCKET/OBJECT, many objects by a template as in ais://data/shard-{000..127}.tar, or with -r a prefix.
    /// The last one is the destination: BUCKET, BUCKET/PREFIX/ or BUCKET/OBJECT
    #[arg(required = true, num_args = 2.., value_name = "URI", value_parser = place,
        add = ArgValueCompleter::new(complete::uris))]
    uris: Vec<Uri>,
    /// Copy all objects with this prefix. Each new key is the destination prefix followed by the full source key
    #[arg(long, short)]
    recursive: bool,
    /// For a remote bucket, also copy objects that are not cached
    #[arg(long, visible_alias = "all")]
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
    for from in &sets {
        let job = match template::is_template(&from.name) && !args.recursive {
            true => matching(context, from, &to, args.follow)?,
            false => bucket(context, from, &to, (args.origin, args.follow))?,
        };
        args.waiting.follow(context, Some(&job), "copied")?;
    }
    Ok(())
}

/// Copies a bucket, or the objects below a prefix.
fn bucket(
    context: &Context,
    from: &Uri,
    to: &Uri,
    (origin, follow): (bool, Follow),
) -> Result<String, ToolError> {
    // Count before the job begins, because a job with `--latest` replaces cached objects.
    let copies_cached = !origin && from.bucket != to.bucket && has_origin(context, &from.bucket);
    let left_out = copies_cached.then(|| uncached(context, from, follow)).flatten();
    let job = context.client.copy_bucket(&follow.job(from, to), &from.name, origin)?;
    if let Some(left_out) = left_out {
        context.output.note(&format!("{}; --all copies them too", printable(&left_out)));
    }
    Ok(job)
}

/// Whether the bucket is remote, or stands for a remote one.
fn has_origin(context: &Context, bucket: &Bucket) -> bool {
    bucket.is_remote() || matches!(context.client.backend_of(bucket), Ok(Some(_)))
}

/// Says how many objects below a prefix are not cached. `None` if all are.
fn uncached(context: &Context, from: &Uri, follow: Follow) -> Option<String> {
    // Any other listing would drop the changed copies, which the job is to bring up to date.
    let compares = if follow.latest || follow.sync { LsoFlags::DIFF } else { LsoFlags::default() };
    let ask = ListQuery {
        prefix: from.name.clone(),
        props: "name,size".into(),
        flags: LsoFlags::NO_DIRS | compares,
        ..ListQuery::default()
    };
    let mut entries = context.client.objects(&from.bucket, ask);
    let (mut count, mut first) = (0, None);
    for entry in entries.by_ref().take(COUNTED_MAX) {
        match entry {
            Ok(entry) if entry.flags.has(EntryFlags::CACHED) => {}
            Ok(entry) => {
                count += 1;
                first.get_or_insert(entry.name);
            }
            Err(error) => {
                let error = ToolError::from(error);
                return Some(format!("left out the objects that are not cached, uncounted: {error}"));
            }
        }
    }
    let what = if count == 1 { "object that is" } else { "objects that are" };
    let example = first.map(|name| format!(", such as {name:?}")).unwrap_or_default();
    match entries.next() {
        None => (count > 0).then(|| format!("left out {count} {what} not cached{example}")),
        Some(_) => Some(format!(
            "left out {count} {what} not cached among the first {COUNTED_MAX}{example}, and all such objects after them"
        )),
    }
}

/// Copies the objects that a template stands for.
fn matching(context: &Context, from: &Uri, to: &Uri, follow: Follow) -> Result<String, ToolError> {
    Ok(context.client.copy_objects(&follow.job(from, to), &Selection::Template(from.name.clone()))?)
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
