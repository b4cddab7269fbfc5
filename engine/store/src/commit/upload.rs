//! Plans multipart uploads, and decides which request leads a cold flight (the download of a remote object).

use weir_types::limits::PARTS_MAX;
use weir_types::{Bucket, ObjectName};

use super::step::{Action, Step};
use super::{Committer, Uploader};
use crate::layout::{BucketDirs, UPLOAD_FILE};
use crate::multipart::part_file;
use crate::volume::{Located, Look};
use crate::work::WorkFile;
use crate::writer::Body;
use crate::{
    Access, Attrs, CommitId, Disk, DiskError, DiskErrorKind, DiskPath, Durability, Outcome, PartInfo,
    Prepared, StoreError,
};

type Planned<F> = Result<Step<F>, StoreError>;

/// The ID that an upload gets on this mountpath.
pub(super) enum UploadId {
    New { is_replicated: bool },
    Adopted(String),
}

impl<D: Disk> Committer<D> {
    pub(super) async fn plan_create_upload(
        &self,
        bucket: Bucket,
        name: ObjectName,
        attrs: Attrs,
        id: UploadId,
        durable: bool,
        now_ns: u64,
    ) -> Planned<D::File> {
        let uploader = Uploader::of(&attrs.custom);
        let is_new = match &id {
            UploadId::New { .. } => self.uploads.admit(&uploader).map(|()| true)?,
            // This upload was admitted elsewhere. A refusal for the limit would hold up the job that moves it.
            UploadId::Adopted(id) => {
                let absent = || StoreError::NoSuchUpload { id: id.clone() };
                CommitId::parse(id.as_bytes()).ok_or_else(absent)?;
                match self.volume.upload_of_any(&bucket, id).await {
                    Ok(Some(there)) if there.name != name => return Err(absent()),
                    // The new record repairs the upload.
                    Err(StoreError::Record { .. }) => false,
                    there => there?.is_none(),
                }
            }
        };
        let durability = if durable { Durability::Durable } else { Durability::Relaxed };
        let disk = &self.volume.disk;
        let work = WorkFile::take(disk, self.mountpath(), false).await?;
        let empty = crate::blocks::Summer::new(0).finish();
        let prepared = Prepared::new(
            disk,
            self.mountpath(),
            Body::File(work),
            empty,
            Vec::new(),
            Vec::new(),
            durability,
        )
        .await?;
        let commit = self.mountpath().next_commit();
        let id = match id {
            UploadId::New { is_replicated } => self.mountpath().upload_id(commit, is_replicated),
            UploadId::Adopted(id) => id,
        };
        let mut record = self.new_record(&prepared, &attrs, commit, now_ns);
        record.name = Some(name.clone());
        record.etag = attrs.etag.clone();
        // The upload's own file is empty, so a power loss cannot damage it: it exists or it does not.
        record.boot = None;
        let dir = BucketDirs::of(&bucket)?.uploads.join(&id)?;
        let to = dir.join(UPLOAD_FILE)?;
        let mut step = self
            .file_step((&bucket, &name), (prepared.body, prepared.beside), &mut record, &dir, to, Vec::new())
            .await?;
        step.durable = durable;
        step.replaces(&dir, None, Some(&record));
        step.uploads_more = is_new.then_some((uploader, 1));
        step.outcome = Some(Outcome::Upload(id));
        Ok(step)
    }

    #[allow(clippy::too_many_arguments, reason = "the fields of one request")]
    pub(super) async fn plan_part(
        &self,
        bucket: Bucket,
        name: ObjectName,
        upload: &str,
        number: u32,
        prepared: Prepared<D::File>,
        attrs: Attrs,
        now_ns: u64,
    ) -> Planned<D::File> {
        if !(1..=PARTS_MAX).contains(&number) {
            let expected = format!("a number from 1 to {PARTS_MAX}");
            return Err(StoreError::Part {
                id: upload.to_owned(),
                number,
                expected,
                got: number.to_string(),
            });
        }
        self.volume.upload(&bucket, &name, upload).await?;
        let dir = BucketDirs::of(&bucket)?.uploads.join(upload)?;
        let to = dir.join(part_file(number))?;
        let present = match self.volume.locate_at(to.clone(), Access::Buffered).await? {
            Look::Here(located) => Some(*located),
            Look::Absent | Look::Blocked => None,
        };
        let mut record = self.new_record(&prepared, &attrs, self.mountpath().next_commit(), now_ns);
        let durable = prepared.durability == Durability::Durable;
        let mut step = self
            .file_step((&bucket, &name), (prepared.body, prepared.beside), &mut record, &dir, to, Vec::new())
            .await?;
        step.durable = durable;
        step.replaces(&dir, present.as_ref().and_then(Located::readable), Some(&record));
        step.outcome = Some(Outcome::Part(PartInfo { number, record }));
        Ok(step)
    }

    pub(super) async fn plan_abort(
        &self,
        bucket: Bucket,
        name: ObjectName,
        upload: &str,
        durable: bool,
    ) -> Planned<D::File> {
        let uploader = match self.volume.upload(&bucket, &name, upload).await {
            // Its parts must go too, or a repair would bring them back.
            Err(StoreError::Record { .. }) => Uploader::default(),
            found => Uploader::of(&found?.record.custom),
        };
        let path = BucketDirs::of(&bucket)?.uploads.join(upload)?;
        let mut step = Step::new(bucket, Some(name), Action::Tree { path });
        step.durable = durable;
        step.removal = true;
        step.uploads_more = Some((uploader, -1));
        step.outcome = Some(Outcome::Aborted);
        Ok(step)
    }

    /// Removes an upload whose object is in place. If a power loss brought the upload back, recovery would
    /// recognise it by the object's record.
    pub(super) async fn remove_upload(&mut self, dir: &DiskPath, durable: bool) -> Result<(), DiskError> {
        match self.remove_later(dir).await {
            // An earlier attempt moved it.
            Err(e) if e.kind == DiskErrorKind::NotFound => {}
            done => done?,
        }
        match dir.parent() {
            Some(parent) if durable => self.volume.disk.sync_dir(&parent).await,
            _ => Ok(()),
        }
    }

    pub(super) fn count_uploads(&mut self, step: &mut Step<D::File>) {
        match (&step.name, step.uploads_more.take()) {
            ((bucket, None), _) => self.uploads.remove(bucket),
            ((bucket, _), Some((user, more))) => self.uploads.add(bucket, user, more),
            (_, None) => {}
        }
    }

    /// Makes the request follow the flight of this name, or lead a new one if there is none.
    pub(super) fn cold(&mut self, step: &mut Step<D::File>) -> Outcome<D::File> {
        let (bucket, Some(name)) = &step.name else { return Outcome::Destroyed };
        let (flights, map_version) = (&self.mountpath().flights, self.mountpath().map_version());
        loop {
            match flights.join(bucket, name, map_version) {
                Some(outcome) => return outcome,
                None => flights.forget(bucket, name, map_version),
            }
        }
    }
}
