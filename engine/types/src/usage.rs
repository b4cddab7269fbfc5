//! The record of a request, and the totals that a node makes of its records (decision 108).
//!
//! The node that answers the client counts the request and its bytes. Each node that works for the request counts its
//! own cached bytes, origin traffic and waits. So the sum over all nodes has everything once.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// The row that takes the names for which a table has no room. No user or bucket has a name with a space.
pub const OTHERS: &str = "(all others)";
/// The user of a request that has no valid credential.
pub const NO_USER: &str = "(no user)";

/// Defines a struct of counters that add up.
macro_rules! counters {
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
        #[serde(default)]
        pub struct $name {
            $($(#[$field_doc])* pub $field: u64,)+
        }

        impl $name {
            /// The growth since an earlier reading.
            #[must_use]
            pub fn since(self, before: Self) -> Self {
                Self { $($field: self.$field.saturating_sub(before.$field),)+ }
            }
        }

        impl AddAssign for $name {
            #[inline]
            fn add_assign(&mut self, more: Self) {
                $(self.$field = self.$field.wrapping_add(more.$field);)+
            }
        }
    };
}

counters! {
    /// The figures of one request, or the sums of many. Times are in microseconds.
    Totals {
        /// Requests, without redirects. Each item of a batch counts as one.
        requests,
        /// Those that failed with 4xx or 5xx, or whose response was cut short. 404 is no failure.
        errors,
        /// Requests that a rate limit refused, and items of a get-batch that it delayed.
        throttled,
        /// Bytes of uploads.
        received_bytes,
        /// Bytes of objects sent to clients.
        sent_bytes,
        /// Reads of remote buckets that the cache served, also after a revalidation.
        hits,
        /// Reads of remote buckets that the origin served.
        misses,
        /// Bytes of remote buckets that came from the cache. The origin was saved these.
        hit_bytes,
        /// Bytes that came from the origin.
        origin_bytes,
        /// Calls to the origin for objects. Retries and parallel ranges are part of their call.
        origin_requests,
        /// The time from the request's head to the last byte of the response.
        micros,
        /// The wait for a limit of the node, such as that on buffers.
        limit_micros,
        /// The wait for disks.
        disk_micros,
        /// The wait for other nodes, without the waits that they have reported.
        peer_micros,
        /// The wait for the origin.
        origin_micros,
        /// Bytes of remote buckets that readers had to wait for. With `hit_bytes`, they give the hit rate.
        #[serde(default, with = "crate::tagged::added")]
        missed_bytes,
    }
}

/// The hit rate: the share of the bytes read from remote buckets that came from the cache. `None` without such reads.
pub fn hit_rate(hit_bytes: u64, missed_bytes: u64) -> Option<f64> {
    let (hit, missed) = (hit_bytes as f64, missed_bytes as f64);
    (hit + missed > 0.0).then(|| hit / (hit + missed))
}

/// The requests that have failed with one error code.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Failed {
    /// Their number.
    pub requests: u64,
    /// The cause of one of them.
    pub cause: String,
}

impl AddAssign for Failed {
    fn add_assign(&mut self, more: Self) {
        self.requests = self.requests.saturating_add(more.requests);
        if self.cause.is_empty() {
            self.cause = more.cause;
        }
    }
}

counters! {
    /// The waits for one disk, node or origin.
    Waited {
        /// The requests that waited.
        requests,
        /// Their waits together, in microseconds.
        micros,
        /// Those that waited much longer than a healthy disk or origin takes. Not counted for nodes.
        slow,
    }
}

/// Adds to a row of a table. If the table has `rows_max` other rows, it adds to [`OTHERS`].
pub fn add_row<T: AddAssign + Default>(
    table: &mut BTreeMap<String, T>,
    name: &str,
    more: T,
    rows_max: usize,
) {
    if let Some(row) = table.get_mut(name) {
        return *row += more;
    }
    let name = if table.len() < rows_max { name } else { OTHERS };
    *table.entry(name.to_owned()).or_default() += more;
}

/// A node's totals over some time.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    /// The time that it covers, in milliseconds.
    pub millis: u64,
    /// By user.
    pub users: BTreeMap<String, Totals>,
    /// By bucket, such as `s3://data`. Requests without a bucket are left out.
    pub buckets: BTreeMap<String, Totals>,
    /// By the client's address.
    pub clients: BTreeMap<String, Totals>,
    /// By the path of a disk of this node.
    pub disks: BTreeMap<String, Waited>,
    /// By the ID of another node.
    pub peers: BTreeMap<String, Waited>,
    /// By the bucket whose origin the requests have waited for.
    pub origins: BTreeMap<String, Waited>,
    /// By error code. It leaves out the errors that correct clients cause, such as a false precondition.
    pub failures: BTreeMap<String, Failed>,
    /// Reads and writes that waited for longer than the log of slow requests allows.
    pub slow_requests: u64,
    /// Why the node cannot save its daily totals.
    pub save_error: Option<String>,
}

/// The totals of one run of one process on one day. Other nodes keep copies, which outlast the process's host.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DayTotals {
    /// Days since 1970, in UTC.
    pub day: u32,
    /// The ID of the node that counted.
    pub node: String,
    /// A random number for the run of its process.
    pub run: u64,
    /// Of two copies with the same `day` and `run`, only the one with the higher version counts.
    pub version: u64,
    /// By user.
    pub users: BTreeMap<String, Totals>,
    /// By bucket.
    pub buckets: BTreeMap<String, Totals>,
    /// The last use of each access key, in seconds since 1970. [`OTHERS`] has the latest use that was dropped.
    pub keys: BTreeMap<String, u64>,
}

/// One request. It has no query and no header field, and so no secret. A text that does not apply is empty.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// When it ended, in milliseconds since 1970.
    pub time_ms: u64,
    /// The node that made the record.
    pub node: String,
    /// The request's ID at that node.
    pub id: String,
    /// Whether it is the work for another node, which has a record of the client's request.
    pub internal: bool,
    /// The user.
    pub user: String,
    /// The person, if an identity provider has named one.
    pub person: String,
    /// The ID of the access key.
    pub key_id: String,
    /// The client's address.
    pub client: String,
    /// The operation: `get`, `put`, `head`, `delete`, `copy`, `multipart`, `batch`, `list` or `control`.
    pub op: String,
    /// The bucket, such as `s3://data`.
    pub bucket: String,
    /// The object key, or the first one of a batch. The path, if the request names no bucket.
    pub key: String,
    /// The HTTP status. 499 if the connection failed first.
    pub status: u16,
    /// The error code, such as `AccessDenied`.
    pub error: String,
    /// The error's message.
    pub cause: String,
    /// Its figures, with those that other nodes have reported for it.
    pub totals: Totals,
    /// The disk of its longest wait for one, as `NODE:PATH`.
    pub disk: String,
    /// The node of its longest wait for one.
    pub peer: String,
}

/// Selects records. Each condition that is set must hold.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TraceFilter {
    /// The user, the person or the ID of the access key.
    pub user: Option<String>,
    /// The bucket, with or without its scheme.
    pub bucket: Option<String>,
    /// The beginning of the object key.
    pub prefix: Option<String>,
    /// The client's address.
    pub client: Option<IpAddr>,
    /// The operation.
    pub op: Option<String>,
    /// The least duration, in microseconds.
    pub micros_min: u64,
    /// Only failures.
    pub errors: bool,
    /// Only cache misses.
    pub misses: bool,
    /// Also the work for other nodes.
    pub internal: bool,
}

impl TraceFilter {
    /// Whether it selects the record.
    pub fn matches(&self, record: &Record) -> bool {
        let Record { user, person, key_id, bucket, totals, .. } = record;
        let subject = person.rsplit_once(" at ").map_or("", |(subject, _)| subject);
        let bucket_name = bucket.rsplit('/').next().unwrap_or_default();
        self.user.as_deref().is_none_or(|name| [user.as_str(), person, subject, key_id].contains(&name))
            && self.bucket.as_ref().is_none_or(|name| name == bucket || name == bucket_name)
            && self.prefix.as_ref().is_none_or(|prefix| record.key.starts_with(prefix))
            && self.client.is_none_or(|client| record.client.parse() == Ok(client.to_canonical()))
            && self.op.as_ref().is_none_or(|op| *op == record.op)
            && self.matches_totals(totals)
            && (self.internal || !record.internal)
    }

    /// Whether it may select a record with these figures.
    pub fn matches_totals(&self, totals: &Totals) -> bool {
        totals.micros >= self.micros_min
            && (!self.errors || totals.errors > 0)
            && (!self.misses || totals.misses > 0)
    }
}

/// The records of a trace since its last poll.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TracePage {
    /// The records, oldest first.
    pub records: Vec<Record>,
    /// The number of selected records for which there was no room.
    pub dropped: u64,
    /// Whether this poll has started the trace. After the first poll, that means a gap.
    pub started: bool,
}
