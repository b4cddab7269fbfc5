//! An operator's changes of a rule, and the end of a rule whose entries are gone.

use std::time::Duration;

use weir_agreement::{Command, ControlError, runtime};
use weir_cache::back::{Amount, Queue};
use weir_cluster::{ClusterError, WriteBack, WriteBackChange, WriteBackEdit};
use weir_types::limits::{
    ACCEPTED_HEADERS_MAX, PENDING_CHANGES_USUAL, PENDING_REPLICAS_USUAL, PENDING_SHARE_OF_DISKS,
};
use weir_types::{Bucket, Error, ObjectName};
use weir_work::{RemoteOrigin, TestWrite};

use super::LOOK;
use crate::core::Core;
use crate::listings::keeper;

/// Pause between two looks whether an ending rule still has entries.
const END_LOOK: Duration = Duration::from_millis(250);
/// How long a command waits for the end of a rule that has no pending changes.
const END_WAIT: Duration = Duration::from_secs(5);

/// The limits that an operator states. The others stay as they are, or get their defaults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PendingLimits {
    /// See [`WriteBack::bytes_max`].
    pub bytes: Option<u64>,
    /// See [`WriteBack::changes_max`].
    pub changes: Option<u64>,
    /// The number of targets that have each pending change of the bucket.
    pub replicas: Option<u8>,
}

impl Core {
    /// Switches write-back on for a prefix, or changes its limits. A new rule needs an origin that takes a write.
    pub async fn set_write_back(
        &self,
        bucket: &Bucket,
        prefix: &str,
        limits: PendingLimits,
    ) -> Result<(), ControlError> {
        let view = self.view()?;
        let rule = view.write_back.at(bucket, prefix);
        let present = bucket.entries().and_then(|entries| Some(view.bmd.get(&entries)?.props.replicas()));
        let replicas = limits.replicas.or(present).unwrap_or(PENDING_REPLICAS_USUAL);
        let bytes_max = match limits.bytes.or(rule.map(|rule| rule.bytes_max)) {
            Some(bytes) => bytes,
            None => self.capacity().await? / PENDING_SHARE_OF_DISKS / u64::from(replicas.max(1)),
        };
        let changes_max =
            limits.changes.or(rule.map(|rule| rule.changes_max)).unwrap_or(PENDING_CHANGES_USUAL);
        let edit = WriteBackEdit::Set { bytes_max, changes_max, replicas };
        if rule.is_none() {
            let change =
                WriteBackChange { bucket: bucket.clone(), prefix: prefix.to_owned(), edit: edit.clone() };
            weir_cluster::WriteBacks::clone(&view.write_back).apply(&change, view.index, true)?;
            let tried = self.try_write(bucket, prefix, TestWrite::Object).await;
            tried
                .map_err(|error| error.about("write-back needs an origin that takes writes and deletions"))?;
        }
        self.edit_write_back(bucket, prefix, edit).await
    }

    /// Tests whether the origin accepts writes and deletions under a prefix.
    pub(super) async fn try_write(
        &self,
        bucket: &Bucket,
        prefix: &str,
        test: TestWrite,
    ) -> Result<(), Error> {
        let nonce = u64::from_le_bytes(runtime::random());
        let name =
            ObjectName::new(format!("{prefix}.weir-write-test-{nonce:016x}")).map_err(Error::invalid)?;
        let origin = RemoteOrigin::of(&*self.view()?, bucket);
        self.backend.entries()?.try_write(bucket, &origin, name, test).await
    }

    /// The bytes of the targets' file systems.
    async fn capacity(&self) -> Result<u64, ControlError> {
        let disks = self.all_mountpaths().await?;
        Ok(disks.iter().filter(|disk| disk.disabled.is_none()).map(|disk| disk.total()).sum())
    }

    /// Lets a rule take no new changes. It ends when the origin has the pending ones. If there are none, this waits for that.
    pub async fn end_write_back(&self, bucket: &Bucket, prefix: &str) -> Result<(), ControlError> {
        self.edit_write_back(bucket, prefix, WriteBackEdit::Close).await?;
        let began = runtime::now();
        while runtime::since(began) < END_WAIT && self.view()?.write_back.at(bucket, prefix).is_some() {
            if self.pending(bucket, prefix, None).await?.pending.changes > 0 {
                break;
            }
            runtime::sleep(LOOK).await;
        }
        Ok(())
    }

    /// Ends the rules of a bucket that is about to be removed. Fails if the origin lacks some change.
    pub(crate) async fn end_all_write_back(&self, bucket: &Bucket) -> Result<(), ControlError> {
        let (view, mut pending) = (self.view()?, Amount::default());
        for rule in view.write_back.rules(bucket) {
            pending += self.begin_flush(bucket, &rule.prefix).await?.1.pending;
        }
        if pending.changes > 0 {
            let what = format!(
                "{bucket} has {pending} that its origin lacks: wait for them with `weir flush {bucket}`"
            );
            return Err(ClusterError::Conflict { what }.into());
        }
        for rule in view.write_back.rules(bucket) {
            self.end_write_back(bucket, &rule.prefix).await?;
        }
        match self.view()?.write_back.rules(bucket).is_empty() {
            true => Ok(()),
            false => Err(Error::unavailable(format_args!(
                "the write-back of {bucket} ends within a minute, once all targets are present: try again then"
            ))
            .into()),
        }
    }

    /// Tells the cluster of the headers that the origin has accepted from this target.
    pub(super) async fn announce_forever(&self, queue: &Queue) {
        let mut announced = Vec::new();
        while !queue.is_closed() {
            queue.announcements.bell.rung().await;
            let Some(answer) = queue.announcements.take() else { continue };
            let new = Vec::from_iter(
                queue.accepted_headers().into_iter().filter(|digest| !announced.contains(digest)),
            );
            // A writer whose headers never repeat must not fill the Raft log.
            if !new.is_empty() && announced.len() < ACCEPTED_HEADERS_MAX {
                announced.extend_from_slice(&new);
                let edit =
                    self.edit_write_back(&queue.bucket, &queue.prefix, WriteBackEdit::AcceptHeaders(new));
                drop(runtime::timeout(END_WAIT, edit).await);
            }
            answer(&Ok(()));
        }
    }

    /// Has the cluster agree on a change of a rule.
    pub async fn edit_write_back(
        &self,
        bucket: &Bucket,
        prefix: &str,
        edit: WriteBackEdit,
    ) -> Result<(), ControlError> {
        let change = WriteBackChange { bucket: bucket.clone(), prefix: prefix.to_owned(), edit };
        self.raft.propose(Command::WriteBack(Box::new(change))).await.map(drop)
    }

    /// Removes an ending rule once no target has an entry of it. One target does this for all.
    pub(super) async fn end_forever(&self, queue: &Queue) {
        while !queue.is_closed() {
            runtime::sleep(END_LOOK).await;
            let Ok(view) = self.view() else { continue };
            let is_keeper = keeper(&view, &queue.bucket).is_some_and(|keeper| view.me.is(keeper));
            if let Some(rule) = view
                .write_back
                .at(&queue.bucket, &queue.prefix)
                .filter(|rule| rule.is_ending && is_keeper && !rule.may_have_lost())
                && let Err(error) = self.end_if_empty(&queue.bucket, rule).await
            {
                tracing::debug!(
                    "the write-back of {}/{} has not ended yet: {error}",
                    queue.bucket,
                    rule.prefix
                );
                runtime::sleep(8 * END_LOOK).await;
            }
        }
    }

    async fn end_if_empty(&self, bucket: &Bucket, rule: &WriteBack) -> Result<(), ControlError> {
        if self.pending(bucket, &rule.prefix, None).await?.stored.changes > 0 {
            return Ok(());
        }
        self.edit_write_back(bucket, &rule.prefix, WriteBackEdit::End { changed: rule.changed }).await?;
        // A cluster of one process has no task that completes removals.
        if self.raft.peers_state().is_none() && self.view()?.bmd.get(&rule.entries).is_none() {
            self.backend.remove_bucket_data(&rule.entries).await?;
            self.raft.propose(Command::EndRemoval { bucket: rule.entries.clone() }).await?;
        }
        Ok(())
    }
}
