//! The audit log: one line of JSON for each change, with the caller and the outcome.
//!
//! The node that answers the client writes the line. A gateway that redirects a client to a target writes none: the
//! target does. Neither do owners to which another node relays a request.

use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use serde_json::{Map, Value};
use weir_auth::{Grant, Principal};
use weir_disks::committer::now_ns;
use weir_http::Method;
use weir_types::limits::{AUDIT_DETAIL_BYTES_MAX, AUDIT_QUEUE_MAX, AUDIT_STRANGERS_MAX};

use crate::http::serve::{Handled, Request};
use crate::shard::Side;

/// Query parameters that are logged. The others may be credentials.
const SHOWN: [&str; 7] =
    ["provider", "namespace", "bck_to", "object_to", "uploadId", "partNumber", "append_type"];

/// The requests that are logged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Audited {
    /// Changes, and refusals for lack of a right.
    Changes,
    /// All requests.
    All,
}

/// The queue of the audit log.
#[derive(Clone, Debug)]
pub struct AuditQueue {
    audited: Audited,
    lines: SyncSender<String>,
    left_out: Arc<AtomicU64>,
    /// Refusals of unknown callers: the second of the latest one (upper 44 bits), and the count in that second.
    strangers: Arc<AtomicU64>,
}

/// The facts about a request that its head does not have. Handlers note them for the line.
#[derive(Default)]
pub struct Trail {
    caller: RefCell<Option<Principal>>,
    action: RefCell<Cow<'static, str>>,
    detail: RefCell<String>,
}

impl Trail {
    /// Notes the caller.
    pub(crate) fn note_caller(&self, grant: &Grant) {
        *self.caller.borrow_mut() = Some(grant.principal().clone());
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

    /// Clears the facts before the next request of the connection.
    pub(crate) fn clear(&self) {
        *self.caller.borrow_mut() = None;
        *self.action.borrow_mut() = Cow::Borrowed("");
        self.detail.borrow_mut().clear();
    }
}

impl AuditQueue {
    /// A queue, with its other end and the number of lines that were left out.
    pub fn new(audited: Audited) -> (Self, Receiver<String>, Arc<AtomicU64>) {
        let (lines, written) = sync_channel(AUDIT_QUEUE_MAX);
        let left_out = Arc::<AtomicU64>::default();
        (Self { audited, lines, left_out: left_out.clone(), strangers: Arc::default() }, written, left_out)
    }

    /// Logs an answered request, if it is of a kind that is audited.
    pub(crate) fn note(&self, request: &Request<'_>, handled: &Handled, took: Duration) {
        let caller = request.trail.caller.borrow();
        if request.side == Side::Peers || !self.wants(request.head.method, handled.status, caller.is_some()) {
            return;
        }
        let now_ns = now_ns();
        if (caller.is_some() || self.has_room_for_stranger(now_ns / 1_000_000_000))
            && self.lines.try_send(line(request, caller.as_ref(), handled.status, took, now_ns)).is_ok()
        {
            return;
        }
        self.left_out.fetch_add(1, Ordering::Relaxed);
    }

    fn wants(&self, method: Method, status: u16, is_known: bool) -> bool {
        let reads = matches!(method, Method::Get | Method::Head | Method::Options);
        let is_refused = matches!(status, 401 | 403 | 429) || !is_known;
        match self.audited {
            _ if matches!(status, 301 | 307) => false,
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

fn line(
    request: &Request<'_>,
    caller: Option<&Principal>,
    status: u16,
    took: Duration,
    now_ns: u64,
) -> String {
    let head = &request.head;
    let mut line = Map::new();
    let mut put = |name: &str, text: &str| {
        if !text.is_empty() {
            line.insert(name.into(), text.into());
        }
    };
    put("time", &weir_ais::rfc3339(now_ns));
    put("user", caller.map_or("", Principal::name));
    if let Some(Principal::User { key, .. }) = caller {
        put("key", key);
    }
    put("from", &request.peer.ip().to_string());
    put("request", &request.id_text());
    put("action", &request.trail.action.borrow());
    put("method", head.method.as_str());
    put("path", head.path);
    put("query", &shown(head.query));
    put("detail", &request.trail.detail.borrow());
    line.insert("status".into(), status.into());
    line.insert("ms".into(), u64::try_from(took.as_millis()).unwrap_or(u64::MAX).into());
    Value::Object(line).to_string()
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
        let (changes, ..) = AuditQueue::new(Audited::Changes);
        let (all, ..) = AuditQueue::new(Audited::All);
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
    fn strangers_do_not_fill_the_log() {
        let (queue, ..) = AuditQueue::new(Audited::Changes);
        let admitted = |second| (0..1000).filter(|_| queue.has_room_for_stranger(second)).count() as u64;
        assert_eq!([7, 7, 8].map(admitted), [AUDIT_STRANGERS_MAX, 0, AUDIT_STRANGERS_MAX]);
    }
}
