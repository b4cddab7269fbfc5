//! Asks all owners about the entries of a rule, and answers their questions.
//!
//! Answers count only if they are all of one replica plan. Each name then has exactly one owner among the targets that
//! have answered, so no entry is missed.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::try_join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use weir_agreement::{ControlError, PeerAnswer, PeerCall, runtime};
use weir_cache::back::{Amount, Entry, Epoch, Queue, Sums};
use weir_cache::{Bug, injected};
use weir_cluster::{ClusterView, Node, WriteBack};
use weir_types::{Bucket, Error, tagged};
use weir_work::peer::{PendingCall, PendingQuestion};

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
            answer(&self.round(queue, PendingQuestion::Sums(None)).await);
        }
    }

    /// Runs a round, and gives the queue its result.
    pub(super) async fn round(&self, queue: &Queue, what: PendingQuestion) -> Result<Sums, Error> {
        let (start, mut elsewhere) = (queue.begin_round(), Amount::default());
        let all =
            patiently(|| self.ask_owners::<Sums>(&queue.bucket, &queue.prefix, what.clone(), true)).await?;
        all.iter().filter(|(is_own, _)| !is_own).for_each(|(_, sums)| elsewhere += sums.stored);
        let sums = all.into_iter().map(|(_, sums)| sums).fold(Sums::default(), Sums::with);
        // The first answers to a long poll are old by its end.
        if !matches!(what, PendingQuestion::SumsAfter(_)) {
            queue.note_usage(&sums, elsewhere);
        }
        queue.end_round(&*self.view()?, start, &sums);
        Ok(sums)
    }

    /// Without a lease, the view may lack a rule, a loss, or a target that has joined and owns keys.
    pub fn expect_lease(&self) -> Result<(), Error> {
        match self.raft.lease().holds(runtime::now()) {
            true => Ok(()),
            false => Err(Error::unavailable("this node has lost contact with the cluster")),
        }
    }

    /// The answer of each owner, and whether that is this process. Empty if the rule has ended.
    pub(super) async fn ask_owners<T: DeserializeOwned>(
        &self,
        bucket: &Bucket,
        prefix: &str,
        what: PendingQuestion,
        needs_lease: bool,
    ) -> Result<Vec<(bool, T)>, Error> {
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
        Ok(owners.iter().map(|owner| view.me.is(owner)).zip(answers).collect())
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
        PendingQuestion::Sums(until) => encoded(&view, &pending.sums(&queue, &view, until).await?),
        PendingQuestion::SumsAfter(_) => encoded(&view, &pending.sums(&queue, &view, None).await?),
        PendingQuestion::Retry => {
            queue.retry();
            encoded(&view, &pending.sums(&queue, &view, None).await?)
        }
        PendingQuestion::Page(part) => encoded(&view, &queue.page(&view, &part.into()).await?),
        PendingQuestion::Stored(owner, after) => {
            encoded(&view, &load::stored(core, &view, rule, &owner, after).await?)
        }
        PendingQuestion::Dropped(scope) => {
            encoded(&view, &queue.changes(&view, |entry| scope.has(entry.name.as_str(), entry.stamp)).await?)
        }
        PendingQuestion::Deletions(after, except) => {
            let stays = |entry: &Entry| {
                !except.as_ref().is_some_and(|scope| scope.has(entry.name.as_str(), entry.stamp))
            };
            encoded(
                &view,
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

fn encoded(view: &ClusterView, answer: &impl Serialize) -> Result<Vec<u8>, ControlError> {
    tagged::encode_if(view.is_finalized(), answer)
        .map_err(|error| ControlError::Elsewhere(format!("pending changes: {error}")))
}
