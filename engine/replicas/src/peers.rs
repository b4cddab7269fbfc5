//! Sends an owner's messages about one name to other targets.
//!
//! A target that does not answer holds a change up until the cluster has marked it away. Then the replica plan changes,
//! and the change begins again with other targets. So the loss of a target fails no request.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use weir_cluster::{ClusterView, Node, NodeId, Protected};
use weir_store::{CommitId, DiskError, DiskErrorKind, Prepared, Record, SlicedRange, StoreError};
use weir_types::{Class, Error, limits};

use crate::injected::{Bug, injected};
use crate::state::plan_of;
use crate::target::File;
use crate::{Answer, Message, Named, Order, Target, Undelivered, Verdict};

/// The operation in a `NoSpace` error that another target has caused.
pub const AT_REPLICA: &str = DiskError::AT_REPLICA;
/// Pause before a message is sent again.
const AGAIN: Duration = Duration::from_millis(50);
/// After this long without a lease, a target stops trying to deliver its messages. It is marked away by then.
const CUT_OFF: Duration = Duration::from_secs(2);
/// Longest wait for another target, or for a hand-over.
const PATIENCE: Duration = Duration::from_secs(limits::REPLICA_SECONDS_MAX);

/// The other targets, as the owner of a protected name sees them under one view.
pub(crate) struct Peers<'p, T> {
    pub(crate) target: &'p T,
    pub(crate) named: Named<'p>,
    pub(crate) view: Arc<ClusterView>,
    /// The number of the view's replica plan.
    pub(crate) plan: u64,
}

impl<'p, T: Target> Peers<'p, T> {
    /// Returns `None` if the bucket is not protected. Fails if another target owns the name.
    pub(crate) fn of_owner(
        target: &'p T,
        view: Arc<ClusterView>,
        named: Named<'p>,
    ) -> Result<Option<Self>, StoreError> {
        let Some(plan) = view.bmd.protected(named.bucket, named.digest).and(plan_of(&view)) else {
            return Ok(None);
        };
        if !view.is_own_digest(named.bucket, named.name.as_str(), named.digest) {
            return Err(StoreError::NotOwner);
        }
        target.state().refuse_after_loss()?;
        Ok(Some(Self { target, named, view, plan }))
    }

    /// The same targets, for messages about another name.
    pub(crate) fn about<'n>(&'n self, named: Named<'n>) -> Peers<'n, T> {
        Peers { target: self.target, named, view: self.view.clone(), plan: self.plan }
    }

    /// The targets of the name.
    pub(crate) fn name(&self) -> Result<Protected<'_>, StoreError> {
        let name = self.view.bmd.protected(self.named.bucket, self.named.digest);
        name.ok_or(StoreError::Bug("a protected bucket is not protected in the same view"))
    }

    pub(crate) fn is_me(&self, id: &NodeId) -> bool {
        self.view.me.target.as_ref() == Some(id)
    }

    /// Whether the replica plan has changed since the view.
    pub(crate) fn is_outdated(&self) -> bool {
        self.target.state().views.plan() != Some(self.plan)
    }

    /// Whether the replica plan already does without a target that cannot answer.
    fn has_left(&self, id: &NodeId) -> bool {
        self.view.has_failed_over(id)
            && !self.view.smap.targets.get(id).is_some_and(Node::has_responsive_disks)
    }

    /// Waits while a former owner may still answer reads of the name. Returns `true` if it had to wait. In that case
    /// `self` is out of date.
    pub(crate) async fn wait_for_hand_over(&self) -> Result<bool, StoreError> {
        let must_wait =
            |view: &ClusterView| view.bmd.is_handing_over() || view.is_bound_by_promise(|| self.target.now());
        if !must_wait(&self.view) || injected(Bug::HandOverSkipped) {
            return Ok(false);
        }
        let give_up = self.target.now() + PATIENCE;
        while self.target.state().views.load().is_some_and(|view| must_wait(&view)) {
            if self.target.now() >= give_up {
                return Err(StoreError::Replicas(
                    "not every node knows the new owners yet: try again".into(),
                ));
            }
            self.target.sleep(AGAIN / 5).await;
        }
        Ok(true)
    }

    /// The record of the object at another target.
    pub(crate) async fn look<'t>(
        &self,
        to: &'t NodeId,
    ) -> Result<(&'t NodeId, Option<Box<Record>>), StoreError> {
        match self.ask(to, Order::Look).await? {
            Answer::Record(found) => Ok((to, found)),
            _ => Err(mismatch(to)),
        }
    }

    /// Copies the object of another target to a work file.
    pub(crate) async fn fetch(&self, from: &NodeId) -> Result<(Prepared<File<T>>, Record), StoreError> {
        match self.ask(from, Order::Fetch).await? {
            Answer::Fetched(Some(fetched)) => Ok(*fetched),
            _ => Err(failed(from, "it lacks the object")),
        }
    }

    /// Reads a range from the replica or the slice of another target. The range must fit into memory.
    pub(crate) async fn read(
        &self,
        from: &NodeId,
        range: SlicedRange,
    ) -> Result<(Record, Vec<u8>), StoreError> {
        match self.ask(from, Order::Read(range)).await? {
            Answer::Bytes(Some(read)) => Ok(*read),
            _ => Err(failed(from, "it lacks the object")),
        }
    }

    /// Sends a message that changes nothing, once.
    async fn ask(&self, to: &NodeId, order: Order<File<T>>) -> Result<Answer<File<T>>, StoreError> {
        self.send(to, CommitId::default(), order).await.map_err(|why| undelivered(&self.view, to, why))
    }

    /// Tells one target to make a change, and retries while the target does not answer. Returns `false` if the replica
    /// plan has changed meanwhile.
    pub(crate) async fn tell(
        &self,
        to: &NodeId,
        turn: CommitId,
        order: Order<File<T>>,
    ) -> Result<bool, StoreError> {
        let mut answer = self.insist(to, turn, &order).await?;
        if let (Some(Answer::Changed(Verdict::Differs)), Order::SetCustom { over, record }) = (&answer, order)
        {
            // The target lacks the version whose metadata changes, so send it the whole replica.
            answer = self.insist(to, turn, &Order::Own { commit: over, record }).await?;
        }
        match answer {
            Some(Answer::Changed(Verdict::Done)) => Ok(true),
            Some(_) => Err(mismatch(to)),
            None => Ok(false),
        }
    }

    /// Repeats a message until the target answers. Returns `None` if the replica plan has changed meanwhile.
    pub(crate) async fn insist(
        &self,
        to: &NodeId,
        turn: CommitId,
        order: &Order<File<T>>,
    ) -> Result<Option<Answer<File<T>>>, StoreError> {
        let give_up = self.target.now() + PATIENCE;
        loop {
            let why = match self.send(to, turn, order.clone()).await {
                Ok(answer) => return Ok(Some(answer)),
                Err(Undelivered::Failed(why)) if why.is_temporary() => why,
                Err(why) => return Err(undelivered(&self.view, to, why)),
            };
            if self.is_outdated() {
                return Ok(None);
            }
            // A stopped sync may still name a target that has failed over. No new plan would end that wait, and
            // requests need the name's lock.
            if self.target.now() >= give_up || self.has_left(to) {
                return Err(failed(to, &why.message));
            }
            self.target.sleep(AGAIN).await;
        }
    }

    /// Sends one message. Gives up after [`CUT_OFF`] without a lease: a target that is cut off from the cluster never
    /// learns that the receiver is away, or that its own names have another owner.
    ///
    /// Also gives up under a new replica plan. A former and a new owner each hold their own lock of the name, and their
    /// messages wait for the other's lock.
    pub(crate) async fn send(
        &self,
        to: &NodeId,
        turn: CommitId,
        order: Order<File<T>>,
    ) -> Result<Answer<File<T>>, Undelivered> {
        let Self { target, named, plan, .. } = *self;
        let (bucket, name) = (named.bucket.clone(), named.name.clone());
        let message = Message { view: self.view.clone(), to: to.clone(), bucket, name, plan, turn, order };
        let cut_off = async {
            let without_lease = || target.state().views.lease()?.stale_for(target.now());
            while without_lease().is_none_or(|time| time < CUT_OFF) {
                target.sleep(CUT_OFF / 4).await;
                if target.state().views.load().is_some_and(|now| has_stalled(&now, to)) {
                    return Error::unavailable("one of its disks is stalled");
                }
                if self.is_outdated() {
                    return Error::unavailable("the replica plan has changed");
                }
            }
            Error::new(Class::Blocked, "this target has lost contact with the cluster")
        };
        match select(pin!(target.send(message)), pin!(cut_off)).await {
            Either::Left((answer, _)) => answer,
            Either::Right((why, _)) => Err(Undelivered::Failed(why)),
        }
    }
}

/// Whether all targets have made a change. Returns `false` if the replica plan has changed, even if a target failed.
pub(crate) fn all_told(told: Vec<Result<bool, StoreError>>) -> Result<bool, StoreError> {
    if told.iter().any(|told| matches!(told, Ok(false))) {
        return Ok(false);
    }
    told.into_iter().find(Result::is_err).unwrap_or(Ok(true))
}

fn has_stalled(view: &ClusterView, target: &NodeId) -> bool {
    view.smap.targets.get(target).is_some_and(|node| node.is_here() && !node.has_responsive_disks())
}

fn undelivered(view: &ClusterView, to: &NodeId, why: Undelivered) -> StoreError {
    match why {
        Undelivered::Failed(why) if matches!(why.class, Class::NoSpace) => {
            let error = DiskError::of_file(AT_REPLICA, DiskErrorKind::NoSpace);
            let host =
                view.smap.targets.get(to).map(|node| format!(" on {}", node.host())).unwrap_or_default();
            StoreError::NoSpace(DiskError { path: format!("t[{to}]{host}"), ..error })
        }
        Undelivered::Failed(why) => failed(to, &why.message),
        Undelivered::Damaged(error) => error,
    }
}

pub(crate) fn mismatch(to: &NodeId) -> StoreError {
    failed(to, "its response does not match the request")
}

fn failed(to: &NodeId, why: &str) -> StoreError {
    StoreError::Replicas(format!("t[{to}] did not make the change: {why}"))
}
