//! One target runs the rounds of all writers, and leaves the idle owners out.
//!
//! An owner is *idle* if it has no entry and is accepting none. It asks the coordinator for a round before it accepts or
//! sends one. So an idle owner's answer holds until that owner calls, or the replica plan or the rule changes. The
//! coordinator stores nothing: after a restart or a failover, the first round asks all owners.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::{BoxFuture, try_join_all};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_cache::back::{Amount, Epoch, Queue, Sums};
use weir_cluster::{ClusterView, Node, NodeId, WriteBack, hrw};
use weir_types::{Bucket, Error};
use weir_work::peer::PendingQuestion;

use super::rounds::rule_of;
use crate::core::Core;
use crate::gather::may_hold;
use crate::shared_rounds::SharedRounds;

/// The owners that a waiting owner polls at a time.
const BLOCKERS_MAX: usize = 4;

/// A rule's bucket and prefix, the replica plan, and the log index at which the rule last changed.
type RuleState = (Bucket, String, u64, u64);
/// The sums of each owner.
type Answers = Arc<Vec<(NodeId, Sums)>>;

/// The result of a round for one owner.
#[derive(Serialize, Deserialize)]
pub(super) struct Round {
    pub(super) sums: Sums,
    /// The entries of the other owners.
    pub(super) elsewhere: Amount,
    /// Of the owners that have changes up to the awaited stamp, those whose turn comes last.
    pub(super) blockers: Vec<NodeId>,
}

/// The state of the coordinator.
#[derive(Default)]
pub(crate) struct Coordinator {
    rounds: SharedRounds<RuleState, Result<Answers, Error>>,
    idle: Mutex<Idle>,
}

#[derive(Default)]
struct Idle {
    /// Counts the calls of owners.
    calls: u64,
    /// The count at each owner's last call, about any rule: the cluster's limit counts the entries of all rules.
    called: BTreeMap<NodeId, u64>,
    /// The answers of idle owners, with the count at which they were asked.
    answers: BTreeMap<RuleState, BTreeMap<NodeId, (u64, Sums)>>,
}

/// The coordinator. All views of one replica plan give the same. There is none after a possible loss, because a returning
/// disk can then give an idle owner acknowledged entries.
pub(super) fn of<'v>(view: &'v ClusterView, rule: &WriteBack) -> Option<&'v Node> {
    let (replicas, epoch) = view.bmd.replicas().zip(Epoch::of(view, &rule.entries))?;
    if rule.may_have_lost() || replicas.may_be_unsure(epoch.bid) {
        return None;
    }
    let in_sync = view.smap.targets.keys().filter(|id| replicas.has_all(id.as_str()));
    view.smap.targets.get(hrw::pick_node(in_sync, 0)?)
}

impl Round {
    pub(super) fn of(all: &[(NodeId, Sums)], owner: &NodeId, awaited: Option<u64>) -> Self {
        let mut elsewhere = Amount::default();
        all.iter().filter(|(id, _)| id != owner).for_each(|(_, sums)| elsewhere += sums.stored);
        let mut blockers =
            Vec::from_iter(all.iter().filter(|(_, sums)| sums.least.is_some() && sums.least <= awaited));
        blockers.sort_by_key(|(_, sums)| Reverse(sums.least));
        let blockers = blockers.into_iter().take(BLOCKERS_MAX).map(|(id, _)| id.clone()).collect();
        let sums = all.iter().map(|(_, sums)| sums.clone()).fold(Sums::default(), Sums::with);
        Self { sums, elsewhere, blockers }
    }
}

impl Core {
    /// Runs a round for `owner`, or lets it share one. The future is boxed, because it answers a question and asks some.
    pub(super) fn coordinate<'c>(
        &'c self,
        view: &'c ClusterView,
        queue: &'c Queue,
        owner: &NodeId,
    ) -> BoxFuture<'c, Result<Answers, Error>> {
        self.coordinator.idle.lock().note_call(owner);
        Box::pin(async move {
            let state = state_of(view, &queue.bucket, &queue.prefix)?;
            self.coordinator.rounds.run(state.clone(), Box::pin(self.ask_busy(view, queue, &state))).await
        })
    }

    async fn ask_busy(&self, view: &ClusterView, queue: &Queue, state: &RuleState) -> Result<Answers, Error> {
        let (idle, rule) = (&self.coordinator.idle, (&queue.bucket, queue.prefix.as_str()));
        let (began, mut all, mut asked) = (idle.lock().calls, Vec::new(), Vec::new());
        for owner in view.smap.targets.values().filter(|target| may_hold(view, &queue.entries, target)) {
            match idle.lock().answer(state, &owner.id) {
                Some(sums) => all.push((owner.id.clone(), sums)),
                None => asked.push(async move {
                    let sums = self
                        .ask_about_pending::<Sums>(view, owner, rule, PendingQuestion::Sums(None))
                        .await?;
                    idle.lock().note_answer(state, &owner.id, began, &sums);
                    Ok::<_, Error>((owner.id.clone(), sums))
                }),
            }
        }
        let answers = try_join_all(asked).await;
        let mut idle = idle.lock();
        idle.tidy(&*self.view()?);
        all.extend(answers?);
        Ok(Arc::new(all))
    }
}

impl Idle {
    fn note_call(&mut self, owner: &NodeId) {
        self.calls += 1;
        self.called.insert(owner.clone(), self.calls);
    }

    fn note_answer(&mut self, state: &RuleState, owner: &NodeId, asked: u64, sums: &Sums) {
        if [sums.stored.changes, sums.accepting, sums.other_rules.changes] == [0; 3] {
            self.answers.entry(state.clone()).or_default().insert(owner.clone(), (asked, sums.clone()));
        }
    }

    /// The answer of an owner that is still idle.
    fn answer(&self, state: &RuleState, owner: &NodeId) -> Option<Sums> {
        let (asked, sums) = self.answers.get(state)?.get(owner)?;
        self.called.get(owner).is_none_or(|called| called <= asked).then(|| sums.clone())
    }

    /// Forgets former states and targets.
    fn tidy(&mut self, view: &ClusterView) {
        self.answers.retain(|state, _| state_of(view, &state.0, &state.1).is_ok_and(|now| now == *state));
        self.called.retain(|id, _| view.smap.targets.contains_key(id));
    }
}

fn state_of(view: &ClusterView, bucket: &Bucket, prefix: &str) -> Result<RuleState, Error> {
    let (rule, epoch) = rule_of(view, bucket, prefix)?;
    Ok((bucket.clone(), prefix.to_owned(), epoch.plan, rule.changed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::aws;

    #[test]
    fn an_owner_is_left_out_only_if_it_was_idle_after_its_last_call() {
        let (mut idle, owner) = (Idle::default(), NodeId::new("target01").unwrap());
        let (state, none) = (|plan| (aws("b"), String::new(), plan, 1), Sums::default());
        idle.note_call(&owner);
        for (asked, sums, is_left_out) in [
            // The call has overtaken this answer.
            (0, none.clone(), false),
            (1, Sums { accepting: 1, ..none.clone() }, false),
            (1, Sums { stored: Amount::of(0), ..none.clone() }, false),
            (1, Sums { other_rules: Amount::of(0), ..none.clone() }, false),
            (1, none, true),
        ] {
            idle.note_answer(&state(1), &owner, asked, &sums);
            assert_eq!(idle.answer(&state(1), &owner).is_some(), is_left_out, "{asked} {sums:?}");
        }
        assert_eq!(idle.answer(&state(2), &owner), None);
        idle.note_call(&owner);
        assert_eq!(idle.answer(&state(1), &owner), None);
    }
}
