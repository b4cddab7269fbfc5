//! Computes the MD5 of several writers of one thread in parallel. Each stream uses one lane of the vector
//! registers (`weir_types::md5`). A stream waits a few turns of the thread for others, but no longer.
//! If a thread has too few writers for that, they join those of other threads, in [`SharedLanes`].

mod shared;

use std::cell::{Cell, RefCell, RefMut};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use weir_types::md5::{LANES, LANES_MIN, Md5, update_together};

use crate::Buffer;
pub use shared::SharedLanes;

/// Buffers with fewer bytes are hashed alone: yielding to other tasks would cost more than hashing them.
pub(crate) const BYTES_MIN: usize = 16 << 10;
/// Maximum number of times that a stream yields to wait for others, while most of the thread's writers have no data
/// yet.
const TURNS_MAX: u32 = 4;
/// Bytes of each stream that one pass hashes. A pass over all lanes then takes well below a millisecond.
const PASS_BYTES: usize = 64 << 10;

thread_local! {
    /// The waiting streams of this thread, in order of arrival. Each shard is one thread, so the queue covers all
    /// writers of the shard.
    static WAITING: RefCell<VecDeque<Rc<dyn Stream>>> = const { RefCell::new(VecDeque::new()) };
    /// The number of this thread's writers that compute an MD5.
    static MEMBERS: Cell<usize> = const { Cell::new(0) };
    /// The lanes that this thread shares with others.
    static SHARED: RefCell<Option<Arc<SharedLanes>>> = const { RefCell::new(None) };
}

impl SharedLanes {
    /// Makes the later writers of this thread use these lanes.
    pub fn bind_thread(self: &Arc<Self>) {
        SHARED.set(Some(self.clone()));
    }
}

/// Registers a writer that will compute an MD5. Other streams wait for it for a moment.
pub(crate) struct Member(Option<Arc<SharedLanes>>, PhantomData<Rc<()>>);

impl Member {
    pub(crate) fn new() -> Self {
        MEMBERS.set(MEMBERS.get() + 1);
        Self(SHARED.with_borrow(Clone::clone).inspect(|shared| shared.join()), PhantomData)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        MEMBERS.set(MEMBERS.get() - 1);
        self.0.iter().for_each(|shared| shared.leave());
    }
}

/// Bytes that are being hashed, in any type of buffer.
trait Stream {
    /// The digest so far, and the bytes of the next pass.
    fn next(&self) -> (RefMut<'_, Md5>, &[u8]);
    /// Notes that `bytes` were hashed. Returns whether the stream is complete.
    fn taken(&self, bytes: usize) -> bool;
}

struct Job<B> {
    md5: RefCell<Md5>,
    buf: B,
    at: Cell<usize>,
}

impl<B: Buffer> Stream for Job<B> {
    fn next(&self) -> (RefMut<'_, Md5>, &[u8]) {
        let left = &self.buf[self.at.get()..];
        (self.md5.borrow_mut(), &left[..left.len().min(PASS_BYTES)])
    }

    fn taken(&self, bytes: usize) -> bool {
        self.at.set(self.at.get() + bytes);
        self.at.get() == self.buf.len()
    }
}

/// Adds the buffer's content to `md5`, and returns the buffer. If the future is dropped early, `md5` is reset, so the
/// caller must abandon the stream.
pub(crate) async fn update<B: Buffer>(md5: &mut Md5, buf: B) -> B {
    let helps = |shared: &Arc<SharedLanes>| buf.len() >= PASS_BYTES && shared.helps(MEMBERS.get());
    if let Some(shared) = SHARED.with_borrow(Clone::clone).filter(helps) {
        *md5 = shared.update(std::mem::take(md5), &buf).await;
        return buf;
    }
    if MEMBERS.get() < LANES_MIN {
        md5.update(&buf);
        return buf;
    }
    let mut job = Rc::new(Job { md5: RefCell::new(std::mem::take(md5)), buf, at: Cell::new(0) });
    WAITING.with_borrow_mut(|waiting| waiting.push_back(job.clone()));
    let mut waited = 0;
    loop {
        // Other tasks run, and may add their streams.
        turn().await;
        if is_first(&job) {
            if waited < TURNS_MAX && most_are_away() {
                waited += 1;
                continue;
            }
            pass();
        }
        // When the stream is complete, the queue has dropped its reference.
        match Rc::try_unwrap(job) {
            Ok(done) => {
                *md5 = done.md5.into_inner();
                return done.buf;
            }
            Err(shared) => job = shared,
        }
    }
}

/// Whether this stream has waited longest, and must therefore hash for all streams. Also removes abandoned streams from
/// the queue.
fn is_first<B: Buffer>(job: &Rc<Job<B>>) -> bool {
    WAITING.with_borrow_mut(|waiting| {
        while waiting.front().is_some_and(|first| Rc::strong_count(first) == 1) {
            waiting.pop_front();
        }
        waiting.front().is_some_and(|first| std::ptr::addr_eq(Rc::as_ptr(first), Rc::as_ptr(job)))
    })
}

/// Whether more than half of the writers that would fill the lanes have no data yet.
fn most_are_away() -> bool {
    WAITING.with_borrow(|waiting| 2 * waiting.len() < MEMBERS.get().min(LANES))
}

/// Hashes one piece of each stream at the front of the queue, one stream per lane.
fn pass() {
    WAITING.with_borrow_mut(|waiting| {
        let count = waiting.len().min(LANES);
        let mut work: Vec<_> = waiting.iter().take(count).map(|stream| stream.next()).collect();
        let mut pieces: Vec<_> = work.iter_mut().map(|(md5, bytes)| (&mut **md5, *bytes)).collect();
        update_together(&mut pieces);
        let taken: Vec<usize> = work.into_iter().map(|(_, bytes)| bytes.len()).collect();
        let mut taken = taken.into_iter();
        waiting.retain(|stream| taken.next().is_none_or(|bytes| !stream.taken(bytes)));
    });
}

/// Lets the other tasks of the thread run once.
async fn turn() {
    let mut had = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut had, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use weir_types::ChecksumKind;

    use super::*;

    pub(super) fn content(stream: usize) -> Vec<u8> {
        (0..200_000 + stream * 10_009).map(|at| (at * 7 + stream) as u8).collect()
    }

    pub(super) fn digest(bytes: &[u8]) -> Vec<u8> {
        weir_types::checksum::of(ChecksumKind::Md5, bytes).value
    }

    #[test]
    fn streams_that_hash_together_come_out_as_alone() {
        let members: Vec<Member> = (0..40).map(|_| Member::new()).collect();
        let mut hashed: Vec<Md5> = vec![Md5::default(); 40];
        let mut cx = Context::from_waker(Waker::noop());
        let mut all: Vec<_> =
            hashed.iter_mut().enumerate().map(|(n, md5)| Box::pin(update(md5, content(n)))).collect();
        // Cancel a stream in the middle of the queue, and then the first stream, which hashes the bytes of all streams.
        for given_up in [20, 0] {
            all.iter_mut().for_each(|one| assert!(one.as_mut().poll(&mut cx).is_pending()));
            drop(all.remove(given_up));
        }
        while !all.is_empty() {
            all.retain_mut(|one| one.as_mut().poll(&mut cx).is_pending());
        }
        drop(all);
        drop(members);
        assert_eq!(MEMBERS.get(), 0);
        for (n, md5) in hashed.into_iter().enumerate().filter(|(n, _)| ![0, 20].contains(n)) {
            assert_eq!(md5.finish().to_vec(), digest(&content(n)), "{n}");
        }
        assert!(WAITING.with_borrow(VecDeque::is_empty));
    }

    #[test]
    fn pieces_of_one_stream_follow_one_another() {
        let bytes = content(9);
        let _members: Vec<Member> = (0..LANES_MIN).map(|_| Member::new()).collect();
        let mut md5 = Md5::default();
        let mut cx = Context::from_waker(Waker::noop());
        for piece in bytes.chunks(100_000) {
            let mut one = pin!(update(&mut md5, piece.to_vec()));
            while one.as_mut().poll(&mut cx).is_pending() {}
        }
        assert_eq!(md5.finish().to_vec(), digest(&bytes));
    }
}
