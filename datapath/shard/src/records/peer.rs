//! The header fields that tie a node's work to the client's request at another node.

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use weir_types::meter::{self, CacheResult, Cause, Meter};
use weir_types::usage::Totals;

/// In a request: the address of the client that it serves, and the user.
pub(crate) const CLIENT_HEADER: &str = "weir-client";
/// In the response: the four waits so far, the origin's requests and bytes, the slowest disk, and the error.
pub(crate) const COSTS_HEADER: &str = "weir-costs";
/// RFC 9211.
pub(crate) const CACHE_STATUS: &str = "Cache-Status";

/// A peer's wait of this many microseconds also explains the waits for the rest of its response.
const LONG_WAIT_MICROS: u64 = 10_000;

/// The value of [`CACHE_STATUS`].
pub(crate) fn cache_status(result: CacheResult) -> &'static str {
    match result {
        CacheResult::Hit => "weir; hit",
        CacheResult::Revalidated => "weir; fwd=stale",
        CacheResult::Miss => "weir; fwd=miss",
    }
}

/// The field for a request to a peer.
pub fn client_field() -> Option<(&'static str, String)> {
    meter::with(|Meter { account, .. }| {
        let client = account.client?;
        Some((CLIENT_HEADER, format!("{client},{}", utf8_percent_encode(&account.user, NON_ALPHANUMERIC))))
    })?
}

/// Takes the [`CLIENT_HEADER`] of an authenticated peer.
pub(crate) fn read_client(value: &str) {
    let Some((client, user)) = value.split_once(',') else { return };
    meter::with(|meter| {
        (meter.account.client, meter.facts.owes_report) = (client.parse().ok(), true);
        super::note::set_name(&mut meter.account.user, &percent_decode_str(user).decode_utf8_lossy());
    });
}

/// Adds `weir-costs` to the finished head of a response to a peer. Call it just before the head is sent.
pub fn add_costs(head: &mut Vec<u8>) {
    meter::with(|meter| {
        if !head.starts_with(b"HTTP/1.1 ") || !std::mem::take(&mut meter.facts.owes_report) {
            return;
        }
        let costs = costs(&mut meter.totals()).map(|cost| *cost);
        let has_failed = matches!(head.get(9), Some(b'4' | b'5'));
        let has_news = costs != [0; 6] || has_failed && !meter.error.is_empty();
        if let Some(end) = head.iter().position(|byte| *byte == b'\n').filter(|_| has_news) {
            let [limit, disk, peer, origin, requests, bytes] = costs;
            let path = utf8_percent_encode(&meter.disk.name, NON_ALPHANUMERIC);
            let mut line =
                format!("{COSTS_HEADER}: {limit},{disk},{peer},{origin},{requests},{bytes},{path}");
            if has_failed && !meter.error.is_empty() {
                let texts =
                    [&meter.error, &meter.cause].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
                line.extend(texts.map(|text| format!(",{text}")));
            }
            head.splice(end + 1..end + 1, line.bytes().chain(*b"\r\n"));
        }
    });
}

fn costs(totals: &mut Totals) -> [&mut u64; 6] {
    let Totals {
        limit_micros, disk_micros, peer_micros, origin_micros, origin_requests, origin_bytes, ..
    } = totals;
    [limit_micros, disk_micros, peer_micros, origin_micros, origin_requests, origin_bytes]
}

/// Takes the fields of a peer's response.
pub(crate) fn read_response<'f>(fields: impl Iterator<Item = (&'f str, &'f str)>) {
    meter::with(|meter| {
        for (name, value) in fields {
            if name == COSTS_HEADER {
                read_costs(meter, value);
            } else if name == CACHE_STATUS {
                let all = [CacheResult::Hit, CacheResult::Revalidated, CacheResult::Miss].into_iter();
                all.filter(|result| cache_status(*result) == value)
                    .for_each(|result| meter.note_lookup(result));
            }
        }
    });
}

fn read_costs(meter: &mut Meter, value: &str) -> Option<()> {
    let (mut there, mut parts) = (Totals::default(), value.split(','));
    for cost in costs(&mut there) {
        *cost = parts.next()?.parse().ok()?;
    }
    let path = parts.next()?;
    if !path.is_empty() {
        let name = format!("{}:{}", meter.awaited(), percent_decode_str(path).decode_utf8_lossy());
        meter.peer_disk.note(&name, there.disk_micros);
    }
    let mut text = || parts.next().map(|text| percent_decode_str(text).decode_utf8_lossy());
    match text().zip(text()) {
        Some((code, cause)) => meter.note_error(&code, &cause),
        None => meter.error.clear(),
    }
    let facts = &mut meter.facts;
    // Peers may work at the same time, so a wait counts only as far as this request has waited too.
    for wait in costs(&mut there).into_iter().take(4) {
        *wait = facts.own.peer_micros.min(*wait);
        facts.own.peer_micros -= *wait;
    }
    facts.counted += there;
    let waits = [(there.disk_micros, Cause::Disk), (there.origin_micros, Cause::Origin)];
    let (micros, cause) = waits.into_iter().max_by_key(|(micros, _)| *micros)?;
    facts.cause_at_peer = (micros >= LONG_WAIT_MICROS.max(facts.own.peer_micros)).then_some(cause);
    Some(())
}
