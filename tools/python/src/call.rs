//! Runs a call without the GIL, ends it on Ctrl-C, and converts its failure into an exception.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Instant;

use pyo3::exceptions::{PyConnectionError, PyOSError, PyValueError};
use pyo3::prelude::*;
use weir_client::reader::Failure;
use weir_client::{Client, Error};

/// How often a call takes the GIL to run signal handlers.
const SIGNALS_EVERY_MS: u64 = 100;

pyo3::create_exception!(weir, ChangedError, PyOSError, "An object or a dataset is not the expected version.");

/// Gives `work` a client that is cancelled, on all its threads, once a signal handler raises an exception.
pub(crate) fn call<T: Send>(
    py: Python<'_>,
    client: &Client,
    work: impl FnOnce(&Client) -> Result<T, Failure> + Send,
) -> PyResult<T> {
    let (caller, start, period) = (thread::current().id(), Instant::now(), AtomicU64::new(0));
    let raised = Arc::new(OnceLock::new());
    let client = client.cancelled_by({
        let raised = raised.clone();
        move |_| {
            let now = start.elapsed().as_millis() as u64 / SIGNALS_EVERY_MS;
            if period.load(Relaxed) < now && thread::current().id() == caller {
                period.store(now, Relaxed);
                if let Some(Err(exception)) = Python::try_attach(|py| py.check_signals()) {
                    raised.get_or_init(|| exception);
                }
            }
            raised.get().is_some()
        }
    });
    let result = py.detach(|| work(&client));
    raised.get().map_or_else(|| result.map_err(exception), |raised| Err(raised.clone_ref(py)))
}

/// `OSError` selects its subclass by the error number.
pub(crate) fn exception(failure: Failure) -> PyErr {
    let arguments = |errno| (errno, failure.error.to_string(), failure.name.clone());
    PyOSError::new_err(arguments(match &*failure.error {
        Error::Config(_) => return PyValueError::new_err(failure.to_string()),
        Error::Changed(_) => return ChangedError::new_err(arguments(libc::ESTALE)),
        Error::Unreachable { .. } | Error::Handshake { .. } | Error::Broken { .. } => {
            return PyConnectionError::new_err(arguments(libc::EHOSTUNREACH));
        }
        Error::File { error, .. } | Error::Source(error) => error.raw_os_error().unwrap_or(libc::EIO),
        error if error.is_over_quota() => libc::EDQUOT,
        Error::Refused { status: 401 | 403, .. } => libc::EACCES,
        Error::Refused { status: 404, .. } => libc::ENOENT,
        Error::Refused { status: 412, .. } => libc::EEXIST,
        Error::Refused { status: 507, .. } => libc::ENOSPC,
        _ => libc::EIO,
    }))
}
