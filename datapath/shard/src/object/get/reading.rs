//! Sends bytes by reading them into buffers and verifying them, with or without the page cache. The next pieces are read
//! while the previous one is sent.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::iter::Peekable;
use std::pin::pin;
use std::task::{Context, Poll};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use weir_conn::Scarce;
use weir_disks::uring::RingBuf;
use weir_ring::{BufPool, Extra};
use weir_store::Piece;
use weir_types::{ByteRange, limits};

use super::out::Outgoing;
use crate::fail::Failure;
use crate::object::opened::Opened;
use crate::object::page_cache::through_cache;
use crate::shard::Shard;

/// Once a shard uses this many buffers for each disk, a stream reads only one piece ahead. The other streams keep the disks busy,
/// and further pieces would leave the processor's caches before they are sent.
const BUSY_BUFFERS_OF_DISK: usize = 16;

fn busy_buffers(shard: &Shard) -> usize {
    BUSY_BUFFERS_OF_DISK * shard.disk_set().disks.len()
}

/// Sends a range of an object through the page cache. After the whole object was sent this way, every block
/// in the page cache has been verified.
pub(super) async fn cached(out: &mut Outgoing<'_>, opened: &Opened, range: ByteRange) -> Result<(), Failure> {
    through_cache(opened, true)?;
    // The kernel reads ahead by itself.
    copied(out, opened, range, 0).await?;
    if range == opened.object.all() {
        opened.checked.set(true);
    }
    Ok(())
}

/// Sends a range of an object past the page cache.
pub(super) async fn direct(
    shard: &Shard,
    out: &mut Outgoing<'_>,
    opened: &Opened,
    range: ByteRange,
) -> Result<(), Failure> {
    through_cache(opened, false)?;
    if let Some(Piece { buf, from, .. }) = opened.object.take_read_ahead().await? {
        opened.drop_read_ahead();
        let start = from + range.start as usize;
        return out.send(buf, start..start + range.len as usize).await;
    }
    copied(out, opened, range, busy_buffers(shard)).await
}

async fn copied(
    out: &mut Outgoing<'_>,
    opened: &Opened,
    range: ByteRange,
    busy: usize,
) -> Result<(), Failure> {
    let (conn, begun) = (out.conn, out.sent);
    let pool = conn.handle.buffers();
    let send = async |piece: Piece<RingBuf>| {
        if pool.free() < pool.count() / 2 && !conn.has_room_for(piece.to - piece.from) {
            return Ok(false);
        }
        out.send(piece.buf, piece.from..piece.to).await.map(|()| true)
    };
    pieces(pool, opened, range, busy, send).await?;
    match out.sent - begun {
        sent if sent == range.len => Ok(()),
        sent => {
            Box::pin(as_taken(out, opened, ByteRange { start: range.start + sent, len: range.len - sent }))
                .await
        }
    }
}

/// Reads only the bytes that the socket takes at once. So a slow reader holds no buffer while those are scarce.
async fn as_taken(out: &mut Outgoing<'_>, opened: &Opened, mut rest: ByteRange) -> Result<(), Failure> {
    while rest.len > 0 {
        out.conn.gives_back(Scarce::Buffers);
        let len = out.wait_for_room(rest.len).await?;
        for chunk in opened.object.chunks(ByteRange { len, ..rest }) {
            let piece = opened.object.read(chunk).await?;
            out.send(piece.buf, piece.from..piece.to).await?;
        }
        rest = ByteRange { start: rest.start + len, len: rest.len - len };
    }
    Ok(())
}

/// Sends a range past the page cache, without copying. If the kernel copies anyway, the shard stops trying.
pub(super) async fn zero_copy(
    shard: &Shard,
    out: &mut Outgoing<'_>,
    opened: &Opened,
    range: ByteRange,
) -> Result<(), Failure> {
    through_cache(opened, false)?;
    let mut is_copied = false;
    let send = async |piece: Piece<RingBuf>| {
        is_copied |= out.send_zero_copy(piece.buf, piece.from..piece.to).await?;
        Ok(true)
    };
    let sent = pieces(shard.handle.buffers(), opened, range, busy_buffers(shard), send).await;
    if (out.conn.end_zero_copy().await? || is_copied) && shard.zero_copy.replace(false) {
        tracing::info!(
            shard = shard.index,
            "the kernel copies the data of zero-copy sends: using plain sends from here on"
        );
    }
    sent
}

/// Reads a range and passes its pieces to `send` until that returns false, with reads [ahead](Ahead). The first piece is read alone,
/// so that a file that cannot be read counts as one error of its disk.
async fn pieces(
    pool: &BufPool,
    opened: &Opened,
    range: ByteRange,
    busy: usize,
    mut send: impl AsyncFnMut(Piece<RingBuf>) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let object = &opened.object;
    let mut chunks = object.chunks(range);
    let Some(first) = chunks.next() else { return Ok(()) };
    let first = object.read(first).await?;
    if chunks.clone().next().is_none() {
        return send(first).await.map(drop);
    }
    // Boxed: each GET of a small object would hold the state of this future.
    Box::pin(async move {
        let mut reads = Ahead::new(pool, busy, chunks.map(|chunk| object.read(chunk)));
        let mut goes_on = reads.during(send(first)).await?;
        while goes_on && let Some(piece) = reads.next().await {
            goes_on = reads.during(send(piece?)).await?;
        }
        Ok(())
    })
    .await
}

/// Reads that run before their results are needed. One always may. Each further one needs a permit of the pool, so that
/// slow clients leave most buffers to others.
struct Ahead<'p, R: Future, I: Iterator<Item = R>> {
    pool: &'p BufPool,
    /// With this many buffers of the pool in use, no further read begins.
    busy: usize,
    later: Peekable<I>,
    running: FuturesOrdered<R>,
    done: VecDeque<R::Output>,
    extras: Vec<Extra>,
}

impl<'p, R: Future, I: Iterator<Item = R>> Ahead<'p, R, I> {
    fn new(pool: &'p BufPool, busy: usize, reads: I) -> Self {
        let (running, done, extras) = Default::default();
        Self { pool, busy, later: reads.peekable(), running, done, extras }
    }

    /// The result of the next read, or `None` after the last one.
    async fn next(&mut self) -> Option<R::Output> {
        poll_fn(|context| {
            self.advance(context);
            match self.done.pop_front() {
                None if !self.running.is_empty() => Poll::Pending,
                next => Poll::Ready(next),
            }
        })
        .await
    }

    /// Waits for `work`, and keeps the reads going. A suspended read would hold budget of its disk.
    async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| {
            let done = work.as_mut().poll(context);
            self.advance(context);
            done
        })
        .await
    }

    /// Begins as many reads as are allowed, and collects the results.
    fn advance(&mut self, context: &mut Context<'_>) {
        let begun = self.running.len() + self.done.len();
        self.extras.truncate(begun.saturating_sub(1));
        for before in begun..limits::PIECES_AHEAD_MAX {
            if before > 0 {
                if self.pool.count() - self.pool.free() >= self.busy {
                    break;
                }
                let Some(extra) = self.later.peek().and_then(|_| self.pool.extra()) else { break };
                self.extras.push(extra);
            }
            self.running.extend(self.later.next());
        }
        while let Poll::Ready(Some(result)) = self.running.poll_next_unpin(context) {
            self.done.push_back(result);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::pending;

    use futures_util::FutureExt as _;
    use weir_ring::{Reactor, ReactorConfig};

    use super::*;

    fn reactor(buffers: usize) -> Reactor {
        Reactor::new(&ReactorConfig { buffers, ..ReactorConfig::default() }).unwrap()
    }

    #[test]
    fn four_reads_are_in_flight_and_their_results_keep_the_order() {
        let reactor = reactor(16);
        let (handle, in_flight, most) = (reactor.handle(), Cell::new(0), Cell::new(0));
        let read = async |number: usize| {
            in_flight.set(in_flight.get() + 1);
            most.set(most.get().max(in_flight.get()));
            for _ in 0..7 - number % 4 {
                handle.yield_now().await;
            }
            in_flight.set(in_flight.get() - 1);
            number
        };
        let mut reads = Ahead::new(handle.buffers(), usize::MAX, (0..20).map(read));
        for expected in (0..20).map(Some).chain([None]) {
            assert_eq!(reactor.block_on(reads.next()), expected);
        }
        assert_eq!(most.get(), 4);
    }

    #[test]
    fn paused_clients_take_a_quarter_of_the_pool_for_more_than_one_read() {
        assert_eq!(reads_of_paused_clients(usize::MAX), [4, 4, 3, 1, 1]);
    }

    #[test]
    fn the_streams_of_a_busy_shard_read_one_piece_ahead() {
        assert_eq!(reads_of_paused_clients(4), [4, 1, 1, 1, 1]);
    }

    fn reads_of_paused_clients(busy: usize) -> Vec<usize> {
        let reactor = reactor(32);
        let handle = reactor.handle();
        let pool = handle.buffers();
        let paused = |_| {
            let mut reads = Ahead::new(pool, busy, (0..20).map(|_| pool.take()));
            assert!(reads.during(pending::<()>()).now_or_never().is_none());
            reads
        };
        let streams: Vec<_> = (0..5).map(paused).collect();
        let counts = streams.iter().map(|reads| reads.done.len()).collect();
        drop(streams);
        assert_eq!((pool.free(), paused(0).done.len()), (32, 4));
        counts
    }
}
