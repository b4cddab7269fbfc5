//! `weir cache ls` and `weir cache clean`: the cache of `weir run`, from outside a run.
//!
//! A running cache is asked at its own port. On an idle slot, this process starts a node without origins.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use serde_json::json;
use weir_ais::{EntryFlags, LsoFlags};
use weir_client::Client;
use weir_client::api::ListQuery;
use weir_cluster::Selection;
use weir_node::JobCache;
use weir_types::{Bucket, Keys, OriginKind};

use super::cache::node::{buckets_on, start_offline};
use super::disk::{Disk, Found, cache_home};
use super::slot::{Record, Slot};
use super::source::{self, Source};
use crate::commands::{Context, job};
use crate::error::ToolError;
use crate::output::{Output, printable, size, table};
use crate::uri::{Uri, keys};

/// How long a cache may take to start or to end.
const CHANGE_MAX: Duration = Duration::from_secs(20);

#[derive(Args, Debug)]
pub(crate) struct Scope {
    /// Only this bucket, directory or object, as in s3://data/train/ or /lustre/imagenet
    #[arg(value_name = "URI", value_parser = existing_or_not)]
    sources: Vec<Source>,
    /// The directory that the runs had as --disk. The default is the user's cache directory
    #[arg(long, value_name = "DIR")]
    disk: Option<PathBuf>,
}

/// A directory may be gone, and still have cached files.
fn existing_or_not(text: &str) -> Result<Source, String> {
    text.parse().or_else(|error| match text.starts_with('/') {
        true => Ok(Source::Local(text.into())),
        false => Err(error),
    })
}

#[derive(Default, Serialize)]
struct Row {
    origin: String,
    directory: String,
    objects: u64,
    /// The bytes of those objects.
    bytes: u64,
    /// Further objects of which some ranges are cached.
    partial_objects: u64,
}

pub(crate) fn list(scope: &Scope, output: Output) -> Result<(), ToolError> {
    let (mut rows, mut on_disk) = (BTreeMap::<(String, String), Row>::new(), 0);
    let disk = scope.each_slot(|slot, record| {
        on_disk += record.used;
        let uris = scope.uris_in(&slot, record);
        with_client(slot, record, |client| {
            uris.iter().try_for_each(|uri| count(client, uri, record, &mut rows))
        })
    })?;
    let rows =
        Vec::from_iter(rows.into_iter().map(|((origin, directory), row)| Row { origin, directory, ..row }));
    output.result(&json!({ "disk": disk, "bytes": on_disk, "directories": rows }), |out| {
        let mut shown = table(["origin", "directory", "objects", "size", "partly cached"]);
        for Row { origin, directory, objects, bytes, partial_objects } in &rows {
            shown.add_row([
                printable(origin),
                printable(directory),
                objects.to_string(),
                size(*bytes),
                partial_objects.to_string(),
            ]);
        }
        if !rows.is_empty() {
            writeln!(out, "{shown}")?;
        }
        writeln!(out, "the cache in {} takes {}", disk.display(), size(on_disk))
    })
}

pub(crate) fn clean(scope: &Scope, output: Output) -> Result<(), ToolError> {
    let mut freed = 0;
    let disk = scope.each_slot(|found, record| match found {
        Place::Idle(slot) if scope.sources.is_empty() => {
            freed += record.used;
            slot.remove().map_err(ToolError::Usage)
        }
        found => {
            let uris = scope.uris_in(&found, record);
            with_client(found, record, |client| {
                uris.iter().try_for_each(|uri| evict(client, uri).map(|bytes| freed += bytes))
            })
        }
    })?;
    output.result(&json!({ "disk": disk, "bytes": freed }), |out| {
        writeln!(out, "removed {} from the cache in {}", size(freed), disk.display())
    })
}

/// A slot that this process has taken, or the directory of one that a run is using.
enum Place {
    Idle(Slot),
    Busy(PathBuf),
}

impl Scope {
    /// Takes the slots one by one. Returns the directory of the cache.
    fn each_slot(
        &self,
        mut work: impl FnMut(Place, &Record) -> Result<(), ToolError>,
    ) -> Result<PathBuf, ToolError> {
        let parent = self.disk.clone().map_or_else(cache_home, Ok).map_err(ToolError::Usage)?;
        let Some(disk) = Disk::existing(&parent).map_err(ToolError::Usage)? else { return Ok(parent) };
        let dirs =
            Vec::from_iter(disk.slots().map_err(ToolError::Usage)?.all.iter().map(|found| found.dir.clone()));
        for dir in dirs {
            if let Some((place, record)) = take(&disk, dir).map_err(ToolError::Usage)? {
                work(place, &record)?;
            }
        }
        Ok(disk.dir)
    }

    /// The parts of a slot that the arguments name.
    fn uris_in(&self, place: &Place, record: &Record) -> Vec<Uri> {
        let (Place::Idle(Slot { dir, .. }) | Place::Busy(dir)) = place;
        let buckets = if Slot::has_objects(dir) { buckets_on(&dir.join("cache")) } else { Vec::new() };
        if self.sources.is_empty() {
            return buckets.into_iter().map(|bucket| Uri { bucket, name: String::new() }).collect();
        }
        let named = self.sources.iter().flat_map(|source| source.uris(&record.directories));
        named.filter(|uri| buckets.contains(&uri.bucket)).collect()
    }
}

/// Waits while the slot's cache starts or ends. `None` if the slot is gone.
fn take(disk: &Disk, dir: PathBuf) -> Result<Option<(Place, Record)>, String> {
    let end = std::time::Instant::now() + CHANGE_MAX;
    while std::time::Instant::now() < end {
        let mut slots = disk.slots()?;
        let Some(Found { record, idle, .. }) = slots.all.iter_mut().find(|found| found.dir == dir) else {
            return Ok(None);
        };
        if let Some(slot) = idle.take() {
            // A run that starts meanwhile waits for this slot.
            if !record.origin.is_empty() {
                drop(slot.write(&Record { admits: String::new(), ..record.clone() }));
            }
            return Ok(Some((Place::Idle(slot), record.clone())));
        }
        if !record.admits.is_empty() && record.port != 0 {
            return Ok(Some((Place::Busy(dir), record.clone())));
        }
        drop(slots);
        std::thread::sleep(Duration::from_millis(50));
    }
    Err(format!("{} is in use by a process that does not respond, or by an earlier release", dir.display()))
}

fn with_client(
    place: Place,
    record: &Record,
    work: impl FnOnce(&Client) -> Result<(), ToolError>,
) -> Result<(), ToolError> {
    let slot = match place {
        Place::Busy(_) => {
            return work(&Client::new(&format!("http://{}:{}", Ipv4Addr::LOCALHOST, record.port), None)?);
        }
        Place::Idle(slot) if Slot::has_objects(&slot.dir) => slot,
        Place::Idle(_) => return Ok(()),
    };
    let job =
        JobCache { bytes: if record.size == 0 { 2 * record.used } else { record.size }, used: record.used };
    let node = start_offline(&slot, job).map_err(ToolError::Node)?;
    let done = Client::new(&node.endpoints().concat(), None)
        .map_err(ToolError::from)
        .and_then(|client| work(&client));
    node.stop(Duration::ZERO);
    drop(slot.remove_state());
    let disk = Disk { dir: slot.dir.parent().unwrap_or(&slot.dir).to_owned() };
    let used = JobCache::count(&slot.disk());
    if !record.origin.is_empty() {
        drop(
            disk.slots()
                .and_then(|_locked| slot.write(&Record { used, admits: String::new(), ..record.clone() })),
        );
    }
    done
}

/// Adds the cached objects below a URI to the rows of its subdirectories.
fn count(
    client: &Client,
    uri: &Uri,
    record: &Record,
    rows: &mut BTreeMap<(String, String), Row>,
) -> Result<(), ToolError> {
    let (named, origin) = (keys(uri), origin_of(&uri.bucket, record));
    let query = ListQuery {
        prefix: uri.name.clone(),
        props: "name,size".into(),
        flags: LsoFlags::CACHED | LsoFlags::PARTIAL,
        ..ListQuery::default()
    };
    // The name of a repository has two parts.
    let depth =
        named.directory().matches('/').count() + if uri.name.is_empty() && origin == HUB { 2 } else { 1 };
    for entry in client.objects(&uri.bucket, query) {
        let entry = entry?;
        if named.contains(&entry.name) {
            let end = entry.name.match_indices('/').take(depth).last().map_or(0, |(at, _)| at + 1);
            let directory =
                source::shown(&format!("{}/{}", uri.bucket, &entry.name[..end]), &record.directories);
            let row = rows.entry((origin.clone(), directory.replacen("ais://@hf/", "hf://", 1))).or_default();
            match entry.flags.has(EntryFlags::CACHED) {
                true => (row.objects, row.bytes) = (row.objects + 1, row.bytes + entry.size),
                false => row.partial_objects += 1,
            }
        }
    }
    Ok(())
}

const HUB: &str = "Hugging Face";

fn origin_of(bucket: &Bucket, record: &Record) -> String {
    match bucket.origin_kind() {
        Some(OriginKind::Hub) => HUB.into(),
        Some(OriginKind::Directory) => "file system".into(),
        _ if record.origin.is_empty() => "S3, cached by 0.6.0".into(),
        _ => record.origin.clone(),
    }
}

/// Returns the bytes of the evicted objects.
fn evict(client: &Client, uri: &Uri) -> Result<u64, ToolError> {
    let Keys { object, prefixes } = keys(uri);
    let context = Context { client: client.clone(), output: Output { json: false }, progress: false };
    let mut selections =
        prefixes.into_iter().map(Selection::Prefix).chain(object.map(|key| Selection::Names(vec![key])));
    selections.try_fold(0, |bytes, objects| {
        let (status, done) =
            job::wait_for(&context, &client.evict_objects(&uri.bucket, &objects)?, None, false)?;
        job::report::expect_no_error(&status).map(|()| bytes + done.bytes)
    })
}
