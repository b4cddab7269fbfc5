//! Decides how far a batch reads ahead, and keeps its items in order.
//!
//! An item passes two steps. The first opens it, and reads it if it is small. The second reads an item of medium size.
//! Items enter the second step in order, so a later item never takes the memory that an earlier one waits for.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use weir_types::limits;

/// The memory for one small item, in bytes. Reservations count in this unit.
const SLOT_BYTES: usize = limits::BATCH_SMALL_BYTES_MAX as usize;

/// A part of the slots that all batches of a node share.
struct Share {
    taken: &'static AtomicUsize,
    most: usize,
    slots: usize,
}

impl Share {
    /// Holds `wanted` slots from here on, or as many of them as are free.
    fn resize(&mut self, wanted: usize) {
        if wanted < self.slots {
            self.taken.fetch_sub(self.slots - wanted, Relaxed);
            self.slots = wanted;
        }
        let more = |taken: usize| (wanted - self.slots).min(self.most.saturating_sub(taken));
        let grown = |taken| (more(taken) > 0).then(|| taken + more(taken));
        if wanted > self.slots
            && let Ok(before) = self.taken.fetch_update(Relaxed, Relaxed, grown)
        {
            self.slots += more(before);
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// The items of one batch between the beginning of their reads and their use.
pub(super) struct Window<T, O: Future<Output = T>, L: Future<Output = T>> {
    width: usize,
    opening: FuturesOrdered<O>,
    opened: VecDeque<T>,
    loading: FuturesOrdered<L>,
    ready: VecDeque<T>,
    /// The slots of each item in `ready` and `loading`.
    loads: VecDeque<usize>,
    /// One slot for each item but the first, which needs no permission.
    of_items: Share,
    of_loads: Share,
}

impl<T, O: Future<Output = T>, L: Future<Output = T>> Window<T, O, L> {
    /// A window of `width` items. All windows that count in `taken` hold at most `bytes` together.
    pub(super) fn new(width: usize, taken: &'static AtomicUsize, bytes: usize) -> Self {
        let [of_items, of_loads] = [(); 2].map(|()| Share { taken, most: bytes / SLOT_BYTES, slots: 0 });
        let (opening, opened, loading, ready, loads) = Default::default();
        Self { width, opening, opened, loading, ready, loads, of_items, of_loads }
    }

    /// Begins as many steps as are allowed, and collects their results. `later` opens the remaining items. `bytes_of`
    /// gives the memory that an item's second step needs. `load` makes that step, and is told whether it has the memory.
    pub(super) fn advance(
        &mut self,
        context: &mut Context<'_>,
        later: &mut impl ExactSizeIterator<Item = O>,
        bytes_of: impl Fn(&T) -> usize,
        load: impl Fn(T, bool) -> L,
    ) {
        let begun = self.len();
        self.of_items.resize((begun + later.len()).min(self.width).saturating_sub(1));
        self.opening.extend(later.take((self.of_items.slots + 1).saturating_sub(begun)));
        while let Poll::Ready(Some(item)) = self.opening.poll_next_unpin(context) {
            self.opened.push_back(item);
        }
        while let Some(slots) = self.opened.front().map(|item| bytes_of(item).div_ceil(SLOT_BYTES)) {
            let is_granted = slots > 0 && self.reserve(slots);
            // The first item waits for nothing. Without memory it is read while it is sent.
            if slots > 0 && !is_granted && !self.loads.is_empty() {
                break;
            }
            self.loads.push_back(if is_granted { slots } else { 0 });
            self.loading.extend(self.opened.pop_front().map(|item| load(item, is_granted)));
        }
        while let Poll::Ready(Some(item)) = self.loading.poll_next_unpin(context) {
            self.ready.push_back(item);
        }
    }

    /// Takes more slots for second steps, all or none. A window has up to two for each item.
    fn reserve(&mut self, slots: usize) -> bool {
        let (before, wanted) = (self.of_loads.slots, self.of_loads.slots + slots);
        if wanted <= 2 * self.width {
            self.of_loads.resize(wanted);
        }
        if self.of_loads.slots < wanted {
            self.of_loads.resize(before);
        }
        self.of_loads.slots == wanted
    }

    /// Number of items that have begun and are not taken out.
    pub(super) fn len(&self) -> usize {
        self.opening.len() + self.opened.len() + self.loads.len()
    }

    /// Whether the next item is ready.
    pub(super) fn has_next(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Takes the next item out, if it is ready.
    pub(super) fn pop(&mut self) -> Option<T> {
        let item = self.ready.pop_front()?;
        let slots = self.loads.pop_front()?;
        self.of_loads.resize(self.of_loads.slots - slots);
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{Ready, ready};
    use std::task::Waker;

    use super::*;

    const MIB: usize = 1 << 20;

    /// The bytes of an item's second step, and whether the step had the memory.
    type Item = (usize, bool);

    struct Batch {
        window: Window<Item, Ready<Item>, Ready<Item>>,
        later: std::vec::IntoIter<Ready<Item>>,
    }

    impl Batch {
        fn begin(taken: &'static AtomicUsize, disks: usize, items: usize, bytes: usize) -> Self {
            let window = Window::new(limits::batch_items_ahead(disks), taken, limits::batches_ahead_bytes(1));
            let mut batch = Self { window, later: vec![ready((bytes, false)); items].into_iter() };
            batch.advance();
            batch
        }

        fn advance(&mut self) {
            let (context, load) =
                (&mut Context::from_waker(Waker::noop()), |item: Item, has| ready((item.0, has)));
            self.window.advance(context, &mut self.later, |item| item.0, load);
        }

        fn next(&mut self) -> Option<Item> {
            self.window.pop().inspect(|_| self.advance())
        }
    }

    #[test]
    fn a_batch_reserves_only_for_the_items_that_it_has() {
        static TAKEN: AtomicUsize = AtomicUsize::new(0);
        let mut batches: Vec<_> = (0..300).map(|_| Batch::begin(&TAKEN, 1, 4, 0)).collect();
        assert!(batches.iter().all(|batch| batch.window.len() == 4));
        assert_eq!(TAKEN.load(Relaxed), 300 * 3);
        batches.iter_mut().for_each(|batch| assert!(batch.next().is_some()));
        assert_eq!(TAKEN.load(Relaxed), 300 * 2);
        drop(batches);
        assert_eq!(TAKEN.load(Relaxed), 0);
    }

    #[test]
    fn a_batch_without_slots_goes_on_and_catches_up() {
        static TAKEN: AtomicUsize = AtomicUsize::new(0);
        let others: Vec<_> = (0..40).map(|_| Batch::begin(&TAKEN, 1, 100, 0)).collect();
        let mut late = Batch::begin(&TAKEN, 1, 100, MIB);
        assert_eq!((TAKEN.load(Relaxed), late.window.len()), (1024, 1));
        assert_eq!(late.next(), Some((MIB, false)));
        drop(others);
        late.advance();
        assert_eq!(late.window.len(), 32);
    }

    #[test]
    fn each_of_twelve_disks_has_several_reads() {
        static TAKEN: AtomicUsize = AtomicUsize::new(0);
        assert_eq!(Batch::begin(&TAKEN, 12, 1000, 0).window.ready.len(), 8 * 12);
        let mut medium = Batch::begin(&TAKEN, 12, 1000, MIB);
        assert_eq!(medium.window.ready.len(), 2 * 12);
        assert_eq!(std::iter::from_fn(|| medium.next()).filter(|item| item.1).count(), 1000);
        assert_eq!(TAKEN.load(Relaxed), 0);
    }
}
