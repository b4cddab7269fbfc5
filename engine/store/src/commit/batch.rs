//! Takes batches of changes, and sends each change through the journal or through a round.

use std::sync::atomic::Ordering;

use super::{Committer, round};
use crate::generation::Slot;
use crate::{Change, Disk, Request};

impl<D: Disk> Committer<D> {
    /// Carries out a batch of changes, ideally at most [`weir_types::limits::COMMIT_BATCH_MAX`]. Each request
    /// is answered once, when its change is as durable as requested. Changes of one name keep the batch's
    /// order; syncs run in parallel.
    pub async fn execute(&mut self, batch: Vec<Request<D::File>>) {
        self.execute_with(batch, Vec::new).await;
    }

    /// Like [`execute`](Self::execute), and goes on with the batches that `more` returns while changes go through the
    /// journal. It plans them during the journal's writes. `more` must not wait: it returns an empty batch instead.
    pub async fn execute_with(
        &mut self,
        mut batch: Vec<Request<D::File>>,
        mut more: impl FnMut() -> Vec<Request<D::File>>,
    ) {
        while !batch.is_empty() {
            batch = match self.are_journaled(&batch) {
                true => self.execute_journaled(batch, &mut more).await,
                false => {
                    self.execute_mixed(batch).await;
                    Vec::new()
                }
            };
        }
    }

    /// Carries out a batch in which some changes, or all, bypass the journal.
    async fn execute_mixed(&mut self, batch: Vec<Request<D::File>>) {
        let runs = match batch.iter().any(|request| self.is_journaled(&request.change)) {
            true => round::runs(batch, |change| self.is_journaled(change)),
            false => vec![(false, batch)],
        };
        for (journaled, run) in runs {
            // An earlier run may have given one of the names an extent.
            if journaled && (self.keeper.is_none() || self.are_journaled(&run)) {
                self.execute_journaled(run, &mut Vec::new).await;
            } else {
                self.mountpath().batches.fetch_add(1, Ordering::Relaxed);
                run.iter().for_each(|request| self.tell_of_removal(request));
                self.execute_in_rounds(run).await;
            }
        }
        if !self.mountpath().is_halted() {
            self.poll_flush().await;
        }
        self.free_segments().await;
        self.refresh_work_files().await;
    }

    /// Invalidates cached open objects when a combined change removes a name, even if this disk has no file
    /// left to remove. A reader may still have a copy open that this mountpath has lost.
    pub(super) fn tell_of_removal(&self, Request { change, combined, .. }: &Request<D::File>) {
        let removes = matches!(change, Change::Delete { .. } | Change::Release { .. });
        if let (true, true, (bucket, Some(name))) = (removes, combined.is_some(), change.key()) {
            let (generations, slot) = (&self.mountpath().generations, Slot::of(bucket, name));
            generations.begin(slot);
            generations.end(slot);
        }
    }
}
