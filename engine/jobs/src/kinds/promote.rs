//! Turns files of a target's host into objects.
//!
//! The target walks over a directory, and the owner of each name creates the object. An existing object
//! stays, so a part that is repeated continues where it stopped. If the order says `overwrite`, existing
//! objects are written again.

use std::time::Duration;

use futures_util::stream;
use weir_agreement::{PeerAnswer, PeerCall, runtime};
use weir_cluster::{FileState, Node, Promotable, PromoteOrder};
use weir_types::limits::{JOB_OBJECTS_OF_DISK, MOVE_SECONDS_MAX, PROMOTE_ENTRIES_MAX};
use weir_types::{Error, ObjectName};
use weir_work::peer::{Outcome, What};
use weir_work::{Files, PromoteCall};

use crate::core::Core;
use crate::runner::parts::Progress;
use crate::runner::share::Share;
use crate::runner::walk::AGAIN;
use crate::runner::window;

/// How often a request to the owner of a name is retried before the file counts as failed.
const TRIES: u32 = 50;

/// Carries out this target's part. It works on all files of its host, whichever share has their names.
pub(crate) async fn files(share: &Share<'_>, order: &PromoteOrder) {
    let Share { core, progress, .. } = *share;
    let host = match core.backend.files() {
        Ok(host) => host,
        Err(error) => return progress.fail(error.message),
    };
    let work = Work { share, core, host, order, progress };
    match host.promotable(&order.source).await {
        // The source is not on this host: another target has it.
        Ok(Promotable::Nothing) => {}
        Ok(Promotable::File) => work.file(order.source.clone()).await,
        Ok(Promotable::Directory) => work.directory().await,
        Err(error) => progress.fail(error.to_string()),
    }
}

/// Whether the targets seem to share a directory: there are other present targets, and each has its first file too.
pub(crate) async fn is_shared(core: &Core, source: &str) -> bool {
    let Ok(host) = core.backend.files() else { return false };
    let mut path = source.trim_end_matches('/').to_owned();
    loop {
        let Ok([files, dirs, _]) = host.promotable_dir(&path).await else { return false };
        let Some(first) = files.first().or(dirs.first()) else { return false };
        path = format!("{path}/{first}");
        if !files.is_empty() {
            break;
        }
    }
    let Ok(view) = core.view() else { return false };
    let others: Vec<&Node> = view.smap.active_targets().filter(|t| t.is_here() && !view.me.is(t)).collect();
    for other in &others {
        let answer = core.at_target(other, PeerCall::Promotable { path: path.clone() }).await;
        if !matches!(answer, Ok(PeerAnswer::Promotable(Ok(Promotable::File)))) {
            return false;
        }
    }
    !others.is_empty()
}

struct Work<'w> {
    share: &'w Share<'w>,
    core: &'w Core,
    host: &'w dyn Files,
    order: &'w PromoteOrder,
    progress: &'w Progress,
}

impl Work<'_> {
    async fn directory(&self) {
        let top = vec![self.order.source.trim_end_matches('/').to_owned()];
        let pages = stream::unfold(top, |mut waiting| async move {
            Some((self.next_directory(&mut waiting).await?, waiting))
        });
        let width = || self.core.parts.pace.slots(2 * JOB_OBJECTS_OF_DISK);
        window::each(width, 0, pages, |_| window::slots(None), |file| self.file(file)).await;
    }

    /// The files of the next directory. Its subdirectories wait.
    async fn next_directory(&self, waiting: &mut Vec<String>) -> Option<Vec<String>> {
        let dir = waiting.pop()?;
        let [files, dirs, others] = loop {
            if !self.share.goes_on() {
                return None;
            }
            match self.host.promotable_dir(&dir).await {
                Ok(found) => break found,
                Err(error) if error.is_temporary() => runtime::sleep(AGAIN).await,
                Err(error) => {
                    self.progress.omit(&dir, &error.to_string());
                    break Default::default();
                }
            }
        };
        for other in others {
            self.pass_over(
                &format!("{dir}/{other}"),
                "it is a link or a special file, or its name is not UTF-8",
            );
        }
        if self.order.recursive && waiting.len() + dirs.len() <= PROMOTE_ENTRIES_MAX {
            waiting.extend(dirs.into_iter().rev().map(|inner| format!("{dir}/{inner}")));
        } else if self.order.recursive {
            let why = format!("more than {PROMOTE_ENTRIES_MAX} directories wait");
            dirs.iter().for_each(|inner| self.progress.omit(&format!("{dir}/{inner}"), &why));
        }
        Some(files.into_iter().map(|file| format!("{dir}/{file}")).collect())
    }

    async fn file(&self, file: String) {
        let name = match self.order.name_of(&file).map(ObjectName::new) {
            Some(Ok(name)) => name,
            Some(Err(error)) => return self.progress.omit(&file, &error.to_string()),
            None => return,
        };
        let mut tries = 0;
        while self.share.goes_on() {
            match self.made(&file, &name).await {
                Ok((Some(bytes), was)) => return self.done(&file, bytes, was).await,
                Ok((None, _)) => return self.compare(&file, &name).await,
                Err(_) if self.was_taken(&file).await => return,
                Err(error) if error.is_temporary() && tries < TRIES => {
                    tries += 1;
                    runtime::sleep(AGAIN).await;
                }
                Err(error) => return self.progress.omit(&file, &error.to_string()),
            }
        }
    }

    /// Notes a gap if the object that stays cannot be this file: it has another size, or is older than the file.
    async fn compare(&self, file: &str, name: &ObjectName) {
        let Ok(state) = self.host.file_state(file).await else { return };
        let found = self.share.step(&self.order.bucket, name, What::LookUp).await;
        if let Some(Outcome::Found { size, modified_ns, .. }) = found
            && (size != state.size || u64::try_from(state.modified_ns).is_ok_and(|ns| ns > modified_ns))
            && modified_ns < self.share.job.started_ns
        {
            self.pass_over(file, "an older object has its name, and the job may not overwrite");
        }
    }

    /// Notes a gap with its target, because each target that shares a directory counts it.
    fn pass_over(&self, file: &str, why: &str) {
        self.progress.pass_over(file, &format!("at t[{}], {why}", self.share.of));
    }

    /// Lets the owner create the object. Returns the object's size if one was created. If the source file
    /// will be deleted, also returns the file's state from before, to detect a later change.
    async fn made(&self, file: &str, name: &ObjectName) -> Result<(Option<u64>, Option<FileState>), Error> {
        let was = match self.order.delete_source {
            true => Some(self.host.file_state(file).await?),
            false => None,
        };
        Ok((self.promoted(file, name).await?, was))
    }

    async fn promoted(&self, file: &str, name: &ObjectName) -> Result<Option<u64>, Error> {
        let PromoteOrder { bucket, overwrite, .. } = self.order;
        let view = self.core.view()?;
        let is_own = view.is_own(bucket, name.as_str());
        let call = PromoteCall {
            bucket: bucket.clone(),
            name: name.clone(),
            file: file.to_owned(),
            from: (!is_own).then(|| self.share.of.clone()),
            overwrite: *overwrite,
        };
        if is_own {
            return self.host.promote(&call).await;
        }
        let owner =
            view.owner(bucket, name.as_str()).ok_or_else(|| Error::unavailable("no target is in service"))?;
        // After a timeout the owner continues. The retry then finds the object, or creates it again.
        let within = Duration::from_secs(MOVE_SECONDS_MAX);
        match self.core.ask(owner, PeerCall::Promote { call, index: view.index }, within).await {
            Ok(PeerAnswer::Promoted(made)) => Ok(made),
            Ok(_) => Err(Error::internal("the owner sent a response that does not match the request")),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether the file has been deleted already. Targets that share a directory all work on each of its files.
    async fn was_taken(&self, file: &str) -> bool {
        self.order.delete_source && matches!(self.host.promotable(file).await, Ok(Promotable::Nothing))
    }

    async fn done(&self, file: &str, bytes: u64, was: Option<FileState>) {
        self.progress.count(bytes);
        if let Some(was) = was
            && let Err(error) = self.host.remove_promoted(file, was).await
            && !self.was_taken(file).await
        {
            self.progress
                .fail(format!("{file} was stored as an object, but the file cannot be deleted: {error}"));
        }
    }
}
