//! A table in several parts, each with its own lock, so that shards rarely wait for each other.

use parking_lot::{Mutex, MutexGuard};

pub(crate) const STRIPES: usize = 64;

pub(crate) struct Stripes<T>(Box<[Mutex<T>]>);

impl<T> Stripes<T> {
    pub(crate) fn new(stripe: impl Fn() -> T) -> Self {
        Self((0..STRIPES).map(|_| Mutex::new(stripe())).collect())
    }

    /// The part for a name. The tables inside use the low bits of its digest.
    pub(crate) fn lock(&self, digest: u64) -> MutexGuard<'_, T> {
        self.0[(digest >> 32) as usize % STRIPES].lock()
    }

    pub(crate) fn each(&self, mut visit: impl FnMut(&mut T)) {
        self.0.iter().for_each(|stripe| visit(&mut stripe.lock()));
    }
}

impl<T: Default> Default for Stripes<T> {
    fn default() -> Self {
        Self::new(T::default)
    }
}
