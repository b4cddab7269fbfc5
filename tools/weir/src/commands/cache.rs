//! `weir cache`: the figures and the rules of the cache.

mod fees;
pub(crate) mod rules;
pub(crate) mod waits;

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use comfy_table::Table;
use weir_ais::{CacheJson, FiguresJson};

use super::Context;
use crate::cli::Common;
use crate::complete;
use crate::error::ToolError;
use crate::output::{Output, printable, size, table};
use crate::run::manage;
use crate::uri::BucketUri;

/// A count of the cached objects that is older than this gets a note, in seconds.
const RECENT_SECONDS: u64 = 10;
/// A TTL of 0, as nodes write it.
const ZERO_TTL: &str = "0s";

#[derive(Args, Debug)]
#[command(
    after_help = "Hits, their waits, bytes from the origin and evictions are counted since each node started."
)]
pub(crate) struct CacheArgs {
    /// A remote bucket; all if none is given
    #[arg(add = ArgValueCompleter::new(complete::buckets))]
    bucket: Option<BucketUri>,
    #[command(subcommand)]
    command: Option<CacheCommand>,
}

#[derive(Subcommand, Debug)]
enum CacheCommand {
    /// List the cache of `weir run` on this host, by origin and directory
    Ls(manage::Scope),
    /// Remove all or a part of the cache of `weir run` on this host
    Clean(manage::Scope),
    /// Set rules for a remote bucket or a part of it. For each setting, the longest matching prefix wins
    Set(rules::SetArgs),
    /// Remove the rule of a bucket or a prefix, or only some of its settings
    Unset(rules::UnsetArgs),
    /// Set the default TTL, for objects without a --max-age rule. Within it, reads may miss the changes of other writers
    Default {
        /// The TTL, as in 1m. With 0, the default, every read revalidates. With `none`, cached objects never expire
        #[arg(value_name = "DURATION")]
        max_age: String,
    },
}

pub(crate) fn run(common: &Common, args: CacheArgs) -> Result<(), ToolError> {
    let output = Output { json: common.json };
    match (&args.bucket, &args.command) {
        (None, Some(CacheCommand::Ls(scope))) => manage::list(scope, output),
        (None, Some(CacheCommand::Clean(scope))) => manage::clean(scope, output),
        _ => of_cluster(&Context::new(common)?, args).inspect_err(|error| {
            if matches!(error, ToolError::Unreachable { .. }) && !output.json {
                output.note("`weir cache ls` shows the cache of `weir run`");
            }
        }),
    }
}

fn of_cluster(context: &Context, args: CacheArgs) -> Result<(), ToolError> {
    match (args.bucket, args.command) {
        (bucket, None) => show(context, bucket),
        (_, Some(CacheCommand::Ls(_) | CacheCommand::Clean(_))) => {
            Err(ToolError::Usage("expected the bucket after ls or clean".into()))
        }
        (None, Some(CacheCommand::Set(args))) => rules::set(context, &args),
        (None, Some(CacheCommand::Unset(args))) => rules::unset(context, &args),
        (None, Some(CacheCommand::Default { max_age })) => {
            let answer = context.client.set_default_ttl(max_age)?;
            context
                .output
                .result(&answer, |out| writeln!(out, "{}", default_age(answer.default_max_age.as_deref())))
        }
        (Some(BucketUri(bucket)), Some(CacheCommand::Default { .. })) => Err(ToolError::Usage(format!(
            "the default holds for all buckets: for one, use `weir cache set {bucket} --max-age`"
        ))),
        (Some(BucketUri(bucket)), Some(_)) => {
            Err(ToolError::Usage(format!("expected {bucket} after set or unset")))
        }
    }
}

fn show(context: &Context, bucket: Option<BucketUri>) -> Result<(), ToolError> {
    let answer = context.client.cache(bucket.as_ref().map(|uri| &uri.0))?;
    let buckets = &answer.buckets;
    context.output.result(&answer, |out| {
        match buckets.is_empty() {
            true => writeln!(out, "no remote bucket is in use")?,
            false => {
                writeln!(out, "{}", figures(buckets.iter().map(|row| (&row.bucket, row.figures.as_ref()))))?
            }
        }
        write!(out, "{}", waits::paragraph(&answer.waits))?;
        fees::print(out, buckets)?;
        let rows = Vec::from_iter(buckets.iter().flat_map(rules::rows));
        if !rows.is_empty() {
            writeln!(out)?;
            rules::print(out, rows)?;
        }
        let age = answer.default_max_age.as_deref();
        writeln!(out, "\n{}", default_age(age))?;
        if !answer.pointer_files.is_empty() && age != Some(ZERO_TTL) {
            let files = printable(&answer.pointer_files.join(", "));
            writeln!(out, "Every read revalidates these files, unless a rule sets a TTL: {files}")?;
        }
        Ok(())
    })?;
    context.output.notes(&Vec::from_iter(buckets.iter().flat_map(rules::problems).chain(gaps(&answer))));
    Ok(())
}

/// Says how old copies may get.
fn default_age(age: Option<&str>) -> String {
    match age {
        Some(ZERO_TTL) => "Unless a rule says otherwise, every read revalidates its cached object.".into(),
        Some(age) => format!(
            "Unless a rule says otherwise, cached objects are revalidated after a TTL of {}.",
            printable(age)
        ),
        None => {
            "Unless a rule says otherwise, cached objects never expire. If other programs write to the origins, \
                 run `weir cache default 0`."
                .into()
}}
}

/// The table of the figures of buckets. A bucket without figures has empty cells.
pub(super) fn figures<'b>(buckets: impl Iterator<Item = (&'b String, Option<&'b FiguresJson>)>) -> Table {
    let mut table = table([
        "bucket",
        "cached",
        "objects",
        "partial",
        "read",
        "hit rate",
        "from origin",
        "requests",
        "evicted for space",
    ]);
    for (bucket, figures) in buckets {
        let cells = figures.map(|FiguresJson { cached, counts, hit_rate }| {
            [
                size(cached.cached_bytes),
                cached.cached_objects.to_string(),
                cached.partial_objects.to_string(),
                size(counts.hit_bytes.saturating_add(counts.missed_bytes)),
                hit_rate.map_or("-".into(), |rate| format!("{:.1} %", rate * 100.0)),
                size(counts.origin_bytes),
                counts.origin_requests.to_string(),
                format!("{} ({})", counts.evicted_objects, size(counts.evicted_bytes)),
            ]
        });
        table.add_row([printable(bucket)].into_iter().chain(cells.into_iter().flatten()));
    }
    table
}

/// The reasons why the figures are incomplete or old.
fn gaps(answer: &CacheJson) -> Vec<String> {
    let [missing, counting] = [&answer.missing_targets, &answer.counting_targets]
        .map(|ids| ids.iter().map(|id| printable(id.as_str())));
    let missing = missing.map(|id| format!("target {id} does not respond: the figures lack its share"));
    let counting = counting.map(|id| format!("target {id} still counts its cached objects: ask again"));
    let age = Some(answer.counted_seconds_ago).filter(|seconds| *seconds > RECENT_SECONDS);
    missing
        .chain(counting)
        .chain(age.map(|seconds| format!("the cached objects were counted {seconds} s ago")))
        .collect()
}
