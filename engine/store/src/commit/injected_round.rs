//! A round with an injected bug. It runs the real steps and interferes between them, which keeps test code out of the
//! steps themselves.

use super::step::{Action, Step};
use super::{Bug, Changing, Committer};
use crate::record::RECORD_XATTR;
use crate::{Access, Disk, DiskError};

impl<D: Disk> Committer<D> {
    pub(super) async fn round_with(&mut self, bug: Bug, mut steps: Vec<Step<D::File>>) {
        let mut records = Vec::new();
        for step in &mut steps {
            if let (Bug::NameBeforeRecord, Action::File { to, record, .. }) = (bug, &step.action) {
                records.push((to.clone(), record.clone()));
            }
            let done = self.spoil_files(bug, step).await;
            self.note(step, done);
        }
        self.sync_files_and_log(&mut steps).await;
        let durable: Vec<bool> = steps.iter().map(|step| step.durable).collect();
        steps.iter_mut().for_each(|step| step.durable &= bug != Bug::SidecarNotSynced);
        self.place_sidecars(&mut steps).await;
        for (step, durable) in steps.iter_mut().zip(durable) {
            step.durable = durable;
            let done = self.remove_early(bug, step).await;
            self.note(step, done);
        }
        let changing =
            (bug != Bug::BumpAfterRename).then(|| Changing::begin(&self.mountpath().generations, &steps));
        self.make_visible(&mut steps).await;
        for (path, record) in records {
            if let Ok(file) = self.volume.disk.open(&path, Access::Buffered).await {
                let _ = self.volume.disk.xattr_set(&file, RECORD_XATTR, &record).await;
            }
        }
        for step in &mut steps {
            match (bug, step.removal) {
                (Bug::AnswerBeforeSync, _) => step.answer_early(),
                (Bug::NoDirSync, false) | (Bug::NoSyncOnDelete, true) => step.touched = None,
                (Bug::NoSyncOfCustom, _) => step.changed_file = None,
                _ => {}
            }
        }
        self.sync_names(&mut steps).await;
        let changing = changing.unwrap_or_else(|| Changing::begin(&self.mountpath().generations, &steps));
        self.conclude(steps, changing).await;
    }

    /// Applies the bugs that take effect before step 2.
    async fn spoil_files(&self, bug: Bug, step: &mut Step<D::File>) -> Result<(), DiskError> {
        let Action::File { work, before, .. } = &mut step.action else { return Ok(()) };
        step.bytes_synced = matches!(bug, Bug::NoFileSync | Bug::SidecarNotSynced | Bug::SyncErrorIgnored);
        match bug {
            Bug::SidecarNotSynced => self.volume.disk.sync(work.file()).await?,
            Bug::SyncErrorIgnored => step.bytes_synced = self.volume.disk.sync(work.file()).await.is_err(),
            Bug::NameBeforeRecord => self.volume.disk.xattr_set(work.file(), RECORD_XATTR, &[]).await?,
            Bug::NoSyncBeforeEscape => before.clear(),
            _ => {}
        }
        Ok(())
    }

    /// Applies the bugs that take effect before step 4: they remove files that the old state still needs.
    async fn remove_early(&mut self, bug: Bug, step: &mut Step<D::File>) -> Result<(), DiskError> {
        let removed = match bug {
            Bug::UploadRemovedFirst if let Some(dir) = step.done_upload.take() => {
                self.remove_later(&dir).await?;
                dir
            }
            Bug::SidecarRemovedFirst if let Some(stale) = step.stale_beside.pop() => {
                let _ = self.volume.disk.unlink(&stale).await;
                stale
            }
            _ => return Ok(()),
        };
        self.volume.disk.sync_dir(&removed.parent().unwrap_or_default()).await
    }
}
