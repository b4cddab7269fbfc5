//! Keeps count of the names that a pass over many names skipped because of errors, and decides when to retry
//! them. So one name that fails does not hold up the others.

use std::fmt::Display;
use std::time::Duration;

use parking_lot::Mutex;
use weir_ring::Handle;
use weir_store::Watch;

use crate::committer::CommitError;

/// First pause between two rounds of a pass. Each pause is twice as long as the one before.
const REST_MIN: Duration = Duration::from_secs(1);
/// Number of pauses in one pass. After that, its caller starts another pass later.
const RESTS_MAX: u32 = 5;
/// How often a pausing pass checks whether it is still wanted.
const LOOK: Duration = Duration::from_millis(100);

/// The names that one round skipped, on all disks.
#[derive(Default)]
pub struct Skipped(Mutex<Notes>);

#[derive(Default)]
struct Notes {
    names: u64,
    first: Option<String>,
    /// Whether a retry may succeed for some of the skipped names.
    again: bool,
}

impl Skipped {
    /// Records that a name, a bucket or a disk was skipped.
    pub fn note(&self, what: impl Display, error: &CommitError) {
        let is_damaged = matches!(error, CommitError::Store(error) if error.is_damage());
        match is_damaged {
            true => tracing::warn!("{what} is damaged and stays as it is: {error}"),
            false => tracing::debug!("{what} is skipped until the next try: {error}"),
        }
        let mut notes = self.0.lock();
        notes.names += 1;
        notes.again |= !is_damaged;
        notes.first.get_or_insert_with(|| format!("{what}: {error}"));
    }

    /// Whether no object was skipped.
    pub fn is_nothing(&self) -> bool {
        self.0.lock().names == 0
    }

    /// Whether a retry may succeed for some of the skipped names. A damaged object always fails again.
    pub fn may_go_well(&self) -> bool {
        self.0.lock().again
    }

    /// Reports the skipped names so far.
    pub fn tell(&self, watch: &dyn Watch) {
        let notes = self.0.lock();
        watch.left(notes.names, notes.first.as_deref().unwrap_or_default());
    }

    /// Reports that the pass gives up on the skipped names.
    pub fn fail(&self, watch: &dyn Watch) {
        let notes = self.0.lock();
        watch.failed(format!(
            "{} left as they are: {}",
            notes.names,
            notes.first.as_deref().unwrap_or_default()
        ));
    }
}

/// The pauses between the rounds of a pass.
#[derive(Default)]
pub struct Backoff(u32);

impl Backoff {
    /// The length of the next pause; `None` if `RESTS_MAX` pauses are used up.
    pub fn next_pause(&mut self) -> Option<Duration> {
        let pause = (self.0 < RESTS_MAX).then(|| REST_MIN * 2u32.pow(self.0))?;
        self.0 += 1;
        Some(pause)
    }

    /// Pauses, but stops early if the pass is no longer wanted.
    pub async fn rest(handle: &Handle, pause: Duration, is_wanted: impl Fn() -> bool) {
        let until = handle.now() + pause;
        while is_wanted() && handle.now() < until {
            handle.sleep(LOOK).await;
        }
    }
}
