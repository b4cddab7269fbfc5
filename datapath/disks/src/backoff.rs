//! Keeps count of the names that a pass over many names skipped because of errors, and decides when to retry
//! them. So one name that fails does not hold up the others.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::time::Duration;

use weir_ring::Handle;
use weir_store::Watch;

use crate::committer::CommitError;

/// First pause between two rounds of a pass. Each pause is twice as long as the one before.
const REST_MIN: Duration = Duration::from_secs(1);
/// Number of pauses in one pass. After that, its caller starts another pass later.
const RESTS_MAX: u32 = 5;
/// How often a pausing pass checks whether it is still wanted.
const LOOK: Duration = Duration::from_millis(100);

/// The names that one round skipped.
#[derive(Default)]
pub struct Skipped {
    names: Cell<u64>,
    first: RefCell<Option<String>>,
    /// Whether a retry may succeed for some of the skipped names.
    again: Cell<bool>,
}

impl Skipped {
    /// Records that a name, a bucket or a disk was skipped.
    pub fn note(&self, what: impl Display, error: &CommitError) {
        let is_damaged = matches!(error, CommitError::Store(error) if error.is_damage());
        self.names.set(self.names.get() + 1);
        self.again.set(self.again.get() || !is_damaged);
        match is_damaged {
            true => tracing::warn!("{what} is damaged and stays as it is: {error}"),
            false => tracing::debug!("{what} is skipped until the next try: {error}"),
        }
        self.first.borrow_mut().get_or_insert_with(|| format!("{what}: {error}"));
    }

    /// Whether no object was skipped.
    pub fn is_nothing(&self) -> bool {
        self.names.get() == 0
    }

    /// Whether a retry may succeed for some of the skipped names. A damaged object always fails again.
    pub fn may_go_well(&self) -> bool {
        self.again.get()
    }

    /// Reports the skipped names so far.
    pub fn tell(&self, watch: &dyn Watch) {
        watch.left(self.names.get(), self.first.borrow().as_deref().unwrap_or_default());
    }

    /// Reports that the pass gives up on the skipped names.
    pub fn fail(&self, watch: &dyn Watch) {
        let first = self.first.borrow();
        watch.failed(format!(
            "{} left as they are: {}",
            self.names.get(),
            first.as_deref().unwrap_or_default()
        ));
    }
}

/// The pauses between the rounds of a pass.
#[derive(Default)]
pub struct Backoff(u32);

impl Backoff {
    /// Pauses, but stops early if the pass is no longer wanted. Returns `false` at once if `RESTS_MAX` pauses
    /// are used up.
    pub async fn rest(&mut self, handle: &Handle, is_wanted: impl Fn() -> bool) -> bool {
        if self.0 >= RESTS_MAX {
            return false;
        }
        let until = handle.now() + REST_MIN * 2u32.pow(self.0);
        self.0 += 1;
        while is_wanted() && handle.now() < until {
            handle.sleep(LOOK).await;
        }
        true
    }
}
