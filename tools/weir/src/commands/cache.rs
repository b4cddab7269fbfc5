//! `weir cache`: the figures and the rules of the cache.

mod fees;
mod rules;

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use comfy_table::Table;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use ureq::http::Method;

use super::Context;
use super::user::text;
use crate::client::Payload;
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, size, table};
use crate::uri::BucketUri;

/// The path of the cache in the API.
const PATH: &str = "/v1/cache";
/// A count of the cached objects that is older than this gets a note, in seconds.
const RECENT_SECONDS: u64 = 10;

#[derive(Args, Debug)]
#[command(after_help = "Hits, bytes from the origin and evictions are counted since each node started.")]
pub(crate) struct CacheArgs {
    /// A remote bucket; all if none is given
    #[arg(add = ArgValueCompleter::new(complete::buckets))]
    bucket: Option<BucketUri>,
    #[command(subcommand)]
    command: Option<CacheCommand>,
}

#[derive(Subcommand, Debug)]
enum CacheCommand {
    /// Set rules for a remote bucket or a prefix. For each setting, the longest matching prefix wins
    Set(rules::SetArgs),
    /// Remove the rule of a bucket or a prefix, or only some of its settings
    Unset(rules::UnsetArgs),
    /// Set the default TTL, for objects without a --max-age rule. While the origin is down, they are served stale
    Default {
        /// The TTL, as in 1m (the default of new clusters). With `none`, cached objects never expire
        #[arg(value_name = "DURATION")]
        max_age: String,
    },
}

pub(crate) fn run(context: &Context, args: CacheArgs) -> Result<(), ToolError> {
    match (args.bucket, args.command) {
        (bucket, None) => show(context, bucket),
        (None, Some(CacheCommand::Set(args))) => rules::set(context, &args),
        (None, Some(CacheCommand::Unset(args))) => rules::unset(context, &args),
        (None, Some(CacheCommand::Default { max_age })) => {
            let order = serde_json::json!({ "max_age": max_age });
            let answer =
                context.client.json(Method::PUT, &format!("{PATH}/default"), Payload::Json(&order))?;
            context
                .output
                .result(&answer, |out| writeln!(out, "{}", default_age(&answer).unwrap_or_default()))
        }
        (Some(BucketUri(bucket)), Some(CacheCommand::Default { .. })) => Err(ToolError::Usage(format!(
            "the default holds for all buckets: for one, use `weir cache set {bucket} --max-age`"
        ))),
        (Some(BucketUri(bucket)), Some(_)) => {
            Err(ToolError::Usage(format!("expected {bucket} after set or unset")))
        }
    }
}

/// The figures and the rules of a bucket, or of all.
fn read(context: &Context, bucket: Option<&weir_types::Bucket>) -> Result<Value, ToolError> {
    let query = |bucket: String| format!("?bucket={}", utf8_percent_encode(&bucket, NON_ALPHANUMERIC));
    let target = format!("{PATH}{}", bucket.map(ToString::to_string).map(query).unwrap_or_default());
    context.client.json(Method::GET, &target, Payload::None)
}

fn show(context: &Context, bucket: Option<BucketUri>) -> Result<(), ToolError> {
    let answer = read(context, bucket.as_ref().map(|uri| &uri.0))?;
    let buckets = answer["buckets"].as_array().map(Vec::as_slice).unwrap_or_default();
    context.output.result(&answer, |out| {
        match buckets.is_empty() {
            true => writeln!(out, "no remote bucket is in use")?,
            false => writeln!(out, "{}", figures(buckets))?,
        }
        fees::print(out, buckets)?;
        let rows = Vec::from_iter(buckets.iter().flat_map(rules::rows));
        if !rows.is_empty() {
            writeln!(out)?;
            rules::print(out, rows)?;
        }
        default_age(&answer).map_or(Ok(()), |sentence| writeln!(out, "\n{sentence}"))
    })?;
    context.output.notes(&Vec::from_iter(buckets.iter().flat_map(rules::problems).chain(gaps(&answer))));
    Ok(())
}

/// Says how old copies may get. `None` if the node is of a release that has no such default.
fn default_age(answer: &Value) -> Option<String> {
    Some(match answer.get("default_max_age")?.as_str() {
        Some(age) => format!(
            "Unless a rule says otherwise, cached objects are revalidated after a TTL of {}.",
            printable(age)
        ),
        None => {
            "Unless a rule says otherwise, cached objects never expire. If other programs write to the origins, \
                 run `weir cache default 1m`."
                .into()
        }
    })
}

/// The table of the figures of buckets. A bucket without figures has empty cells.
pub(super) fn figures(buckets: &[Value]) -> Table {
    let mut table = table([
        "bucket",
        "cached",
        "objects",
        "partial",
        "read",
        "hit rate",
        "from origin",
        "requests",
        "evicted",
    ]);
    for bucket in buckets {
        let number = |name: &str| bucket[name].as_u64().unwrap_or(0);
        let cells = [
            size(number("cached_bytes")),
            number("cached_objects").to_string(),
            number("partial_objects").to_string(),
            size(number("hit_bytes").saturating_add(number("missed_bytes"))),
            bucket["hit_rate"].as_f64().map_or("-".into(), |rate| format!("{:.1} %", rate * 100.0)),
            size(number("origin_bytes")),
            number("origin_requests").to_string(),
            format!("{} ({})", number("evicted_objects"), size(number("evicted_bytes"))),
        ];
        let cells = cells.into_iter().filter(|_| bucket.get("cached_bytes").is_some());
        table.add_row([printable(text(bucket, "bucket"))].into_iter().chain(cells));
    }
    table
}

/// The reasons why the figures are incomplete or old.
fn gaps(answer: &Value) -> Vec<String> {
    let targets =
        |name: &str| answer[name].as_array().into_iter().flatten().filter_map(Value::as_str).map(printable);
    let missing = targets("missing_targets")
        .map(|id| format!("target {id} does not respond: the figures lack its share"));
    let counting = targets("counting_targets")
        .map(|id| format!("target {id} still counts its cached objects: ask again"));
    let age = answer["counted_seconds_ago"].as_u64().filter(|seconds| *seconds > RECENT_SECONDS);
    missing
        .chain(counting)
        .chain(age.map(|seconds| format!("the cached objects were counted {seconds} s ago")))
        .collect()
}
