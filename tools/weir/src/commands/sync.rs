//! `weir sync`: makes the objects below a prefix equal to the files of a directory, or the other way round.
//!
//! It copies first, and deletes only if all copies have succeeded. Only files that are in the way of a copy go earlier.

mod directory;
mod state;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::LsoFlags;
use weir_client::api::ListQuery;
use weir_client::bulk::Stamp;

use super::filter::Filter;
use super::get::below;
use super::walk::Walk;
use super::{Context, parallel, put, transfer};
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, size};
use crate::progress::Progress;
use crate::uri::{ObjectUri, Uri};
use directory::Directory;
use state::State;

/// How often a file is stored that changes each time.
const TRIES_MAX: usize = 3;

#[derive(Args, Debug)]
pub(crate) struct SyncArgs {
    /// A directory, or BUCKET[/PREFIX]
    #[arg(add = ArgValueCompleter::new(complete::files_and_uris))]
    source: PathBuf,
    /// BUCKET[/PREFIX] if the source is a directory, otherwise a directory
    #[arg(add = ArgValueCompleter::new(complete::files_and_uris))]
    dest: PathBuf,
    /// Also delete files or objects that are not in the source. Excluded ones are kept
    #[arg(long)]
    delete: bool,
    /// Print what would be copied and deleted, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    filter: Filter,
    /// Number of files to copy in parallel. By default it follows the latency, from 32 to 128
    #[arg(long, short, value_name = "N")]
    jobs: Option<usize>,
}

/// By names relative to the directory or the prefix.
type Tree = BTreeMap<String, State>;

/// The two sides.
struct Sides<'s> {
    context: &'s Context,
    dir: &'s Path,
    /// Its name is empty or ends with a slash.
    uri: Uri,
    is_upload: bool,
}

pub(crate) fn run(context: &Context, args: &SyncArgs) -> Result<(), ToolError> {
    let sides = Sides::of(context, args)?;
    args.filter.expect_relative(sides.dir)?;
    let objects = sides.objects(args)?;
    let (files, unreadable) = sides.files(&args.filter, &objects)?;
    let (source, dest) = if sides.is_upload { (&files, &objects) } else { (&objects, &files) };
    let outdates = if sides.is_upload { State::outdates_object } else { State::outdates_file };
    let differs = |(name, new): &(&String, &State)| dest.get(*name).is_none_or(|old| outdates(**new, *old));
    let copies: Vec<(&String, &State)> = source.iter().filter(differs).collect();
    let mut surplus: Vec<&String> =
        dest.keys().filter(|name| args.delete && !source.contains_key(*name)).collect();
    // A file that cannot be read is missing in the tree, so its object must not count as surplus.
    if !unreadable.is_empty() {
        tell_kept(context, &std::mem::take(&mut surplus));
    }
    if source.is_empty() && !surplus.is_empty() {
        let text =
            format!("{} is empty, so --delete would delete everything: is it right?", args.source.display());
        return Err(ToolError::Usage(text));
    }
    if args.dry_run {
        let names = Vec::from_iter(copies.iter().map(|(name, _)| *name));
        context.output.result(&json!({ "copy": names, "delete": surplus }), |out| {
            names.iter().try_for_each(|name| writeln!(out, "copy {}", printable(name)))?;
            surplus.iter().try_for_each(|name| writeln!(out, "delete {}", printable(name)))
        })?;
        return unreadable.into_iter().next().map_or(Ok(()), Err);
    }
    let (in_the_way, surplus): (Vec<_>, Vec<_>) =
        surplus.into_iter().partition(|name| !sides.is_upload && is_in_the_way(name, source));
    let deleted_first = sides.delete_all(args.jobs, &in_the_way)?;
    let progress =
        Progress::start("sync", copies.iter().map(|(_, state)| state.size).sum(), context.progress);
    let items = unreadable.into_iter().map(Err).chain(copies.iter().map(Ok)).map(Ok);
    let copied = parallel::run(args.jobs, items, |item| {
        let (name, state) = item?;
        if sides.is_upload { sides.upload(name, &progress) } else { sides.download(name, state, &progress) }
    });
    progress.end();
    let copied = copied.inspect_err(|_| tell_kept(context, &surplus))?;
    let deleted = deleted_first + sides.delete_all(args.jobs, &surplus)?;
    let same = source.len() - copied.objects;
    let result =
        json!({ "copied": copied.objects, "bytes": copied.bytes, "deleted": deleted, "unchanged": same });
    context.output.result(&result, |out| {
        writeln!(
            out,
            "copied {} ({}), deleted {deleted}, unchanged {same}",
            copied.objects,
            size(copied.bytes)
        )
    })
}

fn tell_kept(context: &Context, surplus: &[&String]) {
    if let Some(first) = surplus.first() {
        let (count, first) = (surplus.len(), printable(first));
        context.output.note(&format!("not deleted, because of the failures: {count}, such as {first}"));
    }
}

/// Whether the source has a directory with the name of this file, or an object with that of a directory above it.
fn is_in_the_way(file: &str, source: &Tree) -> bool {
    let directory = format!("{file}/");
    source.range(directory.clone()..).next().is_some_and(|(name, _)| name.starts_with(&directory))
        || file.match_indices('/').any(|(slash, _)| source.contains_key(&file[..slash]))
}

impl<'s> Sides<'s> {
    fn of(context: &'s Context, args: &'s SyncArgs) -> Result<Self, ToolError> {
        let as_uri = |path: &'s PathBuf| path.to_str().filter(|text| text.contains("://"));
        let (dir, text, is_upload) = match (as_uri(&args.source), as_uri(&args.dest)) {
            (None, Some(text)) => (&args.source, text, true),
            (Some(text), None) => (&args.dest, text, false),
            _ => {
                return Err(ToolError::Call(
                    "expected a directory and a bucket; `weir cp --sync` is for two buckets".into(),
                ));
            }
        };
        let mut uri: Uri = text.parse().map_err(ToolError::Call)?;
        if !uri.name.is_empty() && !uri.name.ends_with('/') {
            uri.name.push('/');
        }
        Ok(Self { context, dir, uri, is_upload })
    }

    /// The chosen files, and the errors of those that cannot be stored.
    fn files(&self, filter: &Filter, objects: &Tree) -> Result<(Tree, Vec<ToolError>), ToolError> {
        if !self.is_upload && !self.dir.exists() {
            return Ok(Default::default());
        }
        fs::read_dir(self.dir).map_err(ToolError::file(self.dir))?;
        // In a destination, a link may lead to files that are not its own.
        let mut found = Walk::below(self.dir, "", self.is_upload, filter);
        // A file whose name no object can have is no failure in a destination.
        let unnamed =
            found.failed.extract_if(.., |error| !self.is_upload && matches!(error, ToolError::Usage(_)));
        found.left_out.extend(unnamed.map(|error| format!("left out: {error}")));
        let links = found.links.iter().filter(|name| filter.takes(name) && !objects.contains_key(*name));
        let links = links
            .map(|name| format!("left out: {} is a link", printable(&self.dir.join(name).to_string_lossy())));
        let remarks = if self.is_upload {
            found.remarks()
        } else {
            found.left_out.iter().cloned().chain(links).collect()
        };
        self.context.output.notes(&remarks);
        let changed = |path: &Path| path.metadata().and_then(|meta| meta.modified()).ok();
        let files =
            found.files.into_iter().map(|file| (file.name, State::of_file(file.bytes, changed(&file.path))));
        Ok((files.collect(), found.failed))
    }

    /// The chosen objects, without the marks of directories. For a remote bucket, these are the origin's.
    fn objects(&self, args: &SyncArgs) -> Result<Tree, ToolError> {
        let Uri { bucket, name: prefix } = &self.uri;
        if args.delete && bucket.is_remote() && !bucket.is_listed_by_origin(prefix) {
            let text = format!(
                "the origin of {bucket}/{prefix} has no listing, so --delete cannot know what it lacks"
            );
            return Err(ToolError::Usage(text));
        }
        let ask = ListQuery {
            prefix: prefix.clone(),
            flags: LsoFlags::NO_DIRS,
            is_fresh: true,
            ..ListQuery::with_times()
        };
        let (mut objects, mut is_empty) = (Tree::new(), true);
        for entry in self.context.client.objects(bucket, ask) {
            let entry = entry?;
            let name = entry.name.strip_prefix(prefix).unwrap_or(&entry.name);
            if !(entry.name.ends_with('/') && entry.size == 0) && args.filter.takes(name) {
                objects.insert(name.into(), State::of_object(&entry));
            }
            is_empty = false;
        }
        if is_empty && !self.is_upload {
            self.explain_empty_source()?;
        }
        Ok(objects)
    }

    fn explain_empty_source(&self) -> Result<(), ToolError> {
        let Uri { bucket, name } = &self.uri;
        match ObjectUri::new(bucket, name.trim_end_matches('/')) {
            Ok(object)
                if self.context.client.exists_now(&object.bucket, object.name.as_str()).unwrap_or(false) =>
            {
                Err(ToolError::Usage(format!(
                    "{object} is one object, and no prefix: read it with `weir get`"
                )))
            }
            _ => {
                self.context.output.note(&printable(&format!("{bucket}/{name} has no objects")));
                Ok(())
            }
        }
    }

    fn object(&self, name: &str) -> Result<ObjectUri, ToolError> {
        ObjectUri::new(&self.uri.bucket, &format!("{}{name}", self.uri.name)).map_err(ToolError::Usage)
    }

    /// Stores a file. If it changes before the answer comes, the object may be newer than the file and yet differ. So it
    /// is stored again.
    fn upload(&self, name: &str, progress: &Progress) -> Result<u64, ToolError> {
        let (path, object) = (below(self.dir, name)?, self.object(name)?);
        let mut before = path.metadata().map_err(ToolError::file(&path))?;
        for _ in 0..TRIES_MAX {
            let time = Vec::from_iter(before.modified().ok().and_then(state::field));
            let stored = put::file(self.context, &path, &object, &time, progress);
            // Without a file, the next sync has nothing to compare.
            let Ok(after) = path.metadata() else { return stored };
            match stored {
                _ if Stamp::of(&after) == Stamp::of(&before) => return stored,
                // The next sync sees that by the size.
                Ok(bytes) if after.len() > bytes => {
                    self.context.output.note(&format!(
                        "{} is still growing: {} are stored",
                        printable(name),
                        size(bytes)
                    ));
                    return stored;
                }
                Ok(_) | Err(ToolError::File { .. }) => before = after,
                Err(error) => return Err(error),
            }
        }
        let path = printable(&path.to_string_lossy());
        Err(ToolError::Usage(format!(
            "{path} changed during each of {TRIES_MAX} uploads: sync again when it is complete"
        )))
    }

    fn download(&self, name: &str, state: &State, progress: &Progress) -> Result<u64, ToolError> {
        let object = self.object(name)?;
        Directory(self.dir).write(name, |file| {
            let bytes = transfer::open(&self.context.client, &object, None)?.copy(file, progress)?;
            state.time.map_or(Ok(()), |time| file.set_modified(time)).map_err(ToolError::Output)?;
            Ok(bytes)
        })
    }

    /// Deletes these names in the destination, and returns their number.
    fn delete_all(&self, jobs: Option<usize>, names: &[&String]) -> Result<usize, ToolError> {
        let deleted = parallel::run(jobs, names.iter().map(Ok), |name| self.delete(name).map(|()| 0));
        if !self.is_upload {
            names.iter().for_each(|name| Directory(self.dir).prune(name));
        }
        Ok(deleted?.objects)
    }

    fn delete(&self, name: &str) -> Result<(), ToolError> {
        if self.is_upload {
            return Ok(self
                .context
                .client
                .delete_object(&self.uri.bucket, self.object(name)?.name.as_str())?);
        }
        // An origin's listing may be incomplete, or lag behind its objects.
        if let Some(object) = self.object(name).ok().filter(|object| object.bucket.is_remote())
            && self.context.client.exists_now(&object.bucket, object.name.as_str())?
        {
            return Err(ToolError::Usage(format!(
                "{object} exists, although its origin has not listed it: its file stays"
            )));
        }
        Directory(self.dir).remove(name)
    }
}
