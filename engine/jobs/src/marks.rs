//! Reopens a bucket whose removal was abandoned after the bucket had been marked.
//!
//! | the node that made the mark | the mark is cleared by |
//! |---|---|
//! | has given up the request, or has restarted | that node |
//! | is offline, or has left the cluster | the leader |
//!
//! Clearing a mark too early is safe: the request can then no longer destroy the bucket, even under a later mark.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use weir_agreement::{Command, ControlError, runtime};
use weir_cluster::{ClusterView, Node, RemovalMark};
use weir_types::Bucket;

use crate::core::Core;

/// Pause between two checks for abandoned marks.
const INTERVAL: Duration = Duration::from_millis(500);

/// The IDs of the marks whose requests run in this process.
#[derive(Default)]
pub(crate) struct Marks(Mutex<BTreeSet<u64>>);

/// Keeps a mark from being cleared until it is dropped.
pub(crate) struct HeldMark<'m> {
    marks: &'m Marks,
    pub(crate) mark: Option<RemovalMark>,
}

impl Marks {
    /// Creates the mark for a new request.
    pub(crate) fn hold(&self, view: &ClusterView) -> HeldMark<'_> {
        let node = view.me.id().cloned();
        let mark = node.map(|node| RemovalMark { id: u64::from_le_bytes(runtime::random()), node });
        self.0.lock().extend(mark.iter().map(|mark| mark.id));
        HeldMark { marks: self, mark }
    }

    pub(crate) fn is_held(&self, mark: &RemovalMark) -> bool {
        self.0.lock().contains(&mark.id)
    }
}

impl Drop for HeldMark<'_> {
    fn drop(&mut self) {
        if let Some(mark) = &self.mark {
            self.marks.0.lock().remove(&mark.id);
        }
    }
}

impl Core {
    /// Marks a bucket, and returns its ID.
    pub(crate) async fn begin_removal(
        &self,
        bucket: &Bucket,
        bid: Option<u64>,
        held: &HeldMark<'_>,
    ) -> Result<u64, ControlError> {
        let begin = Command::BeginRemoval { bucket: bucket.clone(), bid, mark: held.mark.clone() };
        let begun = self.raft.propose(begin).await;
        if let (Err(ControlError::NoAgreement(_)), Some(mark)) = (&begun, &held.mark) {
            // The mark may have been set, and the client's retry would get a conflict. If this fails too, the loop below
            // clears the mark.
            let _ = self.raft.propose(Command::unmark(bucket.clone(), Some(mark), false)).await;
        }
        Ok(begun?.into_bucket()?.bid)
    }

    pub(crate) async fn clear_marks_forever(self: Arc<Self>) {
        loop {
            runtime::sleep(INTERVAL).await;
            let Ok(view) = self.view() else { continue };
            for bucket in view.bmd.removing().iter().filter(|bucket| view.bmd.get(bucket).is_some()) {
                let Some(mark) = view.bmd.mark(bucket).filter(|mark| self.is_abandoned(&view, mark)) else {
                    continue;
                };
                match self.raft.propose(Command::unmark(bucket.clone(), Some(mark), false)).await {
                    Ok(applied) if applied.bucket.is_none() => {}
                    Ok(_) => tracing::warn!("the removal of {bucket} was interrupted, so the bucket stays"),
                    Err(error) => tracing::debug!("cannot reopen {bucket} yet: {error}"),
                }
            }
        }
    }

    fn is_abandoned(&self, view: &ClusterView, mark: &RemovalMark) -> bool {
        match view.me.has(mark.node.as_str()) {
            true => !self.marks.is_held(mark),
            false => {
                self.raft.surely_leads() && !view.smap.node(mark.node.as_str()).is_some_and(Node::is_here)
            }
        }
    }
}
