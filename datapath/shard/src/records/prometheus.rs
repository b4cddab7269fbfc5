//! The totals as metrics. The first users and buckets of a process get labels, and keep them.

use weir_http::prometheus::Kind::Counter;
use weir_http::prometheus::Metrics;
use weir_types::usage::Totals;

use super::Recorder;

type Column = (&'static str, &'static str, fn(&Totals) -> u64);

const COLUMNS: [Column; 5] = [
    ("requests", "Requests of clients", |totals| totals.requests),
    ("errors", "Failed requests, without 404", |totals| totals.errors),
    ("throttled", "Requests that a rate limit refused or delayed", |totals| totals.throttled),
    ("sent_bytes", "Bytes sent to clients", |totals| totals.sent_bytes),
    ("received_bytes", "Bytes received from clients", |totals| totals.received_bytes),
];

impl Recorder {
    /// Writes its part of `/metrics`.
    pub fn render(&self, out: &mut Metrics) {
        let usage = &self.current().labelled;
        for (label, table) in [("user", &usage.users), ("bucket", &usage.buckets)] {
            for (name, help, value) in COLUMNS {
                out.begin(&format!("weir_{label}_{name}_total"), Counter, &format!("{help}, by {label}."));
                table.iter().for_each(|(row, totals)| out.sample(&[(label, row)], value(totals)));
            }
        }
        let mut all = Totals::default();
        usage.users.values().for_each(|totals| all += *totals);
        out.begin("weir_request_wait_seconds_total", Counter, "Time that requests have waited, by cause.");
        let waits = [all.limit_micros, all.disk_micros, all.peer_micros, all.origin_micros];
        for (cause, micros) in ["limit", "disk", "peer", "origin"].iter().zip(waits) {
            out.sample(&[("cause", cause)], micros as f64 / 1e6);
        }
    }
}
