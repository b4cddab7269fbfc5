//! `weir get`: reads objects into files, a directory or standard output.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Component, Path, PathBuf};

use clap::{Args, ValueHint};
use clap_complete::engine::ArgValueCompleter;
use weir_ais::LsoFlags;
use weir_client::api::ListQuery;
use weir_types::{Bucket, RangeSpec};

use super::filter::Filter;
use super::save::{is_stdout, save};
use super::{Context, absent, parallel, transfer};
use crate::complete;
use crate::error::ToolError;
use crate::output::printable;
use crate::progress::Progress;
use crate::template;
use crate::uri::{ObjectUri, Uri};

/// `weir get URI... [DEST]`: the last argument is the destination, unless it is also the URI of an object.
#[derive(Args, Debug)]
#[command(override_usage = "weir get [OPTIONS] <URI>... [DEST]")]
pub(crate) struct GetArgs {
    /// BUCKET/OBJECT; many with a template, as in ais://data/shard-{000..127}.tar, or with -r
    #[arg(add = ArgValueCompleter::new(complete::uris))]
    uri: Uri,
    /// A file, a directory, or - for standard output. The default is the working directory. A missing directory is
    /// created if there are several objects, or if DEST ends with a slash
    #[arg(value_hint = ValueHint::AnyPath)]
    dest: Option<PathBuf>,
    #[arg(hide = true)]
    more: Vec<PathBuf>,
    /// Download all objects with this prefix. Their keys become paths below DEST
    #[arg(long, short, conflicts_with = "range")]
    recursive: bool,
    /// With -r: omit the URI's directories from the paths. This restores a directory that `put -r` has stored
    #[arg(long, requires = "recursive")]
    strip_prefix: bool,
    #[command(flatten)]
    filter: Filter,
    /// Byte range of one object: 0-99, 100-, or -100 for the last 100 bytes
    #[arg(long, value_name = "RANGE", value_parser = range, allow_hyphen_values = true)]
    range: Option<String>,
    /// Number of objects to read in parallel. By default it follows the latency, from 32 to 128
    #[arg(long, short, value_name = "N")]
    jobs: Option<usize>,
}

/// The objects to read, each with its path below the destination, and the sum of their known sizes.
#[derive(Default)]
struct Plan {
    objects: Vec<(ObjectUri, PathBuf)>,
    /// Errors for objects whose names cannot be paths below the destination.
    failed: Vec<ToolError>,
    bytes: u64,
}

pub(crate) fn run(context: &Context, mut args: GetArgs) -> Result<(), ToolError> {
    let (uris, dest) = arguments(&mut args)?;
    args.filter.expect_recursive(args.recursive)?;
    if let Some(uri) = uris.iter().find(|uri| uri.name.is_empty() && !args.recursive) {
        return Err(ToolError::Usage(format!(
            "{} is a bucket: name an object, or add -r to read all",
            uri.bucket
        )));
    }
    let single = match uris.as_slice() {
        [uri] if !args.recursive && !template::is_template(&uri.name) => Some(uri),
        _ => None,
    };
    let dest = dest.as_deref();
    let total = match (single, dest.is_some_and(is_stdout)) {
        (Some(uri), true) => return stdout(context, &args, uri),
        (Some(uri), false) => one(context, &args, uri, dest),
        (None, true) => {
            let text = "cannot write several objects to standard output: give a directory";
            return Err(ToolError::Usage(text.into()));
        }
        (None, false) => many(context, &args, &uris, dest.unwrap_or(Path::new("."))),
    }?;
    total.print(context.output, "read")
}

/// Splits the arguments into URIs and the destination. If the last argument looks like a URI, there is no destination.
fn arguments(args: &mut GetArgs) -> Result<(Vec<Uri>, Option<PathBuf>), ToolError> {
    let mut rest: Vec<PathBuf> = args.dest.take().into_iter().chain(args.more.drain(..)).collect();
    let is_uri = |path: &PathBuf| path.to_str().is_some_and(|text| text.contains("://"));
    let dest = rest.pop_if(|last| !is_uri(last));
    let uri = |path: &PathBuf| {
        let parsed = path.to_str().ok_or_else(|| "expected UTF-8".to_owned()).and_then(str::parse);
        parsed.map_err(|why| ToolError::Call(format!("invalid value {path:?} for an object: {why}")))
    };
    let others = rest.iter().map(uri).collect::<Result<Vec<_>, _>>()?;
    Ok((std::iter::once(args.uri.clone()).chain(others).collect(), dest))
}

fn stdout(context: &Context, args: &GetArgs, uri: &Uri) -> Result<(), ToolError> {
    let object = object(&uri.bucket, &uri.name)?;
    let opened = transfer::open(&context.client, &object, args.range.as_deref());
    let download = opened.map_err(|error| absent(context, uri, error))?;
    let progress = Progress::start(&uri.name, download.size, context.progress);
    let copied = download.copy(io::stdout().lock(), &progress);
    progress.end();
    copied.map(drop)
}

fn one(
    context: &Context,
    args: &GetArgs,
    uri: &Uri,
    dest: Option<&Path>,
) -> Result<parallel::Total, ToolError> {
    let object = object(&uri.bucket, &uri.name)?;
    let base = uri.name.rsplit('/').next().unwrap_or_default();
    let into_directory = dest.is_none_or(|dest| dest.is_dir() || dest.to_string_lossy().ends_with('/'));
    if base.is_empty() && into_directory {
        return Err(ToolError::Usage(format!(
            "{object} ends with a slash: add -r to read all below it, or name a file for the object itself"
        )));
    }
    let path = match dest {
        Some(dest) if dest.is_dir() => below(dest, base)?,
        Some(dest) if dest.to_string_lossy().ends_with('/') => {
            let path = below(dest, base)?;
            fs::create_dir_all(dest).map_err(ToolError::file(dest))?;
            path
        }
        Some(dest) => dest.to_owned(),
        None => below(Path::new("."), base)?,
    };
    parallel::run(1, [Ok(())].into_iter(), |()| {
        let opened = transfer::open(&context.client, &object, args.range.as_deref());
        let download = opened.map_err(|error| absent(context, uri, error))?;
        let progress = Progress::start(base, download.size, context.progress);
        let saved = save(&path, |file| download.copy(file, &progress));
        progress.end();
        saved
    })
}

/// Reads several objects into a directory.
fn many(context: &Context, args: &GetArgs, uris: &[Uri], dir: &Path) -> Result<parallel::Total, ToolError> {
    if args.range.is_some() {
        return Err(ToolError::Usage("a range needs exactly one object".into()));
    }
    let mut plan = Plan::default();
    for uri in uris {
        if args.recursive {
            plan.prefix(context, uri, args)?;
        } else if template::is_template(&uri.name) {
            template::expand(&uri.name)?.iter().try_for_each(|name| plan.add(&uri.bucket, name, name))?;
        } else {
            plan.add(&uri.bucket, &uri.name, uri.name.rsplit('/').next().unwrap_or_default())?;
        }
    }
    if uris.len() > 1 {
        plan.check()?;
    }
    // Nothing can be below a device, so all objects go into it: /dev/null discards them.
    let is_device = dir.metadata().is_ok_and(|meta| meta.file_type().is_char_device());
    let progress = Progress::start("get", plan.bytes, context.progress);
    let failed = plan.failed.into_iter().map(Err);
    let items = failed.chain(plan.objects.into_iter().map(Ok)).map(Ok);
    let total = parallel::run(args.jobs, items, |item| {
        let (object, place) = item?;
        if is_device {
            let download = transfer::open(&context.client, &object, None)?;
            return save(dir, |file| download.copy(file, &progress));
        }
        let path = dir.join(place);
        // S3 clients mark an empty directory with an object whose name ends with a slash.
        if object.name.as_str().ends_with('/') {
            return fs::create_dir_all(&path).map(|()| 0).map_err(ToolError::file(path));
        }
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).map_err(ToolError::file(parent))?;
        }
        let download = transfer::open(&context.client, &object, None)?;
        save(&path, |file| download.copy(file, &progress))
    });
    progress.end();
    total
}

impl Plan {
    /// Adds an object, to be saved as `local` below the destination.
    fn add(&mut self, bucket: &Bucket, name: &str, local: &str) -> Result<(), ToolError> {
        let object = object(bucket, name)?;
        match below(Path::new(""), local) {
            Ok(place) => self.objects.push((object, place)),
            Err(error) => self.failed.push(error),
        }
        Ok(())
    }

    /// Adds all objects whose names begin with the URI's prefix.
    fn prefix(&mut self, context: &Context, uri: &Uri, args: &GetArgs) -> Result<(), ToolError> {
        let ask = ListQuery {
            prefix: uri.name.clone(),
            props: "name,size".into(),
            flags: LsoFlags::NO_DIRS,
            ..ListQuery::default()
        };
        let mut is_empty = true;
        for entry in context.client.objects(&uri.bucket, ask) {
            let entry = entry?;
            is_empty = false;
            if !args.filter.takes(uri.relative(&entry.name)) {
                continue;
            }
            let local = if args.strip_prefix { uri.relative(&entry.name) } else { &entry.name };
            match entry.name.strip_suffix('/').filter(|_| entry.size == 0) {
                // Skip the marker object of the directory that is being read.
                Some(_) if local.is_empty() => continue,
                Some(_) => self.add(&uri.bucket, &entry.name, local.trim_end_matches('/'))?,
                None => self.add(&uri.bucket, &entry.name, local)?,
            }
            self.bytes += entry.size;
        }
        if is_empty {
            return Err(ToolError::Usage(format!("no object key begins with {}/{}", uri.bucket, uri.name)));
        }
        Ok(())
    }

    /// Fails if two objects would be saved to the same file, because the second would replace the first.
    fn check(&self) -> Result<(), ToolError> {
        let mut places = BTreeMap::new();
        for (object, place) in &self.objects {
            match places.insert(place, object) {
                Some(other) if other != object => {
                    let place = printable(&place.to_string_lossy());
                    let text = format!("{other} and {object} would both be {place}: nothing was read");
                    return Err(ToolError::Usage(text));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn object(bucket: &Bucket, name: &str) -> Result<ObjectUri, ToolError> {
    ObjectUri::new(bucket, name).map_err(ToolError::Usage)
}

/// The path of an object below `dir`. Object names are untrusted, so this refuses any that could lead out of the
/// directory.
pub(super) fn below(dir: &Path, name: &str) -> Result<PathBuf, ToolError> {
    let path = Path::new(name);
    let plain = path.components().all(|c| matches!(c, Component::Normal(_)));
    let same =
        path.components().map(|c| c.as_os_str().to_string_lossy()).collect::<Vec<_>>().join("/") == name;
    if name.is_empty() || !plain || !same {
        let name = printable(name);
        return Err(ToolError::Usage(format!(
            "object {name:?} has no place below a directory: read it alone, to a file"
        )));
    }
    Ok(dir.join(path))
}

/// Converts `0-99` to the value of a Range header. It also accepts the header's own form, `bytes=0-99`.
fn range(text: &str) -> Result<String, String> {
    let value = format!("bytes={}", text.strip_prefix("bytes=").unwrap_or(text));
    RangeSpec::parse(&value)
        .map(|_| value)
        .map_err(|_| "expected 0-99, 100- for all from there on, or -100 for the last ones".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_below_the_directory() {
        let check = |name: &str, good: bool| assert_eq!(below(Path::new("/d"), name).is_ok(), good, "{name}");
        for name in ["a", "a/b", "a b/é", "...", "a/..b"] {
            check(name, true);
        }
        for name in ["", "/", "/a", "..", "../a", "a/../../b", ".", "a/./b", "a//b", "a/"] {
            check(name, false);
        }
    }

    #[test]
    fn ranges_are_checked() {
        assert_eq!(range("0-99").as_deref(), Ok("bytes=0-99"));
        assert_eq!(range("bytes=0-99").as_deref(), Ok("bytes=0-99"));
        assert_eq!(range("-5").as_deref(), Ok("bytes=-5"));
        for wrong in ["5", "5-1", "x", "1-2,4-5", "bytes=5", ""] {
            assert!(range(wrong).unwrap_err().contains("0-99"), "{wrong}");
        }
    }
}
