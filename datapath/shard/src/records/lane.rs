//! The counts of one shard. Only the collector contends for its lock, about once a second.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;
use weir_types::limits::{
    FAILURE_CODES_MAX, SLOW_DISK_READ_MICROS, SLOW_DISK_WRITE_MICROS, SLOW_ORIGIN_MICROS, USAGE_KEYS_MAX,
    USAGE_ROWS_MAX, USAGE_SHARD_ROWS_MAX,
};
use weir_types::meter::{Account, Cause, Meter};
use weir_types::traffic::{Flow, TIME_CLASSES, Timed, Traffic, time_class};
use weir_types::usage::{Failed, NO_USER, OTHERS, Record, Totals, TraceFilter, Usage, Waited, add_row};

/// Counts that have left their lanes.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) usage: Usage,
    /// The access keys that were used, and [`OTHERS`] if there were more.
    pub(super) keys: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct Lane {
    /// The rows outlast their counts, so that a known account needs no allocation.
    rows: Vec<(Account, Totals)>,
    index: HashMap<Account, usize>,
    disks: BTreeMap<String, Waited>,
    peers: BTreeMap<String, Waited>,
    origins: BTreeMap<String, Waited>,
    failures: BTreeMap<String, Failed>,
    slow_requests: u64,
    /// By [`Flow`], since the start.
    flows: [FlowCounts; 3],
    /// The running traces, each with the number of records that this shard has dropped.
    pub(super) traces: Vec<(Arc<Trace>, u64)>,
}

/// A [`Timed`] that needs no allocation.
struct FlowCounts(Totals, [u64; TIME_CLASSES]);

impl Default for FlowCounts {
    fn default() -> Self {
        Self(Totals::default(), [0; TIME_CLASSES])
    }
}

impl Lane {
    pub(super) fn is_full(&self) -> bool {
        self.rows.len() >= USAGE_SHARD_ROWS_MAX
    }

    pub(super) fn add(&mut self, meter: &mut Meter) {
        let (own, account) = (take(&mut meter.facts.own), &meter.account);
        if !self.rows.get(meter.row).is_some_and(|(known, _)| is_same(known, account)) {
            meter.row = self.index.get(account).copied().unwrap_or_else(|| {
                self.index.insert(account.clone(), self.rows.len());
                self.rows.push((account.clone(), Totals::default()));
                self.rows.len() - 1
            });
        }
        self.rows[meter.row].1 += own;
        meter.facts.counted += own;
        if let Some(flow) = if meter.facts.is_batch { Some(Flow::Read) } else { meter.facts.flow } {
            let FlowCounts(totals, times) = &mut self.flows[flow as usize];
            *totals += own;
            times[time_class(own.micros)] += u64::from(own.micros > 0);
            self.slow_requests += if meter.facts.is_slow { own.requests } else { 0 };
            if own.errors > own.throttled && !meter.facts.is_expected {
                let cause = if self.failures.contains_key(&meter.error) { "" } else { &meter.cause }.into();
                let failed = Failed { requests: own.errors - own.throttled, cause };
                add_row(&mut self.failures, &meter.error, failed, FAILURE_CODES_MAX);
            }
        }
        let waits = [
            (&mut self.disks, &meter.disk.name, own.disk_micros, Cause::Disk),
            (&mut self.peers, &meter.peer.name, own.peer_micros, Cause::Peer),
            (&mut self.origins, &account.bucket, own.origin_micros, Cause::Origin),
        ];
        for (table, name, micros, cause) in waits {
            if micros > 0 && !name.is_empty() {
                let slow = is_slow(meter, cause, micros).into();
                add_row(table, name, Waited { requests: 1, micros, slow }, USAGE_ROWS_MAX);
            }
        }
    }

    pub(super) fn add_traffic_to(&self, sums: &mut Traffic) {
        for (sum, FlowCounts(totals, times)) in sums.iter_mut().zip(&self.flows) {
            let times = (0..).zip(*times).filter(|(_, count)| *count > 0).collect();
            *sum += &Timed { totals: *totals, times };
        }
    }

    pub(super) fn move_to(&mut self, Counts { usage, keys }: &mut Counts) {
        for (account, totals) in self.rows.iter_mut().filter(|(_, totals)| *totals != Totals::default()) {
            let (Account { user, key_id, bucket, client }, totals) = (&*account, take(totals));
            add_row(&mut usage.users, if user.is_empty() { NO_USER } else { user }, totals, USAGE_ROWS_MAX);
            if !bucket.is_empty() {
                add_row(&mut usage.buckets, bucket, totals, USAGE_ROWS_MAX);
            }
            if let Some(client) = client {
                add_row(&mut usage.clients, &client.to_string(), totals, USAGE_ROWS_MAX);
            }
            if !key_id.is_empty() && !keys.contains(key_id) {
                keys.insert(if keys.len() < USAGE_KEYS_MAX { key_id } else { OTHERS }.into());
            }
        }
        super::add_table(&mut usage.disks, &take(&mut self.disks), USAGE_ROWS_MAX);
        super::add_table(&mut usage.peers, &take(&mut self.peers), USAGE_ROWS_MAX);
        super::add_table(&mut usage.origins, &take(&mut self.origins), USAGE_ROWS_MAX);
        super::add_table(&mut usage.failures, &take(&mut self.failures), FAILURE_CODES_MAX);
        usage.slow_requests += take(&mut self.slow_requests);
        if self.is_full() {
            self.rows.clear();
            self.index.clear();
        }
    }
}

/// Whether a request has waited longer than its bytes and its number of operations explain.
fn is_slow(meter: &Meter, cause: Cause, micros: u64) -> bool {
    let Totals { sent_bytes, received_bytes, origin_bytes, origin_requests, .. } = meter.facts.counted;
    let transfer = sent_bytes.max(received_bytes).max(origin_bytes) / super::SLOW_BYTES_PER_MICRO;
    let longest = micros.min(meter.disk.micros);
    match cause {
        Cause::Disk if (sent_bytes > 0 || meter.facts.is_batch) && origin_bytes == 0 => {
            longest >= SLOW_DISK_READ_MICROS
        }
        Cause::Disk => longest >= SLOW_DISK_WRITE_MICROS + transfer,
        Cause::Origin => micros >= SLOW_ORIGIN_MICROS * origin_requests.max(1) + transfer,
        _ => false,
    }
}

/// Like `==`, without the `memcmp` of empty strings, which is slow with AVX-512.
fn is_same(a: &Account, b: &Account) -> bool {
    let same = |a: &str, b: &str| if a.is_empty() { b.is_empty() } else { a == b };
    a.client == b.client && same(&a.user, &b.user) && same(&a.key_id, &b.key_id) && same(&a.bucket, &b.bucket)
}

/// A running trace. Once it is full, the shards only read it.
pub(super) struct Trace {
    pub(super) filter: TraceFilter,
    room: AtomicUsize,
    records: Mutex<Vec<Record>>,
}

impl Trace {
    pub(super) fn new(filter: TraceFilter) -> Arc<Self> {
        Arc::new(Self { filter, room: AtomicUsize::new(0), records: Mutex::default() })
    }

    /// Returns whether there was room.
    pub(super) fn push(&self, record: &Record) -> bool {
        let has_room = self.room.fetch_update(Relaxed, Relaxed, |room| room.checked_sub(1)).is_ok();
        if has_room {
            self.records.lock().push(record.clone());
        }
        has_room
    }

    pub(super) fn take(&self, room: usize) -> Vec<Record> {
        let mut records = self.records.lock();
        self.room.store(room, Relaxed);
        take(&mut records)
    }
}
