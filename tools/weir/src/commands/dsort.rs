//! Sorts the samples of shards into new shards.

use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::{Value, json};
use ureq::http::Method;

use super::Context;
use super::jobs::bucket_json;
use crate::client::Payload;
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, size, table};
use crate::progress::Parts;
use crate::uri::Uri;

/// Interval for polling a sort.
const LOOK: Duration = Duration::from_millis(300);

/// A sample is all files of a shard whose paths are equal up to the first dot of the name: d/1.jpg and d/1.cls.
#[derive(Args, Debug)]
#[command(override_usage = "weir dsort [OPTIONS] <SHARDS> <NEW SHARDS>")]
pub(crate) struct DsortArgs {
    /// The shards: a template as in ais://data/shard-{000..127}.tar, or a prefix
    #[arg(add = ArgValueCompleter::new(complete::uris))]
    from: Uri,
    /// Names of the new shards, with a range as in ais://sorted/train-{0000..9999}.tar or ais://sorted/train-%06d.tar.
    /// The extension tells the format
    #[arg(value_name = "NEW SHARDS", add = ArgValueCompleter::new(complete::uris))]
    to: Uri,
    /// Bytes of samples in a new shard, as in 1GiB. Without it, the samples are shared evenly among the names
    #[arg(long, value_name = "BYTES")]
    size: Option<String>,
    /// The order: name, md5, shuffle, none, or the content of a file of each sample, as in .cls:int, .loss:float or
    /// .txt:string
    #[arg(long, value_name = "KEY", default_value = "name")]
    by: String,
    /// Sort in descending order
    #[arg(long)]
    decreasing: bool,
    /// Seed for shuffling. The same seed gives the same order
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// A list of samples and the names of their shards: an object as in ais://data/map.txt, or a web address
    #[arg(long, value_name = "URL")]
    key_map: Option<String>,
    /// Show the new shards without creating them
    #[arg(long)]
    dry_run: bool,
    /// Do not wait: print the ID of the job, which continues in the background
    #[arg(long)]
    no_wait: bool,
}

pub(crate) fn run(context: &Context, args: &DsortArgs) -> Result<(), ToolError> {
    let id = context.client.begin(Method::POST, "/v1/sort", &spec(args)?)?.unwrap_or_default();
    if args.no_wait {
        return context.output.result(&json!({ "job": id }), |out| {
            writeln!(
                out,
                "job {id} has begun: `weir wait {id}` waits for its end, `weir job stop {id}` stops it"
            )
        });
    }
    let targets = wait(context, &id)?;
    let plan = targets.iter().find_map(|target| target.get("plan")).cloned().unwrap_or_default();
    let number = |name: &str| plan.get(name).and_then(Value::as_u64).unwrap_or(0);
    let (shards, bytes) = (number("shards"), number("bytes"));
    let samples: u64 =
        targets.iter().map(|target| count(target, "local_extraction", "extracted_record_count")).sum();
    let value = json!({ "job": id, "samples": samples, "shards": shards, "bytes": bytes, "plan": plan });
    context.output.result(&value, |out| {
        let verb = if args.dry_run { "would go" } else { "went" };
        writeln!(out, "{samples} samples {verb} into {shards} shards, {}", size(bytes))?;
        let first = plan.get("first").and_then(Value::as_array).filter(|_| args.dry_run);
        let Some(first) = first.filter(|first| !first.is_empty()) else { return Ok(()) };
        let mut table = table(["shard", "samples", "bytes"]);
        for shard in first {
            let number = |name: &str| shard.get(name).and_then(Value::as_u64).unwrap_or(0);
            let name = shard.get("name").and_then(Value::as_str).unwrap_or_default();
            table.add_row([printable(name), number("samples").to_string(), size(number("bytes"))]);
        }
        writeln!(out, "{table}")?;
        match shards.saturating_sub(first.len() as u64) {
            0 => Ok(()),
            more => writeln!(out, "and {more} more"),
        }
    })
}

/// The specification of the sort in AIS's JSON.
fn spec(args: &DsortArgs) -> Result<Value, ToolError> {
    if args.to.name.is_empty() && args.key_map.is_none() {
        return Err(ToolError::Usage(format!(
            "{}: expected names for the new shards, as in {}/train-{{0000..9999}}.tar",
            args.to.bucket, args.to.bucket
        )));
    }
    let mut algorithm = match args.by.as_str() {
        "name" => json!({ "kind": "alphanumeric" }),
        kind @ ("md5" | "shuffle" | "none") => json!({ "kind": kind }),
        content => match content.rsplit_once(':') {
            Some((extension, kind)) if extension.starts_with('.') => {
                json!({ "kind": "content", "extension": extension, "content_key_type": kind })
            }
            _ => {
                return Err(ToolError::Usage(format!(
                    "--by {content:?}: expected name, md5, shuffle, none, or an extension with a type, as in .cls:int"
                )));
            }
        },
    };
    algorithm["decreasing"] = args.decreasing.into();
    algorithm["seed"] = args.seed.map(|seed| seed.to_string()).unwrap_or_default().into();
    Ok(json!({
        "input_bck": bucket_json(&args.from.bucket),
        "input_format": { "template": args.from.name },
        "output_bck": bucket_json(&args.to.bucket),
        "output_format": args.to.name,
        "output_shard_size": args.size.as_deref().unwrap_or_default(),
        "algorithm": algorithm,
        "ekm_file": args.key_map.as_deref().unwrap_or_default(),
        "dry_run": args.dry_run,
        "description": format!("{}/{}", args.from.bucket, args.from.name),
    }))
}

/// Reads the counter `name` of one phase from a target's status. AIS sends numbers as text.
fn count(target: &Value, phase: &str, name: &str) -> u64 {
    let number = target.get("Metrics").and_then(|metrics| metrics.get(phase)?.get(name)?.as_str());
    number.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Waits for the end of the sort. Returns the final status of each target.
fn wait(context: &Context, id: &str) -> Result<Vec<Value>, ToolError> {
    let bar = Parts::start(context.progress, "shards");
    loop {
        let targets = context.client.json(Method::GET, &format!("/v1/sort?uuid={id}"), Payload::None)?;
        let targets: Vec<Value> =
            targets.as_object().map(|targets| targets.values().cloned().collect()).unwrap_or_default();
        let sum = |phase, name| targets.iter().map(|target| count(target, phase, name)).sum::<u64>();
        let (read, created) =
            (sum("local_extraction", "extracted_count"), sum("shard_creation", "created_count"));
        let all = sum("shard_creation", "to_create");
        let text =
            if all > 0 { format!("dsort {id}  creating") } else { format!("dsort {id}  {read} shards read") };
        let number = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
        bar.show(number(created), number(all), text);
        let is_set = |name: &str| targets.iter().any(|target| target.get(name) == Some(&Value::Bool(true)));
        if is_set("archived") {
            bar.end();
            let errors =
                targets.iter().filter_map(|target| target.get("Metrics")?.get("errors")?.get(0)?.as_str());
            return match errors.map(str::to_owned).next() {
                Some(state) => Err(ToolError::Job { id: id.to_owned(), state }),
                None => Ok(targets),
            };
        }
        sleep(LOOK);
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: DsortArgs,
    }

    #[test]
    fn specifications() {
        let of = |line: &str| spec(&Line::parse_from(line.split(' ')).args);
        let got = of("dsort ais://a/s-{0..9}.tar ais://b/n-%03d.tgz --size 1GiB --by .left.cls:int --seed 7")
            .unwrap();
        assert_eq!(got["input_format"], json!({ "template": "s-{0..9}.tar" }));
        assert_eq!(got["algorithm"]["extension"], ".left.cls");
        assert_eq!(
            (&got["algorithm"]["content_key_type"], &got["algorithm"]["seed"]),
            (&json!("int"), &json!("7"))
        );
        assert!(of("dsort ais://a ais://b").is_err() && of("dsort ais://a ais://b/%d --by cls").is_err());
        assert!(of("dsort ais://a ais://b --key-map ais://a/map.json --size 1MB").is_ok());
    }
}
