//! The totals as metrics. The first users and buckets of a process get labels, and keep them until they are deleted.

use weir_http::prometheus::Kind::Counter;
use weir_http::prometheus::Metrics;
use weir_types::usage::Totals;

use super::Recorder;

/// The names by user and by bucket, the help text, and the value.
type Column = ([&'static str; 2], &'static str, fn(&Totals) -> u64);

const COLUMNS: [Column; 5] = [
    (["weir_user_requests_total", "weir_bucket_requests_total"], "Requests of clients", |totals| {
        totals.requests
    }),
    (["weir_user_errors_total", "weir_bucket_errors_total"], "Failed requests, without 404", |totals| {
        totals.errors
    }),
    (
        ["weir_user_throttled_total", "weir_bucket_throttled_total"],
        "Requests that a rate limit refused or delayed",
        |totals| totals.throttled,
    ),
    (["weir_user_sent_bytes_total", "weir_bucket_sent_bytes_total"], "Bytes sent to clients", |totals| {
        totals.sent_bytes
    }),
    (
        ["weir_user_received_bytes_total", "weir_bucket_received_bytes_total"],
        "Bytes received from clients",
        |totals| totals.received_bytes,
    ),
];

impl Recorder {
    /// Writes its part of `/metrics`.
    pub fn render(&self, out: &mut Metrics) {
        let tables = self.current();
        let usage = &tables.labelled;
        for (at, label, table) in [(0, "user", &usage.users), (1, "bucket", &usage.buckets)] {
            for (names, help, value) in COLUMNS {
                out.begin(names[at], Counter, &format!("{help}, by {label}."));
                table.iter().for_each(|(row, totals)| out.sample(&[(label, row)], value(totals)));
            }
        }
        let mut all = Totals::default();
        tables.since_start.users.values().for_each(|totals| all += *totals);
        out.begin("weir_request_wait_seconds_total", Counter, "Time that requests have waited, by cause.");
        let waits = [all.limit_micros, all.disk_micros, all.peer_micros, all.origin_micros];
        for (cause, micros) in ["limit", "disk", "peer", "origin"].iter().zip(waits) {
            out.sample(&[("cause", cause)], micros as f64 / 1e6);
        }
    }
}
