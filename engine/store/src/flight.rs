//! A flight: one transfer between an origin and this node, with several readers. The leader writes a work file,
//! and followers on any thread read it while it grows, or take its latest bytes from memory. The followers of a download are clients. The follower of
//! an upload sends the bytes to the origin.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

use weir_types::meter;
use weir_types::{Absent, Class, Classified, Upstream};

use crate::content::Source;
use crate::writer::Body;
use crate::{Attrs, Disk, Prepared, StoreError, Writer};

/// The latest chunks that stay in memory. A follower that falls further behind reads the work file.
const RECENT_CHUNKS_MAX: usize = 4;

/// Facts about an object that the origin sends before its first byte.
#[derive(Clone, Debug, Default)]
pub struct FlightHead {
    /// Size in bytes, if the origin stated it.
    pub size: Option<u64>,
    /// The metadata that the object will get.
    pub attrs: Attrs,
}

/// An origin's error, as its client reported it. This crate knows no origins, so the caller recovers the
/// error by its type.
#[derive(Clone, Debug)]
pub struct OriginFailure(Arc<dyn Cause>);

trait Cause: Classified + Any + std::fmt::Debug + Send + Sync {}

impl<E: Classified + Any + std::fmt::Debug + Send + Sync> Cause for E {}

impl std::fmt::Display for OriginFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(&self.0, f)
    }
}

/// Two failures are equal if their texts are equal.
impl PartialEq for OriginFailure {
    fn eq(&self, other: &Self) -> bool {
        self.to_string() == other.to_string()
    }
}

impl Eq for OriginFailure {}

/// Why a flight failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FlightError {
    /// The origin sent other data than it announced.
    #[error("origin: {0}")]
    Origin(String),
    /// The origin refused or failed.
    #[error("{0}")]
    OriginFailed(OriginFailure),
    /// The origin has no such object.
    #[error("origin has no such object")]
    NotFound,
    /// The disk is full. Read the object from the origin without storing it.
    #[error("no space to keep it")]
    NoSpace,
    /// The local disk failed.
    #[error("store: {0}")]
    Store(String),
    /// The leader was dropped before it finished.
    #[error("the task that fetched it has ended")]
    Abandoned,
}

/// The progress of a flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// Bytes that can be read.
    pub written: u64,
    /// The object is complete and matches the size and checksums that the origin stated. If it is to be stored, it is
    /// committed. A reader that must never send wrong bytes holds back its last piece until then.
    pub finished: bool,
}

/// The shared state of one transfer.
pub struct Flight<F> {
    state: Mutex<State<F>>,
    outdated: Arc<AtomicBool>,
    /// The version of the cluster map under which a download began. Under a later map, another target may have owned
    /// the name for a while and written it. So the download then takes no more readers, and is not committed.
    map_version: u64,
}

struct State<F> {
    head: Option<(Arc<FlightHead>, Source<F>)>,
    written: u64,
    /// The latest chunks, each with its position. The work file may still lack them.
    recent: VecDeque<(u64, Bytes)>,
    /// Whether all bytes have arrived, and match the size and checksums that the origin stated.
    is_verified: bool,
    /// The share of the node's memory that the content has.
    memory: Option<Box<dyn Any + Send>>,
    end: Option<Result<(), FlightError>>,
    wakers: BTreeMap<u64, Waker>,
    waiters: u64,
}

impl<F> State<F> {
    /// The bytes from `at` on, as far as one piece in memory has them.
    fn in_memory(&self, at: u64) -> Option<Bytes> {
        if let Some((_, Source::Memory(content))) = &self.head {
            return (at < content.len() as u64)
                .then(|| Bytes::from_owner(content.clone()).slice(at as usize..));
        }
        let (start, chunk) =
            self.recent.iter().find(|(start, chunk)| (*start..start + chunk.len() as u64).contains(&at))?;
        Some(chunk.slice((at - start) as usize..))
    }
}

/// The right and duty to download a remote object. If it is dropped without a commit, its flight fails.
pub struct Lead<F> {
    flight: Arc<Flight<F>>,
    /// Whether nobody waits for the commit, so that the committer may gather it with others.
    pub may_wait: bool,
}

impl<F> Flight<F> {
    pub(crate) fn new(map_version: u64) -> Arc<Self> {
        let state = State {
            head: None,
            written: 0,
            recent: VecDeque::new(),
            is_verified: false,
            memory: None,
            end: None,
            wakers: BTreeMap::new(),
            waiters: 0,
        };
        Arc::new(Self { state: Mutex::new(state), outdated: Arc::default(), map_version })
    }

    pub(crate) fn lead(self: &Arc<Self>) -> Lead<F> {
        Lead { flight: self.clone(), may_wait: false }
    }

    /// Whether the flight ended, with success or not.
    pub fn is_over(&self) -> bool {
        self.state.lock().end.is_some()
    }

    /// The caller sets this flag when the origin's object has changed since the download began. Once it is set,
    /// readers that arrive begin another download, and this one is not committed.
    pub fn outdated(&self) -> &Arc<AtomicBool> {
        &self.outdated
    }

    pub(crate) fn takes_readers(&self, map_version: u64) -> bool {
        !self.is_over() && self.is_current(map_version)
    }

    /// Whether the origin may still have these bytes, as far as the node knows under this cluster map.
    pub(crate) fn is_current(&self, map_version: u64) -> bool {
        !self.outdated.load(Ordering::Acquire) && self.map_version == map_version
    }

    /// The number of readers that wait for it.
    pub fn waiting(&self) -> usize {
        self.state.lock().wakers.len()
    }

    /// The number of bytes that can already be read.
    pub fn written(&self) -> u64 {
        self.state.lock().written
    }

    /// Ends the flight for its followers, unless it has ended already.
    pub fn break_off(&self, error: FlightError) {
        self.update(|state| {
            state.end.get_or_insert(Err(error));
        });
    }

    fn update(&self, change: impl FnOnce(&mut State<F>)) {
        let wakers = {
            let mut state = self.state.lock();
            change(&mut state);
            std::mem::take(&mut state.wakers)
        };
        wakers.into_values().for_each(Waker::wake);
    }

    /// Waits for the origin's facts about the object.
    pub async fn head(&self) -> Result<Arc<FlightHead>, FlightError> {
        self.until(|state| match (&state.head, &state.end) {
            (_, Some(Err(error))) => Some(Err(error.clone())),
            (Some((head, _)), _) => Some(Ok(head.clone())),
            (None, Some(Ok(()))) => Some(Err(FlightError::Abandoned)),
            (None, None) => None,
        })
        .await
    }

    /// Waits until more than `past` bytes can be read, or until the flight is finished.
    pub async fn wait(&self, past: u64) -> Result<Progress, FlightError> {
        self.until(|state| match &state.end {
            Some(Err(error)) => Some(Err(error.clone())),
            Some(Ok(())) => Some(Ok(Progress { written: state.written, finished: true })),
            None if state.written > past => Some(Ok(Progress { written: state.written, finished: false })),
            None => None,
        })
        .await
    }

    /// Waits for the byte at `at`, or for the end. Returns the bytes from there on if they are in memory.
    pub async fn arrived(&self, at: u64) -> Result<Option<Bytes>, FlightError> {
        self.until(|state| match (&state.end, state.in_memory(at)) {
            (Some(Err(error)), _) => Some(Err(error.clone())),
            (None, None) if state.written <= at && !state.is_verified => None,
            (_, bytes) => Some(Ok(bytes)),
        })
        .await
    }

    /// Waits until all bytes are known to be right. Content in memory may not be committed yet.
    pub async fn verified(&self) -> Result<(), FlightError> {
        self.until(|state| state.is_verified.then_some(Ok(())).or_else(|| state.end.clone())).await
    }

    /// Waits until the flight is over.
    pub async fn finished(&self) -> Result<(), FlightError> {
        self.until(|state| state.end.clone()).await
    }

    fn until<T, C>(&self, check: C) -> Until<'_, F, C>
    where
        C: FnMut(&State<F>) -> Option<T>,
    {
        Until { flight: self, check, key: None }
    }
}

impl<F: Clone + Send + Sync + 'static> Flight<F> {
    /// The whole content of a small object that has arrived at once.
    pub fn content(&self) -> Option<Arc<[u8]>> {
        match &self.state.lock().head {
            Some((_, Source::Memory(content))) => Some(content.clone()),
            Some((_, Source::File(_))) | None => None,
        }
    }

    /// Reads up to `len` bytes at `offset` through the caller's disk, but never more than the leader has
    /// written.
    pub async fn read<D: Disk<File = F>>(
        &self,
        disk: &D,
        offset: u64,
        len: usize,
    ) -> Result<D::Buf, StoreError> {
        let (file, written) = {
            let state = self.state.lock();
            if let Some(Err(error)) = &state.end {
                return Err(StoreError::Flight(error.clone()));
            }
            (state.head.as_ref().map(|(_, file)| file.clone()), state.written)
        };
        let len = (len as u64).min(written.saturating_sub(offset)) as usize;
        let Some(file) = file else { return Ok(disk.buffer(0).await?) };
        let buf = file.read(disk, offset, len).await?;
        if buf.len() != len {
            let error =
                FlightError::Store(format!("work file has {} bytes at {offset}: expected {len}", buf.len()));
            return Err(StoreError::Flight(error));
        }
        Ok(buf)
    }
}

impl<F> Lead<F> {
    /// Starts a flight for an upload to an origin. The committer does not track such flights.
    pub fn of_upload() -> Self {
        Flight::new(0).lead()
    }

    /// The flight that the followers share.
    pub fn flight(&self) -> &Arc<Flight<F>> {
        &self.flight
    }

    /// Notes that the origin answered. Followers can begin to read the bytes of `writer`.
    pub fn begin<D: Disk<File = F>>(&self, head: FlightHead, writer: &Writer<D>)
    where
        F: Clone,
    {
        let Some(source) = writer.source() else {
            // Followers would have nothing to read from.
            return self.flight.break_off(FlightError::Abandoned);
        };
        let written = if matches!(source, Source::Memory(_)) { writer.written() } else { 0 };
        let entry = (Arc::new(head), source);
        self.flight.update(|state| (state.head, state.written) = (Some(entry), state.written.max(written)));
    }

    /// Notes that `written` bytes can be read.
    pub fn advance(&self, written: u64) {
        self.flight.update(|state| state.written = state.written.max(written));
    }

    /// Gives the followers the chunk at position `at`, before it is written.
    pub fn show(&self, at: u64, chunk: Bytes) {
        self.flight.update(|state| {
            state.recent.drain(..usize::from(state.recent.len() == RECENT_CHUNKS_MAX));
            state.recent.push_back((at, chunk));
        });
    }

    /// Notes that all bytes are right, so that followers need not wait for the commit.
    pub fn note_verified(&self) {
        self.flight.update(|state| state.is_verified = true);
    }

    /// Keeps a share of the node's memory for as long as a follower may read the content.
    pub fn hold(&self, memory: impl Any + Send) {
        self.flight.state.lock().memory = Some(Box::new(memory));
    }

    /// Whether any task besides the leader has the flight.
    pub fn has_followers(&self) -> bool {
        Arc::strong_count(&self.flight) > 1
    }

    /// Gives up. Every follower gets the error.
    pub fn fail(self, error: FlightError) {
        self.end(Err(error));
    }

    /// Ends the flight with success. The committer calls this once the object is stored under its name. A leader calls
    /// this if the object is complete but will not be stored.
    pub fn finish(self) {
        self.end(Ok(()));
    }

    fn end(&self, end: Result<(), FlightError>) {
        self.flight.update(|state| {
            state.recent.clear();
            state.end.get_or_insert(end);
        });
    }
}

impl<F> Drop for Lead<F> {
    fn drop(&mut self) {
        self.end(Err(FlightError::Abandoned));
    }
}

impl<F: Clone + Send + Sync + 'static> Prepared<F> {
    /// The content, if it is in memory.
    pub fn content(&self) -> Option<&Arc<[u8]>> {
        match &self.body {
            Body::Memory(content) => Some(content),
            Body::File(_) => None,
        }
    }

    /// A finished flight over the whole work file. `None` if the content is in memory.
    pub fn flight(&self) -> Option<Arc<Flight<F>>> {
        let Body::File(work) = &self.body else { return None };
        let flight = Flight::new(0);
        let entry = (Arc::new(FlightHead::default()), Source::File(work.file().clone()));
        flight
            .update(|state| (state.head, state.written, state.end) = (Some(entry), self.size, Some(Ok(()))));
        Some(flight)
    }
}

impl From<&StoreError> for FlightError {
    fn from(error: &StoreError) -> Self {
        match error {
            StoreError::NoSpace(_) => Self::NoSpace,
            StoreError::Flight(error) => error.clone(),
            other => Self::Store(other.to_string()),
        }
    }
}

impl FlightError {
    /// Whether the cause is in this node, and says nothing about the origin.
    pub fn is_local(&self) -> bool {
        matches!(self, Self::Store(_) | Self::NoSpace | Self::Abandoned)
    }

    /// Wraps an origin's error for all followers of the flight.
    pub fn of_origin(error: impl Classified + std::fmt::Debug + Send + Sync + 'static) -> Self {
        Self::OriginFailed(OriginFailure(Arc::new(error)))
    }

    /// The origin's error, if it has type `E`.
    pub fn origin<E: std::error::Error + 'static>(&self) -> Option<&E> {
        match self {
            Self::OriginFailed(failure) => (&*failure.0 as &dyn Any).downcast_ref(),
            _ => None,
        }
    }
}

/// Waits for a condition of the flight's state. Dropping it removes its waker.
struct Until<'a, F, C> {
    flight: &'a Flight<F>,
    check: C,
    key: Option<u64>,
}

impl<F, C: Unpin, T> Future for Until<'_, F, C>
where
    C: FnMut(&State<F>) -> Option<T>,
{
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let this = &mut *self;
        let mut state = this.flight.state.lock();
        if let Some(value) = (this.check)(&state) {
            return Poll::Ready(value);
        }
        let key = *this.key.get_or_insert_with(|| {
            state.waiters += 1;
            state.waiters
        });
        state.wakers.insert(key, cx.waker().clone());
        meter::blocked(meter::Cause::Download, "")
    }
}

impl<F, C> Drop for Until<'_, F, C> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.flight.state.lock().wakers.remove(&key);
        }
    }
}

impl Classified for FlightError {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn class(&self) -> Class {
        match self {
            Self::Origin(_) => Upstream::Failed.into(),
            Self::OriginFailed(failure) => failure.0.class(),
            Self::NotFound => Absent::Object(None).into(),
            // A client's retry reads from the origin, and needs no space.
            Self::NoSpace | Self::Store(_) => Class::Blocked,
            Self::Abandoned => Class::Unavailable,
        }
    }
}
