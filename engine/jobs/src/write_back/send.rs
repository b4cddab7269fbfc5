//! Takes the entries of a queue to the origin, and removes them. The queue's table decides on each step.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, FutureExt, join, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use weir_agreement::runtime;
use weir_cache::back::{self, Bell, Done, Queue, Step, Sums};
use weir_cache::{Bug, injected};
use weir_store::Terms;
use weir_types::{Class, Error};
use weir_work::{EntryCall, TestWrite};

use super::LOOK;
use super::rounds::rule_of;
use crate::core::Core;

/// The first pause after a round that has released no entry. It grows while the origin makes no progress.
const TURN: Duration = Duration::from_millis(5);
/// The longest such pause.
const TURN_MAX: Duration = Duration::from_millis(500);

impl Core {
    pub(super) async fn send_forever(&self, queue: &Queue) {
        // One task listens to the queue. It wakes the other one, so that a slow round holds up no step.
        let changed = Bell::default();
        join(self.step_forever(queue, &changed), self.seek_turns(queue, &changed)).await;
    }

    async fn step_forever(&self, queue: &Queue, changed: &Bell) {
        let mut running = FuturesUnordered::new();
        while !queue.is_closed() {
            let has_lease = self.raft.lease().holds(runtime::now());
            if let Some(view) = self.view().ok().filter(|_| has_lease) {
                running.extend(
                    queue.next_steps(&view, self.cache.now()).into_iter().map(|step| self.step(queue, step)),
                );
            }
            changed.ring();
            let steps = async {
                while running.next().await.is_some() {}
                std::future::pending::<()>().await;
            };
            let _ = runtime::timeout(LOOK, select(pin!(steps), pin!(queue.work.rung()))).await;
        }
        changed.ring();
    }

    fn step<'s>(&'s self, queue: &'s Queue, step: Step) -> BoxFuture<'s, ()> {
        let entries = self.backend.entries();
        match step {
            Step::Remove(id) => {
                let removing = queue.removing(id);
                Box::pin(async move {
                    match self.backend.delete_object(&queue.entries, &id.name(), &Terms::default()).await {
                        Ok(_) => removing.removed(),
                        Err(error) => {
                            tracing::debug!("a finished change of {} stays for now: {error}", queue.bucket);
                            runtime::sleep(TURN_MAX).await;
                        }
                    }
                })
            }
            Step::Abandon(call, staged) => Box::pin(async move {
                if let Err(error) = async { entries?.abandon(call, staged).await }.await {
                    tracing::warn!("an upload is left at the origin of {}: {error}", queue.bucket);
                }
            }),
            Step::Stage(call) => {
                let attempt =
                    move |call| async move { self.backend.entries()?.stage(call).await.map(Done::Staged) };
                self.at_origin(queue, call.clone(), false, self.classified(queue, call, attempt).boxed())
            }
            Step::Send(call, staged) => {
                let attempt = move |call| {
                    let staged = staged.clone();
                    async move { self.backend.entries()?.send(call, staged).await.map(|()| Done::Arrived) }
                };
                self.at_origin(queue, call.clone(), true, self.classified(queue, call, attempt).boxed())
            }
        }
    }

    /// Runs a step. If the origin refuses a change that a later one could supersede, a test write shows whether it
    /// refuses all writes, as with expired credentials. Those must keep their order.
    async fn classified<F: Future<Output = Result<Done, Error>>>(
        &self,
        queue: &Queue,
        call: EntryCall,
        attempt: impl Fn(EntryCall) -> F,
    ) -> Result<Done, Error> {
        // A conflict with another writer needs an operator: the later change would overwrite that writer's object.
        let is_refusal = |error: &Error| Done::is_lasting(error) && error.class != Class::Blocked;
        let done = attempt(call.clone()).await;
        if call.must_not_overwrite && done.is_err() {
            let view = self.view()?;
            if !rule_of(&view, &queue.bucket, &queue.prefix)?.0.holds_overwrite(call.id.map_version) {
                // The flush that has confirmed it meanwhile must not see this failure.
                return attempt(EntryCall { must_not_overwrite: false, ..call }).await;
            }
        }
        let may_repair = call.is_replaced && !injected(Bug::RefusalNeverRepaired);
        if !(may_repair
            && done.as_ref().is_err_and(is_refusal)
            && self.try_write(&queue.bucket, &queue.prefix, TestWrite::Part).await.is_ok())
        {
            return done;
        }
        // The cause may have been fixed just before the test write.
        match attempt(call.clone()).await {
            Err(error) if is_refusal(&error) => {
                tracing::warn!(bucket = %call.bucket, name = %call.name, "a later change supersedes a refused one: {error}");
                Ok(Done::Refused(error))
            }
            done => done,
        }
    }

    /// Runs a step until it ends, or until it must not go on. `has_effect` says whether it can change the origin's object.
    fn at_origin<'s>(
        &'s self,
        queue: &'s Queue,
        call: EntryCall,
        has_effect: bool,
        mut work: BoxFuture<'s, Result<Done, Error>>,
    ) -> BoxFuture<'s, ()> {
        Box::pin(async move {
            call.progress.is_unanswered.store(false, Ordering::Release);
            let done = loop {
                if let Ok(done) = runtime::timeout(LOOK, &mut work).await {
                    break done;
                }
                if !self.may_go_on(queue, &call, has_effect) {
                    call.progress.is_unanswered.store(true, Ordering::Release);
                    break Err(Error::unavailable(
                        "this target has lost contact with the cluster, or ownership of the object",
                    ));
                }
            };
            drop(work);
            let done = done.unwrap_or_else(|error| {
                tracing::warn!(bucket = %call.bucket, name = %call.name, "retrying a pending change: {error}");
                Done::Failed(error)
            });
            let (now, is_unanswered) =
                (self.cache.now(), call.progress.is_unanswered.load(Ordering::Acquire));
            queue.end_step(
                call.id,
                done,
                (has_effect && is_unanswered).then(|| now + self.cache.pending().late()),
                now,
            );
        })
    }

    /// Parts have no effect, so they need no lease.
    fn may_go_on(&self, queue: &Queue, call: &EntryCall, has_effect: bool) -> bool {
        let Ok(view) = self.view() else { return false };
        let rule = view.write_back.at(&queue.bucket, &queue.prefix);
        rule.is_some_and(|rule| back::is_released(rule, call))
            && match has_effect {
                true => {
                    weir_cache::is_sender(&view, self.raft.lease(), runtime::now(), &call.bucket, &call.name)
                }
                false => view.is_own(&call.bucket, call.name.as_str()),
            }
    }

    /// Runs rounds while entries wait for their turn. The owners answer as soon as the awaited changes have arrived.
    async fn seek_turns(&self, queue: &Queue, changed: &Bell) {
        let (mut polls, mut awaited) = (FuturesUnordered::new(), BTreeSet::new());
        let (mut pause, mut before, mut repeated) = (TURN, Sums::default(), None);
        while !queue.is_closed() {
            // A new entry may wait for less than the polls in progress, which in turn may wait for that entry.
            if let Some(stamp) =
                queue.awaited().filter(|stamp| awaited.first().is_none_or(|first| stamp < first))
            {
                let is_long = before.repairs_until.is_none();
                awaited.insert(stamp);
                let is_repeat = repeated.take() == Some(stamp);
                polls.push(async move {
                    // A pause of the loop would also suspend the other polls, and the rounds that they share.
                    if is_repeat {
                        runtime::sleep(pause).await;
                    }
                    (stamp, self.round(queue, is_long.then_some(stamp)).await)
                });
            }
            let (stamp, sums) = match select(polls.next(), pin!(changed.rung())).await {
                Either::Left((Some(poll), _)) => poll,
                Either::Left((None, rung)) => {
                    rung.await;
                    continue;
                }
                Either::Right(_) => continue,
            };
            awaited.remove(&stamp);
            let sums = sums.unwrap_or_else(|error| {
                tracing::warn!("the pending changes of {}/{} wait: {error}", queue.bucket, queue.prefix);
                before.clone()
            });
            let has_advanced = (sums.least, sums.least_write) != (before.least, before.least_write);
            (pause, before) = (if has_advanced { TURN } else { (pause + pause / 4).min(TURN_MAX) }, sums);
            repeated = queue.awaited().filter(|awaited| *awaited == stamp);
        }
    }
}
