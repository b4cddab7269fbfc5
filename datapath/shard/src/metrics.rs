//! The counters of a shard. Its own thread writes them, and `/metrics` reads them.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use hdrhistogram::Histogram;
use weir_http::prometheus::Kind::{self, Counter, Gauge};
use weir_http::prometheus::Metrics;
use weir_types::{Bucket, CacheCounts, CacheTally};

/// Operations that are counted and timed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(usize)]
pub enum Op {
    /// Object read from a local disk.
    Get,
    /// Object read while it arrives from its origin, or directly from the origin.
    ColdGet,
    /// Object written.
    Put,
    /// Object metadata read.
    Head,
    /// Object deleted.
    Delete,
    /// Object copied or renamed.
    Copy,
    /// Multipart create, part, complete, abort and lists.
    Multipart,
    /// Any request that the control core answered.
    Control,
}

impl Op {
    const ALL: [(Self, &'static str); 8] = [
        (Self::Get, "get"),
        (Self::ColdGet, "cold_get"),
        (Self::Put, "put"),
        (Self::Head, "head"),
        (Self::Delete, "delete"),
        (Self::Copy, "copy"),
        (Self::Multipart, "multipart"),
        (Self::Control, "control"),
    ];

    pub(crate) fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

/// Upper bounds of the classes of the latency histogram, in microseconds. They range from an object in memory to a
/// large body on a slow connection. Up to 10 s, each bound is at most 2.5 times the one before.
const BOUNDS_US: [u64; 18] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000, 60_000_000,
];

/// A request counts as one unit of work, plus one for each this many bytes of its body. So the latencies of small and
/// large objects compare.
const UNIT_BYTES: u64 = 64 << 10;
/// The longest time that counts for such a unit, in nanoseconds. A client that pauses must not look like a slow node.
const UNIT_NANOS_MAX: u64 = 1_000_000_000;

/// Counters of one operation. Only the shard's thread writes them.
#[derive(Debug)]
struct OpMetrics {
    requests: AtomicU64,
    errors: AtomicU64,
    /// Errors because the object does not exist.
    absent: AtomicU64,
    /// Answers that sent the client to another node.
    redirected: AtomicU64,
    /// Time of all requests, in nanoseconds.
    nanos: AtomicU64,
    /// Time of the requests that were neither refused nor redirected, in nanoseconds.
    served_nanos: AtomicU64,
    /// Bytes of bodies sent.
    sent: AtomicU64,
    /// Requests that came from clients and were not redirected. Over all nodes, each request of a client counts once.
    public_requests: AtomicU64,
    /// Those that were answered with an error.
    public_errors: AtomicU64,
    /// Work that was done for clients, in units of [`UNIT_BYTES`].
    client_units: AtomicU64,
    /// Its time, in nanoseconds.
    client_nanos: AtomicU64,
    /// Requests by latency: one class for each of [`BOUNDS_US`], and one for the slower ones.
    classes: [AtomicU64; BOUNDS_US.len() + 1],
    // The lock is contended only while `/metrics` is rendered.
    micros: Mutex<Histogram<u64>>,
}

/// Adds to a counter that only this thread writes. This is cheaper than an atomic addition.
fn add(counter: &AtomicU64, more: u64) {
    counter.store(counter.load(Relaxed).wrapping_add(more), Relaxed);
}

pub(crate) fn is_redirect(status: u16) -> bool {
    matches!(status, 301 | 302 | 307 | 308 | 421)
}

/// Answers of this process that were ended because their client took no bytes.
pub(crate) static STALLED_ANSWERS: AtomicU64 = AtomicU64::new(0);

/// Times that this process sent a request again, or to a stand-in.
pub(crate) static FAILOVERS: AtomicU64 = AtomicU64::new(0);
/// Times that it resumed the body of a relayed response.
pub(crate) static RESUMES: AtomicU64 = AtomicU64::new(0);

/// Requests that were answered as asked: neither refused nor sent to another node.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Served {
    /// Number of requests.
    pub requests: u64,
    /// Their time from head to last byte, in nanoseconds.
    pub nanos: u64,
    /// Bytes of their answers' bodies.
    pub sent: u64,
}

/// Counters of one shard.
#[derive(Debug)]
pub struct ShardMetrics {
    ops: [OpMetrics; Op::ALL.len()],
    /// The part of `bytes_out` that was already added to the `sent` counter of some operation.
    assigned_out: AtomicU64,
    /// Number of open connections.
    pub connections: AtomicU64,
    /// Connections accepted since the start.
    pub accepted: AtomicU64,
    /// Completed TLS handshakes.
    pub encrypted: AtomicU64,
    /// Those after which the kernel took over.
    pub offloaded: AtomicU64,
    /// Bytes of bodies received.
    pub bytes_in: AtomicU64,
    /// Bytes of bodies sent.
    pub bytes_out: AtomicU64,
    /// Bytes of objects that came from clients, and not from other nodes.
    public_in: AtomicU64,
    /// Bytes of objects that went to clients.
    public_out: AtomicU64,
    /// Objects whose files are kept open.
    pub open_objects: AtomicU64,
    /// Bytes of objects kept in memory.
    pub hot_bytes: AtomicU64,
    /// Reads that found their object open or in memory.
    object_hits: AtomicU64,
    /// Compressed bytes that were read to unpack archives.
    pub unpacked: AtomicU64,
    /// Bytes that were stored as extra copies of hot objects.
    pub extra_stored: AtomicU64,
    /// Bytes of replicas and slices that came while their owner still received the object.
    pub early_stored: AtomicU64,
    /// Bytes that clients got from extra copies.
    pub extra_sent: AtomicU64,
    /// The figures that mounts have reported.
    pub mounts: [AtomicU64; weir_ais::mount::COUNTS.len()],
    /// Requests refused because a limit was reached.
    pub overloaded: AtomicU64,
    /// Caught panics. Each one closed the connection of its request.
    pub panics: AtomicU64,
    /// Event loop steps over 2 ms in which the shard's thread slept, because it waited for a disk.
    pub stalls_slept: AtomicU64,
    /// The longest of them, in microseconds.
    pub stall_slept_longest: AtomicU64,
    /// Steps over 2 ms in which the thread waited for pages of the program to be read from disk.
    pub stalls_paged: AtomicU64,
    /// Steps over 2 ms in which the thread was running, or had lost its CPU.
    pub stalls_ran: AtomicU64,
    /// Hits and misses by remote bucket. Its lock is contended only while the figures are read.
    pub cache: CacheTally,
    /// Bytes of all remote buckets that readers got from the cache.
    pub hit_bytes: AtomicU64,
    /// Bytes of all remote buckets that had to come from their origins for readers.
    pub missed_bytes: AtomicU64,
}

impl Default for ShardMetrics {
    fn default() -> Self {
        let op = || OpMetrics {
            requests: AtomicU64::new(0),
            errors: AtomicU64::new(0),
            absent: AtomicU64::new(0),
            redirected: AtomicU64::new(0),
            nanos: AtomicU64::new(0),
            served_nanos: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            public_requests: AtomicU64::new(0),
            public_errors: AtomicU64::new(0),
            client_units: AtomicU64::new(0),
            client_nanos: AtomicU64::new(0),
            classes: std::array::from_fn(|_| AtomicU64::new(0)),
            // From 1 us to 1 h with two significant digits: about 20 KiB each.
            micros: Mutex::new(Histogram::new_with_bounds(1, 3_600_000_000, 2).expect("constant bounds")),
        };
        Self {
            ops: std::array::from_fn(|_| op()),
            assigned_out: AtomicU64::new(0),
            connections: AtomicU64::new(0),
            accepted: AtomicU64::new(0),
            encrypted: AtomicU64::new(0),
            offloaded: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            public_in: AtomicU64::new(0),
            public_out: AtomicU64::new(0),
            open_objects: AtomicU64::new(0),
            hot_bytes: AtomicU64::new(0),
            object_hits: AtomicU64::new(0),
            unpacked: AtomicU64::new(0),
            extra_stored: AtomicU64::new(0),
            early_stored: AtomicU64::new(0),
            extra_sent: AtomicU64::new(0),
            mounts: Default::default(),
            overloaded: AtomicU64::new(0),
            panics: AtomicU64::new(0),
            stalls_slept: AtomicU64::new(0),
            stall_slept_longest: AtomicU64::new(0),
            stalls_paged: AtomicU64::new(0),
            stalls_ran: AtomicU64::new(0),
            cache: CacheTally::default(),
            hit_bytes: AtomicU64::new(0),
            missed_bytes: AtomicU64::new(0),
        }
    }
}

impl ShardMetrics {
    /// Counts bytes of a response's body, also in the record of its request.
    pub fn record_sent(&self, bytes: u64) {
        add(&self.bytes_out, bytes);
        weir_types::meter::with(|meter| meter.note_sent(bytes));
    }

    /// Counts one answered request. The bytes of its body were added to `bytes_out` just before.
    pub fn record(&self, op: Op, status: u16, took: Duration) {
        let (m, nanos) = (&self.ops[op as usize], took.as_nanos() as u64);
        add(&m.requests, 1);
        add(&m.nanos, nanos);
        match status {
            _ if is_redirect(status) => add(&m.redirected, 1),
            404 => {
                add(&m.errors, 1);
                add(&m.absent, 1);
            }
            400.. => add(&m.errors, 1),
            _ => add(&m.served_nanos, nanos),
        }
        let out = self.bytes_out.load(Relaxed);
        add(&m.sent, out.wrapping_sub(self.assigned_out.load(Relaxed)));
        self.assigned_out.store(out, Relaxed);
        let micros = (took.as_micros() as u64).max(1);
        if let Some(class) = m.classes.get(BOUNDS_US.partition_point(|bound| *bound < micros)) {
            add(class, 1);
        }
        if let Ok(mut h) = m.micros.lock() {
            h.saturating_record(micros);
        }
    }

    /// Notes how long a client waited for a request that succeeded. Call this just before [`Self::record`].
    pub(crate) fn record_client(&self, op: Op, took: Duration, received: u64) {
        let sent = self.bytes_out.load(Relaxed).wrapping_sub(self.assigned_out.load(Relaxed));
        let (m, units) = (&self.ops[op as usize], 1 + sent.max(received) / UNIT_BYTES);
        add(&m.client_units, units);
        add(&m.client_nanos, (took.as_nanos() as u64).min(units.saturating_mul(UNIT_NANOS_MAX)));
    }

    /// Counts a request that came to the listener for clients. Call this just before [`Self::record`].
    pub(crate) fn record_public(&self, op: Op, status: u16, received: u64) {
        if is_redirect(status) {
            return;
        }
        let m = &self.ops[op as usize];
        add(&m.public_requests, 1);
        add(&m.public_errors, u64::from(status >= 400));
        add(&self.public_out, self.bytes_out.load(Relaxed).wrapping_sub(self.assigned_out.load(Relaxed)));
        if matches!(op, Op::Put | Op::Multipart) {
            add(&self.public_in, received);
        }
    }

    /// The units of work that one operation has done for clients so far, and their time in nanoseconds.
    pub fn client_waits(&self, op: Op) -> (u64, u64) {
        let m = &self.ops[op as usize];
        (m.client_units.load(Relaxed), m.client_nanos.load(Relaxed))
    }

    /// Counts bytes read from a remote bucket, and the requests that the cache has saved its origin.
    pub fn record_read(&self, bucket: &Bucket, hit_bytes: u64, missed_bytes: u64, hit_requests: u64) {
        add(&self.hit_bytes, hit_bytes);
        add(&self.missed_bytes, missed_bytes);
        self.cache
            .add(bucket, CacheCounts { hit_bytes, missed_bytes, hit_requests, ..CacheCounts::default() });
    }

    /// Counts a read that found its object open or in memory.
    pub(crate) fn record_hit(&self) {
        add(&self.object_hits, 1);
    }

    /// Requests of one operation that were served so far.
    pub fn served(&self, op: Op) -> Served {
        let m = &self.ops[op as usize];
        let others = m.errors.load(Relaxed) + m.redirected.load(Relaxed);
        Served {
            requests: m.requests.load(Relaxed).saturating_sub(others),
            nanos: m.served_nanos.load(Relaxed),
            sent: m.sent.load(Relaxed),
        }
    }

    /// Requests of one operation that failed so far. An object that does not exist is no failure.
    pub fn failed(&self, op: Op) -> u64 {
        let m = &self.ops[op as usize];
        m.errors.load(Relaxed).saturating_sub(m.absent.load(Relaxed))
    }

    /// Requests of one operation whose clients were sent to another node so far.
    pub fn redirected(&self, op: Op) -> u64 {
        self.ops[op as usize].redirected.load(Relaxed)
    }
}

/// Writes the shards' part of `/metrics`.
pub fn render(out: &mut Metrics, shards: &[std::sync::Arc<ShardMetrics>]) {
    let each = shards.iter().enumerate();
    let ops =
        each.clone().flat_map(|(i, shard)| Op::ALL.map(|(op, name)| (i, name, &shard.ops[op as usize])));
    out.begin("weir_requests_total", Counter, "Requests completed.");
    for (shard, op, m) in ops.clone() {
        out.sample(&[("shard", &shard), ("op", &op)], m.requests.load(Relaxed));
    }
    out.begin("weir_request_errors_total", Counter, "Requests that returned 4xx or 5xx.");
    for (shard, op, m) in ops.clone() {
        out.sample(&[("shard", &shard), ("op", &op)], m.errors.load(Relaxed));
    }
    type OfClients = (&'static str, &'static str, fn(&OpMetrics) -> &AtomicU64);
    let of_clients: [OfClients; 2] = [
        ("weir_client_requests_total", "Requests of clients, without redirects and relays.", |m| {
            &m.public_requests
        }),
        ("weir_client_errors_total", "Client requests that returned 4xx or 5xx.", |m| &m.public_errors),
    ];
    for (name, help, field) in of_clients {
        out.begin(name, Counter, help);
        for (op, label) in Op::ALL {
            out.sample(
                &[("op", &label)],
                shards.iter().map(|s| field(&s.ops[op as usize]).load(Relaxed)).sum::<u64>(),
            );
        }
    }
    out.begin("weir_stalled_answers_total", Counter, "Responses aborted because the client stopped reading.");
    out.sample(&[], STALLED_ANSWERS.load(Relaxed));
    out.begin("weir_relay_failovers_total", Counter, "Requests rerouted because a node did not serve them.");
    out.sample(&[], FAILOVERS.load(Relaxed));
    out.begin("weir_relay_resumes_total", Counter, "Relayed downloads resumed after their source failed.");
    out.sample(&[], RESUMES.load(Relaxed));
    out.begin(
        "weir_io_backend",
        Gauge,
        "1 for the backend in use. io_uring needs Linux 6.1, and a seccomp profile that allows it.",
    );
    let is_fallback = weir_ring::fallback_reason().is_some();
    out.sample(&[("backend", &"io_uring")], u64::from(!is_fallback));
    out.sample(&[("backend", &"epoll")], u64::from(is_fallback));
    for (at, (name, help)) in weir_ais::mount::COUNTS.into_iter().enumerate() {
        out.begin(&format!("weir_mount_{name}_total"), Counter, help);
        out.sample(&[], shards.iter().map(|shard| shard.mounts[at].load(Relaxed)).fold(0, u64::wrapping_add));
    }
    out.begin(
        "weir_request_seconds",
        Kind::Summary,
        "Latency from request headers to the last byte of the response.",
    );
    for (shard, op, m) in ops {
        let Some(h) = m.micros.lock().ok().filter(|h| !h.is_empty()) else { continue };
        for q in [0.5, 0.99, 0.999] {
            let seconds = h.value_at_quantile(q) as f64 / 1e6;
            out.sample(&[("shard", &shard), ("op", &op), ("quantile", &q)], seconds);
        }
        out.part("_sum", &[("shard", &shard), ("op", &op)], h.mean() * h.len() as f64 / 1e6);
        out.part("_count", &[("shard", &shard), ("op", &op)], h.len());
    }
    let help = "Latency from request headers to the last byte of the response, over all I/O threads.";
    out.begin("weir_request_duration_seconds", Kind::Histogram, help);
    for (op, name) in Op::ALL {
        let sum =
            |of: &dyn Fn(&OpMetrics) -> u64| shards.iter().map(|s| of(&s.ops[op as usize])).sum::<u64>();
        let count: Vec<u64> =
            (0..=BOUNDS_US.len()).map(|class| sum(&|m| m.classes[class].load(Relaxed))).collect();
        let all = count.iter().sum::<u64>();
        if all == 0 {
            continue;
        }
        let mut within = 0;
        for (bound, count) in BOUNDS_US.iter().zip(&count) {
            within += count;
            out.part("_bucket", &[("op", &name), ("le", &(*bound as f64 / 1e6))], within);
        }
        out.part("_bucket", &[("op", &name), ("le", &"+Inf")], all);
        out.part("_sum", &[("op", &name)], sum(&|m| m.nanos.load(Relaxed)) as f64 / 1e9);
        out.part("_count", &[("op", &name)], all);
    }
    type Single = (&'static str, Kind, &'static str, fn(&ShardMetrics) -> &AtomicU64);
    let singles: [Single; 21] = [
        ("weir_connections", Gauge, "Connections open.", |m| &m.connections),
        ("weir_connections_accepted_total", Counter, "Connections accepted.", |m| &m.accepted),
        ("weir_tls_connections_total", Counter, "Connections accepted with TLS.", |m| &m.encrypted),
        ("weir_tls_kernel_connections_total", Counter, "Connections that the kernel encrypts.", |m| {
            &m.offloaded
        }),
        ("weir_received_bytes_total", Counter, "Bytes of bodies received.", |m| &m.bytes_in),
        ("weir_sent_bytes_total", Counter, "Bytes of bodies sent.", |m| &m.bytes_out),
        ("weir_client_received_bytes_total", Counter, "Bytes that came from clients.", |m| &m.public_in),
        ("weir_client_sent_bytes_total", Counter, "Bytes that went to clients.", |m| &m.public_out),
        ("weir_open_objects", Gauge, "Objects whose files are kept open.", |m| &m.open_objects),
        ("weir_hot_bytes", Gauge, "Bytes of objects kept in memory.", |m| &m.hot_bytes),
        ("weir_unpacked_bytes_total", Counter, "Compressed bytes that were read to unpack archives.", |m| {
            &m.unpacked
        }),
        ("weir_object_hits_total", Counter, "Reads that found their object open or in memory.", |m| {
            &m.object_hits
        }),
        ("weir_extra_stored_bytes_total", Counter, "Bytes stored as hot replicas.", |m| &m.extra_stored),
        ("weir_extra_sent_bytes_total", Counter, "Bytes that clients got from hot replicas.", |m| {
            &m.extra_sent
        }),
        (
            "weir_early_stored_bytes_total",
            Counter,
            "Bytes of replicas and erasure-coded slices received while their PUT was in progress.",
            |m| &m.early_stored,
        ),
        (
            "weir_overloaded_total",
            Counter,
            "Requests rejected by a rate limit or because a resource was exhausted.",
            |m| &m.overloaded,
        ),
        ("weir_panics_total", Counter, "Panics caught.", |m| &m.panics),
        ("weir_stalls_slept_total", Counter, "Stalls over 2 ms in which an I/O thread was blocked.", |m| {
            &m.stalls_slept
        }),
        (
            "weir_stall_slept_longest_us",
            Gauge,
            "The longest time for which an I/O thread was blocked, in microseconds.",
            |m| &m.stall_slept_longest,
        ),
        (
            "weir_stalls_paged_total",
            Counter,
            "Stalls over 2 ms in which the binary was paged in: the host is short of memory.",
            |m| &m.stalls_paged,
        ),
        (
            "weir_stalls_ran_total",
            Counter,
            "Stalls over 2 ms in which an I/O thread was computing or preempted.",
            |m| &m.stalls_ran,
        ),
    ];
    for (name, kind, help, field) in singles {
        out.begin(name, kind, help);
        each.clone().for_each(|(i, shard)| out.sample(&[("shard", &i)], field(shard).load(Relaxed)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_of_clients_count_by_size() {
        let m = ShardMetrics::default();
        m.record_client(Op::Put, Duration::from_nanos(700), 128 << 10);
        m.record_client(Op::Put, Duration::from_secs(900), 1);
        assert_eq!((m.client_waits(Op::Put), m.client_waits(Op::Get)), ((4, UNIT_NANOS_MAX + 700), (0, 0)));
    }

    #[test]
    fn counts_appear() {
        let m = ShardMetrics::default();
        m.record(Op::Get, 200, Duration::from_micros(100));
        m.record(Op::Get, 404, Duration::from_micros(101));
        m.record(Op::Get, 200, Duration::from_secs(3600));
        let mut out = Metrics::default();
        render(&mut out, &[std::sync::Arc::new(m)]);
        let text = out.into_text();
        for line in [
            "weir_requests_total{shard=\"0\",op=\"get\"} 3",
            "weir_request_errors_total{shard=\"0\",op=\"get\"} 1",
            "weir_request_seconds{shard=\"0\",op=\"get\",quantile=\"0.5\"} 0.000101",
            "weir_request_duration_seconds_bucket{op=\"get\",le=\"0.00005\"} 0",
            "weir_request_duration_seconds_bucket{op=\"get\",le=\"0.0001\"} 1",
            "weir_request_duration_seconds_bucket{op=\"get\",le=\"0.00025\"} 2",
            "weir_request_duration_seconds_bucket{op=\"get\",le=\"60\"} 2",
            "weir_request_duration_seconds_bucket{op=\"get\",le=\"+Inf\"} 3",
            "weir_request_duration_seconds_count{op=\"get\"} 3",
            "weir_connections{shard=\"0\"} 0",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
    }

    #[test]
    fn served_requests_are_neither_refused_nor_redirected() {
        let m = ShardMetrics::default();
        for (status, bytes) in [(206, 10), (304, 0), (307, 0), (404, 5), (500, 0)] {
            m.bytes_out.fetch_add(bytes, Relaxed);
            m.record(Op::Get, status, Duration::from_nanos(7));
        }
        m.bytes_out.fetch_add(100, Relaxed);
        m.record(Op::ColdGet, 200, Duration::from_nanos(9));
        assert_eq!(m.served(Op::Get), Served { requests: 2, nanos: 14, sent: 15 });
        assert_eq!(m.served(Op::ColdGet), Served { requests: 1, nanos: 9, sent: 100 });
        assert_eq!((m.failed(Op::Get), m.redirected(Op::Get)), (1, 1));
    }
}
