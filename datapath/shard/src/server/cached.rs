//! The holder's side of a migration: sends a cached object or its blocks to the new owner. It never asks the origin.

use std::rc::Rc;

use weir_conn::Conn;
use weir_http::BodyLength;
use weir_types::limits::{CACHE_BLOCK_BYTES, PARTS_MAX};
use weir_types::{ByteRange, block_count, bytes_of_number, is_fragment, number_within};

use crate::fail::Failure;
use crate::http::answer::{add_field, start_head};
use crate::http::fields::{PARTS_HEADER, RECORD_HEADER};
use crate::http::request::{Handled, Request};
use crate::metrics::Op;
use crate::object::get::{self, Outgoing};
use crate::object::migration::{Wanted, expect_disk};
use crate::object::place::Place;
use crate::object::{cold, evict, opened, partial};
use crate::peers::record_text;

/// Answers the owner. `None` if this target lacks the bytes.
pub(super) async fn serve(
    request: &Request<'_>,
    conn: &Conn,
    place: Place,
    wanted: Wanted,
) -> Result<Option<Handled>, Failure> {
    let (shard, mut place) = (request.shard, Rc::new(place));
    expect_disk(&place)?;
    let (mut file, _) = match opened::open_record(shard, &place).await {
        Err(error) if error.is_not_found() || error.is_damage() => return Ok(None),
        found => found?,
    };
    let record =
        weir_cache::migrate::offered(&shard.shared.cache, &place.view, place.named(), file.object.record());
    // The body is `first`, and then this range of the file.
    let (mut first, mut range, mut parts) = (Vec::new(), ByteRange { start: 0, len: 0 }, 0);
    match (wanted, record.partial()) {
        (Wanted::Record, _) => {}
        (Wanted::Whole, None) => {
            let sizes = file.object.parts().await?;
            first.extend(sizes.iter().flat_map(|size| size.to_le_bytes()));
            (range, parts) = (file.object.all(), sizes.len());
        }
        (Wanted::Bitmap(id), Some(held)) if id == held => {
            first = vec![0u8; block_count(record.size).div_ceil(8) as usize];
            let mark = |number: u64| {
                first.get_mut((number / 8) as usize).into_iter().for_each(|byte| *byte |= 1 << (number % 8));
            };
            partial::each_number(shard, &place, id, mark).await?;
        }
        (Wanted::Fragments(id), Some(held)) if id == held => {
            let add = |number: u64| {
                if is_fragment(number) && parts < PARTS_MAX as usize {
                    first.extend(number.to_le_bytes());
                    parts += 1;
                }
            };
            partial::each_number(shard, &place, id, add).await?;
        }
        (Wanted::Range(id, of), None) if cold::blocks_id(&place, &record) == Some(id) => range = of,
        (Wanted::Range(id, of), Some(held)) if id == held => {
            let (block, mut found) = (of.start / CACHE_BLOCK_BYTES, None);
            for number in [block, number_within(block, of, record.size)] {
                let at = place.block(shard, &place.bucket.blocks(), id.name(&place.name, number))?;
                expect_disk(&at)?;
                if found.is_none() {
                    found = partial::open_block(shard, &at).await.map(|opened| (number, opened, at));
                }
            }
            let Some((number, opened, at)) = found else { return Ok(None) };
            range = ByteRange {
                start: of.start.saturating_sub(bytes_of_number(number, record.size).start),
                ..of
            };
            (file, place) = (opened, Rc::new(at));
        }
        _ => return Ok(None),
    }
    if range.start + range.len > file.object.size() {
        return Ok(None);
    }
    let mut bytes = Vec::with_capacity(1024 + first.len());
    let mut head = start_head(&mut bytes, 200, &shard.date());
    add_field(&mut head, RECORD_HEADER, record_text(&record));
    add_field(&mut head, PARTS_HEADER, parts);
    head.finish(BodyLength::Length(first.len() as u64 + range.len), request.keep);
    bytes.append(&mut first);
    let mut out = Outgoing::new(conn, bytes);
    let sent = get::body(shard, &mut out, &file, range).await;
    match &sent {
        Ok(()) => out.flush().await?,
        Err(Failure::Store(error)) => evict::damaged(shard, &place, error).await,
        Err(_) => {}
    }
    Ok(out.head_left().then_some(Handled { op: Op::Control, status: 200, broken: sent.is_err() }))
}
