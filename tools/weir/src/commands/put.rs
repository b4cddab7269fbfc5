//! `weir put`: stores files, directories or standard input as objects.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use weir_client::bulk::Content;

use super::filter::Filter;
use super::walk::{Found, Local, Walk};
use super::{Context, parallel, transfer};
use crate::complete;
use crate::error::ToolError;
use crate::output::printable;
use crate::progress::Progress;
use crate::uri::{ObjectUri, Uri, keys};

/// `weir put SOURCE... URI`: the last argument is the destination, as with cp. Sources and destination are one
/// list, because clap would otherwise allow no flags between them.
#[derive(Args, Debug)]
#[command(override_usage = "weir put [OPTIONS] <SOURCE>... <URI>")]
pub(crate) struct PutArgs {
    /// Files; directories with -r; - for standard input. A pipe or a device is read to its end
    source: PathBuf,
    /// BUCKET/OBJECT. After BUCKET and BUCKET/PREFIX/ a file keeps its own name
    #[arg(add = ArgValueCompleter::new(complete::files_and_uris))]
    uri: PathBuf,
    #[arg(hide = true)]
    more: Vec<PathBuf>,
    /// Upload directories recursively. With one directory, keys are relative to it. With several, keys begin with the
    /// directory's name
    #[arg(long, short)]
    recursive: bool,
    /// With -r: prepend the name to the keys without adding a slash, as a * at its end does
    #[arg(long, requires = "recursive")]
    as_prefix: bool,
    /// With -r: skip symbolic links
    #[arg(long, requires = "recursive")]
    no_follow_symlinks: bool,
    #[command(flatten)]
    filter: Filter,
    /// Number of files to store in parallel. By default it follows the latency, from 32 to 128
    #[arg(long, short, value_name = "N")]
    jobs: Option<usize>,
}

/// The files that one command stores. An error for one file does not keep the others from being stored.
type Plan = Vec<Result<Local, ToolError>>;

pub(crate) fn run(context: &Context, mut args: PutArgs) -> Result<(), ToolError> {
    args.filter.expect_recursive(args.recursive)?;
    let mut sources = vec![std::mem::take(&mut args.source), std::mem::take(&mut args.uri)];
    sources.append(&mut args.more);
    let uri = sources.pop().unwrap_or_default();
    let parsed = uri.to_str().ok_or_else(|| "expected UTF-8".to_owned()).and_then(str::parse::<Uri>);
    let uri = parsed.map_err(|why| {
        ToolError::Call(format!("invalid value {uri:?} for the destination, the last argument: {why}"))
    })?;
    let plan = match sources.as_slice() {
        [source] => one(context, &args, source, &uri)?,
        all => several(context, &args, all, &uri)?,
    };
    store(context, &args, &uri, plan)?.print(context.output, "stored")
}

/// Plans a single source. It is stored under the given name, or under its own name after a prefix.
fn one(context: &Context, args: &PutArgs, source: &Path, uri: &Uri) -> Result<Plan, ToolError> {
    if source == Path::new("-") {
        if uri.name.is_empty() {
            return Err(unnamed("standard input", uri));
        }
        if is_directory(uri) {
            context
                .output
                .note(&format!("the name of the object is {:?}, with the slash at its end", uri.name));
        }
        return Ok(vec![Ok(Local { path: source.into(), name: uri.name.clone(), bytes: 0 })]);
    }
    let meta = source.metadata().map_err(ToolError::file(source))?;
    if !meta.is_dir() {
        let name =
            if is_directory(uri) { uri.name.clone() + own_name(source, uri)? } else { uri.name.clone() };
        return Ok(vec![Ok(Local { path: source.into(), name, bytes: meta.len() })]);
    }
    if !args.recursive {
        return Err(ToolError::Usage(format!(
            "{} is a directory: add -r to store all below it",
            source.display()
        )));
    }
    args.filter.expect_relative(source)?;
    let mut found = Walk::below(source, "", !args.no_follow_symlinks, &args.filter);
    if found.files.is_empty() && found.failed.is_empty() {
        return Err(ToolError::Usage(format!("{} holds no files", source.display())));
    }
    let prefix = if args.as_prefix { uri.name.clone() } else { keys(uri).directory().to_owned() };
    found.files.iter_mut().for_each(|file| file.name.insert_str(0, &prefix));
    Ok(planned(context, found))
}

/// Plans several sources. Each keeps its own name, and a directory includes everything below it.
fn several(context: &Context, args: &PutArgs, sources: &[PathBuf], uri: &Uri) -> Result<Plan, ToolError> {
    if !is_directory(uri) {
        return Err(ToolError::Call(format!(
            "{}/{} is the name of one object: end it with / to store several below it",
            uri.bucket, uri.name
        )));
    }
    let mut plan = Plan::new();
    for source in sources {
        if source == Path::new("-") {
            return Err(unnamed("standard input", uri));
        }
        let name = uri.name.clone() + own_name(source, uri)?;
        match source.metadata() {
            Err(error) => plan.push(Err(ToolError::file(source)(error))),
            Ok(meta) if !meta.is_dir() => {
                plan.push(Ok(Local { path: source.clone(), name, bytes: meta.len() }));
            }
            Ok(_) if args.recursive => {
                args.filter.expect_relative(source)?;
                let found = Walk::below(source, &format!("{name}/"), !args.no_follow_symlinks, &args.filter);
                plan.extend(planned(context, found));
            }
            Ok(_) => {
                let text = format!("{} is a directory: add -r to store all below it", source.display());
                plan.push(Err(ToolError::Usage(text)));
            }
        }
    }
    let mut names = HashMap::new();
    for file in plan.iter().flatten() {
        if let Some(other) = names.insert(&file.name, &file.path) {
            return Err(ToolError::Usage(format!(
                "{} and {} would both be {}/{}: nothing was stored",
                other.display(),
                file.path.display(),
                uri.bucket,
                file.name
            )));
        }
    }
    Ok(plan)
}

/// Prints notes about skipped entries, and returns the plan with its errors first.
fn planned(context: &Context, found: Found) -> Plan {
    context.output.notes(&found.remarks());
    found.failed.into_iter().map(Err).chain(found.files.into_iter().map(Ok)).collect()
}

/// Whether the URI names a bucket or a directory, so that files keep their own names below it.
fn is_directory(uri: &Uri) -> bool {
    uri.name.is_empty() || uri.name.ends_with('/')
}

/// The last part of a path.
fn own_name<'p>(path: &'p Path, uri: &Uri) -> Result<&'p str, ToolError> {
    let shown = printable(&path.to_string_lossy());
    // The shell passes `<(command)` as a path such as `/dev/fd/63`. That number is no useful name for an object.
    if ["/dev/fd", "/proc/self/fd", "/dev/stdin"].iter().any(|dir| path.starts_with(dir)) {
        return Err(unnamed(&shown, uri));
    }
    let name = path.file_name().ok_or_else(|| unnamed(&shown, uri))?;
    name.to_str()
        .ok_or_else(|| ToolError::Usage(format!("{shown}: the name is not UTF-8: give the object a name")))
}

fn unnamed(what: &str, uri: &Uri) -> ToolError {
    let place = format!("{}/{}", uri.bucket, uri.name);
    ToolError::Usage(format!("{what} has no name: give one, as in {}/NAME", place.trim_end_matches('/')))
}

fn store(context: &Context, args: &PutArgs, uri: &Uri, plan: Plan) -> Result<parallel::Total, ToolError> {
    let bytes = plan.iter().flatten().map(|file| file.bytes).sum();
    let title = match plan.as_slice() {
        [Ok(only)] => only.name.clone(),
        all => format!("{} files", all.len()),
    };
    let progress = Progress::start(&title, bytes, context.progress);
    let total = parallel::run(args.jobs, plan.into_iter().map(Ok), |planned| {
        let Local { path, name, .. } = planned?;
        file(context, &path, &ObjectUri::new(&uri.bucket, &name).map_err(ToolError::Usage)?, &[], &progress)
    });
    progress.end();
    total
}

/// Stores one file, or standard input for `-`. Returns its size.
pub(super) fn file(
    context: &Context,
    path: &Path,
    uri: &ObjectUri,
    headers: &[(&str, String)],
    progress: &Progress,
) -> Result<u64, ToolError> {
    let failed = |error| ToolError::File { path: path.to_owned(), error };
    let content = match path == Path::new("-") {
        true => Content::stream(Box::new(io::stdin())),
        false => Content::open(path),
    };
    let content = content.map_err(failed)?;
    match transfer::put(&context.client, uri, headers, &|| content.reader(), content.size(), progress) {
        Err(ToolError::Source(error)) => Err(failed(error)),
        stored => stored,
    }
}
