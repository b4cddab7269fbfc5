//! Reads a range of an object into memory, piece by piece, wherever its bytes are.

use std::rc::Rc;

use weir_disks::uring::RingBuf;
use weir_ring::Buf;
use weir_store::{Buffer as _, Chunks, Piece, StoreError};
use weir_types::ByteRange;
use weir_types::limits::IO_BUFFER_BYTES;

use super::{Cursor, Step};
use crate::fail::Failure;
use crate::object::flight_file::{Arrived, flight_error};
use crate::object::opened::Opened;
use crate::object::page_cache;

/// The verified bytes of a range, in order.
pub struct Pieces {
    /// The file that has the next bytes, and the bytes that it has given.
    file: Option<(Rc<Opened>, Chunks, u64)>,
    /// For a remote object that the node has no whole copy of.
    cursor: Option<Box<Cursor>>,
}

impl Pieces {
    /// Reads a range of an open object.
    pub fn of(opened: &Rc<Opened>, range: ByteRange) -> Self {
        match opened.remote() {
            Some(remote) => {
                // Callers may ask for more bytes than the object has, as they may of a file.
                let len = range.len.min(opened.object.size().saturating_sub(range.start));
                Self::remote(remote.cursor(ByteRange { len, ..range }))
            }
            None => Self { file: Some((opened.clone(), opened.object.chunks(range), 0)), cursor: None },
        }
    }

    pub(crate) fn remote(cursor: Cursor) -> Self {
        Self { file: None, cursor: Some(Box::new(cursor)) }
    }

    /// The next piece, or `None` at the end. An origin's error comes as [`StoreError::Flight`].
    pub async fn next(&mut self) -> Result<Option<Piece<RingBuf>>, StoreError> {
        loop {
            let mut failed = None;
            if let Some((opened, chunks, given)) = &mut self.file
                && let Some(chunk) = chunks.next()
            {
                match opened.object.read(chunk).await {
                    Err(error) if self.cursor.is_some() => failed = Some((*given, error)),
                    piece => {
                        *given += (chunk.to - chunk.from) as u64;
                        return piece.map(Some);
                    }
                }
            }
            self.file = None;
            let Some(cursor) = &mut self.cursor else { return Ok(None) };
            // Boxed: readers of files would hold the state of this future.
            let step = Box::pin(async {
                if let Some((good, error)) = failed {
                    cursor.recover(good, error).await?;
                }
                cursor.next(async |left| Ok(left.min(IO_BUFFER_BYTES as u64))).await
            });
            match step.await.map_err(store_error)? {
                None => return Ok(None),
                Some(Step::Bytes(Arrived::Read(buf))) => {
                    return Ok(Some(Piece { from: 0, to: buf.len(), buf }));
                }
                Some(Step::Bytes(Arrived::Shared(bytes))) => {
                    let mut buf = RingBuf(Buf::heap(bytes.len()));
                    buf.set_len(bytes.len());
                    buf.copy_from_slice(&bytes);
                    return Ok(Some(Piece { from: 0, to: buf.len(), buf }));
                }
                Some(Step::File { opened, range, .. }) => {
                    opened.drop_read_ahead();
                    page_cache::choose_way(&opened, range).map_err(store_error)?;
                    let chunks = opened.object.chunks(range);
                    self.file = Some((opened, chunks, 0));
                }
            }
        }
    }
}

fn store_error(failure: Failure) -> StoreError {
    match failure {
        Failure::Store(error) => error,
        failure => StoreError::Flight(flight_error(&failure)),
    }
}
