//! `weir rm`: deletes objects by name, template, directory or prefix.

use std::sync::atomic::{AtomicUsize, Ordering};

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use parking_lot::Mutex;
use serde_json::json;
use weir_ais::LsoFlags;
use weir_client::bulk::{BATCHES_AT_ONCE, Changes, batches};

use super::{Context, absent, listed_object, names_with, parallel};
use crate::complete;
use crate::error::ToolError;
use crate::output::printable;
use crate::progress::Parts;
use crate::template;
use crate::uri::{ObjectUri, Uri, keys};

#[derive(Args, Debug)]
pub(crate) struct RmArgs {
    /// BUCKET/OBJECT; many with a template, as in ais://data/shard-{000..127}.tar
    #[arg(required = true, value_name = "URI", value_parser = named,
        add = ArgValueCompleter::new(complete::uris))]
    uris: Vec<Uri>,
    /// Also delete all objects below this directory. With a * at its end, as in 'ais://data/shard-0*', the URI is a prefix
    #[arg(long, short)]
    recursive: bool,
    /// Ignore missing objects
    #[arg(long, short)]
    force: bool,
    /// Print the object keys without deleting anything
    #[arg(long, short = 'n')]
    dry_run: bool,
    /// Number of parallel requests. By default 4 batches, or from 32 to 128 single objects
    #[arg(long, short, value_name = "N")]
    jobs: Option<usize>,
}

pub(crate) fn run(context: &Context, args: RmArgs) -> Result<(), ToolError> {
    let mut objects = Vec::new();
    for uri in &args.uris {
        let found = self::objects(context, uri, args.recursive.then(LsoFlags::default))?;
        objects.extend(found);
    }
    if args.dry_run {
        let names: Vec<_> = objects.iter().map(ToString::to_string).collect();
        return context.output.result(&json!({ "would_delete": names }), |out| {
            names.iter().try_for_each(|name| writeln!(out, "would delete {}", printable(name)))
        });
    }
    let listed = objects.len();
    if args.recursive {
        objects = delete_in_batches(context, objects, args.jobs)?;
    }
    let (batched, missing) = (listed - objects.len(), AtomicUsize::new(0));
    let total = parallel::run(args.jobs, objects.into_iter().map(Ok), |object| {
        let (bucket, name) = (&object.bucket, object.name.as_str());
        // An origin confirms the deletion of any key.
        let is_unchecked = bucket.is_remote() && !args.recursive && !args.force;
        if is_unchecked && matches!(context.client.exists_now(bucket, name), Ok(false)) {
            let missing = ToolError::Refused {
                status: 404,
                message: format!("object {:?} does not exist", format!("{bucket}/{name}")),
            };
            return Err(absent(context, &Uri { bucket: bucket.clone(), name: name.into() }, missing));
        }
        match context.client.delete_object(bucket, name) {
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
    let deleted = batched + total.objects - missing.into_inner();
    context.output.result(&json!({ "deleted": deleted }), |out| writeln!(out, "deleted {deleted}"))
}

/// Returns the objects that must still be deleted one by one.
fn delete_in_batches(
    context: &Context,
    objects: Vec<ObjectUri>,
    jobs: Option<usize>,
) -> Result<Vec<ObjectUri>, ToolError> {
    let (changes, left) = (Changes::of(&context.client), Mutex::new(Vec::new()));
    let batches = batches(&objects, |object| &object.bucket);
    let (bar, done) = (Mutex::new(Parts::start(context.progress, "objects")), AtomicUsize::new(0));
    let deleted = parallel::run(jobs.unwrap_or(BATCHES_AT_ONCE), batches.map(Ok), |batch| {
        match changes.delete_together(
            &batch[0].bucket,
            &Vec::from_iter(batch.iter().map(|object| object.name.as_str())),
        )? {
            true => bar.lock().show(
                done.fetch_add(batch.len(), Ordering::Relaxed) + batch.len(),
                objects.len(),
                "deleted".into(),
            ),
            false => left.lock().extend_from_slice(batch),
        }
        Ok(0)
    });
    bar.lock().end();
    deleted.map(|_| left.into_inner())
}

/// The objects that one argument selects. If `recursive` has listing flags, those are all of its [`keys`]. Otherwise it is
/// a template or a name.
pub(super) fn objects(
    context: &Context,
    uri: &Uri,
    recursive: Option<LsoFlags>,
) -> Result<Vec<ObjectUri>, ToolError> {
    let names = if let Some(flags) = recursive {
        let mut names = Vec::from_iter(listed_object(context, uri, flags)?);
        for prefix in keys(uri).prefixes {
            for entry in context.client.objects(&uri.bucket, names_with(&prefix, flags)) {
                names.push(entry?.name);
            }
        }
        if names.is_empty() {
            let hint =
                if keys(uri).object.is_some() { "; a * at its end would make it a prefix" } else { "" };
            context.output.note(&printable(&format!("no object matches {uri}{hint}")));
        }
        names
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
