//! A sliding window over the objects of a job. An object starts as soon as another has ended, also across pages.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::{BoxFuture, join};
use futures_util::{FutureExt, Stream, StreamExt, stream};
use tokio::sync::{Mutex, Notify, mpsc};
use weir_agreement::runtime;
use weir_types::limits::{IO_BUFFER_BYTES, JOB_SLOTS_OF_OBJECT_MAX};

use super::pace::PERIOD;

/// The slots of a window that an object of this size takes. A few large objects keep a disk as busy as many small ones.
pub fn slots(bytes: Option<u64>) -> usize {
    let of =
        |bytes: u64| bytes.div_ceil(IO_BUFFER_BYTES as u64).clamp(1, JOB_SLOTS_OF_OBJECT_MAX as u64) as usize;
    bytes.map_or(JOB_SLOTS_OF_OBJECT_MAX / 2, of)
}

/// Runs `work` for each item of the pages, and reads the next page meanwhile. The items in progress take at most
/// `width()` slots together. They are also at most `workers`, unless that is 0.
pub fn each<'a, T: Send + 'a, F: Future<Output = ()> + Send + 'a>(
    width: impl Fn() -> usize + Send + Sync + 'a,
    workers: usize,
    pages: impl Stream<Item = Vec<T>> + Send + 'a,
    slots: impl Fn(&T) -> usize + Send + 'a,
    work: impl Fn(T) -> F + Send + 'a,
) -> BoxFuture<'a, ()> {
    let (give, mut ahead) = mpsc::channel::<Vec<T>>(1);
    let read = async move {
        let mut pages = pin!(pages);
        while let Ok(room) = give.reserve().await {
            let Some(page) = pages.next().await else { return };
            room.send(page);
        }
    };
    let window = Arc::new((Gate::default(), width));
    let items = stream::poll_fn(move |cx| ahead.poll_recv(cx)).flat_map(stream::iter);
    let admitted = items.then(move |item: T| {
        let (window, slots) = (window.clone(), slots(&item));
        async move { (window.0.enter(slots, &window.1).await, item) }
    });
    let work = move |(pass, item): (Pass, T)| work(item).map(move |()| drop(pass));
    join(read, admitted.for_each_concurrent((workers > 0).then_some(workers), work)).map(drop).boxed()
}

/// Admits work in the order of arrival, within a width that may change.
#[derive(Default)]
pub struct Gate {
    /// Held by the first that waits. Only that one takes slots.
    line: Mutex<()>,
    taken: Arc<Taken>,
}

#[derive(Default)]
struct Taken {
    slots: AtomicUsize,
    freed: Notify,
}

/// Slots of a [`Gate`]. Dropping it frees them.
pub(crate) struct Pass(Arc<Taken>, usize);

impl Gate {
    /// Waits until `slots` more fit into `width()`. Work that is wider than that runs alone.
    pub(crate) async fn enter(&self, slots: usize, width: impl Fn() -> usize) -> Pass {
        let _first = self.line.lock().await;
        loop {
            let taken = self.taken.slots.load(Ordering::Acquire);
            if taken == 0 || taken + slots <= width() {
                self.taken.slots.fetch_add(slots, Ordering::AcqRel);
                return Pass(self.taken.clone(), slots);
            }
            // The width may grow although no work ends.
            let _ = runtime::timeout(PERIOD, self.taken.freed.notified()).await;
        }
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.0.slots.fetch_sub(self.1, Ordering::AcqRel);
        self.0.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use super::*;

    /// Runs pages of items, each a number of slots. The window gets its second width when the first item ends. Returns
    /// the slots in progress after each start.
    async fn starts(widths: [usize; 2], workers: usize, pages: Vec<Vec<usize>>) -> Vec<usize> {
        let (width, taken) = (&AtomicUsize::new(widths[0]), &AtomicUsize::new(0));
        let (seen, turn) = (&parking_lot::Mutex::new(Vec::new()), &Mutex::new(()));
        let work = |slots: usize| async move {
            seen.lock().push(taken.fetch_add(slots, Relaxed) + slots);
            // The items end one by one, and slowly enough for the window to fill again.
            let _turn = turn.lock().await;
            for _ in 0..20 {
                tokio::task::yield_now().await;
            }
            taken.fetch_sub(slots, Relaxed);
            width.store(widths[1], Relaxed);
        };
        each(|| width.load(Relaxed), workers, stream::iter(pages), |slots| *slots, work).await;
        seen.lock().clone()
    }

    #[tokio::test]
    async fn the_window_stays_full_at_the_ends_of_pages() {
        let pages = vec![vec![1; 3], Vec::new(), vec![1; 3], vec![1; 2]];
        assert_eq!(starts([4, 4], 0, pages.clone()).await, [1, 2, 3, 4, 4, 4, 4, 4]);
        assert_eq!(starts([4, 4], 2, pages).await, [1, 2, 2, 2, 2, 2, 2, 2]);
    }

    #[tokio::test]
    async fn an_item_that_is_wider_than_the_window_runs_alone() {
        assert_eq!(starts([3, 3], 0, vec![vec![1, 4, 1, 2]]).await, [1, 4, 1, 3]);
    }

    #[tokio::test]
    async fn the_window_follows_its_width() {
        assert_eq!(starts([4, 2], 0, vec![vec![1; 7]]).await, [1, 2, 3, 4, 2, 2, 2]);
    }

    #[test]
    fn large_objects_take_more_slots() {
        assert_eq!(
            [Some(0), Some(256 << 10), Some(600 << 10), Some(u64::MAX), None].map(slots),
            [1, 1, 3, 4, 2]
        );
    }
}
