//! `weir sync`: makes the objects below a prefix equal to the files of a directory, or the other way round.
//!
//! A file is stored if its size differs from the object's, or if it was changed after the object. An object is read if
//! its size or its time differs from the file's, and the file then gets that time.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;

use super::filter::Filter;
use super::get::below;
use super::save::save;
use super::walk::Walk;
use super::{Context, parallel, put};
use crate::client::ListAsk;
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, size};
use crate::progress::Progress;
use crate::uri::{ObjectUri, Uri};

#[derive(Args, Debug)]
pub(crate) struct SyncArgs {
    /// A directory, or BUCKET[/PREFIX]
    #[arg(add = ArgValueCompleter::new(complete::files_and_uris))]
    source: PathBuf,
    /// The other of the two
    #[arg(add = ArgValueCompleter::new(complete::files_and_uris))]
    dest: PathBuf,
    /// Also delete what only the destination has. Names that the patterns leave out stay
    #[arg(long)]
    delete: bool,
    /// Print what would be copied and deleted, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    filter: Filter,
    /// Number of files to copy in parallel
    #[arg(long, short, value_name = "N", default_value_t = 8)]
    jobs: usize,
}

/// The size of a file or an object in bytes, and the time of its last change if that is known.
type State = (u64, Option<SystemTime>);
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
    let ((files, unreadable), objects) = (sides.files(&args.filter)?, sides.objects(&args.filter)?);
    let (source, dest) = if sides.is_upload { (&files, &objects) } else { (&objects, &files) };
    let differs =
        |(name, new): &(&String, &State)| dest.get(*name).is_none_or(|old| sides.is_outdated(*old, **new));
    let copies: Vec<(&String, &State)> = source.iter().filter(differs).collect();
    // A file that cannot be read is missing in the tree, so its object must not count as surplus.
    let deletes = args.delete && unreadable.is_empty();
    let surplus: Vec<&String> = dest.keys().filter(|name| deletes && !source.contains_key(*name)).collect();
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
    let progress = Progress::start("sync", copies.iter().map(|(_, state)| state.0).sum(), context.progress);
    let items = unreadable.into_iter().map(Err).chain(copies.iter().map(Ok)).map(Ok);
    let copied = parallel::run(args.jobs, items, |item| {
        item.and_then(|(name, state)| sides.copy(name, state.1, &progress))
    });
    progress.end();
    let copied = copied?;
    let deleted =
        parallel::run(args.jobs, surplus.iter().map(Ok), |name| sides.delete(name).map(|()| 0))?.objects;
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
    fn files(&self, filter: &Filter) -> Result<(Tree, Vec<ToolError>), ToolError> {
        if !self.is_upload && !self.dir.exists() {
            return Ok(Default::default());
        }
        fs::read_dir(self.dir).map_err(ToolError::file(self.dir))?;
        // In a destination, a link may lead to files that are not its own.
        let found = Walk::below(self.dir, "", self.is_upload, filter);
        self.context.output.notes(&found.left_out);
        let changed = |path: &Path| path.metadata().and_then(|meta| meta.modified()).ok();
        let files =
            found.files.into_iter().map(|file| (file.name, (file.bytes, changed(&file.path)))).collect();
        Ok((files, found.failed))
    }

    /// The chosen objects, without the marks of directories.
    fn objects(&self, filter: &Filter) -> Result<Tree, ToolError> {
        let ask = ListAsk { prefix: self.uri.name.clone(), flags: ListAsk::NO_DIRS, ..ListAsk::with_times() };
        let mut objects = Tree::new();
        for entry in self.context.client.objects(&self.uri.bucket, ask) {
            let entry = entry?;
            let name = entry.name.strip_prefix(&self.uri.name).unwrap_or(&entry.name);
            if !(entry.name.ends_with('/') && entry.size == 0) && filter.takes(name) {
                objects.insert(name.into(), (entry.size, entry.modified()));
            }
        }
        Ok(objects)
    }

    fn is_outdated(&self, (old_size, old_time): State, (size, time): State) -> bool {
        old_size != size
            || old_time.zip(time).is_none_or(|(old, new)| if self.is_upload { new > old } else { new != old })
    }

    fn object(&self, name: &str) -> Result<ObjectUri, ToolError> {
        ObjectUri::new(&self.uri.bucket, &format!("{}{name}", self.uri.name)).map_err(ToolError::Usage)
    }

    fn copy(&self, name: &str, changed: Option<SystemTime>, progress: &Progress) -> Result<u64, ToolError> {
        let (path, object) = (below(self.dir, name)?, self.object(name)?);
        if self.is_upload {
            return put::file(self.context, &path, &object, progress);
        }
        let parent = path.parent().unwrap_or(self.dir);
        fs::create_dir_all(parent).map_err(ToolError::file(parent))?;
        let download = self.context.client.open(&object, None)?;
        save(&path, |file| {
            let bytes = download.copy(file, true, progress)?;
            changed.map_or(Ok(()), |time| file.set_modified(time)).map_err(ToolError::Output)?;
            Ok(bytes)
        })
    }

    fn delete(&self, name: &str) -> Result<(), ToolError> {
        if self.is_upload {
            return self.context.client.delete(&self.object(name)?);
        }
        let path = below(self.dir, name)?;
        fs::remove_file(&path).map_err(ToolError::file(path))
    }
}
