//! Sends the parts of an upload in the background, so that its writer prepares the next ones meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, Sender};

use crate::api::Upload;
use crate::wire::TICK;
use crate::{Client, Error, Result};

/// The memory of the parts that are in flight. A larger part is sent alone.
const IN_FLIGHT_BYTES_MAX: usize = 128 << 20;

/// An upload that is written in order. The failure of a part fails a later call, and all calls after that.
pub struct PartWriter {
    upload: Upload,
    parts: u32,
    in_flight_bytes: usize,
    /// The size and the result of each part.
    tell: Sender<(usize, Result<()>)>,
    ended: Receiver<(usize, Result<()>)>,
    failure: Option<Error>,
    is_aborted: Arc<AtomicBool>,
}

impl PartWriter {
    /// Sends nothing yet. The parts use the options of `client`.
    pub fn new(client: &Client, upload: &Upload) -> Self {
        let ((tell, ended), is_aborted) = (mpsc::channel(), Arc::<AtomicBool>::default());
        let flag = is_aborted.clone();
        let upload = upload.through(&client.cancelled_by(move |_| flag.load(Relaxed)));
        Self { upload, parts: 0, in_flight_bytes: 0, tell, ended, failure: None, is_aborted }
    }

    /// Begins to send a copy of the next part, which is not empty. `caller` can cancel the wait for memory.
    pub fn write(&mut self, caller: &Client, part: &[u8]) -> Result<()> {
        self.wait(caller, IN_FLIGHT_BYTES_MAX.saturating_sub(part.len()))?;
        self.parts += 1;
        if part.len() <= IN_FLIGHT_BYTES_MAX / 2 && self.spawn(part.to_vec()).is_ok() {
            self.in_flight_bytes += part.len();
        } else {
            self.failure = self.upload.through(caller).put_part(self.parts, part).err();
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn spawn(&self, part: Vec<u8>) -> std::io::Result<()> {
        let (upload, number, tell) = (self.upload.clone(), self.parts, self.tell.clone());
        let send = move || drop(tell.send((part.len(), upload.put_part(number, &part))));
        std::thread::Builder::new().spawn(send).map(drop)
    }

    /// Waits for all parts, and makes the object. See [`Upload::complete`].
    pub fn complete(&mut self, caller: &Client, is_exclusive: bool) -> Result<()> {
        self.wait(caller, 0)?;
        self.upload.through(caller).complete(self.parts, is_exclusive)
    }

    /// Breaks the parts off, and discards the upload.
    pub fn abort(&mut self, caller: &Client) -> Result<()> {
        self.is_aborted.store(true, Relaxed);
        self.failure.get_or_insert(Error::Cancelled);
        self.upload.through(caller).abort()
    }

    /// Waits until at most so many bytes are in flight.
    fn wait(&mut self, caller: &Client, bytes_max: usize) -> Result<()> {
        while self.failure.is_none() {
            let is_over = self.in_flight_bytes > bytes_max;
            match if is_over { self.ended.recv_timeout(TICK).ok() } else { self.ended.try_recv().ok() } {
                Some((bytes, result)) => {
                    (self.in_flight_bytes, self.failure) = (self.in_flight_bytes - bytes, result.err())
                }
                None if is_over => self.failure = caller.check_cancelled().err(),
                None => break,
            }
        }
        self.failure.clone().map_or(Ok(()), Err)
    }
}
