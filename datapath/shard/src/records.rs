//! Collects the records of requests: totals, traces and slow requests (decision 108).
//!
//! Each shard adds to a lane of its own. [`Recorder::collect`] moves the lanes' counts into the node's tables.

mod days;
mod lane;
pub mod note;
pub mod peer;
mod prometheus;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::{AddAssign, RangeInclusive};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_disks::committer::now_ns;
use weir_types::limits::{
    FAILURE_CODES_MAX, SLOW_LINES_MAX, TRACE_IDLE_SECONDS_MAX, TRACE_RECORDS_MAX, TRACES_MAX,
    USAGE_LABELS_MAX, USAGE_ROWS_MAX, USAGE_WINDOW_SECONDS_MAX,
};
use weir_types::meter::Meter;
use weir_types::traffic::Traffic;
use weir_types::usage::{DayTotals, Record, Totals, TraceFilter, TracePage, Usage, add_row};
use weir_types::{DAY_SECONDS, Error};
use weir_work::Records;

use days::Days;
use lane::{Counts, Lane, Trace};

/// The step in which the window of recent totals moves.
const SLICE: Duration = Duration::from_secs(5);
/// A transfer at this rate is not slow, however long it takes: 10 MB/s.
const SLOW_BYTES_PER_MICRO: u64 = 10;

/// The records of one process.
pub struct Recorder {
    node: String,
    slow_micros: u64,
    lanes: Box<[Padded]>,
    /// The counts on their way from the lanes to the tables. A shard locks it only if its lane is full.
    inbox: Mutex<Counts>,
    /// The running traces, with the times of their last polls.
    traces: Mutex<BTreeMap<u64, (Instant, Arc<Trace>)>>,
    slow: Mutex<TracePage>,
    tables: Mutex<Tables>,
}

#[derive(Default)]
#[repr(align(128))]
struct Padded(Mutex<Lane>);

struct Tables {
    started: Instant,
    since_start: Usage,
    /// The same with fewer rows, for metrics.
    labelled: Usage,
    /// The recent totals, each with its beginning. The last one is open.
    slices: VecDeque<(Instant, Usage)>,
    days: Days,
    save_error: Option<String>,
}

impl Recorder {
    /// A recorder without counts. A request that takes longer than `slow` is logged, unless that is zero.
    pub fn new(node: String, shards: usize, slow: Duration) -> Self {
        let (started, days) = (Instant::now(), Days::new(node.clone()));
        let (since_start, labelled, save_error, inbox, traces) = Default::default();
        let slices = [(started, Usage::default())].into();
        Self {
            node,
            slow_micros: if slow.is_zero() { u64::MAX } else { slow.as_micros() as u64 },
            lanes: (0..shards).map(|_| Padded::default()).collect(),
            inbox,
            traces,
            slow: Mutex::default(),
            tables: Mutex::new(Tables { started, since_start, labelled, slices, days, save_error }),
        }
    }

    pub(crate) fn node(&self) -> &str {
        &self.node
    }

    /// Adds the figures that the meter has not handed over yet. Returns whether a trace runs.
    #[inline]
    pub(crate) fn settle(&self, shard: usize, meter: &mut Meter) -> bool {
        let mut lane = self.lanes[shard].0.lock();
        if lane.is_full() {
            lane.move_to(&mut self.inbox.lock());
        }
        lane.add(meter);
        !lane.traces.is_empty()
    }

    /// Offers a request to the traces. `record` is called only if one of them may want it.
    pub(crate) fn offer(&self, shard: usize, totals: &Totals, record: impl FnOnce() -> Record) {
        let record = std::cell::LazyCell::new(record);
        for (trace, dropped) in &mut self.lanes[shard].0.lock().traces {
            if trace.filter.matches_totals(totals) && trace.filter.matches(&record) {
                *dropped += u64::from(!trace.push(&record));
            }
        }
    }

    pub(crate) fn is_slow(&self, micros: u64, bytes: u64) -> bool {
        micros.saturating_sub(bytes / SLOW_BYTES_PER_MICRO) >= self.slow_micros
    }

    pub(crate) fn note_slow(&self, record: impl FnOnce() -> Record) {
        let mut slow = self.slow.lock();
        match slow.records.len() < SLOW_LINES_MAX {
            true => slow.records.push(record()),
            false => slow.dropped += 1,
        }
    }

    /// Call this once a second. It returns the slow requests since the last call.
    pub fn tick(&self) -> TracePage {
        let now = Instant::now();
        self.collect(now, now_ns() / 1_000_000_000);
        self.end_idle_traces(now);
        std::mem::take(&mut self.slow.lock())
    }

    /// The days whose totals have changed since the last call, also by their removal.
    pub fn take_changed_days(&self) -> impl Iterator<Item = u32> + use<> {
        std::mem::take(&mut self.tables.lock().days.changed).into_iter()
    }

    /// Notes why the daily totals cannot be saved. Returns whether that is news.
    pub fn set_save_error(&self, error: Option<String>) -> bool {
        let is_failing = error.is_some();
        std::mem::replace(&mut self.tables.lock().save_error, error).is_some() != is_failing
    }

    fn collect(&self, now: Instant, seconds: u64) {
        let tables = &mut *self.tables.lock();
        self.lanes.iter().for_each(|lane| lane.0.lock().move_to(&mut self.inbox.lock()));
        let counts = std::mem::take(&mut *self.inbox.lock());
        add_usage(&mut tables.since_start, &counts.usage, USAGE_ROWS_MAX);
        add_usage(&mut tables.labelled, &counts.usage, USAGE_LABELS_MAX);
        let (began, open) = tables.slices.back_mut().expect("one slice is open");
        add_usage(open, &counts.usage, USAGE_ROWS_MAX);
        if now.saturating_duration_since(*began) >= SLICE {
            tables.slices.retain(|(began, _)| (now - *began).as_secs() <= USAGE_WINDOW_SECONDS_MAX);
            tables.slices.push_back((now, Usage::default()));
            tables.days.trim((seconds / u64::from(DAY_SECONDS)) as u32);
        }
        tables.days.add(counts, seconds);
    }

    fn current(&self) -> parking_lot::MutexGuard<'_, Tables> {
        self.collect(Instant::now(), now_ns() / 1_000_000_000);
        self.tables.lock()
    }

    fn end_idle_traces(&self, now: Instant) {
        let mut traces = self.traces.lock();
        let is_idle = |polled| now.saturating_duration_since(polled).as_secs() >= TRACE_IDLE_SECONDS_MAX;
        for (_, (_, ended)) in traces.extract_if(.., |_, (polled, _)| is_idle(*polled)) {
            for lane in &self.lanes {
                lane.0.lock().traces.retain(|(trace, _)| !Arc::ptr_eq(trace, &ended));
            }
        }
    }
}

impl Records for Recorder {
    fn usage(&self, window: Option<Duration>) -> Usage {
        let tables = self.current();
        let (mut sum, mut since) = (Usage::default(), tables.started);
        match window {
            None => sum.clone_from(&tables.since_start),
            Some(window) => {
                for (began, slice) in tables.slices.iter().rev() {
                    add_usage(&mut sum, slice, USAGE_ROWS_MAX);
                    since = *began;
                    if since.elapsed() >= window {
                        break;
                    }
                }
            }
        }
        Usage { millis: since.elapsed().as_millis() as u64, save_error: tables.save_error.clone(), ..sum }
    }

    fn traffic(&self) -> Traffic {
        let mut sums = Traffic::default();
        self.lanes.iter().for_each(|lane| lane.0.lock().add_traffic_to(&mut sums));
        sums
    }

    fn trace(&self, id: u64, filter: &TraceFilter, records_max: usize) -> Result<TracePage, Error> {
        let now = Instant::now();
        self.end_idle_traces(now);
        let mut traces = self.traces.lock();
        let started = !traces.contains_key(&id);
        if started && traces.len() >= TRACES_MAX {
            return Err(Error::busy(format!("{TRACES_MAX} traces are running: end one, and try again")));
        }
        let (polled, trace) = traces.entry(id).or_insert_with(|| (now, Trace::new(filter.clone())));
        *polled = now;
        let mut page =
            TracePage { records: trace.take(records_max.min(TRACE_RECORDS_MAX)), dropped: 0, started };
        for lane in &self.lanes {
            let running = &mut lane.0.lock().traces;
            match running.iter_mut().find(|(other, _)| Arc::ptr_eq(other, trace)) {
                Some((_, dropped)) => page.dropped += std::mem::take(dropped),
                None => running.push((trace.clone(), 0)),
            }
        }
        Ok(page)
    }

    fn days(&self, days: RangeInclusive<u32>) -> Vec<DayTotals> {
        self.select_days(&mut |totals| days.contains(&totals.day))
    }

    fn key_uses(&self) -> BTreeMap<String, u64> {
        let mut uses = BTreeMap::new();
        for (key, seconds) in self.current().days.newest_first().flat_map(|totals| &totals.keys) {
            let last = uses.entry(key.clone()).or_default();
            *last = u64::max(*last, *seconds);
        }
        uses
    }

    fn select_days(&self, wanted: &mut dyn FnMut(&DayTotals) -> bool) -> Vec<DayTotals> {
        self.current().days.newest_first().filter(|totals| wanted(totals)).cloned().collect()
    }

    fn store_days(&self, copies: Vec<DayTotals>) {
        let mut tables = self.tables.lock();
        copies.into_iter().for_each(|copy| tables.days.store(copy));
    }

    fn retain_labels(&self, user: &dyn Fn(&str) -> bool, bucket: &dyn Fn(&str) -> bool) {
        let labelled = &mut self.current().labelled;
        // The counts do not move to the row of the others, where Prometheus would take them for new requests.
        labelled.users.retain(|name, _| name == weir_types::usage::OTHERS || user(name));
        labelled.buckets.retain(|name, _| name == weir_types::usage::OTHERS || bucket(name));
    }
}

fn add_usage(sum: &mut Usage, more: &Usage, rows_max: usize) {
    add_table(&mut sum.users, &more.users, rows_max);
    add_table(&mut sum.buckets, &more.buckets, rows_max);
    add_table(&mut sum.clients, &more.clients, rows_max);
    add_table(&mut sum.disks, &more.disks, rows_max);
    add_table(&mut sum.peers, &more.peers, rows_max);
    add_table(&mut sum.origins, &more.origins, rows_max);
    add_table(&mut sum.failures, &more.failures, FAILURE_CODES_MAX);
    sum.slow_requests += more.slow_requests;
}

fn add_table<T: AddAssign + Default + Clone>(
    sum: &mut BTreeMap<String, T>,
    more: &BTreeMap<String, T>,
    rows_max: usize,
) {
    more.iter().for_each(|(name, row)| add_row(sum, name, row.clone(), rows_max));
}
