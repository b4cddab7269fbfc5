//! Sorts the samples of shards into new shards.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::SortInfo;
use weir_client::api::SortJob;

use super::Context;
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, size, table};
use crate::progress::Parts;
use crate::uri::Uri;

/// Interval for polling a sort.
const LOOK: Duration = Duration::from_millis(300);

/// The reactions of AIS to a fault of the input.
const REACTIONS: [&str; 3] = ["ignore", "warn", "abort"];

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
    /// Size of the samples in each new shard, as in 1GiB. By default, samples are spread evenly over the shard names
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
    /// A map from samples to shard names: an object as in ais://data/map.txt, or a URL
    #[arg(long, value_name = "URL")]
    key_map: Option<String>,
    /// How to handle a missing shard. With ignore or warn, the command succeeds without it
    #[arg(long, value_name = "REACTION", value_parser = REACTIONS)]
    missing_shards: Option<String>,
    /// How to handle duplicate names in an input or output shard. Among the members of an archive, the last wins
    #[arg(long, value_name = "REACTION", value_parser = REACTIONS)]
    duplicated_records: Option<String>,
    /// How to handle a malformed line in the key map. The default is abort
    #[arg(long, value_name = "REACTION", value_parser = REACTIONS, requires = "key_map")]
    ekm_malformed_line: Option<String>,
    /// How to handle a sample that is not in the key map. The default is abort
    #[arg(long, value_name = "REACTION", value_parser = REACTIONS, requires = "key_map")]
    ekm_missing_key: Option<String>,
    /// Succeed even if the sort skips input, such as missing shards or symbolic links
    #[arg(long, conflicts_with = "no_wait")]
    allow_gaps: bool,
    /// Show the new shards without creating them
    #[arg(long)]
    dry_run: bool,
    /// Do not wait: print the ID of the job, which continues in the background
    #[arg(long)]
    no_wait: bool,
}

impl DsortArgs {
    /// The reactions that the user chose, by the names of AIS's settings.
    fn reactions(&self) -> BTreeMap<&'static str, &str> {
        let all = [
            ("missing_shards", &self.missing_shards),
            ("duplicated_records", &self.duplicated_records),
            ("ekm_malformed_line", &self.ekm_malformed_line),
            ("ekm_missing_key", &self.ekm_missing_key),
        ];
        all.into_iter().filter_map(|(name, reaction)| Some((name, reaction.as_deref()?))).collect()
    }
}

/// The texts of the warnings, and of the gaps that no flag allows.
fn complaints<'t>(args: &DsortArgs, targets: &'t [SortInfo]) -> (Vec<&'t str>, Vec<&'t str>) {
    let reactions = args.reactions();
    let kinds = targets.iter().flat_map(|target| &target.left_out);
    let refused = kinds.filter(|(kind, _)| !args.allow_gaps && !reactions.contains_key(kind.as_str()));
    let refused: Vec<&str> = refused.map(|(_, gaps)| gaps.text.as_str()).collect();
    let warnings = targets.iter().flat_map(|target| &target.metrics.warnings).map(String::as_str);
    (warnings.filter(|warning| !refused.contains(warning)).collect(), refused)
}

pub(crate) fn run(context: &Context, args: &DsortArgs) -> Result<(), ToolError> {
    let id = context.client.start_sort(&spec(args)?)?;
    if args.no_wait {
        return context.output.result(&json!({ "job": id }), |out| {
            writeln!(
                out,
                "job {id} has begun: `weir wait {id}` waits for its end, `weir job stop {id}` stops it"
            )
        });
    }
    let targets = wait(context, &id)?;
    let plan = targets.iter().find_map(|target| target.plan.as_ref());
    let (shards, bytes) = plan.map_or((0, 0), |plan| (plan.shards, plan.bytes));
    let samples: u64 =
        targets.iter().map(|target| target.metrics.local_extraction.extracted_record_count).sum();
    let (warnings, refused) = complaints(args, &targets);
    let left_out = targets.iter().map(|target| &target.left_out).find(|kinds| !kinds.is_empty());
    let value = json!({ "job": id, "samples": samples, "shards": shards, "bytes": bytes, "plan": plan,
        "warnings": warnings, "left_out": left_out });
    context.output.result(&value, |out| {
        let verb = if args.dry_run { "would go" } else { "went" };
        writeln!(out, "{samples} samples {verb} into {shards} shards, {}", size(bytes))?;
        warnings.iter().try_for_each(|warning| writeln!(out, "{}", printable(warning)))?;
        let first = plan.map(|plan| &plan.first).filter(|_| args.dry_run);
        let Some(first) = first.filter(|first| !first.is_empty()) else { return Ok(()) };
        let mut table = table(["shard", "samples", "bytes"]);
        for shard in first {
            table.add_row([printable(&shard.name), shard.samples.to_string(), size(shard.bytes)]);
        }
        writeln!(out, "{table}")?;
        match shards.saturating_sub(first.len() as u64) {
            0 => Ok(()),
            more => writeln!(out, "and {more} more"),
        }
    })?;
    if refused.is_empty() {
        return Ok(());
    }
    let state = format!("{} (--allow-gaps accepts an incomplete result)", refused.join("; "));
    Err(ToolError::Job { id, state })
}

/// The specification of the sort.
fn spec(args: &DsortArgs) -> Result<SortJob<'_>, ToolError> {
    if args.to.name.is_empty() && args.key_map.is_none() {
        return Err(ToolError::Usage(format!(
            "{}: expected names for the new shards, as in {}/train-{{0000..9999}}.tar",
            args.to.bucket, args.to.bucket
        )));
    }
    let (kind, content) = match args.by.as_str() {
        "name" => ("alphanumeric", None),
        kind @ ("md5" | "shuffle" | "none") => (kind, None),
        content => match content.rsplit_once(':') {
            Some((extension, kind)) if extension.starts_with('.') => ("content", Some((extension, kind))),
            _ => {
                return Err(ToolError::Usage(format!(
                    "--by {content:?}: expected name, md5, shuffle, none, or an extension with a type, as in .cls:int"
                )));
            }
        },
    };
    Ok(SortJob {
        from: &args.from,
        to: &args.to,
        shard_size: args.size.as_deref().unwrap_or_default(),
        kind,
        content,
        decreasing: args.decreasing,
        seed: args.seed,
        key_map: args.key_map.as_deref().unwrap_or_default(),
        reactions: args.reactions(),
        dry_run: args.dry_run,
    })
}

/// Waits for the end of the sort. Returns the final status of each target.
fn wait(context: &Context, id: &str) -> Result<Vec<SortInfo>, ToolError> {
    let bar = Parts::start(context.progress, "shards");
    loop {
        let targets = Vec::from_iter(context.client.sort_status(id)?.into_values());
        let sum = |of: fn(&SortInfo) -> u64| targets.iter().map(of).sum::<u64>();
        let read = sum(|target| target.metrics.local_extraction.extracted_count);
        let created = sum(|target| target.metrics.shard_creation.created_count);
        let all = sum(|target| target.metrics.shard_creation.to_create);
        let text =
            if all > 0 { format!("dsort {id}  creating") } else { format!("dsort {id}  {read} shards read") };
        let number = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
        bar.show(number(created), number(all), text);
        if let Some(target) = targets.iter().find(|target| target.archived) {
            bar.end();
            let state = target.metrics.errors.join("; ");
            return if state.is_empty() {
                Ok(targets)
            } else {
                Err(ToolError::Job { id: id.to_owned(), state })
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
        let parse = |line: &str| Line::parse_from(line.split(' ')).args;
        let args =
            parse("dsort ais://a/s-{0..9}.tar ais://b/n-%03d.tgz --size 1GiB --by .left.cls:int --seed 7");
        let got = spec(&args).unwrap();
        assert_eq!(
            (&*got.from.name, got.content, got.seed),
            ("s-{0..9}.tar", Some((".left.cls", "int")), Some(7))
        );
        let of = |line: &str| spec(&parse(line)).map(drop);
        assert!(of("dsort ais://a ais://b").is_err() && of("dsort ais://a ais://b/%d --by cls").is_err());
        assert!(of("dsort ais://a ais://b --key-map ais://a/map.json --size 1MB").is_ok());
    }
}
