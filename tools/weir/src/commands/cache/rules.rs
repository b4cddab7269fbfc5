//! `weir cache set` and `weir cache unset`, and the table of rules.

use std::io::{self, Write};

use clap::{ArgGroup, Args};
use clap_complete::engine::ArgValueCompleter;
use weir_ais::{CacheBucketJson, CacheRuleJson, CacheRuleMsg, WriteBackJson};
use weir_client::api::Json;
use weir_types::{KEY_END, Keys};

use crate::commands::Context;
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, shell_word, size, table};
use crate::uri::{Uri, expect_no_pattern, keys};

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("setting").required(true).multiple(true))]
pub(super) struct SetArgs {
    /// A remote bucket, a directory, an object, or a prefix as in 's3://data/shard-*'
    #[arg(value_name = "URI", add = ArgValueCompleter::new(complete::uris))]
    uri: Uri,
    /// Exempt these objects from eviction, unless local data needs the space. Fails if they cannot fit. Pinning does not
    /// prefetch
    #[arg(long, group = "setting", conflicts_with = "no_pin")]
    pin: bool,
    /// Let these objects be evicted, also within a pinned prefix
    #[arg(long, group = "setting")]
    no_pin: bool,
    /// Limit their cache space across the cluster, as in 500GiB
    #[arg(long, group = "setting", value_name = "SIZE")]
    budget: Option<String>,
    /// Bypass the cache: every read goes to the origin
    #[arg(long, group = "setting", conflicts_with = "cache")]
    no_cache: bool,
    /// Cache these objects, even within a --no-cache prefix
    #[arg(long, group = "setting")]
    cache: bool,
    /// TTL after which a read revalidates the object at the origin, as in 30s, 10m or 24h. With 0, every read does
    #[arg(long, group = "setting", value_name = "DURATION")]
    max_age: Option<String>,
    /// Never revalidate these objects. Use it only if nothing overwrites or deletes them outside Weir
    #[arg(long, group = "setting", conflicts_with = "max_age")]
    immutable: bool,
    /// TTL of cached listings, HEAD results and missing keys, for the whole bucket
    #[arg(long, group = "setting", value_name = "DURATION")]
    metadata_ttl: Option<String>,
    /// Acknowledge writes and deletes once the cluster has stored them. They reach the origin later, in order: see `weir
    /// flush`
    #[arg(long, group = "setting")]
    write_back: bool,
    /// With write-back: throttle writers at this many pending bytes [default: a quarter of the disks, with replicas]
    #[arg(long, group = "setting", value_name = "SIZE")]
    max_pending: Option<String>,
    /// With write-back: throttle writers at this many pending changes [default: 100000]
    #[arg(long, group = "setting", value_name = "NUMBER")]
    max_pending_changes: Option<u64>,
    /// With write-back: the number of replicas of each pending change, for the whole bucket [default: 2]
    #[arg(long, group = "setting", value_name = "NUMBER")]
    pending_replicas: Option<u8>,
    /// The size of a pinned prefix that takes too long to list. Weir then skips the listing
    #[arg(long, value_name = "SIZE")]
    size: Option<String>,
}

#[derive(Args, Debug)]
pub(super) struct UnsetArgs {
    /// The URI as it was set, or as `weir cache` shows it. The rules of longer prefixes stay
    #[arg(value_name = "URI", add = ArgValueCompleter::new(complete::uris))]
    uri: Uri,
    /// Remove --pin or --no-pin
    #[arg(long, alias = "no-pin")]
    pin: bool,
    /// Remove --budget
    #[arg(long)]
    budget: bool,
    /// Remove --no-cache or --cache
    #[arg(long, alias = "cache")]
    no_cache: bool,
    /// Remove --max-age or --immutable
    #[arg(long, alias = "immutable")]
    max_age: bool,
    /// Remove --metadata-ttl
    #[arg(long)]
    metadata_ttl: bool,
    /// Remove --write-back. Writers must wait until the origin has the pending changes, so run `weir flush` first
    #[arg(long)]
    write_back: bool,
}

pub(super) fn set(context: &Context, args: &SetArgs) -> Result<(), ToolError> {
    let either = |yes: bool, no: bool| (yes || no).then_some(yes);
    let Uri { bucket, name } = &args.uri;
    let (keys, bucket_text) = (keys(&args.uri), bucket.to_string());
    if keys.object.is_some() {
        expect_no_pattern(name).map_err(ToolError::Call)?;
    }
    let prefixes = Vec::from_iter(keys.clone().rule_prefixes());
    let order = |prefix: &String| {
        let of_objects = CacheRuleMsg {
            bucket: bucket_text.clone(),
            prefix: prefix.clone(),
            pin: either(args.pin, args.no_pin),
            no_cache: either(args.no_cache, args.cache),
            max_age: args.max_age.clone(),
            immutable: args.immutable.then_some(true),
            ..CacheRuleMsg::default()
        };
        // The first rule has the settings of a whole directory. A stated size counts once.
        if prefix != keys.directory() {
            let CacheRuleMsg { pin, no_cache, immutable, .. } = of_objects;
            let sets = pin.or(no_cache).or(immutable).is_some() || args.max_age.is_some();
            let size = (args.pin && args.size.is_some()).then(|| 0.into());
            return sets.then_some(CacheRuleMsg { size, ..of_objects });
        }
        Some(CacheRuleMsg {
            budget: args.budget.as_deref().map(Into::into),
            metadata_ttl: args.metadata_ttl.clone(),
            size: args.size.as_deref().map(Into::into),
            write_back: args.write_back.then_some(true),
            max_pending: args.max_pending.as_deref().map(Into::into),
            max_pending_changes: args.max_pending_changes,
            pending_replicas: args.pending_replicas,
            ..of_objects
        })
    };
    let answers = prefixes.iter().filter_map(order).map(|order| context.client.set_cache_rule(&order));
    let Some(answer) = answers.collect::<Result<Vec<_>, _>>()?.pop() else { return Ok(()) };
    show(context, &answer)?;
    if args.pin {
        let place = printable(&format!("{}/{name}", answer.bucket));
        let mut own = answer.rules.iter().filter(|rule| prefixes.contains(&rule.prefix)).peekable();
        context.output.note(&match own.peek().is_some() && own.all(|rule| rule.pinned_bytes == Some(0)) {
            true => format!("warning: the origin has no data in {place}: check the name with `weir ls`"),
            false => format!(
                "a pin keeps objects once they are read; `weir prefetch -r {}` loads them",
                shell_word(&place)
            ),
        });
    }
    Ok(())
}

pub(super) fn unset(context: &Context, args: &UnsetArgs) -> Result<(), ToolError> {
    let Uri { bucket, name } = &args.uri;
    let all =
        !(args.pin || args.budget || args.no_cache || args.max_age || args.metadata_ttl || args.write_back);
    // A request to end write-back is meant only for a prefix that has it.
    let has_write_back = |prefix: &str| match context.client.cache(Some(bucket)) {
        Ok(cache) => {
            Ok(cache.buckets.iter().flat_map(|row| &row.write_back).any(|rule| rule.prefix == prefix))
        }
        // The change itself reports a wrong bucket or a missing permission.
        Err(error) if matches!(error.status(), Some(400..=404)) => Ok(false),
        Err(error) => Err(error),
    };
    let (mut answer, mut absence) = (None, None);
    for prefix in keys(&args.uri).rule_prefixes() {
        let settings = [
            ("pin", all || args.pin),
            ("budget", all || args.budget),
            ("no_cache", all || args.no_cache),
            ("max_age", all || args.max_age),
            ("write_back", args.write_back || all && has_write_back(&prefix)?),
            ("metadata_ttl", (all && prefix.is_empty()) || args.metadata_ttl),
        ];
        let unset =
            Vec::from_iter(settings.into_iter().filter(|(_, goes)| *goes).map(|(setting, _)| setting.into()));
        let order = CacheRuleMsg { bucket: bucket.to_string(), prefix, unset, ..CacheRuleMsg::default() };
        match context.client.set_cache_rule(&order) {
            Err(error) if means_no_rule(&error.to_string()) => absence = absence.or(Some(error)),
            other => answer = Some(other?),
        }
    }
    match (answer, absence) {
        (Some(answer), _) => show(context, &answer),
        (None, Some(error)) if keys(&args.uri).object.is_some() => {
            Err(ToolError::Usage(format!("{error}. The rule of a raw prefix is called {}*", printable(name))))
        }
        (None, absence) => absence.map_or(Ok(()), |error| Err(error.into())),
    }
}

/// Whether a refusal says that there is nothing to remove. Its status is also that of a contradiction.
pub(crate) fn means_no_rule(refusal: &str) -> bool {
    ["has no such rule", "has no write-back", "has no origin", "expected a prefix of"]
        .iter()
        .any(|words| refusal.contains(words))
}

/// Prints the rules that a bucket has after a change.
fn show(context: &Context, bucket: &Json<CacheBucketJson>) -> Result<(), ToolError> {
    context.output.result(bucket, |out| match rows(bucket).is_empty() {
        true => writeln!(out, "{} has no cache rules", printable(&bucket.bucket)),
        false => print(out, rows(bucket)),
    })
}

/// Prints the rows of [`rows`] as a table.
pub(super) fn print(out: &mut dyn Write, rows: Vec<[String; 2]>) -> io::Result<()> {
    writeln!(out, "{}", table(["rule for", "settings"]).add_rows(rows))
}

/// The place and the settings of each rule of a bucket.
pub(super) fn rows(bucket: &CacheBucketJson) -> Vec<[String; 2]> {
    let name = &bucket.bucket;
    let place = |prefix: &str| match prefix.strip_suffix(KEY_END) {
        Some(key) => format!("{name}/{key} (only this key)"),
        None if prefix.is_empty() => name.clone(),
        None => match weir_ais::bucket_named(name) {
            Some(bucket) => Keys::uri_of(&bucket, prefix),
            None => format!("{name}/{prefix}"),
        },
    };
    let mut rows = Vec::from_iter(bucket.rules.iter().map(|rule| [place(&rule.prefix), settings(rule)]));
    for rule in &bucket.write_back {
        let place = place(&rule.prefix);
        match rows.iter_mut().find(|[other, _]| *other == place) {
            Some([_, settings]) => settings.push_str(&format!(", {}", write_back(rule))),
            None => rows.push([place, write_back(rule)]),
        }
    }
    rows.sort();
    if let Some(ttl) = &bucket.metadata_ttl {
        match rows.first_mut().filter(|[place, _]| place == name) {
            Some([_, settings]) => settings.push_str(&format!(", metadata-ttl {ttl}")),
            None => rows.insert(0, [name.to_owned(), format!("metadata-ttl {ttl}")]),
        }
    }
    rows.into_iter().map(|row| row.map(|cell| printable(&cell))).collect()
}

/// The limits of a rule with write-back, and its pending changes.
fn write_back(rule: &WriteBackJson) -> String {
    let state = match &rule.pending {
        _ if rule.loss.is_some() => "changes may be lost".to_owned(),
        None => "pending changes unknown".to_owned(),
        Some(pending) if pending.changes == 0 => "nothing pending".to_owned(),
        Some(pending) => format!(
            "{} pending with {}, oldest {} s",
            pending.changes,
            size(pending.bytes),
            pending.oldest_seconds
        ),
    };
    if rule.ending {
        return format!("write-back ends ({state})");
    }
    format!(
        "write-back ({state}), max-pending {}, max-pending-changes {}, pending-replicas {}",
        size(rule.max_pending),
        rule.max_pending_changes,
        rule.pending_replicas
    )
}

/// The reasons why the origin of a bucket does not get its pending changes.
pub(super) fn problems(bucket: &CacheBucketJson) -> impl Iterator<Item = String> {
    bucket.write_back.iter().filter_map(|rule| {
        let stuck = rule.loss.as_ref().or_else(|| rule.pending.as_ref()?.stuck.as_ref());
        let problem = stuck.map(|stuck| format!("{}. {}", stuck.problem, stuck.action));
        problem.or_else(|| rule.error.clone()).map(|problem| printable(&problem))
    })
}

/// The settings of a rule, named as the flags that set them.
fn settings(rule: &CacheRuleJson) -> String {
    let cached = rule.cached_bytes.map(|bytes| format!(", {} cached", size(bytes))).unwrap_or_default();
    let pin = format!("pin ({}{cached})", rule.pinned_bytes.map_or("size unknown".into(), size));
    let all = [
        rule.pin.map(|is_pinned| if is_pinned { pin } else { "no-pin".into() }),
        rule.budget.map(|bytes| format!("budget {}", size(bytes))),
        rule.no_cache.map(|never| if never { "no-cache" } else { "cache" }.into()),
        rule.max_age.as_ref().map(|time| format!("max-age {time}")),
        rule.immutable.then(|| "immutable".into()),
    ];
    Vec::from_iter(all.into_iter().flatten()).join(", ")
}
