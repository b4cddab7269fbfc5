//! Changes this target's replica of an open upload. 409 means that the upload, or that version of a part, is not here.

use weir_conn::Conn;
use weir_disks::relocate;
use weir_http::Method;
use weir_replicas::Arrival;
use weir_replicas::uploads::Piece;
use weir_store::{Change, CommitId, Moved, StoreError, UploadInfo};

use super::receive;
use crate::fail::Failure;
use crate::http::body::Body;
use crate::http::fields::{OVER_HEADER, PART_HEADER, RECORD_HEADER};
use crate::http::request::Request;
use crate::object::place::Place;
use crate::object::uploads;
use crate::peers::record_of;

/// Makes the change, and returns the status of the answer.
pub(super) async fn make(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
    (place, id): (&Place, &str),
    (plan, turn): (u64, CommitId),
) -> Result<u16, Failure> {
    let (shard, head) = (request.shard, &request.head);
    let Ok(part) = head.header(PART_HEADER).map(str::parse::<u32>).transpose() else { return Ok(400) };
    let digest = part.map_or(Piece::Record, Piece::Part).digest(id);
    let arrival = Arrival::new(&shard.shared.walker.state().replicas, digest, plan, turn);
    let place = &place.again(shard, Some(id)).await?;
    let (bucket, name, upload) = (place.bucket.clone(), place.name.clone(), id.to_owned());
    let change = match (head.method, part, head.header(RECORD_HEADER).and_then(record_of)) {
        (Method::Get, Some(number), None) => {
            let wanted = head.header(OVER_HEADER).and_then(|commit| CommitId::parse(commit.as_bytes()));
            // The owner replaces a part that cannot be opened.
            let part = place.volume().part_object(&bucket, &name, id, number).await.ok().flatten();
            return Ok(if part.is_some_and(|part| Some(part.record().commit) == wanted) { 200 } else { 409 });
        }
        (Method::Delete, None, None) => Change::DropUpload { bucket, name, upload, map_version: None },
        (Method::Put, None, Some(record)) => {
            let attrs = relocate::attrs_of(&UploadInfo { id: upload.clone(), name: name.clone(), record });
            Change::AdoptUpload { bucket, name, upload, attrs }
        }
        (Method::Put, Some(number), Some(record)) => {
            let prepared = place.or_failover(receive(request, conn, body, place, &record).await).await?;
            let moved = Some(Moved::of(&record));
            Change::PutPart { bucket, name, upload, number, prepared, etag: record.etag, moved }
        }
        _ => return Ok(400),
    };
    let done = match place.change_for_owner(shard, change, &arrival).await.map_err(Failure::from) {
        Err(Failure::Store(damage @ StoreError::Record { .. })) if part.is_some() => {
            tracing::error!("upload {id} is damaged, so its owner will send the record again: {damage}");
            None
        }
        done => uploads::if_open(done)?,
    };
    // The sync of a newer plan may have missed this change, so the sender must not acknowledge it.
    if shard.view().bmd.replicas().is_none_or(|replicas| replicas.plan != plan) {
        return Err(StoreError::NotOwner.into());
    }
    Ok(if done.is_some() || head.method == Method::Delete { 200 } else { 409 })
}
