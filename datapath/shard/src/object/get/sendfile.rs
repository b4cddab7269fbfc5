//! Sends verified bytes of the page cache to the socket inside the kernel.

use weir_conn::{BULK_BYTES_MIN, Conn, ConnError};
use weir_disks::uring::Residency;
use weir_types::ByteRange;

use super::out::Outgoing;
use crate::fail::Failure;
use crate::object::opened::Opened;

/// Bytes to send in one turn. A client on another core empties the socket's buffer while it is being filled,
/// so that buffer alone limits nothing. Without this limit an answer of 16 MiB could be sent in one call, and
/// all other requests would wait for it.
const TURN_BYTES_MAX: u64 = 1 << 20;

/// Sends a range of an object that was just found in the page cache. Returns the rest if the page cache no longer has it.
pub(super) async fn send(
    out: &mut Outgoing<'_>,
    opened: &Opened,
    range: ByteRange,
) -> Result<Option<ByteRange>, Failure> {
    out.head_alone().await?;
    let mut rest = range;
    let done = body(out.conn, opened, &mut rest, true).await;
    out.sent += range.len - rest.len;
    done?;
    Ok((rest.len > 0).then_some(rest))
}

/// Sends the rest of a body. Stops if the page cache no longer has it, and then marks the object as not
/// verified. `is_cached` says that the caller has just asked.
pub(super) async fn body(
    conn: &Conn,
    opened: &Opened,
    rest: &mut ByteRange,
    mut is_cached: bool,
) -> Result<(), Failure> {
    let Some((file, offset)) = opened.object.stored() else { return Ok(()) };
    while rest.len > 0 {
        if rest.len > BULK_BYTES_MIN as u64 {
            conn.handle.bulk_share(rest.len.min(TURN_BYTES_MAX) as usize).await;
        }
        let turn = rest.len.min(TURN_BYTES_MAX);
        // Checked in every turn: pages may be evicted while the client receives.
        if !std::mem::take(&mut is_cached)
            && file.residency_of_all(offset + rest.start, turn) != Residency::Whole
        {
            opened.checked.set(false);
            return Ok(());
        }
        file.set_direct(false).map_err(weir_store::StoreError::from)?;
        match conn.send_file(file.fd(), offset + rest.start, turn)? {
            Some(0) => return Err(ConnError::Closed.into()),
            Some(sent) => {
                *rest = ByteRange { start: rest.start + sent as u64, len: rest.len - sent as u64 };
                // The socket is full, so another attempt would only fail.
                if (sent as u64) < turn && !conn.is_encrypted() {
                    conn.writable().await?;
                }
            }
            None => conn.writable().await?,
        }
    }
    Ok(())
}
