//! Asks all owners about the entries of a rule, and answers their questions.
//!
//! Answers count only if they are all of one replica plan. Each name then has exactly one owner among the targets that
//! have answered, so no entry is missed.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use serde::Serialize;
use serde::de::DeserializeOwned;
use weir_agreement::{ControlError, PeerAnswer, PeerCall, runtime};
use weir_cache::back::{Entry, Epoch, Queue, Sums};
use weir_cache::{Bug, injected};
use weir_cluster::{ClusterView, Node, NodeId, WriteBack};
use weir_types::{Bucket, Error, tagged};
use weir_work::peer::{PendingCall, PendingQuestion};

use super::coordinator::{self, Round};
use super::{LOOK, PATIENCE, load, patiently};
use crate::core::Core;
use crate::gather::{may_hold, unexpected};

/// How long an owner holds back its answer to [`PendingQuestion::SumsAfter`].
const LONG_POLL: Duration = Duration::from_millis(500);

/// The rule with a prefix, and the state that all answers about it must be of.
pub(super) fn rule_of<'v>(
    view: &'v ClusterView,
    bucket: &Bucket,
    prefix: &str,
) -> Result<(&'v WriteBack, Epoch), Error> {
    let rule = view.write_back.at(bucket, prefix);
    let both = rule.and_then(|rule| Some((rule, Epoch::of(view, &rule.entries)?)));
    both.ok_or_else(|| Error::unavailable(format_args!("the write-back of {bucket}/{prefix} has just ended")))
}

impl Core {
    /// The sums of a rule's entries in the cluster: of all, or of those up to a stamp. Zero if the rule has ended.
    pub async fn pending(&self, bucket: &Bucket, prefix: &str, until: Option<u64>) -> Result<Sums, Error> {
        self.sums(bucket, prefix, PendingQuestion::Sums(until)).await
    }

    /// Like [`Self::pending`], after the changes that have failed were made ready for another try.
    pub async fn retry_pending(&self, bucket: &Bucket, prefix: &str) -> Result<Sums, Error> {
        self.sums(bucket, prefix, PendingQuestion::Retry).await
    }

    /// The sums of the entries that this target owns, as far as it knows them.
    pub fn pending_here(&self, bucket: &Bucket, rule: &WriteBack) -> Sums {
        self.cache.pending().queue(bucket, rule).known_sums(rule)
    }

    async fn sums(&self, bucket: &Bucket, prefix: &str, what: PendingQuestion) -> Result<Sums, Error> {
        let all = patiently(|| self.ask_owners::<Sums>(bucket, prefix, what.clone(), true)).await?;
        Ok(all.into_iter().map(|(_, sums)| sums).fold(Sums::default(), Sums::with))
    }

    /// Runs one round for all requests of this target that wait for one.
    pub(super) async fn round_forever(&self, queue: &Queue) {
        while !queue.is_closed() {
            queue.rounds.bell.rung().await;
            let Some(answer) = queue.rounds.take() else { continue };
            answer(&self.round(queue, None).await);
        }
    }

    /// Runs a round. If the origin lacks changes up to the stamp `awaited`, waits a while for those, and runs another.
    pub(super) async fn round(&self, queue: &Queue, awaited: Option<u64>) -> Result<Sums, Error> {
        let Round { sums, blockers, .. } = self.apply_round(queue, awaited).await?;
        let Some(stamp) = awaited.filter(|_| !blockers.is_empty()) else { return Ok(sums) };
        let (view, rule) = (self.view()?, (&queue.bucket, queue.prefix.as_str()));
        let blockers = blockers.iter().filter_map(|id| view.smap.targets.get(id));
        let polls = Vec::from_iter(blockers.map(|owner| {
            self.ask_about_pending::<Sums>(&view, owner, rule, PendingQuestion::SumsAfter(stamp))
        }));
        // The polls only choose the time of the next round, which reports any failure.
        drop(runtime::timeout(2 * LONG_POLL, join_all(polls)).await);
        Ok(self.apply_round(queue, None).await?.sums)
    }

    /// Runs one round, and gives the queue its result.
    async fn apply_round(&self, queue: &Queue, awaited: Option<u64>) -> Result<Round, Error> {
        let start = queue.begin_round();
        let round = patiently(|| self.try_round(queue, awaited)).await?;
        queue.note_usage(&round.sums, round.elsewhere);
        queue.end_round(&*self.view()?, start, &round.sums);
        Ok(round)
    }

    async fn try_round(&self, queue: &Queue, awaited: Option<u64>) -> Result<Round, Error> {
        self.expect_lease()?;
        let (view, me) = (self.view()?, &self.identity().target);
        let (bucket, prefix) = (&queue.bucket, queue.prefix.as_str());
        match view.write_back.at(bucket, prefix).and_then(|rule| coordinator::of(&view, rule)) {
            Some(target) => {
                let what = PendingQuestion::Round(me.clone(), awaited);
                self.ask_about_pending(&view, target, (bucket, prefix), what).await
            }
            None => {
                let all = self.ask_owners(bucket, prefix, PendingQuestion::Sums(None), false).await?;
                Ok(Round::of(&all, me, awaited))
            }
        }
    }

    /// Without a lease, the view may lack a rule, a loss, or a target that has joined and owns keys.
    pub fn expect_lease(&self) -> Result<(), Error> {
        match self.raft.lease().holds(runtime::now()) {
            true => Ok(()),
            false => Err(Error::unavailable("this node has lost contact with the cluster")),
        }
    }

    /// The ID and the answer of each owner. Empty if the rule has ended.
    pub(super) async fn ask_owners<T: DeserializeOwned>(
        &self,
        bucket: &Bucket,
        prefix: &str,
        what: PendingQuestion,
        needs_lease: bool,
    ) -> Result<Vec<(NodeId, T)>, Error> {
        if needs_lease {
            self.expect_lease()?;
        }
        let view = self.view()?;
        let Some(rule) = view.write_back.at(bucket, prefix) else { return Ok(Vec::new()) };
        if matches!(what, PendingQuestion::Page(_)) {
            // After a loss, no owner may be left to say so.
            weir_cache::back::expect_no_loss(bucket, rule)?;
        }
        let owners = Vec::from_iter(
            view.smap.targets.values().filter(|target| may_hold(&view, &rule.entries, target)),
        );
        let asked =
            owners.iter().map(|owner| self.ask_about_pending(&view, owner, (bucket, prefix), what.clone()));
        let answers = try_join_all(Vec::from_iter(asked)).await?;
        Ok(owners.iter().map(|owner| owner.id.clone()).zip(answers).collect())
    }

    /// Asks one target, which may be this process.
    pub(super) async fn ask_about_pending<T: DeserializeOwned>(
        &self,
        view: &ClusterView,
        target: &Node,
        (bucket, prefix): (&Bucket, &str),
        what: PendingQuestion,
    ) -> Result<T, Error> {
        let (rule, epoch) = rule_of(view, bucket, prefix)?;
        let (bucket, prefix, state) = (bucket.clone(), prefix.to_owned(), (epoch.plan, rule.changed));
        let call =
            PeerCall::Pending(Box::new(PendingCall { bucket, prefix, index: view.index, state, what }));
        let mut asked = pin!(self.unless_away(target, self.ask(target, call, PATIENCE + LOOK)));
        let answer = loop {
            if let Ok(answer) = runtime::timeout(LOOK, &mut asked).await {
                break answer?;
            }
            // The call may have been lost while this process was cut off. Requests under the new plan wait behind it.
            if Epoch::of(&*self.view()?, &rule.entries) != Some(epoch) {
                return Err(owners_changing());
            }
        };
        let answer = match answer {
            PeerAnswer::Page(bytes) => tagged::decode_either(&bytes).ok(),
            _ => None,
        };
        Ok(answer.ok_or_else(|| unexpected(target))?)
    }
}

/// Answers a question, once this process has applied the sender's log index.
pub(crate) async fn answer(core: &Core, call: PendingCall) -> Result<Vec<u8>, ControlError> {
    let (pending, view) = (core.cache.pending(), core.view()?);
    let queue = pending.queue(&call.bucket, rule_of(&view, &call.bucket, &call.prefix)?.0);
    if let PendingQuestion::SumsAfter(stamp) = call.what {
        let _ = runtime::timeout(LONG_POLL, queue.sent(stamp)).await;
    }
    let view = core.view()?;
    let (rule, epoch) = rule_of(&view, &call.bucket, &call.prefix)?;
    if call.state != (epoch.plan, rule.changed) && !injected(Bug::RoundAcrossPlans) {
        return Err(owners_changing().into());
    }
    let answer = match call.what {
        PendingQuestion::Sums(until) => encoded(&pending.sums(&queue, &view, until).await?),
        PendingQuestion::SumsAfter(_) => encoded(&pending.sums(&queue, &view, None).await?),
        PendingQuestion::Round(owner, awaited) => {
            let all = core.coordinate(&view, &queue, &owner).await?;
            encoded(&Round::of(&all, &owner, awaited))
        }
        PendingQuestion::Retry => {
            queue.retry();
            encoded(&pending.sums(&queue, &view, None).await?)
        }
        PendingQuestion::Page(part) => encoded(&queue.page(&view, &part.into()).await?),
        PendingQuestion::Stored(owner, after) => {
            encoded(&load::stored(core, &view, rule, &owner, after).await?)
        }
        PendingQuestion::Dropped(scope) => {
            encoded(&queue.changes(&view, |entry| scope.has(entry.name.as_str(), entry.stamp)).await?)
        }
        PendingQuestion::Deletions(after, except) => {
            let stays = |entry: &Entry| {
                !except.as_ref().is_some_and(|scope| scope.has(entry.name.as_str(), entry.stamp))
            };
            encoded(
                &queue
                    .changes(&view, |entry| entry.object.is_none() && entry.stamp > after && stays(entry))
                    .await?,
            )
        }
    };
    // The load for this answer may have found a loss, which the sender must learn first.
    if core.loss_of(&queue).is_some_and(|version| version != rule.trusted_from) {
        return Err(Error::unavailable("pending changes may have just been lost").into());
    }
    answer
}

fn owners_changing() -> Error {
    Error::unavailable("the owners of pending changes are changing")
}

fn encoded(answer: &impl Serialize) -> Result<Vec<u8>, ControlError> {
    tagged::encode(answer).map_err(|error| ControlError::Elsewhere(format!("pending changes: {error}")))
}
