//! Turns an entry without a readable copy into a possible loss. Listings skip its file, so it would count as arrived.
//!
//! Its key and stamp are unknown, so the loss concerns all rules of the bucket. The file is removed only once the
//! cluster state has the loss. Otherwise each later load would report it again.

use weir_cache::back::Queue;
use weir_cluster::{ClusterView, NodeId, WriteBackEdit};
use weir_types::{Class, EntryId, Error};

use crate::core::Core;

impl Core {
    /// Restores the unreadable entries that this target owns from their replicas, or reports their loss.
    pub(super) async fn check_damage(
        &self,
        view: &ClusterView,
        queue: &Queue,
        me: &NodeId,
    ) -> Result<(), Error> {
        let Queue { bucket, prefix, entries, .. } = queue;
        let is_own = |id: &EntryId| {
            view.bmd.protected(entries, id.digest).is_some_and(|name| name.owner() == Some(me))
        };
        let damaged = Vec::from_iter(self.unreadable(queue).await?.into_iter().filter(is_own));
        if damaged.is_empty() {
            return Ok(());
        }
        for id in damaged {
            unless_damaged(self.backend.sync_replicas(entries, &id.name(), None).await)?;
        }
        let lost = self.unreadable(queue).await?.into_iter().filter(is_own);
        let Some(newest) = lost.max_by_key(|id| id.map_version) else { return Ok(()) };
        if !self.is_reported(queue, newest) {
            let what = format!("a pending change of {bucket} has no readable copy");
            self.edit_write_back(bucket, prefix, WriteBackEdit::ReportLoss).await?;
            tracing::error!(file = %newest.name(), "{what}: see `weir flush {bucket}`");
        }
        self.remove_reported(queue).await
    }

    /// Removes the unreadable entries that the rule's possible loss covers, including replicas of other owners.
    pub(super) async fn remove_reported(&self, queue: &Queue) -> Result<(), Error> {
        for id in self.unreadable(queue).await? {
            if self.is_reported(queue, id) {
                self.backend.remove_unreadable(&queue.entries, &id.name()).await?;
            }
        }
        Ok(())
    }

    /// The map version of the rule's possible loss, if it has one.
    pub(super) fn loss_of(&self, queue: &Queue) -> Option<u64> {
        let view = self.view().ok()?;
        let rule = view.write_back.at(&queue.bucket, &queue.prefix)?;
        rule.may_have_lost().then_some(rule.trusted_from)
    }

    fn is_reported(&self, queue: &Queue, id: EntryId) -> bool {
        self.loss_of(queue).is_some_and(|version| id.map_version < version)
    }

    /// The entries that have a file on this target's disks, but no readable one.
    async fn unreadable(&self, queue: &Queue) -> Result<Vec<EntryId>, Error> {
        let mut found = Vec::new();
        for name in self.backend.unreadable(&queue.entries).await? {
            if unless_damaged(self.backend.object(&queue.entries, &name).await)?.flatten().is_none() {
                found.extend(EntryId::parse(name.as_str()));
            }
        }
        Ok(found)
    }
}

fn unless_damaged<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.class == Class::Damaged => Ok(None),
        result => result.map(Some),
    }
}
