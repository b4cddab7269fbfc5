//! Lanes of MD5 that the threads of a node share. With many shards, each has only one or two of a client's uploads.
//!
//! No thread is set aside for hashing. A writer queues a copy of its piece, and then makes passes over the first pieces of
//! the queue, until its own piece is done. The number of passes at a time is limited, so that pieces meet in the queue.
//! A writer that gets no pass sleeps. Every writer that leaves wakes another one, so some writer is always at work.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::Poll;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use weir_types::md5::{Md5, update_together};

use super::{PASS_BYTES, turn};

/// The streams of one pass. Four take hardly longer than one. More would slow each upload down while cores are idle.
const STREAMS: usize = 4;

/// The lanes of one node.
#[derive(Default)]
pub struct SharedLanes {
    /// The writers of all threads that compute an MD5.
    members: AtomicUsize,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Piece>,
    passes_running: usize,
}

struct Piece {
    md5: Md5,
    bytes: Vec<u8>,
    hashed: usize,
    writer: Arc<Waiting>,
}

/// A writer that waits for its piece.
#[derive(Default)]
struct Waiting {
    waker: AtomicWaker,
    done: Mutex<Option<Md5>>,
}

enum Step {
    Pass(Vec<Piece>),
    Done(Md5),
}

/// Wakes the next writer when this one is done or cancelled.
struct Leaving<'l>(&'l SharedLanes);

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        let mut queue = self.0.queue.lock();
        queue.waiting.retain(|piece| Arc::strong_count(&piece.writer) > 1);
        queue.waiting.front().inspect(|piece| piece.writer.waker.wake());
    }
}

impl SharedLanes {
    pub(super) fn join(&self) {
        self.members.fetch_add(1, Relaxed);
    }

    pub(super) fn leave(&self) {
        self.members.fetch_sub(1, Relaxed);
    }

    /// Whether a thread with this many writers of its own fills more lanes here.
    pub(super) fn helps(&self, own_members: usize) -> bool {
        own_members < STREAMS && self.members.load(Relaxed) >= STREAMS
    }

    /// Returns `md5` with `bytes` added.
    pub(super) async fn update(&self, md5: Md5, bytes: &[u8]) -> Md5 {
        // It is dropped after `writer`, so it sees that a cancelled writer has gone.
        let _leaving = Leaving(self);
        let writer = Arc::new(Waiting::default());
        let piece = Piece { md5, bytes: bytes.to_vec(), hashed: 0, writer: writer.clone() };
        self.queue.lock().waiting.push_back(piece);
        loop {
            turn().await;
            let step = poll_fn(|cx| {
                writer.waker.register(cx.waker());
                let done = writer.done.lock().take().map(Step::Done);
                done.or_else(|| self.begin_pass().map(Step::Pass)).map_or(Poll::Pending, Poll::Ready)
            });
            match step.await {
                Step::Pass(pieces) => self.pass(pieces),
                Step::Done(md5) => return md5,
            }
        }
    }

    /// Takes the pieces of a pass. `None` if there are none, or if enough passes are running.
    fn begin_pass(&self) -> Option<Vec<Piece>> {
        let passes_max = self.members.load(Relaxed).div_ceil(STREAMS).max(1);
        let mut queue = self.queue.lock();
        let count = queue.waiting.len().min(STREAMS);
        if count == 0 || queue.passes_running >= passes_max {
            return None;
        }
        queue.passes_running += 1;
        Some(queue.waiting.drain(..count).collect())
    }

    fn pass(&self, mut pieces: Vec<Piece>) {
        let next = pieces.iter_mut().map(|Piece { md5, bytes, hashed, .. }| {
            let from = std::mem::replace(hashed, bytes.len().min(*hashed + PASS_BYTES));
            (md5, &bytes[from..*hashed])
        });
        update_together(&mut Vec::from_iter(next));
        let (done, open): (Vec<_>, Vec<_>) =
            pieces.into_iter().partition(|piece| piece.hashed == piece.bytes.len());
        let mut queue = self.queue.lock();
        queue.passes_running -= 1;
        queue.waiting.extend(open);
        drop(queue);
        for Piece { md5, writer, .. } in done {
            *writer.done.lock() = Some(md5);
            writer.waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Barrier;
    use std::task::{Context, Wake, Waker};
    use std::thread::{self, Thread};

    use super::super::tests::{content, digest};
    use super::super::{Member, update};
    use super::*;

    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    /// Polls a future at most `polls` times, and sleeps in between. A lost wake-up makes the test hang.
    fn run<T>(future: impl Future<Output = T>, polls: usize) -> Option<T> {
        let (waker, mut future) = (Waker::from(Arc::new(Unpark(thread::current()))), pin!(future));
        (0..polls).find_map(|_| match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(done) => Some(done),
            Poll::Pending => {
                thread::park();
                None
            }
        })
    }

    #[test]
    fn four_pieces_take_the_passes_of_one() {
        let lanes = SharedLanes::default();
        let bytes = vec![7; 4 * PASS_BYTES];
        let mut all: Vec<_> = (0..STREAMS).map(|_| Box::pin(lanes.update(Md5::default(), &bytes))).collect();
        let mut cx = Context::from_waker(Waker::noop());
        all.iter_mut().for_each(|one| assert!(one.as_mut().poll(&mut cx).is_pending()));
        (0..4).for_each(|_| assert!(all[0].as_mut().poll(&mut cx).is_pending()));
        assert!(lanes.queue.lock().waiting.is_empty());
        for mut one in all {
            let Poll::Ready(md5) = one.as_mut().poll(&mut cx) else { panic!("the piece is not done") };
            assert_eq!(md5.finish().to_vec(), digest(&bytes));
        }
    }

    #[test]
    fn threads_get_their_digests_although_others_give_up() {
        for threads in [4, 9] {
            let (lanes, start) = (Arc::new(SharedLanes::default()), Barrier::new(threads));
            let writer = |number: usize| {
                lanes.bind_thread();
                let (_member, bytes) = (Member::new(), content(number));
                start.wait();
                for round in 0..20 {
                    let mut md5 = Md5::default();
                    let polls = if (number + round).is_multiple_of(3) { 1 + round % 4 } else { usize::MAX };
                    if run(update(&mut md5, bytes.clone()), polls).is_some() {
                        assert_eq!(md5.finish().to_vec(), digest(&bytes));
                    }
                }
                start.wait();
            };
            thread::scope(|scope| (0..threads).for_each(|number| drop(scope.spawn(move || writer(number)))));
            assert_eq!((lanes.members.load(Relaxed), lanes.queue.lock().passes_running), (0, 0));
        }
    }
}
