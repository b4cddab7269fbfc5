//! The audit log: one line of JSON for each change, with the caller and the outcome.
//!
//! The node that answers the client writes the line. After a redirect, that node is the target and not the gateway. For
//! a relayed request, it is the relaying node and not the owner.

use std::borrow::Cow;
use std::cell::RefCell;
use std::io::Write as _;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use weir_auth::{Grant, Principal, Session};
use weir_disks::committer::now_ns;
use weir_http::Method;
use weir_types::limits::{AUDIT_DETAIL_BYTES_MAX, AUDIT_QUEUE_BYTES_MAX, AUDIT_STRANGERS_MAX};

use crate::http::request::{Handled, Request};
use crate::metrics::Op;
use crate::shard::Side;

/// Query parameters that are logged. The others may be credentials.
const SHOWN: [&str; 7] =
    ["provider", "namespace", "bck_to", "object_to", "uploadId", "partNumber", "append_type"];
/// Shards that write lines without sharing a lock.
const LANES: usize = 128;
/// A lane takes room from the queue's limit in steps of this size, in bytes.
const ROOM_STEP: usize = 16 << 10;

/// The requests that are logged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Audited {
    /// Changes, and refusals for lack of a right.
    Changes,
    /// All requests.
    All,
}

/// The queue of the audit log. Its writer takes all lines at intervals, so a request wakes no thread.
#[derive(Clone, Debug)]
pub struct AuditQueue {
    audited: Audited,
    lanes: Arc<[Lane]>,
    /// The room of all lanes together, in bytes.
    given: Arc<AtomicUsize>,
    /// Limits how many refusals of unknown callers are logged per second. The upper 44 bits hold the second of the
    /// latest refusal, the lower 20 bits the count in that second.
    strangers: Arc<AtomicU64>,
}

/// The part of the queue that one shard writes. Only the log's writer contends for its lock.
#[derive(Default, Debug)]
#[repr(align(128))]
struct Lane(Mutex<Waiting>);

#[derive(Default, Debug)]
struct Waiting {
    lines: Vec<u8>,
    /// The time of each line in nanoseconds since 1970, and its place in `lines`.
    times: Vec<(u64, Range<usize>)>,
    /// The bytes that `lines` may have.
    room: usize,
    left_out: u64,
}

/// A shard's memory for making lines.
#[derive(Default)]
struct Draft {
    line: Vec<u8>,
    /// The time of the last line in whole seconds, and that time as text without the time zone.
    second: (u64, String),
}

thread_local! {
    static DRAFT: RefCell<Draft> = RefCell::default();
}

/// Facts about a request that are not in its head. Handlers record them for the request's line in the audit log.
#[derive(Default)]
pub struct Trail {
    caller: RefCell<Option<Principal>>,
    session: RefCell<Option<Arc<Session>>>,
    action: RefCell<Cow<'static, str>>,
    detail: RefCell<String>,
}

impl Trail {
    /// Notes the caller.
    pub(crate) fn note_caller(&self, grant: &Grant) {
        *self.caller.borrow_mut() = Some(grant.principal().clone());
        *self.session.borrow_mut() = grant.session().cloned();
    }

    /// Notes the name of the operation.
    pub fn note_action(&self, action: impl Into<Cow<'static, str>>) {
        *self.action.borrow_mut() = action.into();
    }

    /// Records the arguments of the request that its path does not show.
    pub fn note_detail(&self, mut detail: String) {
        if detail.len() > AUDIT_DETAIL_BYTES_MAX {
            detail.truncate(detail.floor_char_boundary(AUDIT_DETAIL_BYTES_MAX));
            detail.push_str("...");
        }
        *self.detail.borrow_mut() = detail;
    }

    /// Forgets the caller, action and detail before the connection's next request.
    pub(crate) fn clear(&self) {
        *self.caller.borrow_mut() = None;
        *self.session.borrow_mut() = None;
        *self.action.borrow_mut() = Cow::Borrowed("");
        self.detail.borrow_mut().clear();
    }
}

impl AuditQueue {
    /// An empty queue.
    pub fn new(audited: Audited) -> Self {
        let lanes = (0..LANES).map(|_| Lane::default()).collect();
        Self { audited, lanes, given: Arc::default(), strangers: Arc::default() }
    }

    /// Replaces the content of `lines` by the lines that wait, in the order of their times. A last line says how many
    /// were left out, if any.
    pub fn take(&self, lines: &mut Vec<u8>) {
        let taken: Vec<Waiting> = self.lanes.iter().map(|lane| std::mem::take(&mut *lane.0.lock())).collect();
        self.given.fetch_sub(taken.iter().map(|lane| lane.room).sum(), Ordering::Relaxed);
        let mut timed = Vec::new();
        for lane in &taken {
            timed.extend(lane.times.iter().map(|(ns, place)| (*ns, &lane.lines[place.clone()])));
        }
        timed.sort_by_key(|(ns, _)| *ns);
        lines.clear();
        timed.iter().for_each(|(_, line)| lines.extend_from_slice(line));
        let left_out: u64 = taken.iter().map(|lane| lane.left_out).sum();
        if left_out > 0 {
            lines.extend(format!("{{\"left_out\":{left_out}}}\n").bytes());
        }
    }

    fn lane(&self, shard: usize) -> MutexGuard<'_, Waiting> {
        self.lanes[shard % LANES].0.lock()
    }

    fn push(&self, shard: usize, now_ns: u64, line: &[u8]) {
        let mut lane = self.lane(shard);
        let place = lane.lines.len()..lane.lines.len() + line.len();
        if place.end > lane.room {
            let step = line.len().max(ROOM_STEP);
            let more = |given: usize| Some(given + step).filter(|given| *given <= AUDIT_QUEUE_BYTES_MAX);
            if self.given.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more).is_err() {
                lane.left_out += 1;
                return;
            }
            lane.room += step;
        }
        lane.lines.extend_from_slice(line);
        lane.times.push((now_ns, place));
    }

    /// Logs an answered request, if it is of a kind that is audited.
    pub(crate) fn note(&self, request: &Request<'_>, handled: &Handled, took: Duration) {
        let caller = request.trail.caller.borrow();
        // A direct batch is a POST that only reads.
        let method = if handled.op == Op::Get { Method::Get } else { request.head.method };
        if request.side == Side::Peers || !self.wants(method, handled.status, caller.is_some()) {
            return;
        }
        let now_ns = now_ns();
        if caller.is_none() && !self.has_room_for_stranger(now_ns / 1_000_000_000) {
            self.lane(request.shard.index).left_out += 1;
            return;
        }
        DRAFT.with_borrow_mut(|draft| {
            draft.describe(request, caller.as_ref(), handled.status, took);
            draft.end(now_ns);
            self.push(request.shard.index, now_ns, &draft.line);
        });
    }

    fn wants(&self, method: Method, status: u16, is_known: bool) -> bool {
        let reads = matches!(method, Method::Get | Method::Head | Method::Options);
        let is_refused = matches!(status, 401 | 403 | 429) || !is_known;
        match self.audited {
            _ if matches!(status, 301 | 307 | 421) => false,
            Audited::All => true,
            Audited::Changes => !reads || is_refused,
        }
    }

    /// Counts a refusal of an unknown caller. Returns `false` if this second's limit of logged refusals is reached.
    fn has_room_for_stranger(&self, second: u64) -> bool {
        const BITS: u32 = 20;
        let counted = self.strangers.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |last| {
            let is_same = last >> BITS == second;
            let count = if is_same { last & ((1 << BITS) - 1) } else { 0 };
            (count < AUDIT_STRANGERS_MAX).then_some(second << BITS | (count + 1))
        });
        counted.is_ok()
    }
}

// Writing to a `Vec` cannot fail.
impl Draft {
    /// Begins a line.
    fn describe(&mut self, request: &Request<'_>, caller: Option<&Principal>, status: u16, took: Duration) {
        let (head, from, id) = (&request.head, request.client(), request.id_display());
        self.line.clear();
        let ms = took.as_millis() as u64;
        let _ = write!(self.line, r#"{{"from":"{from}","request":"{id}","status":{status},"ms":{ms}"#);
        self.member("user", caller.map_or("", Principal::name));
        if let Some(Principal::User { key, .. }) = caller {
            self.member("key", key);
        }
        if let Some(session) = &*request.trail.session.borrow() {
            self.member("identity", &session.identity);
            self.member("session", &session.name);
            self.member("source_identity", &session.source_identity);
        }
        self.member("action", &request.trail.action.borrow());
        self.member("method", head.method.as_str());
        self.member("path", head.path);
        self.member("query", &shown(head.query));
        self.member("detail", &request.trail.detail.borrow());
    }

    fn member(&mut self, name: &str, text: &str) {
        if !text.is_empty() {
            [",\"", name, "\":"].iter().for_each(|part| self.line.extend_from_slice(part.as_bytes()));
            let _ = serde_json::to_writer(&mut self.line, text);
        }
    }

    /// Ends the line with the time.
    fn end(&mut self, now_ns: u64) {
        let (second, ms) = (now_ns / 1_000_000_000, now_ns / 1_000_000 % 1000);
        if self.second.0 != second {
            self.second = (second, weir_ais::rfc3339(second * 1_000_000_000).replace('Z', ""));
        }
        let _ = writeln!(self.line, r#","time":"{}.{ms:03}Z"}}"#, self.second.1);
    }
}

/// The parameters of a query that are no credentials, as they were sent.
fn shown(query: &str) -> String {
    let is_shown = |pair: &&str| SHOWN.contains(&pair.split('=').next().unwrap_or_default());
    query.split('&').filter(is_shown).collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_in_a_query_are_left_out() {
        let query = "provider=ais&X-Amz-Signature=abc&u=voucher&object_to=ais%2F%40%23%2Fb%2Fo&etl_secret=x";
        assert_eq!(shown(query), "provider=ais&object_to=ais%2F%40%23%2Fb%2Fo");
        assert_eq!(shown("X-Amz-Credential=a"), "");
    }

    #[test]
    fn the_log_has_changes_and_refusals() {
        let changes = AuditQueue::new(Audited::Changes);
        let all = AuditQueue::new(Audited::All);
        for (method, status, is_known, in_changes, in_all) in [
            (Method::Put, 200, true, true, true),
            (Method::Delete, 404, true, true, true),
            (Method::Get, 200, true, false, true),
            (Method::Get, 403, true, true, true),
            (Method::Get, 401, false, true, true),
            (Method::Put, 307, true, false, false),
        ] {
            let wants = [&changes, &all].map(|queue| queue.wants(method, status, is_known));
            assert_eq!(wants, [in_changes, in_all], "{method:?} {status}");
        }
    }

    #[test]
    fn a_line_is_json_with_any_text() {
        let mut draft = Draft { line: br#"{"ms":0"#.to_vec(), ..Draft::default() };
        draft.member("path", "/b/\"\n\\");
        draft.member("key", "");
        draft.end(1_763_685_131_042_999_999);
        let expected = r#"{"ms":0,"path":"/b/\"\n\\","time":"2025-11-21T00:32:11.042Z"}"#;
        assert_eq!(String::from_utf8(draft.line).unwrap(), format!("{expected}\n"));
    }

    #[test]
    fn lines_wait_up_to_a_limit_and_the_rest_is_counted() {
        let (queue, mut taken) = (AuditQueue::new(Audited::All), Vec::new());
        let fitting = AUDIT_QUEUE_BYTES_MAX / 256;
        (0..fitting + 3).for_each(|n| queue.push(n % 2, 0, &[b'x'; 256]));
        queue.take(&mut taken);
        assert_eq!(&taken[AUDIT_QUEUE_BYTES_MAX..], b"{\"left_out\":3}\n");
        queue.take(&mut taken);
        assert!(taken.is_empty());
        for (shard, now_ns, line) in [(5, 1, "a\n"), (0, 2, "bb\n"), (5, 3, "c\n")] {
            queue.push(shard, now_ns, line.as_bytes());
        }
        queue.take(&mut taken);
        assert_eq!(taken, b"a\nbb\nc\n", "the room is back, and the lines are in the order of time");
    }

    #[test]
    fn strangers_do_not_fill_the_log() {
        let queue = AuditQueue::new(Audited::Changes);
        let admitted = |second| (0..1000).filter(|_| queue.has_room_for_stranger(second)).count() as u64;
        assert_eq!([7, 7, 8].map(admitted), [AUDIT_STRANGERS_MAX, 0, AUDIT_STRANGERS_MAX]);
    }
}
