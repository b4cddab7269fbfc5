//! Lists a whole bucket page by page, as AIS's clients do, and measures the server meanwhile.

use std::time::Instant;

use rmp::Marker;
use rmp::decode::{read_array_len, read_map_len, read_marker, read_str_from_slice};
use serde::Serialize;
use serde_json::json;

use super::http;
use super::process::{cpu_seconds, resident};
use crate::error::{PerfError, Result};

/// The result of one listing of a whole bucket.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Listed {
    pub(crate) seconds: f64,
    /// CPU time of all processes together.
    pub(crate) cpu_seconds: f64,
    /// Time of each page in milliseconds, measured by the client.
    pub(crate) pages_ms: Vec<f64>,
    /// Resident memory of all processes together after the listing.
    pub(crate) resident_bytes: u64,
}

/// The parts of a page that a measurement uses.
#[derive(Debug, Default, PartialEq, Eq)]
struct Page {
    listing: String,
    next: String,
    names: u64,
}

/// Lists a bucket in pages of `size` names. Fails unless it has `expected` names.
pub(crate) fn list_all(url: &str, bucket: &str, pids: &[u32], size: u64, expected: u64) -> Result<Listed> {
    let (agent, url) = (http::agent(), format!("{url}/v1/buckets/{bucket}?provider=ais"));
    let (begun, before) = (Instant::now(), cpu_seconds(pids));
    let (mut pages_ms, mut names, mut page) = (Vec::new(), 0, Page::default());
    loop {
        let asked = Instant::now();
        page = next(&agent, &url, &page, size)?;
        pages_ms.push(asked.elapsed().as_secs_f64() * 1e3);
        names += page.names;
        if page.next.is_empty() {
            break;
        }
    }
    if names != expected {
        let got = format!("a listing has {names} names of {expected}");
        return Err(PerfError::Server { name: bucket.into(), got });
    }
    Ok(Listed {
        seconds: begun.elapsed().as_secs_f64(),
        cpu_seconds: cpu_seconds(pids) - before,
        pages_ms,
        resident_bytes: resident(pids),
    })
}

fn next(agent: &ureq::Agent, url: &str, last: &Page, size: u64) -> Result<Page> {
    let value = json!({
        "uuid": last.listing, "prefix": "", "props": "name,size", "continuation_token": last.next,
        "pagesize": size,
    });
    let asked = agent.get(url).header("Accept", "application/msgpack").force_send_body();
    let failed = |error: ureq::Error| PerfError::Server { name: url.into(), got: error.to_string() };
    let mut answer =
        asked.send_json(json!({"action": "list", "name": "", "value": value})).map_err(failed)?;
    let body = answer.body_mut().read_to_vec().map_err(failed)?;
    read(&body).ok_or_else(|| PerfError::parse(url, "a page", &String::from_utf8_lossy(&body)))
}

/// Parses a msgpack page up to the number of its entries. The entries and the flags after them are not needed.
fn read(mut body: &[u8]) -> Option<Page> {
    read_map_len(&mut body).ok()?;
    let (listing, rest) = read_str_from_slice(after(body, "UUID")?).ok()?;
    let (next, rest) = read_str_from_slice(after(rest, "ContinuationToken")?).ok()?;
    let mut entries = after(rest, "Entries")?;
    let is_empty = read_marker(&mut &*entries).ok()? == Marker::Null;
    let names = if is_empty { 0 } else { read_array_len(&mut entries).ok()? };
    Some(Page { listing: listing.to_owned(), next: next.to_owned(), names: names.into() })
}

/// The bytes after a key.
fn after<'b>(body: &'b [u8], key: &str) -> Option<&'b [u8]> {
    let (text, rest) = read_str_from_slice(body).ok()?;
    (text == key).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages() {
        let empty = b"\x84\xa4UUID\xa2ab\xb1ContinuationToken\xa0\xa7Entries\xc0\xa5Flags\x00";
        assert_eq!(read(empty), Some(Page { listing: "ab".into(), next: String::new(), names: 0 }));
        let one = b"\x84\xa4UUID\xa2ab\xb1ContinuationToken\xa1x\xa7Entries\x91\x81\xa1n\xa1x\xa5Flags\x00";
        assert_eq!(read(one), Some(Page { listing: "ab".into(), next: "x".into(), names: 1 }));
        assert_eq!(read(b"{}"), None);
    }
}
