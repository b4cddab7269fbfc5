//! Results that clients fetch later: bucket summaries, kept for a limited time and in limited number.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use weir_agreement::ControlError;

/// Number of summaries kept. A new one replaces the oldest.
const SUMMARIES_MAX: usize = 256;
/// How long a finished summary is kept.
const SUMMARY_AGE_MAX: Duration = Duration::from_secs(600);

/// The progress of a summary.
#[derive(Clone, Debug)]
pub(crate) enum Outcome<T> {
    /// The count is in progress.
    Running,
    /// The result.
    Done(T),
    /// The error.
    Failed(ControlError),
}

/// Summaries by their job IDs.
pub(crate) struct Jobs<T> {
    jobs: Mutex<HashMap<String, (Instant, Outcome<T>)>>,
}

impl<T> Default for Jobs<T> {
    fn default() -> Self {
        Self { jobs: Mutex::default() }
    }
}

impl<T: Clone + Send + 'static> Jobs<T> {
    /// Starts a count, and returns its job ID.
    pub(crate) fn start(
        self: &Arc<Self>,
        count: impl Future<Output = Result<T, ControlError>> + Send + 'static,
    ) -> String {
        let id = job_id();
        self.begin(&id);
        let (all, job) = (self.clone(), id.clone());
        let count = weir_jobs::Caller::current().scope(Box::pin(count));
        tokio::spawn(async move {
            let outcome = match std::panic::AssertUnwindSafe(count).catch_unwind().await {
                Ok(Ok(result)) => Outcome::Done(result),
                Ok(Err(error)) => Outcome::Failed(error),
                Err(_) => Outcome::Failed(ControlError::Thread("the summary panicked".into())),
            };
            all.end(&job, outcome);
        });
        id
    }

    /// Notes a new job.
    fn begin(&self, id: &str) {
        let mut jobs = self.jobs.lock();
        jobs.retain(|_, (since, _)| since.elapsed() < SUMMARY_AGE_MAX);
        if jobs.len() >= SUMMARIES_MAX {
            let oldest = jobs.iter().min_by_key(|(_, (since, _))| *since).map(|(id, _)| id.clone());
            oldest.and_then(|id| jobs.remove(&id));
        }
        jobs.insert(id.to_owned(), (Instant::now(), Outcome::Running));
    }

    /// Notes the end of a job.
    fn end(&self, id: &str, outcome: Outcome<T>) {
        if let Some(job) = self.jobs.lock().get_mut(id) {
            *job = (Instant::now(), outcome);
        }
    }

    /// The progress of a job; `None` if there is no such job.
    pub(crate) fn get(&self, id: &str) -> Option<Outcome<T>> {
        self.jobs.lock().get(id).map(|(_, outcome)| outcome.clone())
    }
}

/// All results that this node keeps for clients.
#[derive(Default)]
pub(crate) struct Sessions {
    pub(crate) summaries: Arc<Jobs<Vec<weir_ais::BucketSummary>>>,
    pub(crate) shards: Arc<Jobs<weir_ais::ShardSummary>>,
}

/// A new ID for a job or a listing: a letter, then letters and digits. A listing keeps no state. Every
/// request says where its page begins, and the ID is only passed on from page to page.
pub(crate) fn job_id() -> String {
    weir_cluster::JobId::generate(rand::random()).to_string()
}
