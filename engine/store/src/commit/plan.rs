//! Plans a change: turns a request into a step of a round. Planning reads the present object, checks the
//! request's terms, builds the new record and chooses the path.

use std::sync::Arc;
use std::task::Poll;

use futures_util::future::join_all;
use futures_util::poll;
use weir_types::{Bucket, ObjectName};

use super::journaled::attrs_bytes;
use super::step::{Action, Listed, Step};
use super::upload::UploadId;
use super::{Committer, Uploader};
use crate::layout::BucketDirs;
use crate::record::RECORD_XATTR;
use crate::volume::{Found, Located};
use crate::work::WorkFile;
use crate::writer::Body;
use crate::{
    Access, Attrs, Blocks, Buffer as _, Change, CombinedChange, CommitId, Committed, CustomChange, Disk,
    DiskError, DiskErrorKind, DiskPath, Durability, Etag, FlightError, Outcome, Prepared, Put, Record,
    Request, StoreError, Terms,
};

type Planned<F> = Result<Step<F>, StoreError>;

impl<D: Disk> Committer<D> {
    /// Plans requests side by side. Most plans never wait. Each of these ends before the next one begins, so they all
    /// use the same memory while it is in the processor's cache.
    pub(super) async fn plan_all(&self, requests: Vec<Request<D::File>>) -> Vec<Step<D::File>> {
        let (mut steps, mut waiting) = (Vec::with_capacity(requests.len()), Vec::new());
        for (at, request) in requests.into_iter().enumerate() {
            let mut plan = Box::pin(self.plan(request));
            match poll!(plan.as_mut()) {
                Poll::Ready(step) => steps.push(step),
                Poll::Pending => waiting.push(async move { (at, plan.await) }),
            }
        }
        for (at, step) in join_all(waiting).await {
            steps.insert(at, step);
        }
        steps
    }

    /// Plans one request. A request that fails here has changed nothing.
    async fn plan(&self, request: Request<D::File>) -> Step<D::File> {
        let Request { change, combined, now_ns, reply } = request;
        let (bucket, name) = change.key();
        let key = (bucket.clone(), name.cloned());
        let planned = match self.mountpath().refuse_poisoned() {
            Err(error) => Err(error),
            Ok(()) => self.plan_change(change, combined, now_ns).await,
        };
        let mut step = planned.unwrap_or_else(|error| {
            let mut step = Step::new(key.0, key.1, Action::None);
            if error.is_io() {
                self.mountpath().poison(&error);
            }
            step.error = Some(error);
            step
        });
        step.reply = Some(reply);
        step
    }

    async fn plan_change(
        &self,
        change: Change<D::File>,
        combined: Option<CombinedChange>,
        now_ns: u64,
    ) -> Planned<D::File> {
        let durable = |d: Durability| d == Durability::Durable;
        match change {
            Change::Put(put) => self.plan_put(*put, combined, now_ns).await,
            Change::Adopt { damaged, bucket, name, prepared, record } => {
                self.plan_adopt(bucket, name, prepared, *record, damaged).await
            }
            Change::Delete { bucket, name, terms, durability } => {
                self.plan_delete(bucket, name, &terms, durable(durability), combined.is_some()).await
            }
            Change::Evict { bucket, name } => {
                self.plan_delete(bucket, name, &Terms::default(), false, true).await
            }
            Change::Release { bucket, name, commit, .. } => {
                let terms = Terms { if_commit: Some(commit), ..Terms::default() };
                self.plan_delete(bucket, name, &terms, true, combined.is_some()).await
            }
            Change::SetCustom { bucket, name, change, terms, durability } => {
                self.plan_custom(bucket, name, change, &terms, durable(durability), combined).await
            }
            Change::SetCopies { bucket, name, commit, copies } => {
                self.plan_copies(bucket, name, commit, copies).await
            }
            Change::DestroyBucket { bucket } => {
                let path = BucketDirs::of(&bucket)?.bucket.clone();
                let mut step = Step::new(bucket, None, Action::Tree { path });
                step.listed = Listed::Gone;
                step.durable = true;
                step.removal = true;
                step.outcome = Some(Outcome::Destroyed);
                self.mountpath().flights.break_off(&step.name.0);
                Ok(step)
            }
            Change::Barrier { bucket } => {
                let mut step = Step::new(bucket, None, Action::None);
                step.outcome = Some(Outcome::Settled);
                Ok(step)
            }
            Change::CreateUpload { bucket, name, attrs, durability, is_replicated } => {
                let id = UploadId::New { is_replicated };
                self.plan_create_upload(bucket, name, attrs, id, durable(durability), now_ns).await
            }
            Change::AdoptUpload { bucket, name, upload, attrs } => {
                self.plan_create_upload(bucket, name, attrs, UploadId::Adopted(upload), true, now_ns).await
            }
            Change::PutPart { bucket, name, upload, number, prepared, etag, moved } => {
                let modified_ns = moved.map(|moved| moved.created_ns);
                let attrs = Attrs { etag, modified_ns, moved, ..Attrs::default() };
                self.plan_part(bucket, name, &upload, number, prepared, attrs, now_ns).await
            }
            Change::AbortUpload { bucket, name, upload, durability } => {
                self.plan_abort(bucket, name, &upload, durable(durability)).await
            }
            Change::DropUpload { bucket, name, upload, .. } => {
                self.plan_abort(bucket, name, &upload, true).await
            }
            Change::ColdBegin { bucket, name } => self.plan_cold(bucket, name).await,
            Change::MakeFile { bucket, name } => match self.open_extent(&bucket, &name).await? {
                Some(old) => {
                    Box::pin(self.plan_rewrite(&bucket, (&old, Record::clone(old.record())), true)).await
                }
                None => Err(StoreError::NotFound { bucket, name }),
            },
        }
    }

    async fn plan_put(
        &self,
        put: Put<D::File>,
        combined: Option<CombinedChange>,
        now_ns: u64,
    ) -> Planned<D::File> {
        let Put { bucket, name, prepared, terms, attrs, mut flight, upload } = put;
        if flight.as_ref().is_some_and(|lead| lead.flight().is_over()) {
            return Err(StoreError::Flight(FlightError::Abandoned));
        }
        if let Some(lead) = flight.take_if(|lead| !lead.flight().is_current(self.mountpath().map_version())) {
            lead.finish();
            return Err(StoreError::GivenUp("the object or the cluster map changed during the download"));
        }
        let planned =
            self.plan_named(&bucket, &name, prepared, &terms, &attrs, upload, combined, now_ns).await;
        match (planned, flight) {
            (Ok(mut step), flight) => {
                step.flight = flight;
                Ok(step)
            }
            // The blocks that the download completes were replaced meanwhile. Its bytes are still those of its version.
            (Err(error @ (StoreError::NotFound { .. } | StoreError::Precondition { .. })), Some(lead)) => {
                lead.finish();
                Err(error)
            }
            (Err(error), Some(lead)) => {
                lead.fail((&error).into());
                Err(error)
            }
            (Err(error), None) => Err(error),
        }
    }

    #[allow(clippy::too_many_arguments, reason = "the fields of one request")]
    async fn plan_named(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        prepared: Prepared<D::File>,
        terms: &Terms,
        attrs: &Attrs,
        upload: Option<String>,
        combined: Option<CombinedChange>,
        now_ns: u64,
    ) -> Planned<D::File> {
        let dirs = BucketDirs::of(bucket)?;
        let uploader = match &upload {
            Some(id) => Some(Uploader::of(&self.volume.upload(bucket, name, id).await?.record.custom)),
            None => None,
        };
        let done_upload = upload.as_ref().map(|id| dirs.uploads.join(id)).transpose()?;
        let wants_extent = upload.is_none()
            && combined.is_none()
            && self.wants_extent(bucket, &prepared, attrs_bytes(attrs));
        let Found { located, blocked } = match wants_extent && self.mountpath().names.lacks(bucket, name) {
            true => Found { located: None, blocked: false },
            false => self.find_place(&dirs, bucket, name).await?,
        };
        let sure = !terms.is_empty() || attrs.moved.is_some();
        let (may_have_extent, extent) = self.find_extent((bucket, name), sure).await?;
        let present = self.present(&dirs, name, located.as_ref(), sure).await?.or(extent);
        if combined.is_none() && present.as_ref().is_some_and(|p| p.copies > 1) {
            let (bucket, name, terms, attrs) = (bucket.clone(), name.clone(), terms.clone(), attrs.clone());
            let put = Put { bucket, name, prepared, terms, attrs, flight: None, upload };
            return Ok(has_copies(Change::Put(Box::new(put))));
        }
        terms.check(bucket, name, present.as_ref())?;
        attrs.refuse_outdated(name, present.as_ref())?;
        let commit = self.commit_of(attrs, combined);
        let mut record = self.new_record(&prepared, attrs, commit, now_ns);
        record.copies = combined.map_or(1, |all| all.copies);
        record.version = attrs.version.after(present.as_ref());
        record.created_ns = created_ns(attrs, combined, present.as_ref(), &record);
        record.upload = upload;
        if let (true, None, Body::Memory(data)) = (wants_extent, &located, &prepared.body) {
            let mut step =
                self.extent_step((bucket, name), (record, data.clone()), present.map(|p| p.size))?;
            step.extent.removes = may_have_extent;
            return Ok(step);
        }
        let (to, before) = self.destination(&dirs, name, located.as_ref(), blocked)?;
        record.name = to.is_within(&dirs.named).then(|| name.clone());
        let durable = prepared.durability == Durability::Durable;
        let mut step = self
            .file_step(
                (bucket, name),
                (prepared.body, prepared.beside),
                &mut record,
                &dirs.beside,
                to,
                before,
            )
            .await?;
        let record = Arc::new(record);
        step.listed = Listed::Set(record.clone());
        step.durable = durable;
        step.replaces(&dirs.beside, located.as_ref().and_then(Located::readable), Some(&record));
        step.uploads_more = uploader.map(|user| (user, -1));
        step.done_upload = done_upload;
        step.extent.removes = may_have_extent;
        step.outcome =
            Some(Outcome::Committed(Committed { record, replaced_bytes: present.map(|p| p.size) }));
        Ok(step)
    }

    /// Chooses the path of a name's new file: the path of the present file, or else the plain path. If
    /// something blocks the plain path, the file gets the escaped path. Also returns the directories that
    /// must be durable before the rename.
    pub(super) fn destination(
        &self,
        dirs: &BucketDirs,
        name: &ObjectName,
        located: Option<&Located<D::File>>,
        blocked: bool,
    ) -> Result<(DiskPath, Vec<DiskPath>), StoreError> {
        Ok(match (located, blocked) {
            (Some(located), _) => (located.path.clone(), Vec::new()),
            (None, false) => (dirs.plain(name).map_or_else(|| dirs.escaped(name), Ok)?, Vec::new()),
            (None, true) => (dirs.escaped(name)?, self.dirs_of_plain(dirs, name)),
        })
    }

    /// The commit ID of a PUT.
    pub(super) fn commit_of(&self, attrs: &Attrs, combined: Option<CombinedChange>) -> CommitId {
        match combined {
            // A moved object keeps the commit ID in its record. Only its sidecar is named after a new ID of
            // this node.
            Some(all) if attrs.moved.is_none() => all.commit,
            _ => self.mountpath().next_commit(),
        }
    }

    /// The record for bytes that are about to get a name. The caller fills in name and version.
    pub(super) fn new_record(
        &self,
        prepared: &Prepared<D::File>,
        attrs: &Attrs,
        commit: CommitId,
        now_ns: u64,
    ) -> Record {
        let modified_ns = attrs.modified_ns.unwrap_or(now_ns);
        let block_bytes = prepared.block_bytes;
        let relaxed = prepared.durability == Durability::Relaxed;
        Record {
            name: None,
            size: prepared.size,
            checksums: prepared.checksums.clone(),
            version: 0,
            modified_ns,
            created_ns: modified_ns,
            custom: attrs.custom.clone(),
            tags_file: None,
            content: attrs.content.clone(),
            etag: Some(attrs.etag.clone().unwrap_or(Etag::Commit(commit.sequence))),
            remote: attrs.remote.clone(),
            copies: 1,
            commit: attrs.moved.map_or(commit, |moved| moved.commit),
            spans: prepared.spans.clone(),
            blocks: match prepared.beside {
                Some(_) => Blocks::Beside { block_bytes, file: commit },
                None => Blocks::Inline { block_bytes, sums: prepared.sums.clone() },
            },
            part_runs: prepared.part_runs.clone(),
            parts_beside: prepared.parts_beside,
            upload: None,
            boot: relaxed.then_some(self.mountpath().options().boot),
        }
    }

    /// Step 1: sets the record on the work file, and plans the files beside it.
    pub(super) async fn file_step(
        &self,
        (bucket, name): (&Bucket, &ObjectName),
        (body, sidecar): (Body<D::File>, Option<WorkFile<D::File>>),
        record: &mut Record,
        beside_dir: &DiskPath,
        to: DiskPath,
        before: Vec<DiskPath>,
    ) -> Planned<D::File> {
        let mut beside = Vec::from_iter(self.put_tags_beside(record, (name, beside_dir)).await?);
        let bytes = self.mountpath().encode(record)?;
        let work = match body {
            Body::File(work) => work,
            Body::Memory(content) => self.work_file_of(&content).await?,
        };
        self.set_record(&work, &bytes).await?;
        // The sidecar has the ID of the change that stored the content here. A moved object's own commit ID comes
        // from another node.
        if let (Some(sidecar), Blocks::Beside { file, .. }) = (sidecar, &record.blocks) {
            beside.push(self.put_beside(sidecar, (name, beside_dir), *file).await?);
        }
        let action = Action::File { work, to, before, record: bytes };
        Ok(Step { beside, ..Step::new(bucket.clone(), Some(name.clone()), action) })
    }

    /// Creates a work file with this content.
    pub(super) async fn work_file_of(&self, content: &[u8]) -> Result<WorkFile<D::File>, StoreError> {
        let disk = &self.volume.disk;
        let work = WorkFile::take(disk, self.mountpath(), false).await?;
        self.write_content(work.file(), content).await?;
        Ok(work)
    }

    /// Writes an object's content from memory, in one call.
    pub(super) async fn write_content(&self, file: &D::File, content: &[u8]) -> Result<(), DiskError> {
        if content.is_empty() {
            return Ok(());
        }
        if let Some(done) = self.volume.disk.write_at_once(file, 0, content) {
            return done;
        }
        let mut buf = self.volume.disk.buffer(content.len()).await?;
        buf.set_len(content.len());
        buf.copy_from_slice(content);
        self.volume.disk.write(file, 0, buf).await.1
    }

    pub(super) async fn set_record(&self, work: &WorkFile<D::File>, bytes: &[u8]) -> Result<(), StoreError> {
        let max = self.mountpath().record_bytes_max();
        self.volume.disk.xattr_set(work.file(), RECORD_XATTR, bytes).await.map_err(|e| match e.kind {
            DiskErrorKind::TooLong => StoreError::RecordTooLarge { got: bytes.len(), max },
            _ => e.into(),
        })
    }

    async fn plan_delete(
        &self,
        bucket: Bucket,
        name: ObjectName,
        terms: &Terms,
        durable: bool,
        with_copies: bool,
    ) -> Planned<D::File> {
        let absent = || StoreError::NotFound { bucket: bucket.clone(), name: name.clone() };
        let dirs = BucketDirs::of(&bucket)?;
        let (may_have_extent, extent) = self.find_extent((&bucket, &name), !terms.is_empty()).await?;
        let located = match self.mountpath().names.lacks(&bucket, &name) {
            true => None,
            false => self.parallel.locate(&dirs, &name, Access::Buffered).await?.located,
        };
        if located.is_none() {
            self.mountpath().note_absent(&bucket, &name);
        }
        let Some(located) = located.filter(|l| l.record.is_some()) else {
            if let Some(extent) = &extent {
                terms.check(&bucket, &name, Some(extent))?;
            }
            return match may_have_extent {
                true => Ok(self.removal_of_extent((bucket, name), extent)),
                false => Err(absent()),
            };
        };
        let present = self.present(&dirs, &name, Some(&located), !terms.is_empty()).await?;
        // A caller that sets `if_commit` is moving the object, and takes care of the copies itself.
        let alone = !with_copies && terms.if_commit.is_none();
        if alone && present.as_ref().is_some_and(|p| p.copies > 1) {
            let durability = if durable { Durability::Durable } else { Durability::Relaxed };
            let terms = terms.clone();
            return Ok(has_copies(Change::Delete { bucket, name, terms, durability }));
        }
        if !terms.is_empty() {
            terms.check(&bucket, &name, present.as_ref())?;
        }
        let path = located.path.clone();
        let escaped = path.is_within(&dirs.named);
        let until = if escaped { &dirs.named } else { &dirs.objects };
        let mut step = Step::new(bucket, Some(name), Action::Remove { path: path.clone() });
        step.listed = Listed::Gone;
        // Make the removal of an escaped name durable. If a power loss brought its file back, that file could conflict
        // with the same name under its plain path.
        step.durable = durable || escaped;
        step.extent.removes = may_have_extent;
        step.removal = true;
        step.replaces(&dirs.beside, located.readable(), None);
        step.empty_below = path.parent().map(|dir| (dir, until.clone()));
        step.outcome = Some(Outcome::Deleted(present.map(Arc::new)));
        Ok(step)
    }

    async fn plan_custom(
        &self,
        bucket: Bucket,
        name: ObjectName,
        change: CustomChange,
        terms: &Terms,
        durable: bool,
        combined: Option<CombinedChange>,
    ) -> Planned<D::File> {
        if let Some(extent) = self.open_extent(&bucket, &name).await? {
            let mut record = Record::clone(extent.record());
            terms.check(&bucket, &name, Some(&record))?;
            change.apply(&mut record)?;
            record.commit = self.mountpath().next_commit();
            return Box::pin(self.plan_rewrite(&bucket, (&extent, record), false)).await;
        }
        let (file, mut record) = self.present_file(&bucket, &name).await?;
        if combined.is_none() && record.copies > 1 {
            let durability = if durable { Durability::Durable } else { Durability::Relaxed };
            let terms = terms.clone();
            return Ok(has_copies(Change::SetCustom { bucket, name, change, terms, durability }));
        }
        terms.check(&bucket, &name, Some(&record))?;
        let (old, dirs) = (record.clone(), BucketDirs::of(&bucket)?);
        change.apply(&mut record)?;
        record.commit = combined.map_or_else(|| self.mountpath().next_commit(), |all| all.commit);
        if let Some(all) = combined {
            record.copies = all.copies;
        }
        if record.boot.is_some_and(|boot| boot != self.mountpath().options().boot) {
            // The object was just verified and its bytes stay the same, so its new commit ID counts as verified too.
            self.mountpath().note_verified(record.commit);
        }
        let beside = match old.tags_file.is_some() && old.custom.tags() == record.custom.tags() {
            true => None,
            false => self.put_tags_beside(&mut record, (&name, &dirs.beside)).await?,
        };
        let (bytes, record) = (self.mountpath().encode(&record)?, Arc::new(record));
        let mut step = new_record_of((bucket, name), file, record.clone(), bytes, durable);
        step.beside.extend(beside);
        step.replaces(&dirs.beside, Some(&old), Some(&record));
        Ok(step)
    }

    async fn plan_copies(
        &self,
        bucket: Bucket,
        name: ObjectName,
        commit: CommitId,
        copies: u8,
    ) -> Planned<D::File> {
        let (file, mut record) = self.present_file(&bucket, &name).await?;
        Terms { if_commit: Some(commit), ..Terms::default() }.check(&bucket, &name, Some(&record))?;
        record.copies = copies;
        let bytes = self.mountpath().encode(&record)?;
        Ok(new_record_of((bucket, name), file, Arc::new(record), bytes, true))
    }

    async fn plan_cold(&self, bucket: Bucket, name: ObjectName) -> Planned<D::File> {
        let present = match self.parallel.open(&bucket, &name).await {
            Ok(object) => Some(object.record().clone()).filter(|record| record.partial().is_none()),
            Err(error) if error.is_not_found() => None,
            Err(error) => return Err(error),
        };
        let action = if present.is_some() { Action::None } else { Action::Cold };
        let mut step = Step::new(bucket, Some(name), action);
        step.outcome = present.map(Outcome::Present);
        Ok(step)
    }

    /// The directories in which a power loss could bring back a name's plain file.
    pub(super) fn dirs_of_plain(&self, dirs: &BucketDirs, name: &ObjectName) -> Vec<DiskPath> {
        let mut out = Vec::new();
        let mut dir = dirs.plain(name).and_then(|path| path.parent());
        while let Some(here) = dir.filter(|d| d.is_within(&dirs.objects)) {
            dir = here.parent();
            out.push(here);
        }
        out
    }
}

/// The step that replaces the record of an object's file. The object's bytes stay the same.
fn new_record_of<F>(
    (bucket, name): (Bucket, ObjectName),
    file: F,
    record: Arc<Record>,
    bytes: Vec<u8>,
    durable: bool,
) -> Step<F> {
    let mut step = Step::new(bucket, Some(name), Action::Record { file, record: bytes });
    let replaced_bytes = Some(record.size);
    step.listed = Listed::Set(record.clone());
    step.durable = durable;
    step.outcome = Some(Outcome::Committed(Committed { record, replaced_bytes }));
    step
}

/// Hands the change back to the caller, because all copies of the object must change together.
fn has_copies<F>(change: Change<F>) -> Step<F> {
    let (bucket, name) = change.key();
    let mut step = Step::new(bucket.clone(), name.cloned(), Action::None);
    step.outcome = Some(Outcome::HasCopies(Box::new(change)));
    step
}

/// The time at which the object's first version was made, in nanoseconds.
pub(super) fn created_ns(
    attrs: &Attrs,
    combined: Option<CombinedChange>,
    present: Option<&Record>,
    record: &Record,
) -> u64 {
    let kept = combined.map(|all| all.created_ns).or(attrs.moved.map(|moved| moved.created_ns));
    kept.or_else(|| present.map(|p| p.created_ns)).unwrap_or(record.modified_ns)
}
