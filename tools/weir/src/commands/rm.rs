//! `weir rm`: deletes objects by name, template or prefix.

use std::sync::atomic::{AtomicUsize, Ordering};

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::LsoFlags;
use weir_client::api::ListQuery;

use super::{Context, absent, parallel};
use crate::complete;
use crate::error::ToolError;
use crate::output::printable;
use crate::template;
use crate::uri::{ObjectUri, Uri};

#[derive(Args, Debug)]
pub(crate) struct RmArgs {
    /// BUCKET/OBJECT; many with a template, as in ais://data/shard-{000..127}.tar
    #[arg(required = true, value_name = "URI", value_parser = named,
        add = ArgValueCompleter::new(complete::uris))]
    uris: Vec<Uri>,
    /// Delete all objects with this prefix. End a directory with a slash: `train` also matches `train2/`
    #[arg(long, short)]
    recursive: bool,
    /// Ignore missing objects, and do not ask for confirmation
    #[arg(long, short)]
    force: bool,
    /// Print the object keys without deleting anything
    #[arg(long, short = 'n')]
    dry_run: bool,
    /// Number of objects to delete in parallel
    #[arg(long, short, value_name = "N", default_value_t = 8)]
    jobs: usize,
}

pub(crate) fn run(context: &Context, args: RmArgs) -> Result<(), ToolError> {
    let mut objects = Vec::new();
    for uri in &args.uris {
        let found = self::objects(context, uri, args.recursive.then(LsoFlags::default))?;
        if found.is_empty() {
            context.output.note(&format!("no object key begins with {}/{}", uri.bucket, uri.name));
        }
        if args.recursive && !args.force && !args.dry_run {
            consent(context, uri, &found)?;
        }
        objects.extend(found);
    }
    if args.dry_run {
        let names: Vec<_> = objects.iter().map(ToString::to_string).collect();
        return context.output.result(&json!({ "would_delete": names }), |out| {
            names.iter().try_for_each(|name| writeln!(out, "would delete {}", printable(name)))
        });
    }
    let missing = AtomicUsize::new(0);
    let total = parallel::run(args.jobs, objects.into_iter().map(Ok), |object| {
        match context.client.delete_object(&object.bucket, object.name.as_str()) {
            Err(error) if args.force && error.is_absence() => {
                missing.fetch_add(1, Ordering::Relaxed);
                Ok(0)
            }
            Err(error) => {
                let uri = Uri { bucket: object.bucket.clone(), name: object.name.to_string() };
                Err(absent(context, &uri, error.into()))
            }
            Ok(()) => Ok(0),
        }
    })?;
    let deleted = total.objects - missing.into_inner();
    context.output.result(&json!({ "deleted": deleted }), |out| writeln!(out, "deleted {deleted}"))
}

/// Warns if a prefix such as `train` would delete `train2/` along with `train/`. A user at a terminal must confirm. A
/// script gets a note on standard error.
fn consent(context: &Context, uri: &Uri, found: &[ObjectUri]) -> Result<(), ToolError> {
    let Some((outside, example)) = neighbours(&uri.name, found) else { return Ok(()) };
    let (place, example) = (format!("{}/{}", uri.bucket, uri.name), printable(&example.to_string()));
    let all = found.len();
    let fact = format!("{outside} of {all} objects are not below {place}/, as {example}");
    match context.output.ask(&format!("{fact}.\nDelete all {all}?"))? {
        Some(true) => Ok(()),
        Some(false) => Err(ToolError::Usage(format!(
            "nothing was deleted; `weir rm -r {place}/` deletes the directory alone"
        ))),
        None => {
            context.output.note(&format!("{fact}: a slash at the end names the directory alone"));
            Ok(())
        }
    }
}

/// Finds the objects that a prefix without a trailing slash matches outside the directory of that name. Returns their
/// number and the first of them. `None` unless the prefix matches both the directory and other names.
fn neighbours<'o>(prefix: &str, found: &'o [ObjectUri]) -> Option<(usize, &'o ObjectUri)> {
    let rest = |object: &ObjectUri| object.name.as_str().get(prefix.len()..).unwrap_or_default().to_owned();
    if prefix.ends_with('/') || !found.iter().any(|object| rest(object).starts_with('/')) {
        return None;
    }
    let mut outside = found.iter().filter(|object| !matches!(rest(object).chars().next(), None | Some('/')));
    let first = outside.next()?;
    Some((1 + outside.count(), first))
}

/// The objects that one argument selects. If `recursive` has listing flags, the argument is a prefix. Otherwise it is a
/// template or a name.
pub(super) fn objects(
    context: &Context,
    uri: &Uri,
    recursive: Option<LsoFlags>,
) -> Result<Vec<ObjectUri>, ToolError> {
    let names = if let Some(flags) = recursive {
        let ask = ListQuery {
            prefix: uri.name.clone(),
            props: "name".into(),
            flags: LsoFlags::NO_DIRS | flags,
            ..ListQuery::default()
        };
        let entries = context.client.objects(&uri.bucket, ask);
        entries.map(|e| e.map(|e| e.name)).collect::<Result<Vec<_>, _>>()?
    } else {
        template::expand(&uri.name)?
    };
    names.iter().map(|name| ObjectUri::new(&uri.bucket, name).map_err(ToolError::Usage)).collect()
}

/// Parses a URI and requires an object name, so that a forgotten name cannot empty a whole bucket. The command for
/// whole buckets is `weir rmb`.
fn named(text: &str) -> Result<Uri, String> {
    let uri: Uri = text.parse()?;
    match uri.name.as_str() {
        "" => Err("expected BUCKET/OBJECT; `weir rmb` deletes a bucket with all it holds".into()),
        _ => Ok(uri),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_of_a_directory_are_told() {
        let check = |prefix: &str, names: &[&str], expected: Option<(usize, &str)>| {
            let uri = |name: &&str| format!("ais://b/{name}").parse::<ObjectUri>().unwrap();
            let found: Vec<_> = names.iter().map(uri).collect();
            let got = neighbours(prefix, &found).map(|(count, object)| (count, object.name.to_string()));
            assert_eq!(got, expected.map(|(count, name)| (count, name.to_owned())), "{prefix} {names:?}");
        };
        check("train", &["train", "train/1", "train/2"], None);
        check("train", &["train/1", "train2/1", "trainer"], Some((2, "train2/1")));
        check("train/", &["train/1", "train/2"], None);
        check("shard-0", &["shard-01", "shard-02"], None);
        check("train", &[], None);
    }
}
