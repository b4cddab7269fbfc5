//! The body of an answer to a GET: the requested bytes in it, and nothing else.

use std::time::Duration;

use bytes::{Buf, Bytes};

use super::head::Wanted;
use super::incoming::stalled;
use super::{Incoming, Shared};

/// The body of an answer, and the position of the requested bytes in it.
pub(crate) struct Body {
    incoming: Incoming,
    /// Bytes that precede the requested ones.
    skip: u64,
    /// Whether more bytes may follow the requested ones.
    more_follows: bool,
    /// Requested bytes that have arrived, and that no read has returned.
    held: Bytes,
    /// Bytes that have arrived since [`Self::take_arrived`].
    arrived: u64,
    /// The result of [`Self::arrives_within`], which the next read gets.
    early: Option<Result<Option<Bytes>, String>>,
    /// Time for which that call has waited in vain.
    silent: Duration,
}

impl Body {
    pub(crate) fn new(incoming: Incoming, wanted: Wanted) -> Self {
        let Wanted { skip, more_follows, .. } = wanted;
        Self {
            incoming,
            skip,
            more_follows,
            held: Bytes::new(),
            arrived: 0,
            early: None,
            silent: Duration::ZERO,
        }
    }

    /// Whether it begins with the requested bytes.
    pub(crate) fn is_range(&self) -> bool {
        self.skip == 0
    }

    /// The bytes that have arrived since the last call, also those that were not requested.
    pub(crate) fn take_arrived(&mut self) -> u64 {
        std::mem::take(&mut self.arrived)
    }

    /// Drops the next requested bytes.
    pub(crate) fn skip(&mut self, bytes: u64) {
        let of_held = bytes.min(self.held.len() as u64);
        self.held.advance(of_held as usize);
        self.skip += bytes - of_held;
    }

    /// Reads at most `most` of the `left` requested bytes. The result may be empty. The error says why the read failed.
    pub(crate) async fn next(&mut self, shared: &Shared, left: u64, most: usize) -> Result<Bytes, String> {
        if self.held.is_empty() {
            self.held = self.receive(shared, left, most).await?;
        }
        Ok(if most < self.held.len() { self.held.split_to(most) } else { std::mem::take(&mut self.held) })
    }

    async fn receive(&mut self, shared: &Shared, left: u64, most: usize) -> Result<Bytes, String> {
        let mut bytes = self.frame(shared, most).await?.ok_or("the body ended early")?;
        self.arrived += bytes.len() as u64;
        let skipped = self.skip.min(bytes.len() as u64);
        self.skip -= skipped;
        // `skipped` is at most the length of `bytes`.
        bytes.advance(skipped as usize);
        let over = (bytes.len() as u64).saturating_sub(left);
        if over > 0 && !self.more_follows {
            return Err(format!("{over} bytes more than announced"));
        }
        bytes.truncate(bytes.len() - over as usize);
        if bytes.len() as u64 == left && !self.more_follows {
            self.end(shared).await?;
        }
        Ok(bytes)
    }

    /// Checks that a body ends here if the response head did not state its length.
    pub(crate) async fn end(&mut self, shared: &Shared) -> Result<(), String> {
        if self.incoming.has_length() {
            return Ok(());
        }
        while let Some(bytes) = self.frame(shared, usize::MAX).await? {
            if !bytes.is_empty() {
                return Err(format!("{} bytes more than announced", bytes.len()));
            }
        }
        Ok(())
    }

    /// Waits for the next bytes. Returns false if none came within `wait`, and the body has not stalled yet.
    pub(crate) async fn arrives_within(&mut self, shared: &Shared, wait: Duration, most: usize) -> bool {
        if self.held.is_empty()
            && self.early.is_none()
            && self.silent.saturating_add(wait) < shared.config.stall_max
        {
            self.early = self.incoming.next_within((most, Some(&shared.budget)), wait).await;
            self.silent += if self.early.is_none() { wait } else { Duration::ZERO };
            return self.early.is_some();
        }
        true
    }

    /// The next bytes, or `None` at the end.
    async fn frame(&mut self, shared: &Shared, most: usize) -> Result<Option<Bytes>, String> {
        let stall_max = shared.config.stall_max;
        let wait = stall_max.saturating_sub(std::mem::take(&mut self.silent));
        match self.early.take() {
            Some(frame) => frame,
            None => self
                .incoming
                .next_within((most, Some(&shared.budget)), wait)
                .await
                .ok_or_else(|| stalled(stall_max))?,
        }
    }
}

/// Reads a body of unknown length to its end, and returns that length.
pub(crate) async fn count_bytes(mut body: Incoming, stall_max: Duration) -> Result<u64, String> {
    let mut count = 0;
    while let Some(bytes) = body.next(stall_max).await? {
        count += bytes.len() as u64;
    }
    Ok(count)
}
