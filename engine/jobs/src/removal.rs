//! Removes the data of a bucket from every target, and sends the requests that need all targets.
//!
//! | step | done by | an object that arrives |
//! |---|---|---|
//! | the bucket is marked, then removed from the view | the process that got the request | is refused |
//! | each target deletes the bucket's data; repeated until all have succeeded | the leader | - |
//! | the mark is cleared, and the name is free | the leader | belongs to another bucket |
//!
//! A target carries out one removal at a time, and checks the mark again before it begins. So a removal that
//! was requested before the mark was cleared cannot delete data of a new bucket with the same name. While a
//! target is away, the name does not become free, and no bucket with that name can be created. Only a remote bucket
//! does not wait for a target in maintenance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tokio::sync::Mutex;
use weir_agreement::{Command, ControlError, PeerAnswer, PeerCall, RaftNode, runtime};
use weir_cluster::{ClusterView, Node};
use weir_types::{Bucket, Error};
use weir_work::Backend;

use crate::core::Core;
use crate::gather::may_hold;

/// How long a target may take to delete a bucket's data or to answer a request about the bucket. After a
/// timeout, the leader requests the deletion again.
pub(crate) const TARGET_MAX: Duration = Duration::from_secs(120);
/// Pause between two checks of the leader for removals.
const LOOK: Duration = Duration::from_millis(100);
/// Pause after a failed removal.
const AGAIN: Duration = Duration::from_secs(2);
/// How long a request waits for the deletion of the data. After that it is answered, and the deletion
/// continues.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// A bucket that still exists after it was marked for this long was abandoned by the process that should
/// remove it. The mark is cleared and the bucket stays. Only for marks without an identity: see [`crate::marks`].
const MARKED_MAX: Duration = Duration::from_secs(300);
/// How long a process tries to remove a bucket that it has marked. That outlasts several elections.
const INSIST_MAX: Duration = Duration::from_secs(30);

/// Lets this process carry out one removal at a time.
#[derive(Clone, Default)]
pub(crate) struct Removals(Arc<Mutex<()>>);

impl Removals {
    /// Deletes this process's data of a bucket that is marked and gone from the view.
    pub(crate) async fn remove(
        &self,
        raft: &RaftNode,
        backend: &dyn Backend,
        bucket: &Bucket,
    ) -> Result<(), Error> {
        let _alone = self.0.lock().await;
        let is_due = raft
            .view()
            .is_ok_and(|view| view.bmd.get(bucket).is_none() && view.bmd.removing().contains(bucket));
        if !is_due {
            return Err(Error::busy(format!("bucket \"{bucket}\" is not being removed on this node")));
        }
        backend.remove_bucket_data(bucket).await
    }
}

/// Whether a target may have data of a removed bucket. A target in maintenance has given its cached copies up, but it
/// may still have replicas: the view does not say whether a removed bucket was protected.
fn may_have_data(view: &ClusterView, bucket: &Bucket, target: &Node) -> bool {
    !bucket.is_remote() || may_hold(view, bucket, target)
}

/// Whether the name of a removed bucket cannot become free before a target is back.
fn waits_for_return(view: &ClusterView, bucket: &Bucket) -> bool {
    view.smap.targets.values().any(|target| !target.is_here() && may_have_data(view, bucket, target))
}

impl Core {
    /// Waits until every change of the bucket that has begun on any target is done.
    pub async fn settle(&self, bucket: &Bucket) -> Result<(), ControlError> {
        self.across_failover(bucket, || self.at_holders(bucket, PeerCall::Settle)).await.map(drop)
    }

    /// Removes the cached copies of a remote bucket that stays in the cluster.
    pub async fn drop_copies(&self, bucket: &Bucket) -> Result<(), ControlError> {
        let is_asked = |view: &ClusterView, target: &Node| target.is_here() || may_hold(view, bucket, target);
        let before = self.view()?;
        self.at_targets(is_asked, bucket, PeerCall::DropCopies).await?;
        if before.may_be_moving(bucket) || self.view()?.owners_changed(bucket, before.owners(bucket)) {
            // An object may have migrated from a target that was asked late to one that was asked early.
            self.at_targets(is_asked, bucket, PeerCall::DropCopies).await?;
        }
        Ok(())
    }

    /// Proposes the removal of a bucket that this process has marked, and repeats it while the cluster cannot agree. A
    /// bucket that keeps its mark takes no objects, and gets no new replicas, until the mark is cleared.
    ///
    /// The command must name the bucket's ID, so that a late try cannot remove another bucket of that name.
    pub(crate) async fn insist_on(&self, destroy: Command) -> Result<(), ControlError> {
        let (begin, mut unclear) = (runtime::now(), None);
        loop {
            match self.raft.propose(destroy.clone()).await {
                Ok(_) => return Ok(()),
                Err(error @ ControlError::NoAgreement(_)) if runtime::since(begin) < INSIST_MAX => {
                    unclear = Some(error);
                    runtime::sleep(LOOK).await;
                }
                // An earlier try may be the reason of a refusal, and not every node need have applied that one yet.
                Err(error) => return Err(unclear.unwrap_or(error)),
            }
        }
    }

    /// Waits until the data of a removed bucket is deleted, at most `WAIT_MAX`. The data is invisible
    /// already.
    pub(crate) async fn await_removal(&self, bucket: &Bucket) -> Result<(), ControlError> {
        let begin = runtime::now();
        loop {
            let view = self.view()?;
            if !view.bmd.removing().contains(bucket)
                || waits_for_return(&view, bucket)
                || runtime::since(begin) > WAIT_MAX
            {
                return Ok(());
            }
            runtime::sleep(LOOK / 10).await;
        }
    }

    /// While this process leads: completes all removals, one after the other.
    pub(crate) async fn remove_forever(self: Arc<Self>) {
        let mut marked: BTreeMap<Bucket, Instant> = BTreeMap::new();
        // The buckets whose data waits only for targets that are away.
        let mut waiting: BTreeSet<Bucket> = BTreeSet::new();
        let mut not_before = runtime::now();
        loop {
            runtime::sleep(LOOK).await;
            let Ok(view) = self.view() else { continue };
            if !self.raft.surely_leads() || view.bmd.removing().is_empty() || runtime::now() < not_before {
                continue;
            }
            marked.retain(|bucket, _| view.bmd.removing().contains(bucket));
            waiting.retain(|bucket| view.bmd.removing().contains(bucket) && waits_for_return(&view, bucket));
            for bucket in view.bmd.removing() {
                let waits = waits_for_return(&view, bucket);
                let is_asked = |now: &ClusterView, target: &Node| {
                    target.is_here() || (!waits && may_have_data(now, bucket, target))
                };
                let since = *marked.entry(bucket.clone()).or_insert_with(runtime::now);
                let mark = view.bmd.mark(bucket);
                let is_over = match view.bmd.get(bucket) {
                    Some(_) if mark.is_some() || view.jobs.renaming(bucket).is_some() => false,
                    Some(_) if runtime::since(since) <= MARKED_MAX => false,
                    Some(_) => {
                        tracing::warn!("the removal of {bucket} was interrupted, so the bucket stays");
                        true
                    }
                    None if waiting.contains(bucket) => false,
                    None => match self.at_targets(is_asked, bucket, PeerCall::RemoveData).await {
                        Ok(_) if !waits => true,
                        Ok(_) => {
                            tracing::info!("the name of {bucket} is free when every target is back");
                            waiting.insert(bucket.clone());
                            false
                        }
                        Err(error) => {
                            // A target may not have applied the removal yet, so the first try often fails.
                            match runtime::since(since) > AGAIN {
                                true => tracing::warn!("cannot delete the data of {bucket} yet: {error}"),
                                false => tracing::debug!("cannot delete the data of {bucket} yet: {error}"),
                            }
                            not_before = runtime::now() + AGAIN;
                            false
                        }
                    },
                };
                if is_over
                    && let Err(error) = self.raft.propose(Command::unmark(bucket.clone(), mark, true)).await
                {
                    tracing::warn!("{bucket} is removed, and its name is not free yet: {error}");
                }
            }
        }
    }

    /// Sends a request to the targets that may have objects of the bucket. Fails if one does not answer.
    async fn at_holders(
        &self,
        bucket: &Bucket,
        call: fn(Bucket) -> PeerCall,
    ) -> Result<Vec<PeerAnswer>, ControlError> {
        self.at_targets(|view, target| may_hold(view, bucket, target), bucket, call).await
    }

    /// Sends a request about a bucket to some targets, this process included. Fails if one does not answer. The others
    /// carry the request out all the same.
    async fn at_targets(
        &self,
        is_asked: impl Fn(&ClusterView, &Node) -> bool,
        bucket: &Bucket,
        call: fn(Bucket) -> PeerCall,
    ) -> Result<Vec<PeerAnswer>, ControlError> {
        let view = self.view()?;
        let mut asked = Vec::new();
        for target in view.smap.targets.values() {
            if is_asked(&view, target) {
                let answer = Box::pin(self.at_target(target, call(bucket.clone())));
                asked.push(self.until_failover(target, bucket, answer));
            }
        }
        join_all(asked).await.into_iter().collect()
    }

    /// Sends a request to one target, which may be this process.
    pub async fn at_target(&self, target: &Node, call: PeerCall) -> Result<PeerAnswer, ControlError> {
        self.ask(target, call, TARGET_MAX).await
    }
}
