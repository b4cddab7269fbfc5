//! A node's records of requests.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use weir_types::Error;
use weir_types::usage::{DayTotals, TraceFilter, TracePage, Usage};

/// The totals and traces of one process. No call waits for a disk, and each includes all requests that have ended.
pub trait Records: Send + Sync {
    /// The totals of about the last `window`, which is at most a minute. `None`: since the process started.
    fn usage(&self, window: Option<Duration>) -> Usage;

    /// The requests of its clients since the process started, without probes and scrapes.
    fn traffic(&self) -> weir_types::traffic::Traffic;

    /// Starts or continues the trace `id`, and takes its records. Until the next poll, the node holds at most
    /// `records_max`. A trace ends when its polls do. Fails if too many traces run.
    fn trace(&self, id: u64, filter: &TraceFilter, records_max: usize) -> Result<TracePage, Error>;

    /// The node's own totals of these days, and its copies of those of other nodes.
    fn days(&self, days: RangeInclusive<u32>) -> Vec<DayTotals>;

    /// The last use of each access key in all daily totals on this node, in seconds since 1970.
    fn key_uses(&self) -> BTreeMap<String, u64>;

    /// Copies the daily totals that `wanted` selects.
    fn select_days(&self, wanted: &mut dyn FnMut(&DayTotals) -> bool) -> Vec<DayTotals>;

    /// Stores copies of the daily totals of other nodes.
    fn store_days(&self, copies: Vec<DayTotals>);

    /// Ends the metrics' series of the users and buckets that these functions reject, so that others get their labels.
    fn retain_labels(&self, user: &dyn Fn(&str) -> bool, bucket: &dyn Fn(&str) -> bool);
}
