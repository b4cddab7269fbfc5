//! Decides when a target begins a job by itself, and when it begins the next one of the same kind.

use std::time::{Duration, Instant};

use weir_agreement::runtime;
use weir_cluster::{ClusterView, JobId, JobOrder, Jobs};

use crate::core::Core;
use crate::runner::parts::start_as;

/// Backoff before a job that could not do everything is begun again: it doubles each time, from the first
/// value up to the second.
const BEGIN_AGAIN: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(600)];
/// Pause after a job could not be begun, because the command was refused or not committed.
const ASK_AGAIN: Duration = Duration::from_secs(5);

/// State of a job that a target begins by itself, and begins again while work remains.
#[derive(Default)]
pub(super) struct AutoJob {
    /// The cause of the last job, such as the disk set that it was for.
    of: Option<u64>,
    /// The last mark (a number that identifies pending work) that the job covered. If a user stops the job, a
    /// new one still begins for a later mark.
    mark: u64,
    /// When the job was last seen running.
    at: Option<Instant>,
    /// Pause before the job is begun again for the same cause.
    rest: Duration,
    /// ID and cause of the last job that was requested, until its start is confirmed. The command may have
    /// been committed although the request failed.
    asked: Option<(JobId, u64)>,
    /// No job is requested before this time.
    not_before: Option<Instant>,
}

impl AutoJob {
    /// Begins a job if none of its kind runs, no user stopped the last one, and the backoff is over.
    pub(super) async fn tend(
        &mut self,
        core: &Core,
        view: &ClusterView,
        of: u64,
        mark: u64,
        order: JobOrder,
    ) {
        let Some(id) = self.next(&view.jobs, of, mark, &order) else { return };
        match start_as(core, id, order).await {
            Ok(()) => self.begin(of),
            Err(error) => {
                tracing::debug!("cannot start an automatic job of this target yet: {error}");
                self.not_before = Some(runtime::now() + ASK_AGAIN);
            }
        }
    }

    /// The ID of the job to begin, if one is due. A repeated request keeps its ID. So if the first command
    /// was committed and its answer was lost, no second job begins.
    fn next(&mut self, jobs: &Jobs, of: u64, mark: u64, order: &JobOrder) -> Option<JobId> {
        if let Some((_, asked_of)) = self.asked.take_if(|(id, _)| jobs.get(id.as_str()).is_some()) {
            self.begin(asked_of);
        }
        let like = || jobs.iter().filter(|job| job.order == *order);
        if like().any(|job| job.runs()) {
            self.mark = mark;
            self.goes_on();
            return None;
        }
        let last = like().max_by_key(|job| job.started_ns);
        let is_same = self.of == Some(of) && self.mark == mark;
        let was_stopped = is_same && last.is_some_and(|job| job.stopped.is_some());
        let waits = self.not_before.is_some_and(|then| runtime::now() < then);
        if was_stopped || waits || !self.is_due(of) {
            return None;
        }
        let again = self.asked.take().filter(|(_, asked_of)| *asked_of == of);
        let id = again.map_or_else(|| JobId::generate(runtime::random()), |(id, _)| id);
        self.asked = Some((id.clone(), of));
        self.mark = mark;
        Some(id)
    }

    fn is_due(&self, of: u64) -> bool {
        self.of != Some(of) || self.at.is_none_or(|at| runtime::since(at) >= self.rest)
    }

    fn goes_on(&mut self) {
        self.at = Some(runtime::now());
    }

    fn begin(&mut self, of: u64) {
        let [first, most] = BEGIN_AGAIN;
        self.rest = if self.of == Some(of) { (self.rest * 2).min(most) } else { first };
        self.of = Some(of);
        (self.asked, self.not_before) = (None, None);
        self.goes_on();
    }
}

#[cfg(test)]
mod tests {
    use weir_cluster::{Done, NodeId};

    use super::*;

    #[test]
    fn unfinished_jobs_start_again_after_growing_pauses() {
        let mut begun = AutoJob::default();
        assert!(begun.is_due(1));
        let [first, most] = BEGIN_AGAIN;
        for rest in [first, first * 2, first * 4, first * 8, most, most] {
            begun.begin(1);
            assert!(!begun.is_due(1) && begun.is_due(2), "at once for another set");
            assert_eq!(begun.rest, rest);
            begun.at = begun.at.and_then(|at| at.checked_sub(rest));
            assert!(begun.is_due(1));
        }
        begun.begin(2);
        assert_eq!(begun.rest, first);
    }

    fn resilver() -> (NodeId, JobOrder) {
        let target = NodeId::new("target01").unwrap();
        (target.clone(), JobOrder::Resilver { target })
    }

    #[test]
    fn refused_jobs_are_retried_with_the_same_id() {
        let ((_, order), jobs, mut begun) = (resilver(), Jobs::default(), AutoJob::default());
        let first = begun.next(&jobs, 1, 1, &order).unwrap();
        begun.not_before = Some(runtime::now() + ASK_AGAIN);
        assert_eq!(begun.next(&jobs, 1, 1, &order), None);
        begun.not_before = begun.not_before.and_then(|then| then.checked_sub(ASK_AGAIN));
        assert_eq!(begun.next(&jobs, 1, 1, &order), Some(first.clone()));
        assert!(begun.next(&jobs, 2, 2, &order).is_some_and(|id| id != first), "another set is another job");
        begun.begin(2);
        assert!(begun.not_before.is_none() && begun.asked.is_none());
    }

    #[test]
    fn stopping_a_job_stops_its_cause() {
        let ((target, order), mut jobs, mut begun) = (resilver(), Jobs::default(), AutoJob::default());
        let id = begun.next(&jobs, 0, 3, &order).unwrap();
        begun.begin(0);
        jobs.start(id.clone(), order.clone(), 5, vec![target.clone()]);
        assert_eq!(begun.next(&jobs, 0, 4, &order), None, "it runs, and sees to what came meanwhile");
        jobs.stop(&id, "asked to");
        jobs.end_part(&id, &target, Done::default(), 6);
        begun.at = begun.at.and_then(|at| at.checked_sub(begun.rest));
        assert_eq!(begun.next(&jobs, 0, 4, &order), None, "it was stopped");
        assert!(begun.next(&jobs, 0, 5, &order).is_some_and(|next| next != id));
    }

    #[test]
    fn jobs_agreed_without_an_answer_count_as_started() {
        let ((target, order), mut jobs, mut begun) = (resilver(), Jobs::default(), AutoJob::default());
        let id = begun.next(&jobs, 1, 1, &order).unwrap();
        begun.not_before = Some(runtime::now() + ASK_AGAIN);
        jobs.start(id.clone(), order.clone(), 5, vec![target.clone()]);
        assert_eq!(begun.next(&jobs, 1, 1, &order), None, "it runs");
        jobs.end_part(&id, &target, Done::default(), 6);
        assert_eq!(begun.next(&jobs, 1, 1, &order), None, "it rests");
        assert_eq!((begun.of, begun.rest), (Some(1), BEGIN_AGAIN[0]));
        assert!(begun.next(&jobs, 2, 2, &order).is_some_and(|next| next != id));
    }
}
