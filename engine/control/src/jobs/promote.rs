//! Turns files of a target's host into objects.
//!
//! The target walks over a directory, and the owner of each name creates the object. An existing object
//! stays, so a part that is repeated continues where it stopped. If the order says `overwrite`, existing
//! objects are written again.

use std::time::Duration;

use weir_cluster::{FileState, NodeId, Promotable, PromoteOrder};
use weir_types::ObjectName;
use weir_types::limits::{MOVE_SECONDS_MAX, PROMOTE_ENTRIES_MAX};

use super::Progress;
use super::walk::{AGAIN, Paged, is_there, paged, passes};
use crate::core::Core;
use crate::peers::{PeerAnswer, PeerCall};
use crate::{BackendError, PromoteCall, runtime};

/// How often a request to the owner of a name is retried before the file counts as failed.
const TRIES: u32 = 50;

/// Carries out this target's part.
pub(super) async fn files(core: &Core, order: &PromoteOrder, own: &NodeId, progress: &Progress) {
    let work = Work { core, order, own, progress };
    match core.backend.promotable(&order.source).await {
        // The source is not on this host: another target has it.
        Ok(Promotable::Nothing) => {}
        Ok(Promotable::File) => work.file(order.source.clone()).await,
        Ok(Promotable::Directory) => work.directory().await,
        Err(error) => progress.fail(error.to_string()),
    }
}

struct Work<'w> {
    core: &'w Core,
    order: &'w PromoteOrder,
    own: &'w NodeId,
    progress: &'w Progress,
}

impl Work<'_> {
    fn goes_on(&self) -> bool {
        let PromoteOrder { bucket, bid, .. } = self.order;
        let Ok(view) = self.core.view() else { return false };
        is_there(&view, bucket, *bid, self.progress) && !self.progress.is_over()
    }

    async fn directory(&self) {
        let mut waiting = vec![self.order.source.trim_end_matches('/').to_owned()];
        while let Some(dir) = waiting.pop() {
            let (files, dirs) = loop {
                if !self.goes_on() {
                    return;
                }
                match paged(self.core.backend.promotable_dir(&dir).await, self.progress).await {
                    Paged::Came(found) => break found,
                    Paged::Again => {}
                    Paged::Failed => break (Vec::new(), Vec::new()),
                }
            };
            for file in files {
                self.file(format!("{dir}/{file}")).await;
            }
            if self.order.recursive && waiting.len() + dirs.len() <= PROMOTE_ENTRIES_MAX {
                waiting.extend(dirs.into_iter().rev().map(|inner| format!("{dir}/{inner}")));
            } else if self.order.recursive {
                self.progress.fail(format!("{dir}: more than {PROMOTE_ENTRIES_MAX} directories wait"));
            }
        }
    }

    async fn file(&self, file: String) {
        let name = match self.order.name_of(&file).map(ObjectName::new) {
            Some(Ok(name)) => name,
            Some(Err(error)) => return self.progress.fail(format!("{file}: {error}")),
            None => return,
        };
        let mut tries = 0;
        while self.goes_on() {
            match self.made(&file, &name).await {
                Ok((made, was)) => return self.done(&file, made, was).await,
                Err(_) if self.was_taken(&file).await => return,
                Err(error) if passes(&error) && tries < TRIES => {
                    tries += 1;
                    runtime::sleep(AGAIN).await;
                }
                Err(error) => return self.progress.fail(format!("{file}: {error}")),
            }
        }
    }

    /// Lets the owner create the object. Returns the object's size if one was created. If the source file
    /// will be deleted, also returns the file's state from before, to detect a later change.
    async fn made(
        &self,
        file: &str,
        name: &ObjectName,
    ) -> Result<(Option<u64>, Option<FileState>), BackendError> {
        let was = match self.order.delete_source {
            true => Some(self.core.backend.file_state(file).await?),
            false => None,
        };
        Ok((self.promoted(file, name).await?, was))
    }

    async fn promoted(&self, file: &str, name: &ObjectName) -> Result<Option<u64>, BackendError> {
        let busy = |what: String| BackendError::Busy(what);
        let PromoteOrder { bucket, overwrite, .. } = self.order;
        let view = self.core.view().map_err(|e| busy(e.to_string()))?;
        let is_own = view.is_own(bucket, name.as_str());
        let call = PromoteCall {
            bucket: bucket.clone(),
            name: name.clone(),
            file: file.to_owned(),
            from: (!is_own).then(|| self.own.clone()),
            overwrite: *overwrite,
        };
        if is_own {
            return self.core.backend.promote(&call).await;
        }
        let owner =
            view.owner(bucket, name.as_str()).ok_or_else(|| busy("no target is in service".into()))?;
        // After a timeout the owner continues. The retry then finds the object, or creates it again.
        let within = Duration::from_secs(MOVE_SECONDS_MAX);
        match self.core.ask(owner, PeerCall::Promote { call, index: view.index }, within).await {
            Ok(PeerAnswer::Promoted(made)) => Ok(made),
            Ok(_) => {
                Err(BackendError::Failed("the owner sent an answer that does not match the request".into()))
            }
            Err(error) => Err(busy(error.to_string())),
        }
    }

    /// Whether the file has been deleted already. Targets that share a directory all work on each of its files.
    async fn was_taken(&self, file: &str) -> bool {
        self.order.delete_source
            && matches!(self.core.backend.promotable(file).await, Ok(Promotable::Nothing))
    }

    async fn done(&self, file: &str, made: Option<u64>, was: Option<FileState>) {
        let Some(bytes) = made else { return };
        self.progress.count(bytes);
        if let Some(was) = was
            && let Err(error) = self.core.backend.remove_promoted(file, was).await
            && !self.was_taken(file).await
        {
            self.progress
                .fail(format!("{file} was stored as an object, but the file cannot be deleted: {error}"));
        }
    }
}
