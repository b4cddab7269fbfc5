//! `weir ls`: lists buckets, or the objects of a bucket.

mod entry;

use std::io::{self, IsTerminal};

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use weir_ais::LsoFlags;
use weir_archive::Format;
use weir_client::api::ListQuery;
use weir_types::{Bucket, Provider};

use super::Context;
use super::filter::Filter;
use crate::complete;
use crate::error::ToolError;
use crate::output::{Lines, printable, size};
use crate::uri::Uri;
use entry::Entry;

/// Number of table rows that are printed together, with common column widths.
const ROWS: usize = 1000;

#[derive(Args, Debug)]
pub(crate) struct LsArgs {
    /// BUCKET[/PREFIX] to list objects; nothing for the buckets
    #[arg(add = ArgValueCompleter::new(complete::uris))]
    uri: Option<Uri>,
    /// Buckets of one provider: ais, s3
    #[arg(long, value_name = "PROVIDER", value_parser = provider, conflicts_with = "uri")]
    provider: Option<Provider>,
    /// List at most N objects
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Only keys that sort after this one
    #[arg(long, value_name = "NAME", default_value = "")]
    start_after: String,
    /// Only objects that are fully cached or pending write-back
    #[arg(long)]
    cached: bool,
    /// Only cached objects that were changed or deleted at the origin
    #[arg(long, conflicts_with_all = ["cached", "no_recursion", "start_after"])]
    diff: bool,
    /// List directories instead of the objects below them
    #[arg(long)]
    no_recursion: bool,
    /// Properties to show: name, size, cached, version, checksum, atime, custom, copies, location, or all. A terminal
    /// shows them as a table in this order. A pipe gets lines: size, name, then the others in the order of this help
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = property)]
    props: Vec<Shown>,
    /// Begin each line with the modification time, in UTC
    #[arg(long, short, conflicts_with_all = ["props", "diff"])]
    long: bool,
    /// Follow each archive with its members, which `weir get` reads by these names
    #[arg(long)]
    members: bool,
    #[command(flatten)]
    filter: Filter,
}

/// The properties that one word of `--props` selects.
type Shown = &'static [Property];

/// A property of a listed object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Property {
    Name,
    Size,
    Cached,
    Version,
    Checksum,
    Atime,
    Custom,
    Copies,
    Location,
}

use Property::{Atime, Cached, Checksum, Copies, Custom, Location, Name, Size, Version};

const ALL: Shown = &[Name, Size, Cached, Version, Checksum, Atime, Custom, Copies, Location];

/// Properties that AIS's clients send and for which Weir has no value. They are accepted, and show nothing.
const WITHOUT_VALUE: [&str; 5] = ["status", "ec", "node", "target_url", "chunked"];

impl Property {
    fn word(self) -> &'static str {
        match self {
            Name => "name",
            Size => "size",
            Cached => "cached",
            Version => "version",
            Checksum => "checksum",
            Atime => "atime",
            Custom => "custom",
            Copies => "copies",
            Location => "location",
        }
    }

    fn of(self, entry: &Entry) -> String {
        match self {
            Name => name(entry),
            Size => extent(entry),
            Cached if entry.partial => "partial".to_owned(),
            Cached if entry.unknown => "unknown".to_owned(),
            Cached => if entry.cached { "yes" } else { "no" }.to_owned(),
            Version => printable(&entry.version),
            Checksum => printable(&entry.checksum),
            Atime => printable(&entry.atime),
            Custom => printable(&entry.custom),
            Copies => entry.copies.map(|copies| copies.to_string()).unwrap_or_default(),
            Location => printable(&entry.location),
        }
    }
}

pub(crate) fn run(context: &Context, args: LsArgs) -> Result<(), ToolError> {
    let Some(uri) = &args.uri else { return buckets(context, args.provider) };
    let flag = |set: bool, bit: LsoFlags| if set { bit } else { LsoFlags::default() };
    let props: Vec<Property> = args.props.iter().copied().flatten().copied().collect();
    let shown = match args.long {
        true => ListQuery::with_times(),
        false => ListQuery { props: asked(&args.props, &props), ..ListQuery::default() },
    };
    let ask = ListQuery {
        prefix: uri.name.clone(),
        start_after: args.start_after,
        flags: flag(args.members, LsoFlags::ARCH_DIR)
            | flag(args.cached, LsoFlags::CACHED)
            | flag(args.no_recursion, LsoFlags::NO_RECURSION)
            | flag(args.diff, LsoFlags::DIFF | LsoFlags::NO_DIRS),
        ..shown
    };
    let mut lines = context.output.list();
    let differs = |entry: &Result<Entry, ToolError>| {
        let is_taken = |entry: &Entry| args.filter.takes(uri.relative(&entry.name));
        entry.as_ref().map_or(true, |entry| is_taken(entry) && (!args.diff || entry.changed || entry.gone))
    };
    let entries =
        context.client.objects(&uri.bucket, ask).map(|entry| Ok(Entry::from(entry?))).filter(differs);
    let entries = entries.take(args.limit.unwrap_or(usize::MAX));
    let (mut closed, mut first_closed) = (0, None);
    let entries = entries.inspect(|entry| {
        if let Some(archive) = entry.as_ref().ok().filter(|entry| args.members && is_closed_archive(entry)) {
            closed += 1;
            first_closed.get_or_insert_with(|| archive.clone());
        }
    });
    if !props.is_empty() && !context.output.json && io::stdout().is_terminal() {
        table(entries, &props, lines)?;
    } else {
        let remote = uri.bucket.is_remote();
        for entry in entries {
            let entry = entry.inspect_err(|_| drop(lines.flush()))?;
            lines
                .entry(&entry, || if args.long { long_line(&entry, remote) } else { line(&entry, remote) })?;
        }
        lines.end()?;
    }
    let Some(first) = first_closed else { return Ok(()) };
    let why = why_closed(context, &uri.bucket, &first);
    Err(ToolError::Usage(format!(
        "archives that are listed without their members: {closed}; the first: {why}"
    )))
}

fn is_closed_archive(entry: &Entry) -> bool {
    !entry.opened && !entry.dir && Format::of_name(&entry.name).is_some()
}

/// A listing has no place for the cause, but the answer to a read of any member has it.
fn why_closed(context: &Context, bucket: &Bucket, archive: &Entry) -> String {
    let name = format!("{bucket}/{}", printable(&archive.name));
    if !archive.cached {
        return format!("{name} is not cached. `weir prefetch` fetches it");
    }
    match context.client.get_object(bucket, &archive.name, Some("?"), None).map_err(ToolError::from) {
        Err(ToolError::Refused { status: 400, message }) => message,
        _ => name,
    }
}

/// The properties to request from the node. They always include the size, because every line shows it.
fn asked(words: &[Shown], props: &[Property]) -> String {
    if words.is_empty() {
        return String::new();
    }
    let others = props.iter().filter(|prop| !matches!(prop, Name | Size)).map(|prop| prop.word());
    ["name", "size"].into_iter().chain(others).collect::<Vec<_>>().join(",")
}

fn buckets(context: &Context, provider: Option<Provider>) -> Result<(), ToolError> {
    let mut lines = context.output.list();
    for bucket in context.client.buckets(provider)? {
        let name = bucket.to_string();
        lines.entry(&name, || name.clone())?;
    }
    lines.end()
}

/// Formats a line: the size, whether a remote object is cached, the name, and then the requested properties. Programs
/// parse these lines, so add new properties only at the end.
fn line(entry: &Entry, remote: bool) -> String {
    let present = match (remote, entry.cached) {
        _ if entry.changed => " changed",
        _ if entry.gone => " gone   ",
        _ if entry.partial => " partial",
        _ if entry.unknown => " unknown",
        (true, true) => " here  ",
        (true, false) => " origin",
        (false, _) => "",
    };
    let mut line = format!("{:>12}{present}  {}", extent(entry), name(entry));
    for prop in [Version, Checksum, Atime, Custom, Copies, Location] {
        let value = prop.of(entry);
        if !value.is_empty() {
            line.push_str("  ");
            line.push_str(&value);
        }
    }
    line
}

/// Formats a line that begins with the time of the last change.
fn long_line(entry: &Entry, remote: bool) -> String {
    let text = |at: time::OffsetDateTime| {
        format!("{} {:02}:{:02}:{:02}", at.date(), at.hour(), at.minute(), at.second())
    };
    let changed = entry.modified.map(|at| text(at.into())).unwrap_or_default();
    format!(
        "{changed:19}{}",
        line(&Entry { atime: String::new(), custom: String::new(), ..entry.clone() }, remote)
    )
}

/// Prints a table with one column for each property, in the requested order.
fn table(
    mut entries: impl Iterator<Item = Result<Entry, ToolError>>,
    props: &[Property],
    mut lines: Lines,
) -> Result<(), ToolError> {
    let mut rows = vec![props.iter().map(|prop| prop.word().to_owned()).collect::<Vec<_>>()];
    let mut widths = vec![0; props.len()];
    let mut failed = Ok(());
    loop {
        let page = entries.by_ref().take(ROWS).map_while(|entry| entry.map_err(|e| failed = Err(e)).ok());
        rows.extend(page.map(|entry| props.iter().map(|prop| prop.of(&entry)).collect()));
        if rows.is_empty() {
            return lines.end().and(failed);
        }
        for (column, width) in widths.iter_mut().enumerate() {
            let cells = rows.iter().filter_map(|row| row.get(column));
            *width = cells.map(|cell| cell.chars().count()).max().unwrap_or(0).max(*width);
        }
        for row in rows.drain(..) {
            let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
            let line = cells.collect::<Vec<_>>().join("  ");
            lines.entry(&(), || line.trim_end().to_owned())?;
        }
        if failed.is_err() {
            return lines.end().and(failed);
        }
    }
}

fn name(entry: &Entry) -> String {
    let slash = if entry.dir && !entry.name.ends_with('/') { "/" } else { "" };
    printable(&entry.name) + slash
}

fn extent(entry: &Entry) -> String {
    if entry.dir { "dir".into() } else { size(entry.size) }
}

fn provider(text: &str) -> Result<Provider, String> {
    Provider::parse(text).ok_or_else(|| format!("no provider is called {text:?}"))
}

fn property(word: &str) -> Result<Shown, String> {
    let word = word.trim();
    if word == "all" {
        return Ok(ALL);
    }
    if word.is_empty() || WITHOUT_VALUE.contains(&word) {
        return Ok(&[]);
    }
    let found = ALL.iter().position(|prop| prop.word() == word);
    found.and_then(|at| ALL.get(at..=at)).ok_or_else(|| {
        let words: Vec<_> = ALL.iter().map(|prop| prop.word()).collect();
        format!("no property is called {word:?}: expected some of {}, or all", words.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_are_asked_for_by_name() {
        let ask = |text: &str| {
            let words: Vec<Shown> = text.split(',').map(|word| property(word).unwrap()).collect();
            asked(&words, &words.iter().copied().flatten().copied().collect::<Vec<_>>())
        };
        assert_eq!(ask("name,copies"), "name,size,copies");
        assert_eq!(ask("checksum, version,status"), "name,size,checksum,version");
        assert_eq!(ask("all"), "name,size,cached,version,checksum,atime,custom,copies,location");
        assert_eq!(asked(&[], &[]), "", "the node's usual ones");
        assert!(property("nonsense").unwrap_err().contains("checksum"));
    }
}
