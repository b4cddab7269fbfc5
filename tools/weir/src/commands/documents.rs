//! Sets, shows and removes the documents of buckets, in the JSON that `aws s3api` has for them.

mod json;
mod xml;

use std::io::Read as _;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use serde_json::{Value, json};
use weir_types::DocumentKind;

use super::{Context, settings};
use crate::complete;
use crate::error::ToolError;
use crate::uri::BucketUri;

/// Most bytes that are read of a file. The node refuses far less.
const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Subcommand, Debug)]
pub(crate) enum DocumentCommand {
    /// Print the configuration as JSON
    Show(BucketArgs),
    /// Replace the configuration
    Set(SetArgs),
    /// Remove the configuration
    Rm(BucketArgs),
}

#[derive(Args, Debug)]
pub(crate) struct BucketArgs {
    /// The bucket, as in ais://data
    #[arg(add = ArgValueCompleter::new(complete::buckets))]
    bucket: BucketUri,
}

#[derive(Args, Debug)]
pub(crate) struct SetArgs {
    #[command(flatten)]
    of: BucketArgs,
    /// A file with JSON as for `aws s3api`, the JSON itself, or - for standard input. Tags and the public access block
    /// may be NAME=VALUE instead
    #[arg(required = true, value_name = "DOCUMENT")]
    document: Vec<String>,
}

#[derive(Subcommand, Debug)]
pub(crate) enum S3Command {
    /// Show the settings
    Show,
    /// Change settings
    Set(S3SetArgs),
}

#[derive(Args, Debug)]
pub(crate) struct S3SetArgs {
    /// anonymous=true allows public policies. signature_v2=true accepts boto3's default presigned URLs and POST forms.
    /// day_seconds=N shortens the day of all lifecycle rules, for testing
    #[arg(required = true, value_name = "NAME=VALUE", value_parser = settings::assignment)]
    settings: Vec<(String, Value)>,
}

/// The kind's name for people, and the root element of its XML.
fn names(kind: DocumentKind) -> (&'static str, &'static str) {
    match kind {
        DocumentKind::Policy => ("policy", ""),
        DocumentKind::PublicAccessBlock => ("public access block", "PublicAccessBlockConfiguration"),
        DocumentKind::Lifecycle => ("lifecycle rules", "LifecycleConfiguration"),
        DocumentKind::Cors => ("CORS rules", "CORSConfiguration"),
        DocumentKind::Tags => ("tags", "Tagging"),
    }
}

pub(crate) fn run(context: &Context, kind: DocumentKind, command: &DocumentCommand) -> Result<(), ToolError> {
    let (DocumentCommand::Show(of) | DocumentCommand::Rm(of) | DocumentCommand::Set(SetArgs { of, .. })) =
        command;
    let (bucket, (what, _)) = (&of.bucket.0, names(kind));
    let done = match command {
        DocumentCommand::Show(_) => {
            return show(
                context,
                &context.client.document(bucket, kind)?,
                &format!("{bucket} has no {what}"),
            );
        }
        DocumentCommand::Rm(_) => context.client.remove_document(bucket, kind).map(|()| "removed"),
        DocumentCommand::Set(args) => {
            let warnings = context.client.set_document(bucket, kind, &body(kind, &args.document)?)?;
            warnings.iter().for_each(|text| context.output.note(text));
            Ok("set")
        }
    }?;
    context.output.result(&json!({ "bucket": bucket.to_string(), done: kind.as_str() }), |out| {
        writeln!(out, "{bucket}: {what} {done}")
    })
}

fn show(context: &Context, text: &str, absent: &str) -> Result<(), ToolError> {
    let json = match text.trim_start() {
        "" => return context.output.result(&Value::Null, |out| writeln!(out, "{absent}")),
        text if text.starts_with('<') => xml::to_json(text),
        text => serde_json::from_str(text).map_err(|error| error.to_string()),
    };
    let json = json.map_err(|got| ToolError::Protocol {
        what: "the document".into(),
        expected: "XML or JSON",
        got,
    })?;
    context.output.result(&json, |out| writeln!(out, "{json:#}"))
}

/// The body for the node: a policy as it is, and any other document in XML.
fn body(kind: DocumentKind, arguments: &[String]) -> Result<String, ToolError> {
    let pairs: Option<Vec<_>> =
        arguments.iter().map(|text| text.split_once('=').filter(|_| !is_inline(text))).collect();
    let json = match (kind, pairs, arguments) {
        (DocumentKind::Tags, Some(pairs), _) => {
            json!({ "TagSet": Vec::from_iter(pairs.into_iter().map(|(key, value)| json!({ "Key": key, "Value": value }))) })
        }
        (DocumentKind::PublicAccessBlock, Some(pairs), _) => pairs.into_iter().collect(),
        (_, _, [source]) => match read(source)? {
            text if kind == DocumentKind::Policy => return Ok(unwrapped_policy(text)),
            text if text.trim_start().starts_with('<') => return Ok(text),
            text => json::parse(&text).map_err(|why| ToolError::Usage(format!("{source}: {why}")))?,
        },
        _ => return Err(ToolError::Call("expected one file, or one text of JSON in quotes".into())),
    };
    json::to_xml(names(kind).1, json).map_err(ToolError::Usage)
}

/// Whether an argument is a document itself.
fn is_inline(argument: &str) -> bool {
    argument.trim_start().starts_with(['{', '[', '<'])
}

/// `aws s3api get-bucket-policy` prints a policy as a text within JSON.
fn unwrapped_policy(text: String) -> String {
    let json = json::parse(&text).unwrap_or_default();
    let is_wrapper = json.as_object().is_some_and(|members| members.len() == 1);
    json["Policy"].as_str().filter(|_| is_wrapper).map_or(text, str::to_owned)
}

fn read(source: &str) -> Result<String, ToolError> {
    if is_inline(source) {
        return Ok(source.to_owned());
    }
    let (path, mut bytes) = (PathBuf::from(source.strip_prefix("file://").unwrap_or(source)), Vec::new());
    let read = match source {
        "-" => std::io::stdin().take(FILE_BYTES_MAX).read_to_end(&mut bytes),
        _ => std::fs::File::open(&path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)),
    };
    read.map_err(|error| ToolError::File { path, error })?;
    let text = std::str::from_utf8(weir_types::without_byte_order_mark(&bytes))
        .map_err(|_| ToolError::Usage(format!("{source} is not in UTF-8: save it as UTF-8")))?;
    Ok(text.to_owned())
}

pub(crate) fn s3(context: &Context, command: S3Command) -> Result<(), ToolError> {
    let now = match command {
        S3Command::Show => context.client.s3_settings()?,
        S3Command::Set(args) => {
            let typed = |(name, value): (String, Value)| {
                (name, value.as_str().and_then(|text| text.parse().ok()).unwrap_or(value))
            };
            context.client.set_s3_settings(&args.settings.into_iter().map(typed).collect())?
        }
    };
    context
        .output
        .result(&now, |out| now.iter().try_for_each(|(name, value)| writeln!(out, "{name} = {value}")))
}
