//! Reads bytes of one version of an object in order. If the connection breaks, another request continues at the byte
//! where it broke. The same happens once if the connection is much slower than the others.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use weir_types::limits::{ORIGIN_CHUNK_BYTES_MAX, ORIGIN_RESUMES_MAX};
use weir_types::{Bucket, ByteRange, ObjectName, OriginKind, RangeSpec};

use super::{Opens, late};
use crate::backend::Accepts;
use crate::flow::LATE_MIN;
use crate::rest::{About, Body, Shared};
use crate::stream::Demand;
use crate::{OriginError, OriginObject, RemoteBucket};

/// Requests with which a reader looks for the mirror that has its version. Of eight mirrors, it then misses the right
/// one in one of 70 cases.
const MIRROR_TRIES_MAX: u32 = 32;

/// One version of an object, from which several requests may read.
pub(super) struct Version {
    pub(super) shared: Arc<Shared>,
    pub(super) origin: Box<dyn Opens>,
    pub(super) bucket: RemoteBucket,
    pub(super) object: ObjectName,
    pub(super) facts: OriginObject,
    /// The bytes that the caller wants. Errors state positions relative to them.
    pub(super) range: ByteRange,
    pub(super) demand: Arc<Demand>,
}

impl Version {
    /// The ETag that distinguishes this version from all others. A weak one does not.
    pub(super) fn identity(&self) -> Option<&str> {
        self.facts.etag.as_deref().filter(|etag| !etag.starts_with("W/"))
    }

    /// Whether several servers may answer under the origin's name, each with ETags of its own. Another ETag is then no
    /// proof of a change.
    pub(super) fn may_have_mirrors(&self) -> bool {
        self.origin.site().config.kind == OriginKind::Web
    }

    pub(super) fn place(&self) -> String {
        About::object(self.origin.site(), &self.bucket, self.object.as_str()).place()
    }

    pub(super) fn broken(&self, at: u64, got: String) -> OriginError {
        let (at, expected) = (at - self.range.start, self.range.len);
        OriginError::Broken { place: self.place(), at, expected, got }
    }

    /// Requests the bytes from `first` to before `end`, if the origin still has the version with this ETag.
    async fn open(&self, first: u64, end: u64, etag: &str) -> Result<Body, OriginError> {
        let changed = || OriginError::Changed { place: self.place(), expected: etag.to_owned() };
        let range = Some(RangeSpec::From(first, Some(end - 1)));
        let same = Accepts::Only(etag.to_owned());
        match late::open(&self.shared, &*self.origin, (&self.bucket, &self.object), range, &same).await {
            Ok(now) if now.facts.size == self.facts.size && now.wanted.range.start == first => {
                Ok(Body::new(now.body, now.wanted))
            }
            // The ETag is the same but the size differs, so this is another object.
            Ok(_) | Err(OriginError::NotFound { .. } | OriginError::Range { .. }) => Err(changed()),
            Err(error) => Err(error),
        }
    }
}

/// Reads from one position to another.
pub(super) struct Reader {
    version: Arc<Version>,
    /// The bucket that the bytes count for.
    bucket: Bucket,
    /// `None` before the first request.
    body: Option<Body>,
    /// Position of the next byte in the object.
    pub(super) at: u64,
    /// Position after the last requested byte.
    end: u64,
    /// Position at which the reader stops. The rest of its body stays on the connection.
    pub(super) until: u64,
    resumes: u32,
    /// When the caller got the last bytes.
    returned: Instant,
    /// Whether it is an error if the server ignores the range and sends the whole object. Each parallel reader would
    /// otherwise download again all bytes before its own position.
    pub(super) only_range: bool,
    timing: Timing,
}

/// The speed of a reader.
struct Timing {
    begun: Instant,
    /// Position of the first byte in the object.
    start: u64,
    /// The origin's count of bodies at the beginning.
    mark: u64,
    /// Time spent waiting for bytes of the body.
    waited: Duration,
    /// The value of `waited` at which the reader compares itself with others.
    due: Duration,
}

impl Reader {
    pub(super) fn new(version: Arc<Version>, body: Option<Body>, at: u64, end: u64) -> Self {
        let (bucket, returned) = (version.bucket.local(), Instant::now());
        let mark = version.origin.site().usual.bodies();
        let timing = Timing { begun: returned, start: at, mark, waited: Duration::ZERO, due: LATE_MIN };
        Self { bucket, version, body, at, end, until: end, resumes: 0, returned, only_range: false, timing }
    }

    /// The open response, which continues at [`Self::at`].
    pub(super) fn into_body(self) -> Option<Body> {
        self.body
    }

    /// Bytes of the next read.
    fn most(&self) -> usize {
        let most = if self.only_range {
            ORIGIN_CHUNK_BYTES_MAX
        } else {
            self.version.demand.most.load(Ordering::Relaxed)
        };
        (self.until - self.at).min(most as u64) as usize
    }

    /// The next bytes, which may be empty. Do not call this after the last byte was returned.
    pub(super) async fn next(&mut self) -> Result<Bytes, OriginError> {
        let stall_max = self.version.shared.config.stall_max;
        // An origin closes a connection that is not read. That is no fault, however often the caller pauses.
        if self.returned.elapsed() >= stall_max {
            self.resumes = 0;
        }
        loop {
            self.replace_late_body().await;
            let most = self.most();
            let why = match &mut self.body {
                None => String::new(),
                Some(body) => {
                    let begun = Instant::now();
                    let came = body.next(&self.version.shared, self.end - self.at, most).await;
                    self.timing.waited += begun.elapsed();
                    self.version.shared.counters.arrived(&self.bucket, body.take_arrived());
                    match came {
                        Ok(bytes) => {
                            self.at += bytes.len() as u64;
                            self.returned = Instant::now();
                            if self.at == self.until {
                                let Timing { begun, start, .. } = self.timing;
                                self.version.origin.site().usual.note_body(self.at - start, begun.elapsed());
                            }
                            return Ok(bytes);
                        }
                        Err(why) => why,
                    }
                }
            };
            // Boxed: each body would hold the state of a further request.
            self.body = Some(Box::pin(self.open(why)).await?);
        }
    }

    /// Waits for the next bytes. If the body is late, a second request for the rest takes its place. If that request
    /// fails, the body stays.
    async fn replace_late_body(&mut self) {
        let most = self.most();
        let Self { version, body: Some(body), timing, at, end, .. } = self else { return };
        let (shared, usual) = (&version.shared, &version.origin.site().usual);
        loop {
            let begun = Instant::now();
            let has_come = body.arrives_within(shared, timing.due.saturating_sub(timing.waited), most).await;
            timing.waited += begun.elapsed();
            if has_come {
                return;
            }
            let limit = usual.late_after(*at - timing.start);
            timing.due = if timing.waited < limit { limit } else { timing.waited + LATE_MIN };
            if timing.waited >= limit
                && usual.is_overtaken(timing.mark)
                && let Some(etag) = version.identity()
                && Box::pin(late::may_repeat(shared, &*version.origin, (&version.bucket, &version.object)))
                    .await
            {
                timing.due = Duration::MAX;
                if let Some(other) = Box::pin(version.open(*at, *end, etag)).await.ok().filter(Body::is_range)
                {
                    *body = other;
                }
            }
        }
    }

    /// Opens the same version of the object from the next byte on. `why` says how the last body broke; empty if there
    /// was none.
    async fn open(&mut self, why: String) -> Result<Body, OriginError> {
        let version = &self.version;
        let Some(etag) = version.identity().filter(|_| self.resumes < ORIGIN_RESUMES_MAX) else {
            return Err(version.broken(self.at, why));
        };
        if !why.is_empty() {
            self.resumes += 1;
            version.shared.counters.resumes.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(bucket = %version.bucket.name, object = %version.object, at = self.at, why, "resuming a broken origin stream");
        }
        let mut tries = if version.may_have_mirrors() && !self.only_range { MIRROR_TRIES_MAX } else { 1 };
        let opened = loop {
            tries -= 1;
            match version.open(self.at, self.end, etag).await {
                Err(OriginError::Changed { .. }) if tries > 0 => {}
                opened => break opened,
            }
        };
        match opened {
            Err(error @ OriginError::Changed { .. }) => Err(error),
            Err(error) if why.is_empty() => Err(error),
            Err(error) => Err(version.broken(self.at, format!("{why}; then {error}"))),
            Ok(body) if self.only_range && !body.is_range() => {
                let (place, got) = (version.place(), "the whole object".to_owned());
                Err(OriginError::Protocol { place, expected: "the range that was asked", got })
            }
            opened => opened,
        }
    }
}
