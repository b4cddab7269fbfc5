//! The manifest: it names the valid runs, and the buckets whose rows they hold.
//!
//! Each manifest is a new file with the next number; the valid file with the greatest number is the current one.
//! Several manifests may be written at a time, and each is correct from the moment its write begins. Files that an
//! earlier manifest needs are removed only after a later one is durable.

use std::collections::{HashMap, HashSet};

use futures_util::future::join;
use serde::{Deserialize, Serialize};
use weir_types::{Bucket, ObjectName};

use super::changes::{self, Changed, ChangedRow};
use super::run::Run;
use super::stamp::Stamp;
use super::{BucketRows, NameIndex, State};
use crate::blocks::crc32c;
use crate::layout::IDENTITY_DIR;
use crate::object::read_full;
use crate::{BootId, Buffer as _, Disk, DiskError, DiskErrorKind, DiskPath, StoreError};

/// Magic and version. An index of another version is built anew.
const MAGIC: [u8; 8] = *b"WEIRNM01";
const HEAD_BYTES: usize = 12;
const DIR: &str = "names";
const MANIFEST: &str = "manifest-";
const RUN: &str = "run-";
const LOG: &str = "changed-";

/// The content of a manifest, as postcard encodes it.
#[derive(Serialize, Deserialize)]
struct Manifest {
    /// The boot ID as older versions of Weir read it. This version writes [`NO_BOOT`]; see [`LogPart`].
    boot: [u8; 16],
    /// The greatest bucket number used so far. `last_run` is the greatest run number.
    last_bucket: u32,
    last_run: u64,
    /// The numbers of the runs, newest first.
    runs: Vec<u64>,
    buckets: Vec<Entry>,
}

/// The second part of a manifest file. Older versions of Weir, which have no log of changes, do not read it. They must
/// not trust the rows of buckets with relaxed changes, so only this part has the real boot ID.
#[derive(Serialize, Deserialize)]
struct LogPart {
    boot: [u8; 16],
    /// The first log whose rows the runs lack.
    first_log: u64,
    /// The third part of the file. Releases without extents neither read nor write it.
    #[serde(skip)]
    groups: Vec<(Bucket, u32)>,
}

/// The boot ID in the first part of a manifest, which older versions read. It matches no real boot.
const NO_BOOT: [u8; 16] = [0; 16];

#[derive(Serialize, Deserialize)]
struct Entry {
    bucket: Bucket,
    id: u32,
    complete: bool,
    relaxed: bool,
}

/// How the journal mentions a bucket at a start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum InJournal {
    /// The journal does not mention the bucket.
    Nothing,
    /// The journal has changes of names in the bucket.
    Names,
    /// The journal has the removal of the bucket.
    Removal,
}

/// The numbers of manifests, and the files that can be removed.
#[derive(Default)]
pub(super) struct Numbers {
    last: u64,
    durable: u64,
    /// Replaced runs, as pairs: the number of the last manifest that may name the run, and the run's number.
    retired: Vec<(u64, u64)>,
    /// Earlier manifests that are complete.
    old: Vec<u64>,
}

impl Numbers {
    pub(super) fn retire(&mut self, runs: impl Iterator<Item = u64>) {
        self.retired.extend(runs.map(|run| (self.last, run)));
    }

    /// Notes that a manifest is durable. Returns the names of files that are no longer needed.
    fn note_durable(&mut self, number: u64) -> Vec<String> {
        self.old.push(number);
        self.durable = self.durable.max(number);
        let durable = self.durable;
        let runs =
            self.retired.extract_if(.., |(last, _)| *last < durable).map(|(_, run)| format!("{RUN}{run}"));
        let manifests = self.old.extract_if(.., |old| *old < durable).map(|old| format!("{MANIFEST}{old}"));
        runs.chain(manifests).collect()
    }
}

fn dir() -> DiskPath {
    // Both are valid components.
    DiskPath::root().join(IDENTITY_DIR).and_then(|dir| dir.join(DIR)).unwrap_or_default()
}

fn path(name: &str) -> DiskPath {
    dir().join(name).unwrap_or_default()
}

/// The path of a run.
pub(super) fn run_path(number: u64) -> DiskPath {
    path(&format!("{RUN}{number}"))
}

/// The path of a log of changed rows.
pub(super) fn log_path(number: u64) -> DiskPath {
    path(&format!("{LOG}{number}"))
}

/// Makes the names of new runs durable.
pub(crate) async fn sync_names<D: Disk>(disk: &D) -> Result<(), DiskError> {
    disk.sync_dir(&dir()).await
}

impl<F> State<F> {
    /// Encodes the next manifest. Returns its number, its bytes, and the number of the first log that it needs.
    fn encode(&mut self, boot: BootId) -> (u64, Vec<u8>, u64) {
        self.manifests.last += 1;
        let entry = |(bucket, rows): (&Bucket, &BucketRows)| Entry {
            bucket: bucket.clone(),
            id: rows.id,
            complete: rows.complete,
            relaxed: rows.relaxed,
        };
        let manifest = Manifest {
            boot: NO_BOOT,
            last_bucket: self.next_bucket,
            last_run: self.next_run,
            runs: self.runs.iter().map(|run| run.number).collect(),
            buckets: self.buckets.iter().map(entry).collect(),
        };
        // Writing to memory cannot fail.
        let mut body = postcard::to_stdvec(&manifest).unwrap_or_default();
        let groups = Vec::from_iter(self.groups.iter().map(|(bucket, id)| (bucket.clone(), *id)));
        let log = LogPart { boot: boot.0, first_log: self.logs.first, groups };
        body.extend(postcard::to_stdvec(&(&log, &log.groups)).unwrap_or_default());
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&crc32c(&body).to_le_bytes());
        bytes.extend_from_slice(&body);
        (self.manifests.last, bytes, self.logs.first)
    }
}

/// Decodes a manifest. Older versions without a log of changes wrote no second part.
fn decode(bytes: &[u8]) -> Option<(Manifest, Option<LogPart>)> {
    let (head, body) = bytes.split_at_checked(HEAD_BYTES)?;
    let sum = head.strip_prefix(&MAGIC)?;
    (sum == crc32c(body).to_le_bytes()).then_some(())?;
    let (manifest, rest) = postcard::take_from_bytes(body).ok()?;
    let log = postcard::take_from_bytes::<LogPart>(rest).ok();
    Some((
        manifest,
        log.map(|(log, rest)| LogPart { groups: postcard::from_bytes(rest).unwrap_or_default(), ..log }),
    ))
}

/// Creates the directory of the index.
pub(crate) async fn make_dir<D: Disk>(disk: &D) -> Result<(), DiskError> {
    match disk.mkdir(&dir()).await {
        Err(e) if e.kind == DiskErrorKind::AlreadyExists => Ok(()),
        made => {
            made?;
            disk.sync_dir(&dir().parent().unwrap_or_default()).await
        }
    }
}

/// Makes the present state of the index durable. All its runs must be durable already.
pub(crate) async fn publish<D: Disk>(
    disk: &D,
    index: &NameIndex<D::File>,
    boot: BootId,
) -> Result<(), DiskError> {
    let (number, bytes, first_log) = {
        let mut state = index.state.lock();
        if !state.on {
            return Ok(());
        }
        state.encode(boot)
    };
    let file = disk.create(&path(&format!("{MANIFEST}{number}")), false).await?;
    let mut buf = disk.buffer(bytes.len()).await?;
    buf.set_len(bytes.len());
    buf.copy_from_slice(&bytes);
    disk.write(&file, 0, buf).await.1?;
    let (synced, stamp) = join(disk.sync(&file), Stamp::open(disk)).await;
    let stamp = synced.and(stamp)?;
    sync_names(disk).await?;
    let unused = {
        let mut state = index.state.lock();
        let logs = state.logs.files.extract_if(.., |log| *log < first_log).map(|log| format!("{LOG}{log}"));
        let logs: Vec<String> = logs.collect();
        state.manifests.note_durable(number).into_iter().chain(logs)
    };
    let removals = async {
        for name in unused {
            gone_ok(disk.unlink(&path(&name)).await)?;
        }
        Ok(())
    };
    let (stamped, removed) = join(stamp.write(disk, number), removals).await;
    stamped.and(removed)
}

/// Removes the index from the disk, durably. The next start then builds it anew.
pub(crate) async fn discard<D: Disk>(disk: &D) -> Result<(), DiskError> {
    let names = files(disk).await?;
    if names.is_empty() {
        return Ok(());
    }
    // Without a manifest, no run counts.
    for name in names.iter().filter(|name| name.starts_with(MANIFEST)) {
        gone_ok(disk.unlink(&path(name)).await)?;
    }
    sync_names(disk).await?;
    for name in names.iter().filter(|name| !name.starts_with(MANIFEST)) {
        gone_ok(disk.unlink(&path(name)).await)?;
    }
    Ok(())
}

async fn files<D: Disk>(disk: &D) -> Result<Vec<String>, DiskError> {
    let mut names = Vec::new();
    let listed = disk.list_dir(&dir(), &mut |entry| names.extend(String::from_utf8(entry.name).ok())).await;
    gone_ok(listed)?;
    Ok(names)
}

/// The result of [`load`].
#[derive(Default)]
pub(crate) struct Loaded {
    /// Names whose rows the log leaves uncertain. The caller must read these rows from the files.
    pub(crate) unknown: Vec<(Bucket, ObjectName)>,
    /// Whether the disk has no manifest, or one with the group of a removed bucket.
    pub(crate) is_new: bool,
}

/// A manifest with the files that it needs.
struct Opened<F> {
    number: u64,
    manifest: Manifest,
    runs: Vec<Run<F>>,
    /// Whether the manifest was written during the host's current boot.
    same_boot: bool,
    first_log: u64,
    groups: Vec<(Bucket, u32)>,
    /// The logs that are needed, with their numbers. `None`: the manifest has none, or no row in them can be trusted.
    logs: Option<Vec<(u64, Vec<Changed>)>>,
}

/// Opens the index that an earlier process left. The rows of a bucket are built anew if the index may lack some
/// of them. The caller still has to set the rows of names in the journal.
pub(crate) async fn load<D: Disk>(
    disk: &D,
    index: &NameIndex<D::File>,
    boot: BootId,
    buckets: &[Bucket],
    in_journal: impl Fn(&Bucket) -> InJournal,
) -> Result<Loaded, StoreError> {
    make_dir(disk).await?;
    let names = files(disk).await?;
    let number = |name: &String, kind| name.strip_prefix(kind)?.parse::<u64>().ok();
    let mut manifests: Vec<u64> = names.iter().filter_map(|name| number(name, MANIFEST)).collect();
    manifests.sort_unstable_by(|a, b| b.cmp(a));
    let last_run = names.iter().filter_map(|name| number(name, RUN)).max().unwrap_or(0);
    let mut logs: Vec<u64> = names.iter().filter_map(|name| number(name, LOG)).collect();
    logs.sort_unstable();
    let (mut found, mut loaded) = (None, Loaded::default());
    let stamp = Stamp::open(disk).await?.read(disk).await?;
    for number in manifests.iter().filter(|number| **number >= stamp) {
        match read(disk, *number).await {
            // The process died while it wrote this manifest, so nothing depends on it.
            Ok(None) => continue,
            Ok(Some((manifest, log))) => found = open(disk, *number, manifest, log, &logs, boot).await,
            // The unreadable manifest may hold a newer state, so no earlier manifest can be trusted.
            Err(_) => {}
        }
        break;
    }
    let unused = {
        let mut state = index.state.lock();
        state.on = true;
        state.manifests.last = manifests.first().copied().unwrap_or(0).max(stamp);
        state.next_run = last_run;
        // The manifest's first log may not exist yet. The next start would ignore a log with a smaller number.
        let first_log = found.as_ref().map_or(0, |found| found.first_log);
        state.logs.last = logs.last().map_or(0, |last| last + 1).max(first_log);
        state.logs.first = state.logs.last;
        let (mut used, mut changed) = (Vec::new(), Vec::new());
        let known = match found {
            None => {
                // Count a change, so that a manifest is written even if there is no bucket yet.
                state.changes += 1;
                loaded.is_new = true;
                None
            }
            Some(Opened { number, manifest, runs, same_boot, logs, groups, .. }) => {
                state.groups.extend(groups.iter().filter(|(bucket, _)| buckets.contains(bucket)).cloned());
                loaded.is_new = state.groups.len() < groups.len();
                state.changes += u64::from(loaded.is_new);
                used.push(format!("{MANIFEST}{number}"));
                used.extend(manifest.runs.iter().map(|run| format!("{RUN}{run}")));
                state.manifests.old.push(number);
                state.next_run = last_run.max(manifest.last_run);
                state.next_bucket = manifest.last_bucket;
                state.runs = runs.into_iter().map(Into::into).collect();
                if let Some(logs) = logs {
                    state.logs.files = logs.iter().map(|(number, _)| *number).collect();
                    state.logs.first = state.logs.files.first().copied().unwrap_or(state.logs.last);
                    used.extend(state.logs.files.iter().map(|log| format!("{LOG}{log}")));
                    changed = logs;
                }
                let entries = manifest.buckets.into_iter().map(|entry| (entry.bucket.clone(), entry));
                Some((same_boot, entries.collect()))
            }
        };
        state.take_buckets(buckets, known, in_journal);
        loaded.unknown = state.take_changed(changed.into_iter().flat_map(|(_, rows)| rows));
        names.into_iter().filter(|name| !used.contains(name)).collect::<Vec<_>>()
    };
    for name in unused {
        gone_ok(disk.unlink(&path(&name)).await)?;
    }
    Ok(loaded)
}

impl<F> State<F> {
    /// Sets rows from the log. Returns the names whose rows must be read from their files.
    fn take_changed(&mut self, changed: impl Iterator<Item = Changed>) -> Vec<(Bucket, ObjectName)> {
        let relaxed = self.buckets.iter().filter(|(_, rows)| rows.relaxed);
        let buckets: HashMap<u32, Bucket> = relaxed.map(|(bucket, rows)| (rows.id, bucket.clone())).collect();
        let (groups, mut unknown) = (HashSet::<u32>::from_iter(self.groups.values().copied()), Vec::new());
        for (key, row) in changed {
            let Some((id, name)) = key.split_first_chunk() else { continue };
            let bucket = buckets.get(&u32::from_be_bytes(*id));
            // Rows of other numbers belong to removed buckets, or to buckets whose rows are built anew.
            if bucket.is_none() && !groups.contains(&u32::from_be_bytes(*id)) {
                continue;
            }
            self.changes += 1;
            match row {
                ChangedRow::Facts(facts) => self.table.set(key.into(), Some(facts.into())),
                ChangedRow::Removed => self.table.set(key.into(), None),
                ChangedRow::Unknown => {
                    let name = std::str::from_utf8(name).ok().and_then(|name| ObjectName::new(name).ok());
                    unknown.extend(bucket.cloned().zip(name));
                }
            }
        }
        unknown
    }

    /// Decides for each bucket whether its rows are complete or must be rebuilt. `known` describes the manifest, if
    /// there is one: whether it was written during the current boot, and its buckets.
    fn take_buckets(
        &mut self,
        buckets: &[Bucket],
        known: Option<(bool, HashMap<Bucket, Entry>)>,
        in_journal: impl Fn(&Bucket) -> InJournal,
    ) {
        for bucket in buckets {
            let entry = known.as_ref().map(|(same_boot, entries)| (*same_boot, entries.get(bucket)));
            let is_complete = match (entry, in_journal(bucket)) {
                // The journal does not tell whether this is the removed bucket or a new one of the same name.
                (_, InJournal::Removal) | (None, _) => false,
                // The bucket is newer than the manifest, so the journal has all its names.
                (Some((_, None)), InJournal::Names) => true,
                // Neither the manifest nor the journal knows this bucket, so its rows must be built.
                (Some((_, None)), InJournal::Nothing) => false,
                (Some((same_boot, Some(entry))), _) if entry.complete && (same_boot || !entry.relaxed) => {
                    let rows = BucketRows { id: entry.id, complete: true, relaxed: entry.relaxed };
                    self.buckets.insert(bucket.clone(), rows);
                    continue;
                }
                (Some((_, Some(_))), _) => false,
            };
            self.add_bucket(bucket, is_complete);
            self.changes += 1;
        }
    }
}

async fn read<D: Disk>(disk: &D, number: u64) -> Result<Option<(Manifest, Option<LogPart>)>, DiskError> {
    let file = disk.open(&path(&format!("{MANIFEST}{number}")), crate::Access::Buffered).await?;
    let bytes = usize::try_from(disk.stat(&file).await?.size).unwrap_or(0);
    Ok(decode(&read_full(disk, &file, 0, bytes).await?))
}

/// Opens all files that a manifest needs. `None`: one of them cannot be read.
async fn open<D: Disk>(
    disk: &D,
    number: u64,
    manifest: Manifest,
    log: Option<LogPart>,
    logs: &[u64],
    boot: BootId,
) -> Option<Opened<D::File>> {
    let mut runs = Vec::new();
    for number in &manifest.runs {
        runs.push(Run::open(disk, &run_path(*number), *number).await.ok()?);
    }
    let same_boot = log.as_ref().map_or(manifest.boot, |log| log.boot) == boot.0;
    let first_log = log.as_ref().map_or(0, |log| log.first_log);
    let groups = log.as_ref().map_or_else(Vec::new, |log| log.groups.clone());
    let mut opened = Opened { number, manifest, runs, same_boot, first_log, groups, logs: None };
    // The committer syncs the logs only for extents. So after the host has restarted, only their rows can be trusted.
    if log.is_none() || !same_boot && opened.groups.is_empty() {
        return Some(opened);
    }
    let (mut all, mut last_batch) = (Vec::new(), None);
    for number in logs.iter().filter(|log| **log >= first_log) {
        // The last process may have left extents whose rows are not durable yet.
        let mut batches = changes::read(disk, *number, !opened.groups.is_empty()).await.ok()?;
        if let Some(batch) = batches.last() {
            last_batch = Some(batch.clone());
        }
        all.push((*number, batches.drain(..).flatten().collect::<Vec<_>>()));
    }
    if !opened.groups.is_empty() {
        sync_names(disk).await.ok()?;
    }
    if let (Some(batch), Some((_, rows))) = (last_batch, all.last_mut()) {
        // The process may have died after it logged the last batch, but before it changed the files. Mark these rows as
        // unknown, so that they are read from the files.
        rows.extend(batch.into_iter().map(|(key, _)| (key, ChangedRow::Unknown)));
    }
    opened.logs = Some(all);
    Some(opened)
}

fn gone_ok(done: Result<(), DiskError>) -> Result<(), DiskError> {
    match done {
        Err(e) if e.kind == DiskErrorKind::NotFound => Ok(()),
        done => done,
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    /// Older versions without a log of changes must take the manifest for one of another boot. They then rebuild the
    /// rows of buckets with relaxed changes.
    #[test]
    fn earlier_versions_distrust_relaxed_buckets() {
        let index = NameIndex::<()>::default();
        let bucket = Bucket::global(Provider::Ais, BucketName::new("b").unwrap());
        index.start_anew(&[]);
        assert!(index.mark_relaxed(&bucket));
        assert!(!index.mark_relaxed(&bucket));
        let (_, bytes, _) = index.state.lock().encode(BootId([7; 16]));
        let earlier: Manifest = postcard::from_bytes(&bytes[HEAD_BYTES..]).unwrap();
        assert_eq!((earlier.boot, earlier.buckets.len()), (NO_BOOT, 1));
        assert!(earlier.buckets[0].relaxed);
        let (manifest, log) = decode(&bytes).unwrap();
        assert_eq!((manifest.buckets.len(), log.unwrap().boot), (1, [7; 16]));
        // A manifest of such a version has no second part.
        let body = postcard::to_stdvec(&earlier).unwrap();
        let bytes = [&MAGIC[..], &crc32c(&body).to_le_bytes(), &body].concat();
        assert!(decode(&bytes).unwrap().1.is_none());
    }
}
