//! The requests of the whole cluster: recent and daily totals, traces, and the last use of keys. AIS has no such calls.
//!
//! Every response names the processes whose share it lacks.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use weir_http::Method;
use weir_types::limits::USAGE_DAYS_MAX;
use weir_types::usage::{Record, Totals, TraceFilter, Waited};

use crate::route::only;
use crate::{AisError, Query};

/// The path of [`ActivityOp::Trace`].
pub const TRACE_PATH: &str = "/v1/activity/trace";
/// Most rows of a table in a response. One further row has the sum of the rest.
pub const ROWS_MAX: u32 = 10_000;

/// A call below `/v1/activity`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActivityOp {
    /// `GET /v1/activity` returns a [`Recent`].
    Recent {
        /// Most rows of each table.
        rows: usize,
    },
    /// `GET /v1/activity/days` returns a [`Daily`].
    Days {
        /// The number of days.
        days: u32,
        /// The number of days between the last of them and today.
        ago: u32,
        /// Most rows of users, and of buckets.
        rows: usize,
    },
    /// `GET /v1/activity/keys` returns a [`KeyUses`].
    Keys,
    /// `POST /v1/activity/trace` takes a [`TraceMsg`], and returns a [`Trace`].
    Trace,
}

pub(crate) fn route(method: Method, rest: &str, query: &Query<'_>) -> Result<ActivityOp, AisError> {
    let number = |name: &str, default, range: RangeInclusive<u32>| {
        let Some(text) = query.text(name) else { return Ok(default) };
        text.parse().ok().filter(|number| range.contains(number)).ok_or_else(|| {
            AisError::Bad(format!("invalid {name} {text:?}: expected {} to {}", range.start(), range.end()))
        })
    };
    let rows = number("rows", ROWS_MAX, 1..=ROWS_MAX)? as usize;
    let op = match rest {
        "" => ActivityOp::Recent { rows },
        "days" => {
            let days = number("days", 1, 1..=USAGE_DAYS_MAX)?;
            ActivityOp::Days { days, ago: number("ago", 0, 0..=USAGE_DAYS_MAX - days)?, rows }
        }
        "keys" => ActivityOp::Keys,
        "trace" => return only(method, &[Method::Post], "POST").map(|()| ActivityOp::Trace),
        _ => return Err(AisError::Path { path: format!("/v1/activity/{rest}") }),
    };
    only(method, &[Method::Get], "GET").map(|()| op)
}

/// The totals of about the last minute. The busiest rows come first.
#[derive(Serialize, Deserialize, Default, Debug)]
pub struct Recent {
    /// The time that they cover, in milliseconds.
    pub millis: u64,
    /// By user.
    pub users: Vec<Row>,
    /// By bucket.
    pub buckets: Vec<Row>,
    /// By client address.
    pub clients: Vec<Row>,
    /// The waits of each host for the origin of each bucket. The longest mean wait comes first.
    pub origins: Vec<Wait>,
    /// The same for its disks, by path.
    pub disks: Vec<Wait>,
    /// The same for other nodes, by ID.
    pub peers: Vec<Wait>,
    /// The processes that are not included.
    pub missing: Vec<Missing>,
}

/// The totals of some days.
#[derive(Serialize, Deserialize, Debug)]
pub struct Daily {
    /// By date in UTC, oldest first. A day without requests has no row.
    pub days: Vec<Row>,
    /// By user, busiest first.
    pub users: Vec<Row>,
    /// By bucket, busiest first.
    pub buckets: Vec<Row>,
    /// The processes that are included only as far as others have copies of their totals.
    pub missing: Vec<Missing>,
}

/// The last use of access keys.
#[derive(Serialize, Deserialize, Debug)]
pub struct KeyUses {
    /// RFC 3339, by the key's ID.
    pub keys: BTreeMap<String, String>,
    /// The time of the latest use that a node has dropped, for its age or for lack of room. It may be of any key.
    pub incomplete_until: Option<String>,
    /// The processes that may know a later use.
    pub missing: Vec<Missing>,
}

/// Starts or continues a trace. Gateways keep no state for it, so each poll may reach another one.
#[derive(Serialize, Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct TraceMsg {
    /// A random number, the same in each poll.
    pub id: u64,
    /// Selects the requests.
    #[serde(default)]
    pub filter: TraceFilter,
    /// Only the node with this ID, or the nodes of this host.
    pub node: Option<String>,
}

/// The requests that have ended since the last poll.
#[derive(Serialize, Deserialize, Default, Debug)]
pub struct Trace {
    /// Oldest first.
    pub records: Vec<Record>,
    /// The number of further records, for which there was no room.
    pub dropped: u64,
    /// The nodes that have begun to trace with this poll.
    pub started: Vec<String>,
    /// The processes that are not included.
    pub missing: Vec<Missing>,
}

/// The totals of one user, bucket, client or day.
#[derive(Serialize, Deserialize, Debug)]
pub struct Row {
    /// Its name.
    pub name: String,
    /// Its totals.
    #[serde(flatten)]
    pub totals: Totals,
}

/// The waits for one origin, disk or node.
#[derive(Serialize, Deserialize, Debug)]
pub struct Wait {
    /// Its name.
    pub name: String,
    /// The host of that node, if it is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_host: Option<String>,
    /// The host that has waited.
    pub host: String,
    /// The number and the sum of the waits.
    #[serde(flatten)]
    pub waited: Waited,
}

impl Wait {
    /// The mean wait in microseconds.
    pub fn mean_micros(&self) -> u64 {
        self.waited.micros / self.waited.requests.max(1)
    }
}

/// A process that has not reported.
#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Missing {
    /// The ID of one of its nodes.
    pub node: String,
    /// Its host.
    pub host: String,
    /// The reason, such as "it is offline".
    pub why: String,
}
