//! Hands a multipart upload over to the new owner of its key. [`crate::object::moves`] is the client.

use weir_conn::Conn;
use weir_disks::{CommitError, RingDisk};
use weir_http::Method;
use weir_store::{Change, Object, StoreError};

use super::moves::{send_head_of, version_of};
use crate::fail::Failure;
use crate::http::answer::Answer;
use crate::http::fields::{PART_HEADER, PARTS_HEADER, RECORD_HEADER};
use crate::http::request::{Handled, Request};
use crate::metrics::Op;
use crate::object::place::Place;
use crate::object::uploads;
use crate::peers::record_text;

/// Answers an owner that asks for an upload, or for a part of it.
pub(super) async fn serve(
    request: &Request<'_>,
    conn: &Conn,
    place: &Place,
    id: &str,
) -> Result<Handled, Failure> {
    let shard = request.shard;
    let part = match request.head.header(PART_HEADER).map(str::parse::<u32>) {
        None => None,
        Some(Ok(number)) => Some(number),
        Some(Err(_)) => return Ok(request.answer(conn, Op::Control, Answer::new(400)).await?),
    };
    match (request.head.method, part) {
        (Method::Get, None) => {
            let upload = match uploads::here(shard, place, id).await {
                Err(Failure::Store(StoreError::NoSuchUpload { .. } | StoreError::Record { .. }))
                    if !request.asker_is_behind() =>
                {
                    return Ok(request.answer(conn, Op::Control, Answer::new(404)).await?);
                }
                found => found?,
            };
            let parts = uploads::parts(shard, place, id).await?;
            let numbers: Vec<u8> = parts.iter().flat_map(|p| u64::from(p.number).to_le_bytes()).collect();
            let answer = Answer::new(200)
                .header(RECORD_HEADER, record_text(&upload.record))
                .header(PARTS_HEADER, parts.len().to_string())
                .body("application/octet-stream", numbers);
            Ok(request.answer(conn, Op::Control, answer).await?)
        }
        (Method::Get, Some(number)) => give_part(request, conn, place, id, number).await,
        (Method::Delete, None) => {
            let change = Change::DropUpload {
                bucket: place.bucket.clone(),
                name: place.name.clone(),
                upload: id.to_owned(),
                map_version: Some(version_of(request)),
            };
            match place.change(shard, change).await {
                Ok(_) | Err(CommitError::Store(StoreError::NoSuchUpload { .. })) => {}
                Err(error) => return Err(error.into()),
            }
            Ok(request.answer(conn, Op::Control, Answer::new(200)).await?)
        }
        _ => Ok(request.answer(conn, Op::Control, Answer::new(400)).await?),
    }
}

/// Sends a part: its record in the head, then its bytes. Every block is verified first.
async fn give_part(
    request: &Request<'_>,
    conn: &Conn,
    place: &Place,
    id: &str,
    number: u32,
) -> Result<Handled, Failure> {
    let shard = request.shard;
    let place = place.again(shard, Some(id)).await?;
    let part = place.volume().part_object(&place.bucket, &place.name, id, number).await?;
    let part = part.ok_or(Failure::NotHeld)?;
    send_head_of(request, conn, part.record()).await?;
    let sent = send(conn, &part).await;
    if let Err(failure) = &sent {
        tracing::debug!("part {number} of upload {id} is cut short: {failure}");
    }
    Ok(Handled { op: Op::Control, status: 200, broken: sent.is_err() })
}

async fn send(conn: &Conn, part: &Object<RingDisk>) -> Result<(), Failure> {
    for chunk in part.chunks(part.all()) {
        let piece = part.read(chunk).await?;
        conn.send_bytes(piece.bytes()).await?;
    }
    Ok(())
}
