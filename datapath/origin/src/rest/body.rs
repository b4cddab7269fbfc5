//! The body of an answer to a GET: the requested bytes in it, and nothing else.

use std::time::Duration;

use bytes::{Buf, Bytes};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};

use super::chain;
use super::head::Wanted;

/// The body of an answer, and the position of the requested bytes in it.
pub(crate) struct Body {
    incoming: Incoming,
    /// Bytes that precede the requested ones.
    skip: u64,
    /// Whether more bytes may follow the requested ones.
    more_follows: bool,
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
        Self { incoming, skip, more_follows, arrived: 0, early: None, silent: Duration::ZERO }
    }

    /// Whether it begins with the requested bytes.
    pub(crate) fn is_range(&self) -> bool {
        self.skip == 0
    }

    /// The bytes that have arrived since the last call, also those that were not requested.
    pub(crate) fn take_arrived(&mut self) -> u64 {
        std::mem::take(&mut self.arrived)
    }

    /// Notes that the reader stops before the end of the requested bytes.
    pub(crate) fn stop_early(&mut self) {
        self.more_follows = true;
    }

    /// Reads the next requested bytes, at most `left` of them. The error says why the read failed.
    pub(crate) async fn next(&mut self, left: u64, stall_max: Duration) -> Result<Bytes, String> {
        let mut bytes = self.frame(stall_max).await?.ok_or("the body ended early")?;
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
            self.end(stall_max).await?;
        }
        Ok(bytes)
    }

    /// Checks that a body ends here if the response head did not state its length.
    pub(crate) async fn end(&mut self, stall_max: Duration) -> Result<(), String> {
        // If the length was stated, hyper has checked it.
        if self.incoming.size_hint().exact().is_some() {
            return Ok(());
        }
        while let Some(bytes) = self.frame(stall_max).await? {
            if !bytes.is_empty() {
                return Err(format!("{} bytes more than announced", bytes.len()));
            }
        }
        Ok(())
    }

    /// Waits for the next bytes. Returns false if none came within `wait`, and the body has not stalled yet.
    pub(crate) async fn arrives_within(&mut self, wait: Duration, stall_max: Duration) -> bool {
        if self.early.is_none() && self.silent.saturating_add(wait) < stall_max {
            self.early = self.frame_within(wait).await;
            self.silent += if self.early.is_none() { wait } else { Duration::ZERO };
            return self.early.is_some();
        }
        true
    }

    /// The next bytes, or `None` at the end. Trailers count as an empty piece.
    async fn frame(&mut self, stall_max: Duration) -> Result<Option<Bytes>, String> {
        let wait = stall_max.saturating_sub(std::mem::take(&mut self.silent));
        match self.early.take() {
            Some(frame) => frame,
            None => self.frame_within(wait).await.ok_or_else(|| format!("no byte within {stall_max:?}"))?,
        }
    }

    async fn frame_within(&mut self, wait: Duration) -> Option<Result<Option<Bytes>, String>> {
        Some(match tokio::time::timeout(wait, self.incoming.frame()).await.ok()? {
            None => Ok(None),
            Some(Err(error)) => Err(chain(&error)),
            Some(Ok(frame)) => Ok(Some(frame.into_data().unwrap_or_default())),
        })
    }
}

/// Reads a body of unknown length to its end, and returns that length.
pub(crate) async fn count_bytes(mut body: Incoming, stall_max: Duration) -> Result<u64, String> {
    let mut bytes = 0;
    let stalled = |_| format!("no byte within {stall_max:?}");
    while let Some(frame) = tokio::time::timeout(stall_max, body.frame()).await.map_err(stalled)? {
        bytes += frame.map_err(|error| chain(&error))?.data_ref().map_or(0, Bytes::len) as u64;
    }
    Ok(bytes)
}
