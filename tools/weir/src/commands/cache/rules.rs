//! `weir cache set` and `weir cache unset`, and the table of rules.

use std::io::{self, Write};

use clap::{ArgGroup, Args};
use clap_complete::engine::ArgValueCompleter;
use serde_json::{Value, json};
use ureq::http::Method;

use super::PATH;
use crate::client::Payload;
use crate::commands::Context;
use crate::commands::user::text;
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, size, table};
use crate::uri::Uri;

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("setting").required(true).multiple(true))]
pub(super) struct SetArgs {
    /// A remote bucket, or BUCKET/PREFIX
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
    /// A remote bucket, or BUCKET/PREFIX, as it was set. The rules of longer prefixes stay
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
    let mut order = json!({
        "bucket": bucket.to_string(), "prefix": name,
        "pin": either(args.pin, args.no_pin), "no_cache": either(args.no_cache, args.cache),
        "budget": args.budget, "max_age": args.max_age, "metadata_ttl": args.metadata_ttl, "size": args.size,
    });
    // Earlier releases refuse keys that they do not know.
    if args.immutable {
        order["immutable"] = true.into();
    }
    let of_write_back = [
        ("write_back", json!(args.write_back.then_some(true))),
        ("max_pending", json!(args.max_pending)),
        ("max_pending_changes", json!(args.max_pending_changes)),
        ("pending_replicas", json!(args.pending_replicas)),
    ];
    of_write_back
        .into_iter()
        .filter(|(_, value)| !value.is_null())
        .for_each(|(key, value)| order[key] = value);
    let answer = change(context, &order)?;
    if let Some(at) = name.find(['*', '?', '{', '[']) {
        let (name, before) = (printable(name), printable(&name[..at]));
        let advice = format!("To cover more, unset it and set it for the prefix \"{before}\"");
        context.output.note(&format!(
            "a rule takes no pattern, so it applies only to keys that begin with exactly \"{name}\". {advice}"
        ));
    }
    if args.pin {
        let place = printable(&format!("{}/{name}", text(&answer, "bucket")));
        let is_empty =
            |rule: &Value| text(rule, "prefix") == name && rule["pinned_bytes"].as_u64().unwrap_or(0) == 0;
        if answer["rules"].as_array().into_iter().flatten().any(is_empty) {
            context.output.note(&format!(
                "warning: the origin has no data below {place}: check the prefix with `weir ls`"
            ));
            return Ok(());
        }
        context
            .output
            .note(&format!("a pin keeps objects once they are read; `weir prefetch -r {place}` loads them"));
    }
    Ok(())
}

pub(super) fn unset(context: &Context, args: &UnsetArgs) -> Result<(), ToolError> {
    let Uri { bucket, name } = &args.uri;
    let all =
        !(args.pin || args.budget || args.no_cache || args.max_age || args.metadata_ttl || args.write_back);
    // Earlier releases refuse settings that they do not know.
    let has_write_back = || {
        let rules =
            super::read(context, Some(bucket)).map(|answer| answer["buckets"][0]["write_back"].clone());
        rules
            .unwrap_or_default()
            .as_array()
            .is_some_and(|rules| rules.iter().any(|rule| text(rule, "prefix") == name))
    };
    let settings = [
        ("pin", all || args.pin),
        ("budget", all || args.budget),
        ("no_cache", all || args.no_cache),
        ("max_age", all || args.max_age),
        ("write_back", args.write_back || all && has_write_back()),
        ("metadata_ttl", (all && name.is_empty()) || args.metadata_ttl),
    ];
    let unset = Vec::from_iter(settings.into_iter().filter_map(|(setting, goes)| goes.then_some(setting)));
    change(context, &json!({ "bucket": bucket.to_string(), "prefix": name, "unset": unset })).map(drop)
}

/// Sends a change, and prints the rules that the bucket has then.
fn change(context: &Context, order: &Value) -> Result<Value, ToolError> {
    let bucket = context.client.json(Method::PUT, PATH, Payload::Json(order))?;
    context.output.result(&bucket, |out| match rows(&bucket).is_empty() {
        true => writeln!(out, "{} has no cache rules", printable(text(&bucket, "bucket"))),
        false => print(out, rows(&bucket)),
    })?;
    Ok(bucket)
}

/// Prints the rows of [`rows`] as a table.
pub(super) fn print(out: &mut dyn Write, rows: Vec<[String; 2]>) -> io::Result<()> {
    writeln!(out, "{}", table(["rule for", "settings"]).add_rows(rows))
}

/// The place and the settings of each rule of a bucket.
pub(super) fn rows(bucket: &Value) -> Vec<[String; 2]> {
    let name = text(bucket, "bucket");
    let mut rows = Vec::new();
    for rule in bucket["rules"].as_array().into_iter().flatten() {
        let place = match text(rule, "prefix") {
            "" => name.to_owned(),
            prefix => format!("{name}/{prefix}"),
        };
        rows.push([place, settings(rule)]);
    }
    for rule in bucket["write_back"].as_array().into_iter().flatten() {
        let prefix = text(rule, "prefix");
        let place = if prefix.is_empty() { name.to_owned() } else { format!("{name}/{prefix}") };
        match rows.iter_mut().find(|[other, _]| *other == place) {
            Some([_, settings]) => settings.push_str(&format!(", {}", write_back(rule))),
            None => rows.push([place, write_back(rule)]),
        }
    }
    rows.sort();
    if let Some(ttl) = bucket["metadata_ttl"].as_str() {
        match rows.first_mut().filter(|[place, _]| place == name) {
            Some([_, settings]) => settings.push_str(&format!(", metadata-ttl {ttl}")),
            None => rows.insert(0, [name.to_owned(), format!("metadata-ttl {ttl}")]),
        }
    }
    rows.into_iter().map(|row| row.map(|cell| printable(&cell))).collect()
}

/// The limits of a rule with write-back, and its pending changes.
fn write_back(rule: &Value) -> String {
    let (number, pending) = (|of: &Value, name: &str| of[name].as_u64().unwrap_or(0), &rule["pending"]);
    let state = match pending["changes"].as_u64() {
        _ if rule["loss"].is_object() => "changes may be lost".to_owned(),
        None => "pending changes unknown".to_owned(),
        Some(0) => "nothing pending".to_owned(),
        Some(changes) => format!(
            "{changes} pending with {}, oldest {} s",
            size(number(pending, "bytes")),
            number(pending, "oldest_seconds")
        ),
    };
    if rule["ending"] == true {
        return format!("write-back ends ({state})");
    }
    format!(
        "write-back ({state}), max-pending {}, max-pending-changes {}, pending-replicas {}",
        size(number(rule, "max_pending")),
        number(rule, "max_pending_changes"),
        number(rule, "pending_replicas")
    )
}

/// The reasons why the origin of a bucket does not get its pending changes.
pub(super) fn problems(bucket: &Value) -> impl Iterator<Item = String> {
    bucket["write_back"].as_array().into_iter().flatten().filter_map(|rule| {
        let stuck = if rule["loss"].is_object() { &rule["loss"] } else { &rule["pending"]["stuck"] };
        let problem =
            stuck["problem"].as_str().map(|problem| format!("{problem}. {}", text(stuck, "action")));
        problem.or_else(|| rule["error"].as_str().map(str::to_owned)).map(|problem| printable(&problem))
    })
}

/// The settings of a rule, named as the flags that set them.
fn settings(rule: &Value) -> String {
    let cached =
        rule["cached_bytes"].as_u64().map(|bytes| format!(", {} cached", size(bytes))).unwrap_or_default();
    let pin = format!("pin ({}{cached})", size(rule["pinned_bytes"].as_u64().unwrap_or(0)));
    let all = [
        rule["pin"].as_bool().map(|is_pinned| if is_pinned { pin } else { "no-pin".into() }),
        rule["budget"].as_u64().map(|bytes| format!("budget {}", size(bytes))),
        rule["no_cache"].as_bool().map(|never| if never { "no-cache" } else { "cache" }.into()),
        rule["max_age"].as_str().map(|time| format!("max-age {time}")),
        (rule["immutable"] == true).then(|| "immutable".into()),
    ];
    Vec::from_iter(all.into_iter().flatten()).join(", ")
}
