//! Asks an origin whether it still has the version of an object that the node has. One request answers all callers
//! that ask at the same time, and brings the new version if there is one.

use std::collections::HashMap;
use std::sync::Arc;

use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::Shared;
use parking_lot::Mutex;
use weir_types::{Bucket, ObjectName};

use crate::backend::{Accepts, Backend};
use crate::handle::Call;
use crate::{GuardedDownload, OriginError, OriginStream, OriginsHandle, RemoteBucket};

/// A version that differs from the node's. All callers get the same value, and the first one takes the stream.
#[derive(Clone, Debug)]
pub struct NewVersion(Arc<Mutex<Option<(OriginStream, GuardedDownload)>>>);

impl NewVersion {
    /// The whole object from its first byte, and its registration as a download. `None` if another caller has it.
    pub fn take(&self) -> Option<(OriginStream, GuardedDownload)> {
        self.0.lock().take()
    }
}

/// `None`: the origin still has the version that the caller named.
type Answer = Result<Option<NewVersion>, OriginError>;
type Question = (RemoteBucket, ObjectName, String);

/// The pending requests, by bucket, object and ETag. The limit on calls bounds their number.
#[derive(Debug, Default)]
pub(crate) struct Questions(Mutex<HashMap<Question, Shared<oneshot::Receiver<Answer>>>>);

/// Held by the caller that sends the request. Dropping it lets another caller send one.
struct Asking<'q> {
    questions: &'q Questions,
    question: &'q Question,
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        self.questions.0.lock().remove(self.question);
    }
}

impl OriginsHandle {
    /// Reads an object unless it still has this ETag. `bucket` is the remote bucket's name in the cluster, under which
    /// the download is registered with the [`crate::CacheGuard`].
    pub fn get_unless(
        &self,
        bucket: &Bucket,
        remote: &RemoteBucket,
        object: &ObjectName,
        etag: String,
    ) -> Call<Option<NewVersion>> {
        let download = self.guard().download(bucket, object, Arc::default());
        let question = (remote.clone(), object.clone(), etag);
        let handle = self.clone();
        self.at(remote.kind(), move |origin| async move {
            get_unless(&origin, handle.questions(), &question, download).await
        })
    }
}

async fn get_unless(
    origin: &Arc<dyn Backend>,
    questions: &Questions,
    question: &Question,
    download: GuardedDownload,
) -> Answer {
    loop {
        let (tell, answer) = oneshot::channel();
        let asked = {
            let mut questions = questions.0.lock();
            let asked = questions.get(question).cloned();
            if asked.is_none() {
                questions.insert(question.clone(), answer.shared());
            }
            asked
        };
        let Some(asked) = asked else {
            let asking = Asking { questions, question };
            let answer = ask(origin, question, download).await;
            // Callers that arrive after this point send a new request.
            drop(asking);
            // Sending fails if no other caller is waiting.
            let _ = tell.send(answer.clone());
            return answer;
        };
        // If the caller that sent the request went away before the answer came, try again.
        if let Ok(answer) = asked.await {
            return answer;
        }
    }
}

async fn ask(
    origin: &Arc<dyn Backend>,
    (bucket, object, etag): &Question,
    download: GuardedDownload,
) -> Answer {
    match origin.clone().get((bucket, object), None, Accepts::Except(etag.clone())).await {
        // Some servers ignore the condition.
        Ok(stream) if stream.facts.etag.as_ref() == Some(etag) => Ok(None),
        Ok(stream) => Ok(Some(NewVersion(Arc::new(Mutex::new(Some((stream, download))))))),
        Err(OriginError::Denied { status: 304, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
