//! Computes the MD5 of parts on the origin threads. Pieces that wait for one thread share the lanes of one pass.

use std::cell::RefCell;
use std::collections::VecDeque;

use bytes::Bytes;
use futures_channel::oneshot;
use weir_types::md5::{LANES, Md5, update_together};

use crate::OriginError;
use crate::call::Call;
use crate::handle::OriginsHandle;

thread_local! {
    /// The pieces that wait for this thread, oldest first.
    static WAITING: RefCell<VecDeque<Piece>> = const { RefCell::new(VecDeque::new()) };
}

struct Piece {
    md5: Md5,
    bytes: Bytes,
    done: oneshot::Sender<Md5>,
}

impl OriginsHandle {
    /// Adds bytes to an MD5 on the next origin thread. So the parts of one object are hashed on several cores.
    pub fn hash(&self, md5: Md5, bytes: Bytes) -> Call<Md5> {
        self.start_on(true, |_| update(md5, bytes))
    }
}

async fn update(md5: Md5, bytes: Bytes) -> Result<Md5, OriginError> {
    let (done, mut hashed) = oneshot::channel();
    WAITING.with_borrow_mut(|waiting| waiting.push_back(Piece { md5, bytes, done }));
    loop {
        // Other tasks add their pieces meanwhile, or hash this one.
        tokio::task::yield_now().await;
        if let Some(md5) = hashed.try_recv().map_err(|_| OriginError::Stopped)? {
            return Ok(md5);
        }
        pass();
    }
}

/// Hashes the oldest pieces, one in each lane.
fn pass() {
    let mut pieces: Vec<Piece> =
        WAITING.with_borrow_mut(|waiting| waiting.drain(..waiting.len().min(LANES)).collect());
    update_together(&mut Vec::from_iter(pieces.iter_mut().map(|piece| (&mut piece.md5, &*piece.bytes))));
    // The receiver is gone if the write was given up.
    pieces.into_iter().for_each(|piece| drop(piece.done.send(piece.md5)));
}

#[cfg(test)]
mod tests {
    use weir_types::{ChecksumKind, checksum};

    use super::*;

    #[tokio::test]
    async fn more_streams_than_lanes_come_out_as_alone_although_one_is_given_up() {
        let stream = |n: usize| async move {
            let content = Bytes::from_iter((0..3000 + n * 101).map(|at| (at * 7 + n) as u8));
            let mut md5 = Md5::default();
            for piece in content.chunks(1000) {
                md5 = update(md5, content.slice_ref(piece)).await.unwrap();
            }
            assert_eq!(md5.finish().to_vec(), checksum::of(ChecksumKind::Md5, &content).value, "{n}");
        };
        assert!(futures_util::FutureExt::now_or_never(stream(0)).is_none());
        futures_util::future::join_all((0..2 * LANES + 3).map(stream)).await;
        assert!(WAITING.with_borrow(VecDeque::is_empty));
    }
}
