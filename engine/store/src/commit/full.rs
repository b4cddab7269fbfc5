//! Keeps removals possible on a disk without free bytes or inodes.
//!
//! The journal cannot be emptied while it has objects whose files do not fit on the disk. Only removals end that state.
//! So the committer keeps the rest of the journal for them, and removes names without the journal once that is full too.

use super::Committer;
use super::writeback::FILED_AT_ONCE;
use crate::{Change, Disk, DiskError, DiskErrorKind, Request, StoreError};

impl<D: Disk> Committer<D> {
    /// Refuses the new objects of a group while earlier ones do not fit on the disk. Returns the other requests.
    pub(super) async fn refuse_objects_if_full(
        &mut self,
        mut group: Vec<Request<D::File>>,
    ) -> Vec<Request<D::File>> {
        let is_put = |request: &Request<D::File>| matches!(request.change, Change::Put(_));
        if self.was_stuck() && group.iter().any(is_put) {
            // The removals that wait for write-back may free the space.
            while self.write_back_some(FILED_AT_ONCE).await {}
            if self.is_stuck().await && !self.mountpath().is_halted() {
                group
                    .extract_if(.., |request| is_put(request))
                    .for_each(|put| (put.reply)(Err(self.why_stuck())));
            }
        }
        group
    }

    /// Handles a group that the journal has refused with `error`. If the journal is only full, a removal goes directly to
    /// its file. That is not possible for a name with an entry in the journal, because recovery would bring it back.
    pub(super) async fn without_journal(&mut self, group: Vec<Request<D::File>>, error: StoreError) {
        let is_full = matches!(error, StoreError::NoSpace(_));
        let (direct, refused): (Vec<_>, Vec<_>) = group.into_iter().partition(|request| {
            let (Some(journal), (bucket, Some(name))) = (&self.journal, request.change.key()) else {
                return false;
            };
            is_full
                && !matches!(request.change, Change::Put(_))
                && !journal.is_live(&(bucket.clone(), name.clone()))
        });
        refused.into_iter().for_each(|request| (request.reply)(Err(error.clone())));
        self.execute_in_rounds(direct).await;
    }

    /// Whether names wait that did not fit on the disk at their last try.
    pub(super) fn was_stuck(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.backlog.was_stuck())
    }

    /// Retries names that the full disk could not take, and returns whether some still do not fit.
    pub(super) async fn is_stuck(&mut self) -> bool {
        let Some(journal) = &mut self.journal else { return false };
        if !journal.backlog.is_stuck() {
            return false;
        }
        journal.backlog.retry();
        while self.write_back_some(FILED_AT_ONCE).await {}
        self.journal.as_ref().is_some_and(|j| j.backlog.is_stuck())
    }

    /// The refusal of a change that needs room in the journal.
    pub(super) fn why_stuck(&self) -> StoreError {
        self.shortage.clone().unwrap_or_else(|| DiskError::of_file("journal", DiskErrorKind::NoSpace).into())
    }
}
