//! Handles Ctrl-C: every wait ends early with an error, so that destructors remove mounts and processes.

use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::error::{PerfError, Result};

/// Interval at which a wait checks its condition and the signals.
const STEP: Duration = Duration::from_millis(50);

fn flag() -> &'static Arc<AtomicBool> {
    static FLAG: OnceLock<Arc<AtomicBool>> = OnceLock::new();
    FLAG.get_or_init(|| Arc::new(AtomicBool::new(false)))
}

/// From here on signals only set a flag. Otherwise they would end this process and leave mounts and child
/// processes behind.
pub(crate) fn catch_signals() -> Result<()> {
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, flag().clone()).map_err(PerfError::io("signal handler"))?;
    }
    Ok(())
}

/// Fails if a signal has arrived.
pub(crate) fn check() -> Result<()> {
    if flag().load(Ordering::Relaxed) { Err(PerfError::Stopped) } else { Ok(()) }
}

/// Sleeps for this time. Fails early if a signal arrives.
pub(crate) fn sleep(time: Duration) -> Result<()> {
    until(time, || Ok(None::<()>)).map(drop)
}

/// Calls `done` every 50 ms until it returns a value. Returns `None` after `limit`.
pub(crate) fn until<T>(limit: Duration, mut done: impl FnMut() -> Result<Option<T>>) -> Result<Option<T>> {
    let begin = Instant::now();
    loop {
        check()?;
        if let Some(value) = done()? {
            return Ok(Some(value));
        }
        if begin.elapsed() >= limit {
            return Ok(None);
        }
        std::thread::sleep(STEP);
    }
}
