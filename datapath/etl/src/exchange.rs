//! One object on its way through a transformer, as a shard sees it.

use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_threads::Place;
use weir_types::limits::ETL_LINGER_MILLIS;

use crate::runner::Runner;
use crate::turns::Turn;

/// A connection to a transformer for one object. If it is dropped before the result is complete, the worker gets a
/// short time to finish, and then the node stops it. This applies only to workers that have sent their process ID.
pub struct Exchange {
    open: Option<Open>,
}

struct Open {
    socket: UnixStream,
    runner: Arc<Runner>,
    worker: u32,
    _turn: Arc<Turn>,
}

impl Exchange {
    pub(crate) fn new(socket: UnixStream, runner: Arc<Runner>, turn: Arc<Turn>) -> Self {
        Self { open: Some(Open { socket, runner, worker: 0, _turn: turn }) }
    }

    /// The connection. It speaks the protocol of [`crate::Frame`].
    pub fn socket(&self) -> io::Result<OwnedFd> {
        let open = self.open.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        open.socket.try_clone().map(Into::into)
    }

    /// Longest result that the node takes, in bytes.
    pub fn result_bytes_max(&self) -> u64 {
        self.open.as_ref().map_or(0, |open| open.runner.result_bytes_max())
    }

    /// Notes the worker that has taken the object.
    pub fn note_worker(&mut self, id: u32) {
        if let Some(open) = &mut self.open {
            open.worker = id;
        }
    }

    /// Ends an exchange whose result is complete, and counts the bytes of the object and of the result.
    pub fn end(&mut self, in_bytes: u64, out_bytes: u64) {
        if let Some(open) = self.open.take() {
            open.runner.count(in_bytes, out_bytes);
        }
    }

    /// Ends an exchange in which the transformer refused the object. Its worker is free again.
    pub fn refuse(&mut self) {
        drop(self.open.take());
    }

    /// Ends an exchange that took too long, and stops its worker.
    pub fn give_up(&mut self) {
        if let Some(open) = self.open.take() {
            open.runner.kill(open.worker);
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let Some(open) = self.open.take().filter(|open| open.worker > 0) else { return };
        let lingering = weir_threads::spawn("etl-linger", Place::Service, move || open.linger());
        if let Err(error) = lingering {
            tracing::debug!("a worker goes on without its client: {error}");
        }
    }
}

impl Open {
    /// Reads and drops the rest of the result. The worker closes the connection when it has finished.
    fn linger(mut self) {
        let end = Instant::now() + Duration::from_millis(ETL_LINGER_MILLIS);
        let mut piece = vec![0; 64 << 10];
        loop {
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() || self.socket.set_read_timeout(Some(left)).is_err() {
                return self.runner.kill(self.worker);
            }
            match self.socket.read(&mut piece) {
                Ok(1..) => {}
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                }
                _ => return,
            }
        }
    }
}
