//! The requests to all origins but S3: their connections, their redirects, and bodies that wait for `100 Continue`.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::{HeaderMap, HeaderValue, Request, Response};
use tokio::sync::Notify;
use weir_types::limits::ORIGIN_XML_BYTES_MAX;

use super::Incoming;
use super::Shared;
use super::connections::Pools;
use super::outgoing::{Outgoing, Source};
use super::redirect::{Hops, is_followed};
use super::refusal::{About, BARRED, Refusal, Said};
use super::retry::{Retries, Temporary};
use crate::OriginError;
use crate::endpoint::{Redirects, Site};
use crate::verdict::Retry;

/// Time after which a body is sent although the origin has not answered `Expect: 100-continue`.
const CONTINUE_MAX: Duration = Duration::from_secs(1);

/// A request, or why it cannot be sent.
pub(crate) type Built = Result<Request<Outgoing>, http::Error>;

/// The context of a request: where it goes, what it is about, and how the origin's errors are read.
#[derive(Clone, Copy)]
pub(crate) struct Asked<'a> {
    pub(crate) site: &'a Site,
    pub(crate) about: About<'a>,
    pub(crate) said: fn(&HeaderMap, &[u8]) -> Said,
}

/// The client for all origins but S3: shared state, and its connections.
#[derive(Debug)]
pub(crate) struct Web {
    pub(super) shared: Arc<Shared>,
    pools: Pools,
}

impl Web {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, pools: Pools::default() }
    }

    /// Waits until a request for the bucket may leave.
    pub(crate) async fn ready(&self, site: &Site, about: About<'_>) -> Result<(), OriginError> {
        let paced = about.bucket.map(|bucket| bucket.paced());
        let ready = self.shared.ready(site, paced.as_deref().map(|bucket| (bucket, "")));
        ready.await.map_err(|error| site.unless_limited(about.bucket, error))
    }

    /// Sends a request until the origin answers with success, or with an error that a retry would not change. Each try
    /// builds the request anew, with the current credential.
    pub(crate) async fn ask(
        &self,
        asked: Asked<'_>,
        build: impl Fn() -> Built + Send + Sync,
    ) -> Result<Response<Incoming>, OriginError> {
        self.shared.retry((asked.site, asked.about), || self.follow(asked, &build)).await
    }

    /// Sends a request once. It fails only if the origin gives no answer at all, or must not be contacted.
    pub(crate) async fn reach(&self, asked: Asked<'_>, request: Built) -> Result<(), OriginError> {
        match self.exchange(asked, request, std::future::ready(())).await.map_err(|refusal| refusal.error) {
            Err(error @ OriginError::Unreachable { .. }) => Err(error),
            Err(error) if matches!(&error, OriginError::Denied { code, .. } if code == BARRED) => Err(error),
            _ => Ok(()),
        }
    }

    /// Like [`Self::ask`], with the whole body of the answer.
    pub(crate) async fn document(
        &self,
        asked: Asked<'_>,
        build: impl Fn() -> Built + Send + Sync,
    ) -> Result<Response<Vec<u8>>, OriginError> {
        self.large_document(asked, ORIGIN_XML_BYTES_MAX, build).await
    }

    /// Like [`Self::document`], for a body of at most `most` bytes.
    pub(crate) async fn large_document(
        &self,
        asked: Asked<'_>,
        most: usize,
        build: impl Fn() -> Built + Send + Sync,
    ) -> Result<Response<Vec<u8>>, OriginError> {
        let once = || async { self.shared.whole(asked.about, self.follow(asked, &build).await?, most).await };
        self.shared.retry((asked.site, asked.about), once).await
    }

    /// Sends a change until the origin has carried it out or refuses it. `read` gets the whole answer, and finds errors
    /// that came with a status of success. After an [`OriginError::Unsure`] the change may have been carried out.
    pub(crate) async fn change<T>(
        &self,
        asked: Asked<'_>,
        mut body: Source<'_>,
        build: impl Fn(Outgoing) -> Built + Send + Sync,
        read: impl Fn(&Response<Vec<u8>>) -> Result<T, Refusal> + Send + Sync,
    ) -> Result<T, OriginError> {
        let patience = self.shared.patience();
        if let Some(bucket) = asked.about.bucket {
            asked.site.ready_to_change((&bucket.name, ""), patience).await?;
        }
        let mut retries = Retries::new(patience);
        let (mut unsure, mut hops) = (false, Hops::default());
        loop {
            let request = |body| build(body).map(|request| hops.direct(asked.site, request));
            let sent = self.send(asked, &mut body, request).await;
            let (answer, whole) = sent.map_err(|error| if unsure { error.unsure() } else { error })?;
            let answer = match answer {
                Ok(response) if is_followed(asked.site, &response) => match hops.add(asked, response) {
                    Ok(()) => continue,
                    Err(error) => Err(Refusal::lasting(error)),
                },
                Ok(response) => self
                    .shared
                    .whole(asked.about, response, ORIGIN_XML_BYTES_MAX)
                    .await
                    .and_then(|answer| read(&answer)),
                Err(refusal) => Err(refusal),
            };
            let mut refusal = match answer {
                Ok(done) => return Ok(done),
                Err(refusal) => refusal,
            };
            hops = Hops::default();
            unsure |= whole && refusal.error.may_be_carried_out();
            if let Some(temporary) = &mut refusal.temporary {
                temporary.throttled |= whole;
            }
            self.shared.pause(&mut retries, refusal).await.map_err(|error| match unsure {
                true => error.unsure(),
                false => error,
            })?;
        }
    }

    /// Sends a change with its body once. Also returns whether the origin may have got all of it.
    async fn send(
        &self,
        asked: Asked<'_>,
        source: &mut Source<'_>,
        build: impl FnOnce(Outgoing) -> Built,
    ) -> Result<(Result<Response<Incoming>, Refusal>, bool), OriginError> {
        let length = source.len();
        let with_length = |mut request: Request<Outgoing>| {
            // Without this, an empty body would have no length.
            request.headers_mut().insert(http::header::CONTENT_LENGTH, length.into());
            request
        };
        if asked.site.redirects == Redirects::Refused || length == 0 || matches!(source, Source::Memory(_)) {
            let mut body = source.next().await?;
            let taken = body.report();
            let answer = self.exchange(asked, build(body).map(with_length), taken.over).await;
            return Ok((answer, taken.whole.load(Ordering::Acquire)));
        }
        // The server may answer with a redirect, as a gateway does. So hold the caller's stream back until the server
        // asks for the body (`100 Continue`).
        let (deliver, promised) = Outgoing::promised(length);
        let wanted = Arc::new(Notify::new());
        let request = build(promised).map(with_length).map(|mut request| {
            request.headers_mut().insert(http::header::EXPECT, HeaderValue::from_static("100-continue"));
            let wanted = wanted.clone();
            hyper::ext::on_informational(&mut request, move |_| wanted.notify_one());
            request
        });
        let mut whole = None;
        let sent = async {
            let _ = tokio::time::timeout(CONTINUE_MAX, wanted.notified()).await;
            let mut body = source.next().await.ok()?;
            let taken = body.report();
            whole = Some(taken.whole);
            deliver.send(body).ok()?;
            taken.over.await.ok()
        };
        let answer = self.exchange(asked, request, sent).await;
        Ok((answer, whole.is_some_and(|whole| whole.load(Ordering::Acquire))))
    }

    /// Sends a request that changes nothing, and follows its redirects.
    async fn follow(
        &self,
        asked: Asked<'_>,
        build: &(impl Fn() -> Built + Send + Sync),
    ) -> Result<Response<Incoming>, Refusal> {
        let mut hops = Hops::default();
        loop {
            let request = build().map(|request| hops.direct(asked.site, request));
            let mut response = self.exchange(asked, request, std::future::ready(())).await?;
            if response.status().is_success() {
                response.extensions_mut().insert(hops);
                return Ok(response);
            }
            hops.add(asked, response).map_err(Refusal::lasting)?;
        }
    }

    /// Sends one request. The time limit for the answer begins when `sent` resolves. An answer that comes
    /// earlier counts too.
    async fn exchange(
        &self,
        Asked { site, about, said }: Asked<'_>,
        request: Built,
        sent: impl Future + Send,
    ) -> Result<Response<Incoming>, Refusal> {
        let request = self.shared.admit(about, request)?;
        let changed = (!request.method().is_safe()).then_some(about.object);
        let answer = pin!(self.pools.send(&self.shared.config, site.reach(request.uri()), request));
        // Keep `sent` alive after the answer has arrived, because dropping it may close the connection.
        let sent = pin!(sent);
        let response = self.shared.answer(site, (about, changed.is_some()), answer, sent).await?;
        let has_own_credentials = about.bucket.is_none_or(|bucket| bucket.token.is_none());
        if has_own_credentials {
            self.shared.problems.note_status(site, response.status());
        }
        let bucket = about.bucket.map(|bucket| bucket.paced());
        bucket
            .iter()
            .for_each(|bucket| site.note_accepted((bucket, ""), changed.is_some(), response.status()));
        if response.status().is_success() || is_followed(site, &response) {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        // The body only adds detail to the error. If it cannot be read, the status alone must do.
        let body = self.shared.read(body, ORIGIN_XML_BYTES_MAX).await.unwrap_or_default();
        let mut refusal = Refusal::of(about, head.status, &head.headers, said(&head.headers, &body), &body);
        if let (Some(bucket), Some(temporary)) = (bucket, &mut refusal.temporary) {
            temporary.after = site.slow_down((&bucket, ""), changed, &refusal.error, temporary.after);
            refusal.error = site.unless_limited(about.bucket, refusal.error);
        }
        if let Some(row) = refusal.error.row().filter(|row| row.rejects_credentials && has_own_credentials) {
            if row.retry == Retry::Renewed && site.replace_credentials().await {
                refusal.temporary = Some(Temporary::default());
            }
            self.shared.note_rejection(site, &refusal.error);
        }
        Err(refusal)
    }
}
