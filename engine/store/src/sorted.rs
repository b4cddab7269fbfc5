//! The index of names: the rows of all listings of a mountpath, in sorted files on the mountpath itself.
//!
//! The index is never the only source of a name: it repeats what the objects' files and extents say. Changes go to a table in
//! memory first. From time to time the committer writes the table to a new *run*, a sorted file, and merges older runs.
//! A *manifest* lists the valid runs.
//!
//! **The journal names every durable change that the runs lack.** A segment of the journal is emptied only after
//! the changes in it are in a run. So recovery looks at the names in the journal, and at no other. Relaxed changes
//! are not in the journal. The manifest marks their buckets before the first such change, and after a power loss
//! recovery has the rows of these buckets built anew.
//!
//! While the host runs, a log in the page cache has the rows of relaxed changes ([`changes`]).
//!
//! The committer alone changes the index; listings read it on other threads.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use weir_types::limits::{NAME_FILTER_BYTES_MAX, NAME_LOG_BYTES_MAX, NAME_RUNS_MAX, NAME_TABLE_BYTES_MAX};
use weir_types::{Bucket, ObjectName};

use crate::Record;
use crate::list::facts;

pub(crate) mod block;
mod build;
mod changes;
mod filter;
mod groups;
mod manifest;
mod merge;
mod run;
mod stamp;
mod upkeep;

pub(crate) use build::Build;
pub(crate) use changes::{ChangeLog, Changed, ChangedRow, append};
use filter::Filter;
pub(crate) use manifest::{InJournal, Loaded, discard, load, make_dir, publish, sync_names};
pub(crate) use merge::{MemoryRow, Merge};
pub(crate) use run::ReadError;
use run::Run;
pub(crate) use upkeep::{Merging, flush};

/// The most runs that one merge replaces.
const MERGED_MAX: usize = 8;
/// Memory of a row in the table in addition to its bytes: two reference-counted slices and their place in a tree node.
const ROW_OVERHEAD_BYTES: usize = 96;

/// The facts (listing metadata) of a file that is not a valid object. Listings omit the name, but it does not count as
/// absent.
pub(crate) const NO_OBJECT: &[u8] = b"";

/// The in-memory table of rows. A key is the bucket's number (big-endian), followed by the object's name.
#[derive(Default)]
pub(crate) struct Table {
    rows: BTreeMap<Arc<[u8]>, Option<Arc<[u8]>>>,
    bytes: usize,
}

/// The rows of one bucket.
#[derive(Clone, Debug)]
struct BucketRows {
    /// The bucket's number, which is the prefix of its keys. A number is never used for a second bucket.
    id: u32,
    /// Whether all names have a row. Otherwise the rows are being built.
    complete: bool,
    /// Whether the bucket had a relaxed change since the last clean stop.
    relaxed: bool,
}

/// The objects of a bucket that a row can stand for. Each kind has its rows under a number of its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Files,
    Extents,
}

/// The index of names of one mountpath.
pub(crate) struct NameIndex<F> {
    state: Mutex<State<F>>,
}

struct State<F> {
    /// Whether the index is maintained. If not, listings use an index in memory or walk the directories.
    on: bool,
    damaged: bool,
    buckets: HashMap<Bucket, BucketRows>,
    /// The numbers of the rows of extents. These rows are never built anew.
    groups: HashMap<Bucket, u32>,
    next_bucket: u32,
    table: Table,
    /// The table that is being written to a run.
    frozen: Option<Arc<Table>>,
    /// Newest first.
    runs: Vec<Arc<Run<F>>>,
    next_run: u64,
    /// Changes so far, and how many of them are in runs that a durable manifest names.
    changes: u64,
    flushed: u64,
    manifests: manifest::Numbers,
    logs: Logs,
}

/// The logs of changed rows.
#[derive(Default)]
struct Logs {
    /// The number of the log that belongs to the current in-memory table.
    last: u64,
    /// The length of that log in bytes.
    bytes: usize,
    /// The first log whose rows the runs lack.
    first: u64,
    /// The value that `first` gets once the frozen table has been written to a run.
    next_first: u64,
    /// Logs that exist.
    files: Vec<u64>,
}

/// The rows of a bucket from some name on.
pub(crate) struct View<F> {
    /// The bucket's number, which is the prefix of its keys.
    pub(crate) id: [u8; 4],
    /// Rows in memory, the newest list first.
    pub(crate) memory: Vec<Vec<MemoryRow>>,
    /// Newest first.
    pub(crate) runs: Vec<Arc<Run<F>>>,
    /// The view ends before this key, because further rows in memory were left out.
    pub(crate) until: Option<Arc<[u8]>>,
}

/// The key of the first row that a search from `bound` on may return.
pub(crate) fn key_from(id: [u8; 4], bound: &[u8], inclusive: bool) -> Vec<u8> {
    // Names contain no NUL, so nothing is between a name and the same name with a NUL at its end.
    let end: &[u8] = if inclusive { b"" } else { b"\0" };
    [&id, bound, end].concat()
}

impl Table {
    /// Sets a row; `None` notes that the name was removed.
    fn set(&mut self, key: Arc<[u8]>, row: Option<Arc<[u8]>>) {
        let bytes = |row: &Option<Arc<[u8]>>| row.as_ref().map_or(0, |row| row.len());
        self.bytes += bytes(&row);
        let length = key.len();
        match self.rows.insert(key, row) {
            Some(old) => self.bytes -= bytes(&old),
            None => self.bytes += length + ROW_OVERHEAD_BYTES,
        }
    }
}

impl<F> Default for NameIndex<F> {
    fn default() -> Self {
        let state = State {
            on: false,
            damaged: false,
            buckets: HashMap::new(),
            groups: HashMap::new(),
            next_bucket: 0,
            table: Table::default(),
            frozen: None,
            runs: Vec::new(),
            next_run: 0,
            changes: 0,
            flushed: 0,
            manifests: manifest::Numbers::default(),
            logs: Logs::default(),
        };
        Self { state: Mutex::new(state) }
    }
}

impl<F> State<F> {
    /// The number of a bucket's rows, and whether they are complete. `None` if it has no such objects on this mountpath.
    fn rows_of(&self, bucket: &Bucket, kind: Kind) -> Option<(u32, bool)> {
        match kind {
            Kind::Files => self.buckets.get(bucket).map(|rows| (rows.id, rows.complete)),
            Kind::Extents => self.groups.get(bucket).map(|id| (*id, true)),
        }
    }

    fn set(&mut self, (bucket, name): (&Bucket, &ObjectName), kind: Kind, facts: Option<&[u8]>) {
        let Some((id, _)) = self.rows_of(bucket, kind) else { return };
        self.changes += 1;
        self.table
            .set(key_from(id.to_be_bytes(), name.as_str().as_bytes(), true).into(), facts.map(Into::into));
    }

    fn add_bucket(&mut self, bucket: &Bucket, complete: bool) -> &mut BucketRows {
        self.next_bucket += 1;
        let rows = BucketRows { id: self.next_bucket, complete, relaxed: false };
        self.buckets.entry(bucket.clone()).insert_entry(rows).into_mut()
    }
}

impl<F> NameIndex<F> {
    /// Whether the index is kept.
    pub(crate) fn is_on(&self) -> bool {
        self.state.lock().on
    }

    /// Memory that the index takes, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let state = self.state.lock();
        let frozen = state.frozen.as_ref().map_or(0, |table| table.bytes);
        state.table.bytes + frozen + state.runs.iter().map(|run| run.memory()).sum::<usize>()
    }

    /// Begins the rows of a new bucket, which has no object yet.
    pub(crate) fn begin(&self, bucket: &Bucket) {
        let mut state = self.state.lock();
        if state.on && !state.buckets.contains_key(bucket) {
            state.add_bucket(bucket, true);
            state.changes += 1;
        }
    }

    /// Forgets the rows of a removed bucket.
    pub(crate) fn remove(&self, bucket: &Bucket) {
        let mut state = self.state.lock();
        state.buckets.remove(bucket);
        state.changes += 1;
    }

    /// Sets the row of a name; `None` removes it.
    pub(crate) fn set(&self, bucket: &Bucket, name: &ObjectName, record: Option<&Record>) {
        self.set_facts(bucket, name, record.map(facts).as_deref());
    }

    /// Sets the encoded listing metadata of a name; `None` removes the name.
    pub(crate) fn set_facts(&self, bucket: &Bucket, name: &ObjectName, facts: Option<&[u8]>) {
        self.state.lock().set((bucket, name), Kind::Files, facts);
    }

    /// Notes that a bucket has a relaxed change. Returns whether a manifest must say so before the change.
    pub(crate) fn mark_relaxed(&self, bucket: &Bucket) -> bool {
        let mut state = self.state.lock();
        if !state.on {
            return false;
        }
        let rows = match state.buckets.get_mut(bucket) {
            Some(rows) => rows,
            None => state.add_bucket(bucket, true),
        };
        !std::mem::replace(&mut rows.relaxed, true)
    }

    /// The key of a name in the log. `None` unless the manifest marks the bucket as relaxed: after a crash, the number
    /// of an unmarked bucket may be given to another bucket.
    pub(crate) fn key_of(&self, bucket: &Bucket, name: &ObjectName) -> Option<Vec<u8>> {
        let id = self.state.lock().buckets.get(bucket).filter(|rows| rows.relaxed)?.id;
        Some(key_from(id.to_be_bytes(), name.as_str().as_bytes(), true))
    }

    fn log_number(&self) -> u64 {
        self.state.lock().logs.last
    }

    /// Notes that rows of this length were appended to the log.
    fn note_logged(&self, bytes: usize) {
        let logs = &mut self.state.lock().logs;
        logs.bytes += bytes;
        if logs.files.last() != Some(&logs.last) {
            logs.files.push(logs.last);
        }
    }

    /// Notes that all relaxed changes are durable. Returns whether a manifest should say so.
    pub(crate) fn clear_relaxed(&self) -> bool {
        let mut state = self.state.lock();
        state.buckets.values_mut().fold(false, |any, rows| std::mem::take(&mut rows.relaxed) | any)
    }

    /// Schedules a rebuild of the bucket's rows.
    pub(crate) fn rebuild(&self, bucket: &Bucket) {
        let mut state = self.state.lock();
        if state.on {
            let relaxed = state.buckets.get(bucket).is_some_and(|rows| rows.relaxed);
            state.add_bucket(bucket, false).relaxed = relaxed;
            state.changes += 1;
        }
    }

    /// Notes that a run is not as it was written.
    pub(crate) fn note_damage(&self) {
        self.state.lock().damaged = true;
    }

    /// Whether the index must be built anew.
    pub(crate) fn is_damaged(&self) -> bool {
        let state = self.state.lock();
        state.on && state.damaged
    }

    /// Gives up the index until the next start, in memory only.
    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        (state.on, state.damaged) = (false, false);
        (state.table, state.frozen) = (Table::default(), None);
        state.buckets.clear();
        state.groups.clear();
        state.runs.clear();
    }

    /// Starts without any rows. The rows of these buckets are then built.
    pub(crate) fn start_anew(&self, buckets: &[Bucket]) {
        self.stop();
        let mut state = self.state.lock();
        state.on = true;
        state.changes += 1;
        state.logs.last += 1;
        for bucket in buckets {
            state.add_bucket(bucket, false);
        }
    }

    /// The rows of a bucket from `bound` on, with at most `memory_max` rows of each table in memory. `None`:
    /// the index cannot answer.
    pub(crate) fn view(
        &self,
        (bucket, kind): (&Bucket, Kind),
        bound: &[u8],
        inclusive: bool,
        memory_max: usize,
    ) -> Option<View<F>> {
        let state = self.state.lock();
        if !state.on || state.damaged {
            return None;
        }
        let Some((id, is_complete)) = state.rows_of(bucket, kind) else {
            return Some(View { id: [0; 4], memory: Vec::new(), runs: Vec::new(), until: None });
        };
        if !is_complete {
            return None;
        }
        let id = id.to_be_bytes();
        let start: Arc<[u8]> = key_from(id, bound, inclusive).into();
        let (mut memory, mut until) = (Vec::new(), None::<Arc<[u8]>>);
        for table in [Some(&state.table), state.frozen.as_deref()].into_iter().flatten() {
            let mut rest = table.rows.range(start.clone()..).take_while(|(key, _)| key.starts_with(&id));
            memory
                .push(rest.by_ref().take(memory_max).map(|(key, row)| (key.clone(), row.clone())).collect());
            if let Some((next, _)) = rest.next() {
                until = Some(until.map_or_else(|| next.clone(), |until| until.min(next.clone())));
            }
        }
        Some(View { id, memory, runs: state.runs.clone(), until })
    }

    /// Whether the disk certainly has no file for a name. This needs no disk call. The result reflects every change
    /// that has been answered.
    pub(crate) fn lacks(&self, bucket: &Bucket, name: &ObjectName) -> bool {
        self.lacks_row(bucket, name, Kind::Files)
    }

    /// Like [`lacks`](Self::lacks), for either kind. Without the index there are no extents.
    pub(crate) fn lacks_row(&self, bucket: &Bucket, name: &ObjectName, kind: Kind) -> bool {
        let state = self.state.lock();
        let is_usable = state.on && !state.damaged;
        let Some((id, is_complete)) = state.rows_of(bucket, kind) else {
            return is_usable || kind == Kind::Extents;
        };
        if !is_usable || !is_complete {
            return false;
        }
        let key = key_from(id.to_be_bytes(), name.as_str().as_bytes(), true);
        let mut tables = [Some(&state.table), state.frozen.as_deref()].into_iter().flatten();
        match tables.find_map(|table| table.rows.get(key.as_slice())) {
            Some(row) => row.is_none(),
            None => {
                let hash = filter::hash(&key);
                !state.runs.iter().any(|run| run.may_have(hash))
            }
        }
    }

    /// An empty filter for a new run with up to `rows` rows. The new run will replace the runs in `replaced`, so the
    /// filter may use their share of the memory limit.
    fn new_filter(&self, rows: u64, replaced: &[Arc<Run<F>>]) -> Filter {
        let state = self.state.lock();
        let stays = |run: &&Arc<Run<F>>| !replaced.iter().any(|old| old.number == run.number);
        let others: usize = state.runs.iter().filter(stays).map(|run| run.filter_bytes()).sum();
        Filter::new(rows, NAME_FILTER_BYTES_MAX.saturating_sub(others))
    }

    /// The number of changes so far, for [`has_flushed`](Self::has_flushed).
    pub(crate) fn changes(&self) -> u64 {
        self.state.lock().changes
    }

    /// Whether the first `changes` changes are durable in runs. An index that is not kept needs no runs.
    pub(crate) fn has_flushed(&self, changes: u64) -> bool {
        let state = self.state.lock();
        !state.on || state.flushed >= changes
    }

    /// Whether the in-memory table or its log is so large that the table should be flushed to a run.
    pub(crate) fn is_crowded(&self) -> bool {
        let state = self.state.lock();
        state.on && (state.table.bytes > NAME_TABLE_BYTES_MAX || state.logs.bytes > NAME_LOG_BYTES_MAX)
    }

    /// A bucket whose rows must be built, and the bucket's number.
    pub(crate) fn next_to_build(&self) -> Option<(Bucket, u32)> {
        let state = self.state.lock();
        let mut missing = state.buckets.iter().filter(|(_, rows)| !rows.complete && state.on);
        missing.next().map(|(bucket, rows)| (bucket.clone(), rows.id))
    }

    /// Whether rows with this number still belong to the bucket.
    pub(crate) fn is_current(&self, bucket: &Bucket, id: u32) -> bool {
        self.state.lock().buckets.get(bucket).is_some_and(|rows| rows.id == id)
    }

    /// Notes that all rows of a bucket are in runs. Returns `false` if the rows are no longer needed.
    fn complete(&self, bucket: &Bucket, id: u32) -> bool {
        let mut state = self.state.lock();
        let Some(rows) = state.buckets.get_mut(bucket).filter(|rows| rows.id == id) else { return false };
        rows.complete = true;
        true
    }

    fn take_run_number(&self) -> u64 {
        let mut state = self.state.lock();
        state.next_run += 1;
        state.next_run
    }

    /// Freezes the in-memory table so that it can be written to a run. Returns the table, and the number of changes
    /// that are flushed once the run is written.
    fn freeze(&self) -> (Arc<Table>, u64) {
        let mut state = self.state.lock();
        let table = Arc::new(std::mem::take(&mut state.table));
        state.frozen = Some(table.clone());
        let logs = &mut state.logs;
        (logs.last, logs.bytes) = (logs.last + 1, 0);
        logs.next_first = logs.last;
        (table, state.changes)
    }

    /// Adds the run that was written from the frozen table.
    fn thaw(&self, run: Option<Run<F>>) {
        let mut state = self.state.lock();
        if state.frozen.take().is_none() {
            return;
        }
        state.logs.first = state.logs.next_first;
        if let Some(run) = run {
            state.runs.insert(0, Arc::new(run));
        }
    }

    fn note_flushed(&self, changes: u64) {
        let mut state = self.state.lock();
        state.flushed = state.flushed.max(changes);
    }

    /// Adds a run with rows that a walk found, as the oldest run. Every change made since the walk began is in a newer
    /// run or in memory, and so takes precedence.
    fn add_oldest(&self, run: Run<F>) {
        let mut state = self.state.lock();
        if state.on {
            state.runs.push(Arc::new(run));
        }
    }

    /// Whether merges are far behind, so that changes must wait for them.
    pub(crate) fn has_many_runs(&self) -> bool {
        self.state.lock().runs.len() > MERGED_MAX * NAME_RUNS_MAX
    }

    /// Chooses neighbouring runs to merge, if there are too many runs and the disk has room for the result. Runs of
    /// similar size are best: each merge then at least doubles the size of a row's run, so rows are rarely rewritten.
    fn choose_merge(&self, free_bytes: u64) -> Option<Chosen<F>> {
        let state = self.state.lock();
        let runs = &state.runs;
        if runs.len() <= NAME_RUNS_MAX {
            return None;
        }
        let windows =
            (2..=MERGED_MAX).flat_map(|length| (0..=runs.len() - length).map(move |at| at..at + length));
        let cost = |window: &std::ops::Range<usize>| {
            let sizes = runs.get(window.clone()).unwrap_or_default().iter().map(|run| run.bytes);
            let (all, largest) = (sizes.clone().sum::<u64>(), sizes.max().unwrap_or(0));
            // The cost: bytes written per byte that moves into a larger run, in thousandths.
            (all.saturating_mul(1000) / (all - largest).max(1), all)
        };
        let window = windows.min_by_key(cost).filter(|window| 2 * cost(window).1 < free_bytes)?;
        let ids = |wanted: fn(&BucketRows) -> bool| -> HashSet<u32> {
            state.buckets.values().filter(|rows| wanted(rows)).map(|rows| rows.id).collect()
        };
        Some(Chosen {
            has_oldest: window.end == runs.len(),
            runs: runs.get(window)?.to_vec(),
            used: state.groups.values().copied().chain(ids(|_| true)).collect(),
            incomplete: ids(|rows| !rows.complete),
        })
    }

    /// Replaces merged runs by their result.
    fn replace(&self, merged: &[Arc<Run<F>>], run: Run<F>) {
        let mut state = self.state.lock();
        let is_merged = |run: &Arc<Run<F>>| merged.iter().any(|old| old.number == run.number);
        let Some(at) = state.runs.iter().position(is_merged) else { return };
        state.runs.retain(|run| !is_merged(run));
        state.runs.insert(at, Arc::new(run));
        state.manifests.retire(merged.iter().map(|run| run.number));
    }
}

/// Runs that are to be merged.
struct Chosen<F> {
    /// Newest first.
    runs: Vec<Arc<Run<F>>>,
    /// Whether these runs include the oldest one.
    has_oldest: bool,
    /// The numbers of all existing buckets. Rows with other numbers belong to removed buckets.
    used: HashSet<u32>,
    /// The numbers of buckets whose rows are being built. The builds will add runs that are older than these.
    incomplete: HashSet<u32>,
}
