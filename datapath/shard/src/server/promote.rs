//! Sends a file of this host to the owner that turns it into an object.

use weir_conn::Conn;
use weir_disks::RingFile;
use weir_store::{Disk as _, Record, StoreError};
use weir_types::limits;

use super::moves;
use crate::fail::Failure;
use crate::http::answer::Answer;
use crate::http::request::{Handled, Request};
use crate::metrics::Op;
use crate::object::place::Place;
use crate::object::promote::open;

/// Sends a file to the owner of the object's name.
pub(crate) async fn serve(
    request: &Request<'_>,
    conn: &Conn,
    place: &Place,
    file: &str,
) -> Result<Handled, Failure> {
    let shard = request.shard;
    let path = hex::decode(file).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let Some(path) = path else { return Ok(request.answer(conn, Op::Control, Answer::new(400)).await?) };
    let (file, size) = match open(shard, place, &path).await {
        Err(Failure::NotPromoted(_)) => {
            return Ok(request.answer(conn, Op::Control, Answer::new(404)).await?);
        }
        opened => opened?,
    };
    moves::send_head_of(request, conn, &Record { size, ..Record::default() }).await?;
    let sent = send(conn, place, &file, size).await;
    Ok(Handled { op: Op::Control, status: 200, broken: !matches!(sent, Ok(true)) })
}

/// Sends a file. Returns whether all of it was sent: the file may shrink meanwhile.
async fn send(conn: &Conn, place: &Place, file: &RingFile, size: u64) -> Result<bool, Failure> {
    let disk = place.volume().disk();
    let mut buf = disk.heap(limits::IO_BUFFER_BYTES);
    let mut at = 0;
    while at < size {
        let len = usize::try_from(size - at).unwrap_or(usize::MAX).min(limits::IO_BUFFER_BYTES);
        let got;
        (buf, got) = disk.read(file, at, len, buf).await;
        let got = got.map_err(StoreError::from)?;
        if got == 0 {
            return Ok(false);
        }
        conn.send_bytes(buf.get(..got).unwrap_or_default()).await?;
        at += got as u64;
    }
    Ok(true)
}
