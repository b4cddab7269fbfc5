//! Keeps the client of a long copy or completion waiting, as S3 does: with status 200 and white space before the result.

use std::pin::pin;
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::join;
use weir_conn::{Conn, ConnError};
use weir_origin::{EarlyHead, Written};
use weir_s3::{Encryption, S3Code, S3Error, late, render};
use weir_shard::Op;
use weir_shard::http::answer::Answer;
use weir_shard::http::request::Handled;
use weir_shard::http::streamed::Streamed;
use weir_shard::object::place::Place;

use crate::s3::errors::Refusal;
use crate::s3::versions::with_version;
use crate::s3::{S3, identified, words};

/// Faster work gets its true status and all its header fields. pyarrow gives up after 3 s without a byte.
const SILENCE_MAX: Duration = Duration::from_millis(1500);
/// How soon the origin's head is passed on after that time.
const ORIGIN_POLL: Duration = Duration::from_millis(50);
/// The time between two spaces. AWS's C++ SDK demands one byte per second.
const SPACE_EVERY: Duration = Duration::from_millis(500);

impl S3<'_, '_> {
    /// Answers with the XML document that `work` yields. The work runs to its end even if the client has gone.
    pub(in crate::s3) async fn answer_when_done(
        &self,
        conn: &Conn,
        (op, place): (Op, &Place),
        early: &EarlyHead,
        work: impl Future<Output = Result<Answer, Refusal>>,
    ) -> Result<Handled, Refusal> {
        let mut work = pin!(work);
        let mut silence = SILENCE_MAX;
        loop {
            match conn.handle.timeout(silence, &mut work).await {
                Ok(done) => return self.answer(conn, op, done?).await,
                // A silent origin may hang. Some clients, such as obstore, retry a timeout only before the head.
                Err(_) if early.is_awaited() => silence = ORIGIN_POLL,
                Err(_) => break,
            }
        }
        let version = early.get().and_then(|written| written.version.clone());
        let mut body = Streamed::begin(self.request, conn, &self.early_head(early.get()));
        let (running, mut ended) = oneshot::channel::<()>();
        let work = async {
            let _running = running;
            work.await
        };
        let spaces = async {
            body.data(late::DECLARATION.as_bytes()).await?;
            while conn.handle.timeout(SPACE_EVERY, &mut ended).await.is_err() {
                body.data(b" ").await?;
            }
            Ok::<_, ConnError>(())
        };
        let (done, sent) = join(work, spaces).await;
        sent?;
        let done = done.and_then(|answer| of_version(answer, version.as_deref()));
        let answer = match done.map_err(|refusal| {
            refusal.unless_moving(S3Error::status, || place.may_be_elsewhere(self.request))
        }) {
            Ok(answer) => answer,
            Err(Refusal::Answer(error, _)) => words(self.request, &error),
            Err(Refusal::Gone(_) | Refusal::Broken { .. }) => return Err(Refusal::Broken { status: 200 }),
        };
        body.data(late::root(&answer.body)).await?;
        body.end().await?;
        Ok(Handled { op, status: answer.status, broken: false })
    }

    /// The head of such an answer, with the facts that the origin has stated so far.
    fn early_head(&self, written: Option<&Written>) -> Answer {
        let head = Answer::new(200).header("Content-Type", render::CONTENT_TYPE);
        let mut head = with_version(head, written.and_then(|written| written.version.as_deref()));
        for (name, value) in written.iter().flat_map(|written| written.fields.of_encryption()) {
            head = head.header(name, value.as_str());
        }
        if self.request.shard.shared.disks_encrypted
            && let Some((name, value)) = Encryption::confirmation(&self.request.head)
            && head.headers.iter().all(|(known, _)| known != name)
        {
            head = head.header(name, value);
        }
        identified(self.request, head)
    }
}

/// Fails if the head has named the version of a try that failed later.
fn of_version(answer: Answer, announced: Option<&str>) -> Result<Answer, Refusal> {
    let is_other = |(name, value): &(String, String)| {
        name == "x-amz-version-id" && announced.is_some_and(|id| id != value)
    };
    match answer.headers.iter().any(is_other) {
        true => Err(S3Error::new(
            S3Code::InternalError,
            "the origin has made another version than it announced: try again",
        )
        .into()),
        false => Ok(answer),
    }
}
