//! The signals that stop a node.

use std::io::{IsTerminal as _, stderr, stdin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;
use signal_hook::iterator::Signals;

use crate::NodeError;

/// Whether a stop was requested.
static ASKED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Whether the process has signalled itself, on the order of the cluster.
static RAISED: AtomicBool = AtomicBool::new(false);

/// Whether the handlers are installed. If they were installed twice, the first signal would count as the
/// second.
static INSTALLED: Mutex<bool> = Mutex::new(false);

/// SIGINT and SIGTERM, from the process's first call of [`StopSignals::listen`] on. The first signal requests
/// an orderly stop, even if no thread is waiting for it yet. The second signal ends the process at once.
pub struct StopSignals(Signals);

impl StopSignals {
    /// Installs the handlers if the process does not have them.
    pub fn listen() -> Result<Self, NodeError> {
        let failed = |error| NodeError::Io { what: "signal handlers".into(), error };
        // Create `signals` before the handlers can set the flag `ASKED`. The caller then learns of each signal from the
        // flag, from `signals` or from both.
        let signals = Signals::new([SIGINT, SIGTERM]).map_err(failed)?;
        let mut installed = INSTALLED.lock();
        for signal in [SIGINT, SIGTERM].into_iter().filter(|_| !*installed) {
            // The order matters: the first signal must find the flag unset and then set it.
            flag::register_conditional_shutdown(signal, 128 + signal, ASKED.clone()).map_err(failed)?;
            flag::register(signal, ASKED.clone()).map_err(failed)?;
        }
        // Certificate hooks send SIGHUP to ask for a reload, which a node does by itself. In a terminal it means a hangup.
        if !*installed && !stdin().is_terminal() && !stderr().is_terminal() {
            flag::register(SIGHUP, Arc::default()).map_err(failed)?;
        }
        *installed = true;
        Ok(Self(signals))
    }

    /// Whether a signal has arrived.
    pub fn came(&self) -> bool {
        is_stop_asked()
    }

    /// Whether a signal has arrived that [`ask_to_stop`] did not send. Only such a stop may be part of a restart.
    pub(crate) fn came_from_outside(&self) -> bool {
        self.came() && !RAISED.load(Ordering::SeqCst)
    }

    /// Waits for the first signal. Returns at once if it has arrived.
    pub fn wait(&mut self) {
        if !self.came() {
            self.0.forever().next();
        }
        tracing::info!("asked to stop; another signal stops at once");
    }
}

/// Whether a signal has arrived.
pub(crate) fn is_stop_asked() -> bool {
    ASKED.load(Ordering::SeqCst)
}

/// Stops this process as an operator's signal would: it finishes open requests and ends. Has no effect if a
/// stop is in progress. Only a second signal from an operator ends the process at once.
pub fn ask_to_stop() {
    // If several threads ask at the same time, only the first one raises the signal.
    if ASKED.load(Ordering::SeqCst) || RAISED.swap(true, Ordering::SeqCst) {
        return;
    }
    if let Err(error) = signal_hook::low_level::raise(SIGTERM) {
        tracing::error!("this process was asked to stop, but could not signal itself: {error}");
    }
}
