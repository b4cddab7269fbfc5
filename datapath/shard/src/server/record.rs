//! Completes the record of a request that has ended.

use std::cell::LazyCell;
use std::time::Duration;

use weir_ais::AisOp;
use weir_disks::committer::now_ns;
use weir_http::Method;
use weir_s3::S3Op;
use weir_types::Bucket;
use weir_types::limits::OBJECT_NAME_BYTES_MAX;
use weir_types::meter::{CacheResult, Meter};
use weir_types::traffic::Flow;
use weir_types::usage::{NO_USER, Record, Totals};

use crate::http::fields::{HELD_BLOCKS, RECORD_HEADER};
use crate::http::request::{HUB_PATH, Handled, Request};
use crate::metrics::{Op, is_redirect};
use crate::records::note;
use crate::shard::Side;

/// The status of a request whose connection failed before the response, as in nginx.
const CLIENT_GONE: u16 = 499;

/// Counts a request, and offers it to the traces and the log of slow requests.
pub(super) fn finish(
    request: &Request<'_>,
    meter: &mut Meter,
    handled: Option<&Handled>,
    received: u64,
    took: Duration,
) {
    if meter.account.client.is_none() {
        return;
    }
    let (shard, recorder, named) =
        (request.shard, &request.shard.shared.recorder, LazyCell::new(|| names(request)));
    let gone = Handled { op: op_of(request.head.method), status: CLIENT_GONE, broken: false };
    let (handled, micros) = (handled.unwrap_or(&gone), took.as_micros() as u64);
    if meter.account.bucket.is_empty()
        && let (Some(bucket), view) = (&named.bucket, shard.view())
        && view.bmd.get(bucket).is_some()
    {
        note::set_bucket(&mut meter.account.bucket, &view.behind(bucket));
    }
    add_outcome(request, meter, handled, (received, micros));
    classify(request, meter, handled);
    meter.facts.has_ended = true;
    let is_traced = recorder.settle(shard.index, meter);
    let totals = &meter.facts.counted;
    // Other control requests may wait for a job or an event on purpose.
    let is_slow = recorder.is_slow(micros, totals.sent_bytes + received)
        && request.side == Side::Public
        && (handled.op != Op::Control || named.op.is_some());
    if is_slow {
        recorder.note_slow(|| describe(request, meter, handled, &named));
    }
    if is_traced && !is_redirect(handled.status) && (totals.errors > 0 || !is_monitoring(request)) {
        recorder.offer(shard.index, totals, || describe(request, meter, handled, &named));
    }
}

/// Adds the figures that only the node which answers the client may count.
fn add_outcome(request: &Request<'_>, meter: &mut Meter, handled: &Handled, (received, micros): (u64, u64)) {
    let (status, result) = (handled.status, request.cache_result(meter, handled.status));
    let facts = &mut meter.facts;
    // A probe's or the console's 5xx reports a fault that has its own problem.
    let is_refused = status >= 400 && status != 404 && !(status >= 500 && is_monitoring(request));
    // HTTP/1.0 ends a body of unknown length by closing the connection.
    let is_cut = handled.broken && request.head.minor > 0;
    let mut outcome = Totals { micros, errors: is_cut.into(), ..Totals::default() };
    if !facts.is_batch {
        // A relay has counted any body, but errors and the results of writes are no objects.
        if status >= 300 && status != CLIENT_GONE || matches!(handled.op, Op::Put | Op::Copy | Op::Multipart)
        {
            facts.own.sent_bytes = 0;
        }
        let is_upload =
            matches!((handled.op, request.head.method), (Op::Put, _) | (Op::Multipart, Method::Put));
        if request.head.method == Method::Get {
            // Another node that fills its own copy counts its clients' reads.
            let is_fill = request.side == Side::Peers
                && (request.held() == Some(HELD_BLOCKS) || request.head.header(RECORD_HEADER).is_some());
            let read = if is_fill { 0 } else { facts.own.sent_bytes };
            facts.own.hit_bytes = facts.own.hit_bytes.min(read);
            facts.own.missed_bytes = facts.own.missed_bytes.min(read - facts.own.hit_bytes);
        }
        outcome = Totals {
            requests: 1,
            errors: (is_cut || is_refused).into(),
            throttled: (facts.is_throttled && is_refused).into(),
            received_bytes: if is_upload { received } else { 0 },
            sent_bytes: std::mem::take(&mut facts.own.sent_bytes),
            hits: matches!(result, Some(CacheResult::Hit | CacheResult::Revalidated)).into(),
            misses: (result == Some(CacheResult::Miss)).into(),
            ..outcome
        };
    }
    match request.side == Side::Public && !is_redirect(status) {
        true => facts.own += outcome,
        false => facts.counted += outcome,
    }
}

/// Chooses the request's chart, and says whether its error or its waits are signs of a fault.
fn classify(request: &Request<'_>, meter: &mut Meter, handled: &Handled) {
    let flow = match (handled.op, request.head.method) {
        (Op::Get | Op::ColdGet, _) => Some(Flow::Read),
        (Op::Put | Op::Copy, _) | (Op::Multipart, Method::Put) => Some(Flow::Write),
        _ if is_monitoring(request) => None,
        _ => Some(Flow::Other),
    };
    let (status, totals) = (handled.status, meter.totals());
    if status == CLIENT_GONE {
        meter.note_error(note::CLIENT_GONE, "the connection failed before the response");
    } else if status < 400 && totals.errors == 0 {
        meter.error.clear();
    } else if meter.error.is_empty() {
        meter.note_error(&note::code_of(status), "");
    }
    let waited = totals.limit_micros + totals.disk_micros + totals.peer_micros + totals.origin_micros;
    meter.facts.flow = flow;
    meter.facts.is_expected = matches!(status, 409 | 410 | 412 | 416) || meter.error == note::CLIENT_GONE;
    meter.facts.is_slow = matches!(flow, Some(Flow::Read | Flow::Write))
        && !meter.facts.is_batch
        && request.shard.shared.recorder.is_slow(waited, totals.sent_bytes + totals.received_bytes);
}

fn op_of(method: Method) -> Op {
    match method {
        Method::Get => Op::Get,
        Method::Head => Op::Head,
        Method::Put => Op::Put,
        Method::Delete => Op::Delete,
        _ => Op::Control,
    }
}

/// Whether it is a probe, a scrape, the poll of a trace, or a question that only the console asks.
fn is_monitoring(request: &Request<'_>) -> bool {
    const PATHS: [&str; 7] =
        ["/metrics", "/v1/health", "/v1/caller", "/v1/rights", "/v1/entries", "/v1/usage", "/v1/jobs"];
    let path = request.head.path;
    (path.starts_with("/metrics/") || PATHS.contains(&path)) && !request.is_virtual_hosted()
}

/// The names in the head of a request, which may have been refused before any handler read them.
#[derive(Default)]
struct Names {
    bucket: Option<Bucket>,
    key: Option<String>,
    /// The operation, if it is one on objects that the control core answers.
    op: Option<&'static str>,
}

fn names(request: &Request<'_>) -> Names {
    let (shard, head) = (request.shard, &request.head);
    if !weir_ais::claims(head.path) || request.is_virtual_hosted() {
        let Ok(op) = weir_s3::route(head, &shard.s3) else { return Names::default() };
        let bucket = op.bucket().and_then(|name| shard.bucket_by_name(name));
        let key = if let S3Op::Object { key, .. } = &op { Some(key.to_string()) } else { None };
        return Names {
            key: key.filter(|_| bucket.is_some()),
            bucket,
            op: match op.name() {
                "DeleteObjects" => Some("delete"),
                name => name.starts_with("ListObject").then_some("list"),
            },
        };
    }
    match weir_ais::route(head.method, head.path, head.query) {
        Ok(AisOp::Object { bucket, object, .. }) => {
            Names { bucket: Some(bucket), key: Some(object.to_string()), op: None }
        }
        Ok(AisOp::BucketGet(query)) => {
            Names { bucket: query.bucket(), key: None, op: query.name.is_some().then_some("list") }
        }
        Ok(
            AisOp::BucketHead { bucket, .. }
            | AisOp::BucketPost { bucket, .. }
            | AisOp::ObjectsPost { bucket }
            | AisOp::BucketPut { bucket }
            | AisOp::BucketPatch { bucket }
            | AisOp::BucketDelete { bucket, .. },
        ) => Names { bucket: Some(bucket), ..Names::default() },
        _ => Names::default(),
    }
}

fn describe(request: &Request<'_>, meter: &Meter, handled: &Handled, named: &Names) -> Record {
    let (node, account, path) = (request.shard.shared.recorder.node(), &meter.account, request.head.path);
    let path = path.strip_prefix(HUB_PATH).filter(|_| !account.bucket.is_empty()).unwrap_or(path);
    let op = match handled.op {
        _ if meter.facts.is_batch => "batch",
        Op::ColdGet => "get",
        op => named.op.unwrap_or(op.name()),
    };
    let key = match (&named.key, &named.bucket) {
        _ if meter.facts.is_batch => &meter.first_key,
        (Some(key), _) => key,
        (None, Some(_)) => "",
        (None, None) => &path[..path.floor_char_boundary(OBJECT_NAME_BYTES_MAX)],
    };
    Record {
        time_ms: now_ns() / 1_000_000,
        node: node.into(),
        id: request.id_text(),
        internal: request.side == Side::Peers,
        user: if account.user.is_empty() { NO_USER } else { &account.user }.into(),
        person: meter.person.clone(),
        key_id: account.key_id.clone(),
        client: account.client.map(|client| client.to_string()).unwrap_or_default(),
        op: op.into(),
        bucket: match &named.bucket {
            Some(unknown) if account.bucket.is_empty() => unknown.to_string(),
            _ => account.bucket.clone(),
        },
        key: key.into(),
        status: handled.status,
        error: meter.error.clone(),
        cause: if meter.error.is_empty() { String::new() } else { meter.cause.clone() },
        totals: meter.totals(),
        disk: match meter.disk.micros > meter.peer_disk.micros {
            true => format!("{node}:{}", meter.disk.name),
            false => meter.peer_disk.name.clone(),
        },
        peer: meter.peer.name.clone(),
    }
}
