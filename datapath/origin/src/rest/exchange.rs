//! The steps of a request that are the same for every kind of origin: admission, the time limits of the answer, and the
//! pauses between retries. The callers choose the connection, and know the meaning of an error status.

use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, select};
use http::{Request, Response};
use rand::Rng;

use super::{About, Built, Incoming, Outgoing, Refusal, Retries, Shared, Temporary, Unanswered};
use crate::endpoint::Site;
use crate::flow::SILENCE_MAX;
use crate::watch::withheld;
use crate::{OriginError, clock};

/// The fraction of `throttled_max` that a change may spend in pauses between retries. Clients wait a minute for an
/// answer, so the node must give up before that.
const PATIENCE: f64 = 5.0 / 6.0;

impl Shared {
    /// How long a change may wait for its origin.
    pub(crate) fn patience(&self) -> Duration {
        self.config.throttled_max.mul_f64(PATIENCE)
    }

    /// Tries a read until it succeeds, or fails with an error that a retry would not change. After a refusal for its rate, the
    /// retry waits for a turn like a new request.
    pub(crate) async fn retry<T, F: Future<Output = Result<T, Refusal>>>(
        &self,
        (site, about): (&Site, About<'_>),
        once: impl Fn() -> F,
    ) -> Result<T, OriginError> {
        let mut retries = Retries::of_read(self.config.throttled_max);
        loop {
            match once().await {
                Ok(done) => return Ok(done),
                // Boxed: each read would hold the state of this future.
                Err(refusal) => Box::pin(self.wait_to_retry((site, about), &mut retries, refusal)).await?,
            }
        }
    }

    async fn wait_to_retry(
        &self,
        (site, about): (&Site, About<'_>),
        retries: &mut Retries,
        refusal: Refusal,
    ) -> Result<(), OriginError> {
        let is_throttled = refusal.temporary.is_some_and(|temporary| temporary.throttled);
        let paced =
            about.bucket.filter(|_| is_throttled).map(|bucket| (bucket.paced(), refusal.error.clone()));
        self.pause(retries, refusal).await?;
        let Some((bucket, error)) = paced else { return Ok(()) };
        site.ready(Some((&bucket, about.object)), retries.time_left()).await.map_err(|_| error)
    }

    /// Waits before the next try. Returns the error if no try is left.
    pub(crate) async fn pause(&self, retries: &mut Retries, refusal: Refusal) -> Result<(), OriginError> {
        let Some(temporary) = refusal.temporary else { return Err(refusal.error) };
        self.counters.failures.fetch_add(1, Ordering::Relaxed);
        let chance: f64 = rand::rng().random();
        let Some(pause) = retries.pause(temporary, chance) else { return Err(refusal.error) };
        self.counters.retries.fetch_add(1, Ordering::Relaxed);
        clock::sleep(pause).await;
        Ok(())
    }

    /// Counts a request, unless it must not leave.
    pub(crate) fn admit(&self, about: About<'_>, request: Built) -> Result<Request<Outgoing>, Refusal> {
        let request = request.map_err(|e| {
            let (status, code) = (400, "InvalidArgument".to_owned());
            let got = format!("a name or value that no HTTP header can have: {e}");
            Refusal::lasting(OriginError::Denied { place: about.place(), status, code, got })
        })?;
        crate::quota::admit().map_err(Refusal::lasting)?;
        request.body().watched.may_send().map_err(|why| Refusal::lasting(withheld(about, why)))?;
        self.counters.request(about.bucket, &request);
        Ok(request)
    }

    /// Waits for the head of an answer with any status. Its time limit begins when `sent` resolves. An answer that comes
    /// earlier counts too. If a read waits and the origin answers no other request, the operator learns of it long before that limit.
    pub(crate) async fn answer(
        &self,
        site: &Site,
        (about, is_change): (About<'_>, bool),
        answer: Pin<&mut impl Future<Output = Result<Response<Incoming>, Unanswered>>>,
        sent: Pin<&mut impl Future>,
    ) -> Result<Response<Incoming>, Refusal> {
        let head_max = self.config.head_limit();
        let answer = match select(answer, sent).await {
            Either::Left((answer, _)) => Some(answer),
            Either::Right((_, mut answer)) if !is_change && head_max > SILENCE_MAX => {
                let answers = site.waiting.answers();
                match clock::within(SILENCE_MAX, answer.as_mut()).await {
                    None => {
                        if site.waiting.answers() == answers {
                            self.problems.note_silence(site, &format!("no response for {SILENCE_MAX:?}"));
                        }
                        clock::within(head_max - SILENCE_MAX, answer).await
                    }
                    early => early,
                }
            }
            Either::Right((_, answer)) => clock::within(head_max, answer).await,
        };
        let got = match answer {
            Some(Ok(response)) => {
                self.problems.note_answer(site);
                crate::quota::charge(response.status());
                return Ok(response);
            }
            Some(Err(Unanswered::Unconnected(why) | Unanswered::Failed(why))) => why,
            Some(Err(Unanswered::Withheld(why))) => return Err(Refusal::lasting(withheld(about, why))),
            Some(Err(barred)) => return Err(Refusal::lasting(about.forbidden(barred.to_string()))),
            None => format!("no response within {head_max:?}"),
        };
        self.problems.note_silence(site, &got);
        let error = OriginError::Unreachable { endpoint: site.url.clone(), got };
        Err(Refusal { error, temporary: Some(Temporary::default()) })
    }

    /// The answer with its whole body, of at most `most` bytes.
    pub(crate) async fn whole(
        &self,
        about: About<'_>,
        response: Response<Incoming>,
        most: usize,
    ) -> Result<Response<Vec<u8>>, Refusal> {
        let (head, body) = response.into_parts();
        let body = self.read(body, most).await.map_err(|got| Refusal {
            error: about.protocol("a whole response", got),
            temporary: Some(Temporary::default()),
        })?;
        Ok(Response::from_parts(head, body))
    }

    /// Reads a whole body of limited size. The stall limit holds between two pieces. The error says why it
    /// failed.
    pub(crate) async fn read(&self, body: Incoming, most: usize) -> Result<Vec<u8>, String> {
        body.whole(most, self.config.stall_max).await
    }
}

/// The error and its causes in one line. It leaves out hyper's own "client error (Connect)", which adds
/// nothing.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let all = std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string);
    let mut texts: Vec<_> = all.collect();
    if texts.len() > 1 && texts.first().is_some_and(|text| text.starts_with("client error (")) {
        texts.remove(0);
    }
    // Some errors repeat the text of their cause.
    texts.dedup_by(|cause, text| text.ends_with(cause.as_str()));
    texts.join(": ")
}
