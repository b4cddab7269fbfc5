//! Transformers (ETL): programs that turn objects into other bytes.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueHint};
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_client::Client;
use weir_client::api::TransformJob;

use super::Context;
use super::jobs::Waiting;
use super::save::is_stdout;
use crate::complete;
use crate::error::ToolError;
use crate::output::size;
use crate::uri::{BucketUri, ObjectUri};

#[derive(Subcommand, Debug)]
pub(crate) enum EtlCommand {
    /// Transform one local file in the sandbox, without a cluster
    Try(TryArgs),
    /// Define an ETL program and start it on every target
    Init(InitArgs),
    /// List the ETL programs
    Ls,
    /// Start a stopped ETL program
    Start(NameArgs),
    /// Stop an ETL program. Jobs that use it fail
    Stop(NameArgs),
    /// Stop and remove ETL programs
    Rm(RmArgs),
    /// Show the end of an ETL program's log, on all targets or on one
    Logs(LogsArgs),
    /// Show the objects that an ETL program could not transform
    Errors(ErrorsArgs),
    /// Read an object through ETL programs
    Get(GetArgs),
    /// Transform the objects of a bucket into another bucket
    Bucket(BucketArgs),
}

/// The program of a transformer.
#[derive(Args, Debug)]
struct Definition {
    /// Definition of the ETL program, in YAML or JSON. With --code, the program itself
    #[arg(value_hint = ValueHint::FilePath)]
    spec: PathBuf,
    /// The file is the program itself: Python with a function transform(data, path, args), or WebAssembly
    #[arg(long)]
    code: bool,
}

/// The file is the same that `weir etl init` takes.
#[derive(Args, Debug)]
pub(crate) struct TryArgs {
    #[command(flatten)]
    definition: Definition,
    /// The file to transform
    #[arg(value_hint = ValueHint::FilePath)]
    file: PathBuf,
    /// A file for the result. The default is standard output
    #[arg(value_hint = ValueHint::FilePath)]
    out: Option<PathBuf>,
    /// Arguments for the ETL program
    #[arg(long, value_name = "TEXT", default_value = "")]
    args: String,
    /// A node's configuration file, whose section [etl] applies. Without it, commands and this shell's Python may run
    #[arg(long, short, value_name = "FILE", env = "WEIR_CONFIG")]
    config: Option<PathBuf>,
    /// Print the ETL program's log to standard error
    #[arg(long)]
    log: bool,
}

#[derive(Args, Debug)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    definition: Definition,
    /// Name of the ETL program. The default is the name in the definition, or that of the program's file
    #[arg(long)]
    name: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct NameArgs {
    /// The ETL program
    name: String,
}

#[derive(Args, Debug)]
pub(crate) struct RmArgs {
    /// The ETL programs
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct LogsArgs {
    /// The ETL program
    name: String,
    /// Only this target, by its host or ID
    #[arg(add = ArgValueCompleter::new(complete::nodes))]
    node: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct ErrorsArgs {
    /// The ETL program
    name: String,
    /// Only objects of this job. Without it, objects that clients have read
    #[arg(add = ArgValueCompleter::new(complete::jobs))]
    job: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct GetArgs {
    /// The ETL program; several as in "one>>two"
    pipeline: String,
    /// BUCKET/OBJECT
    #[arg(add = ArgValueCompleter::new(complete::uris))]
    object: ObjectUri,
    /// A file for the result. The default is standard output
    #[arg(value_hint = ValueHint::FilePath)]
    out: Option<PathBuf>,
    /// Arguments for the ETL programs
    #[arg(long, value_name = "TEXT", default_value = "")]
    args: String,
}

#[derive(Args, Debug)]
pub(crate) struct BucketArgs {
    /// The ETL program; several as in "one>>two"
    pipeline: String,
    #[arg(add = ArgValueCompleter::new(complete::buckets))]
    from: BucketUri,
    /// The bucket for the results. It is created if it is missing
    #[arg(add = ArgValueCompleter::new(complete::buckets))]
    to: BucketUri,
    /// Only objects with this prefix
    #[arg(long, value_name = "TEXT", default_value = "")]
    prefix: String,
    /// Prefix for the keys of the results
    #[arg(long, value_name = "TEXT", default_value = "")]
    prepend: String,
    /// Replace an extension in the keys of the results, as in flac=wav
    #[arg(long, value_name = "OLD=NEW", value_parser = extension)]
    ext: Vec<(String, String)>,
    /// Continue when an object cannot be transformed
    #[arg(long)]
    continue_on_error: bool,
    /// Transform the objects, and keep no result
    #[arg(long)]
    dry_run: bool,
    /// For a remote bucket, transform only cached objects
    #[arg(long)]
    cached: bool,
    #[command(flatten)]
    waiting: Waiting,
}

pub(crate) fn run(
    context: impl FnOnce() -> Result<Context, ToolError>,
    command: EtlCommand,
) -> Result<(), ToolError> {
    match command {
        EtlCommand::Try(args) => try_file(&args),
        EtlCommand::Init(args) => init(&context()?, &args),
        EtlCommand::Ls => list(&context()?),
        EtlCommand::Start(args) => change(&context()?, Client::start_etl, &args.name, "started"),
        EtlCommand::Stop(args) => change(&context()?, Client::stop_etl, &args.name, "stopped"),
        EtlCommand::Rm(args) => {
            let context = context()?;
            args.names.iter().try_for_each(|name| change(&context, Client::remove_etl, name, "removed"))
        }
        EtlCommand::Logs(args) => logs(&context()?, &args),
        EtlCommand::Errors(args) => errors(&context()?, &args),
        EtlCommand::Get(args) => get(&context()?, &args),
        EtlCommand::Bucket(args) => bucket(&context()?, &args),
    }
}

impl Definition {
    /// The definition, in YAML or JSON. `name` is for a program that comes without one.
    fn read(&self, name: &str) -> Result<String, ToolError> {
        if self.code {
            let code = fs::read(&self.spec).map_err(ToolError::file(&self.spec))?;
            return Ok(weir_node::etl_of_code(name, &code).to_string());
        }
        let text = fs::read_to_string(&self.spec).map_err(ToolError::file(&self.spec))?;
        Ok(weir_types::text_without_byte_order_mark(&text).to_owned())
    }
}

fn try_file(args: &TryArgs) -> Result<(), ToolError> {
    let spec = args.definition.read("etl-try")?;
    let input = File::open(&args.file).map_err(ToolError::file(&args.file))?;
    let name = args.file.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let order =
        weir_node::TryEtl { spec: &spec, config: args.config.as_deref(), name: &name, args: &args.args };
    let (log, done) = match args.out.as_ref().filter(|path| !is_stdout(path)) {
        Some(path) => {
            let mut out = File::create(path).map_err(ToolError::file(path))?;
            let (log, done) = weir_node::try_etl(&order, input, &mut out);
            (log, done.inspect_err(|_| discard(path)))
        }
        None => weir_node::try_etl(&order, input, &mut io::stdout().lock()),
    };
    if args.log {
        // If standard error is closed, there is nowhere to report that.
        drop(io::stderr().write_all(&log));
    }
    done.map_err(ToolError::Usage)
}

/// Removes an incomplete result, which could be taken for a whole one. Devices and links stay.
fn discard(path: &Path) {
    if path.symlink_metadata().is_ok_and(|file| file.is_file()) {
        // The caller reports the error that matters.
        drop(fs::remove_file(path));
    }
}

fn init(context: &Context, args: &InitArgs) -> Result<(), ToolError> {
    let file = args.definition.spec.file_stem().unwrap_or_default().to_string_lossy();
    let spec = args.definition.read(args.name.as_deref().unwrap_or(&file))?;
    let read = documents(&spec).into_iter().map(weir_node::etl_definition);
    let mut all = read.collect::<Result<Vec<_>, _>>().map_err(ToolError::Usage)?;
    match (&args.name, &mut all[..]) {
        (Some(name), [document]) => document["name"] = name.as_str().into(),
        (None, _) => {}
        (Some(_), all) => {
            return Err(ToolError::Usage(format!("--name with {} definitions: expected one", all.len())));
        }
    }
    all.iter().try_for_each(|document| {
        context.client.define_etl(document)?;
        let name = document["name"].as_str().unwrap_or_default();
        context.output.result(&json!({ "etl": name }), |out| writeln!(out, "etl {name} runs"))
    })
}

/// The documents of a YAML file, without those that have only comments. There is at least one.
fn documents(text: &str) -> Vec<&str> {
    let has_content = |document: &&str| {
        document
            .lines()
            .map(str::trim)
            .any(|line| !line.is_empty() && !line.starts_with('#') && line != "---")
    };
    let all: Vec<&str> = text.split("\n---").filter(has_content).collect();
    if all.is_empty() { vec![text] } else { all }
}

fn list(context: &Context) -> Result<(), ToolError> {
    let etls = context.client.etls()?;
    context.output.result(&etls, |out| {
        etls.iter().try_for_each(|etl| {
            let (read, written) = (size(etl.in_bytes), size(etl.out_bytes));
            writeln!(out, "{}  {}  {} objects, {read} in, {written} out", etl.id, etl.stage, etl.obj_count)
        })
    })
}

fn change(
    context: &Context,
    call: fn(&Client, &str) -> weir_client::Result<()>,
    name: &str,
    done: &str,
) -> Result<(), ToolError> {
    call(&context.client, name)?;
    context.output.result(&json!({ "etl": name, "state": done }), |out| writeln!(out, "{done} etl {name}"))
}

fn logs(context: &Context, args: &LogsArgs) -> Result<(), ToolError> {
    let node = super::cluster::target_id(&context.client, args.node.as_deref())?;
    let logs = context.client.etl_logs(&args.name, node.as_deref())?;
    context.output.result(&logs, |out| {
        logs.iter().try_for_each(|log| writeln!(out, "--- t[{}]\n{}", log.target_id, log.logs.trim_end()))
    })
}

fn errors(context: &Context, args: &ErrorsArgs) -> Result<(), ToolError> {
    let errors = context.client.etl_errors(&args.name, args.job.as_deref())?;
    context.output.result(&errors, |out| {
        errors.iter().try_for_each(|error| writeln!(out, "{}: {}", error.obj_name, error.msg))
    })
}

/// An extension and the one that replaces it.
fn extension(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=').filter(|(old, new)| !old.is_empty() && !new.is_empty());
    let (old, new) = parts.ok_or("expected two extensions, as in flac=wav")?;
    Ok((old.to_owned(), new.to_owned()))
}

/// The stages of a pipeline, as in `one>>two`.
fn stages(text: &str) -> Vec<&str> {
    text.split(">>").map(str::trim).filter(|name| !name.is_empty()).collect()
}

fn get(context: &Context, args: &GetArgs) -> Result<(), ToolError> {
    let ObjectUri { bucket, name } = &args.object;
    let mut body =
        context.client.get_transformed(bucket, name.as_str(), &stages(&args.pipeline), &args.args)?;
    match args.out.as_ref().filter(|path| !is_stdout(path)) {
        Some(path) => {
            let mut out = File::create(path).map_err(ToolError::file(path))?;
            io::copy(&mut body, &mut out).inspect_err(|_| discard(path)).map_err(ToolError::Source)?;
        }
        None => drop(io::copy(&mut body, &mut io::stdout().lock()).map_err(ToolError::Source)?),
    }
    Ok(())
}

fn bucket(context: &Context, args: &BucketArgs) -> Result<(), ToolError> {
    let job = TransformJob {
        from: &args.from.0,
        to: &args.to.0,
        stages: &stages(&args.pipeline),
        prepend: &args.prepend,
        extensions: args.ext.iter().cloned().collect(),
        dry_run: args.dry_run,
        continue_on_error: args.continue_on_error,
    };
    let id = context.client.transform_bucket(&job, &args.prefix, !args.cached)?;
    args.waiting.follow(context, Some(&id), "transformed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipelines_are_written_with_arrows() {
        assert_eq!(stages("one"), ["one"]);
        assert_eq!(stages("one >> two>>three"), ["one", "two", "three"]);
        assert!(stages(" >> ").is_empty());
    }

    #[test]
    fn a_file_may_have_several_definitions() {
        assert_eq!(documents("# two\n---\na: 1\n---\nb: |\n  ---\n---\n"), ["\na: 1", "\nb: |\n  ---"]);
        assert_eq!(documents("---\na: 1\n"), ["---\na: 1\n"]);
        assert_eq!(documents(""), [""]);
    }

    #[test]
    fn extensions_are_pairs() {
        assert_eq!(extension("flac=wav"), Ok(("flac".into(), "wav".into())));
        assert!(["flac", "flac=", "=wav"].into_iter().all(|text| extension(text).is_err()));
    }
}
