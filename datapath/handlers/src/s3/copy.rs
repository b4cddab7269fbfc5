//! CopyObject, and its parts that UploadPartCopy shares.

mod at_origin;
mod keep_alive;

use weir_conn::Conn;
use weir_origin::{EarlyHead, OriginFields};
use weir_s3::attrs::ObjectAttrs;
use weir_s3::flexible::StoredChecksum;
use weir_s3::op::{CopyObject, CopySource};
use weir_s3::tags::{OBJECT_TAGS_MAX, Tags};
use weir_s3::{S3Error, render};
use weir_shard::Op;
use weir_shard::http::answer::Answer;
use weir_shard::http::request::Handled;
use weir_shard::object::place::{Located, Place};
use weir_shard::object::source::{Source, must_be_latest};
use weir_shard::object::{cold, latest, put, remote_write};
use weir_shard::peers::Wanted;
use weir_store::Record;
use weir_types::Access;
use weir_types::policy::{Action, Need};

use super::errors::Refusal;
use super::facts::{Facts, attrs_in, terms};
use super::through::{lacks_room, refusal_under};
use super::write::{etag_kind, of_write};
use super::{S3, versions};

impl S3<'_, '_> {
    pub(super) async fn copy(
        &self,
        conn: &mut Conn,
        place: &Place,
        op: CopyObject,
    ) -> Result<Handled, Refusal> {
        if !place.bucket.is_remote() {
            op.encryption.refuse(self.request.shard.shared.disks_encrypted)?;
        }
        self.admit_attrs(place, &attrs_of_copy(&op, ObjectAttrs::default()))?;
        let early = EarlyHead::default();
        let copy = async {
            match Box::pin(self.copy_at_origin(place, &op, &early)).await? {
                Some(answer) => Ok(answer),
                None => self.copy_bytes(place, &op).await,
            }
        };
        self.answer_when_done(conn, (Op::Copy, place), &early, copy).await
    }

    /// Reads the source, and writes it as a PUT does.
    async fn copy_bytes(&self, place: &Place, op: &CopyObject) -> Result<Answer, Refusal> {
        let (shard, is_remote) = (self.request.shard, place.bucket.is_remote());
        if !is_remote {
            put::room(place, None).await?;
        }
        let (source, facts) = self.source(&op.source, &op.source_conditions, None, place).await?;
        if op.copies_annotations == Some(true) && source.record().remote.is_some() {
            return Err(
                S3Error::not_implemented("copying annotations, unless the origin makes the copy,").into()
            );
        }
        let is_passed = match is_remote {
            true => lacks_room(place, Some(source.size())).await?,
            false => put::room(place, Some(source.size())).await.map(|()| false)?,
        };
        let mut attrs = attrs_of_copy(op, facts.attrs());
        if op.replace_tags.is_none() && OriginFields::stored(&source.record().custom).has_tags() {
            attrs.tags = Box::pin(self.tags_at_origin(&op.source)).await?;
        }
        let flexible = op.checksum.or(facts.checksums.first().map(|sum| sum.kind)).map(|kind| kind.kind());
        let refusal = |failure| refusal_under(&op.conditions, failure);
        if is_passed {
            let write = self.begin_through(place, &attrs, &op.conditions)?;
            let written = Box::pin(write.pass_copy(source, flexible, attrs_in(&attrs, None, None)?)).await;
            let (record, checksum) = written.map_err(refusal)?;
            let checksum = checksum.as_ref().and_then(StoredChecksum::full);
            return Ok(of_copy(place, &record, checksum.as_ref(), facts.view().version));
        }
        let kinds = match is_remote {
            true => remote_write::kinds(place, flexible),
            false => put::kinds(place, etag_kind(place).into_iter().chain(flexible)),
        };
        let all = source.all();
        let prepared = source.copy_in(all, place, &kinds).await?;
        let checksum =
            flexible.and_then(|kind| prepared.checksum(kind)).as_ref().and_then(StoredChecksum::full);
        let record = if is_remote {
            let write = self.begin_through(place, &attrs, &op.conditions)?.with_checksum(flexible);
            Box::pin(write.finish(prepared, attrs_in(&attrs, checksum.as_ref(), None)?))
                .await
                .map_err(refusal)?
        } else {
            let attrs = attrs_in(&attrs, checksum.as_ref(), prepared.md5_etag())?;
            put::commit(shard, place, prepared, attrs, terms(&op.conditions), None).await?.record
        };
        Ok(of_copy(place, &record, checksum.as_ref(), facts.view().version))
    }

    /// The tags of a remote source. Its cached copy has only their number.
    async fn tags_at_origin(&self, source: &CopySource) -> Result<Tags, Refusal> {
        let (shard, version) = (self.request.shard, source.version.as_deref());
        let pairs = match self.locate(&source.bucket, &source.key, need_to_read(source)).await? {
            Located::Here(place) => match versions::at_origin(&place.bucket, version)? {
                Some(version) => latest::tags(shard, &place.at_version(version)).await,
                None => latest::tags(shard, &place).await,
            },
            Located::There(there) => cold::tags_there(shard, &there, &source.key, version).await,
        };
        Ok(Tags::new(pairs?, OBJECT_TAGS_MAX)?)
    }

    /// Opens the source of a copy, and checks its conditions. If a cached copy fails them, the origin's object decides.
    pub(super) async fn source(
        &self,
        source: &CopySource,
        conditions: &weir_s3::conditions::ReadConditions,
        range: Option<(u64, u64)>,
        to: &Place,
    ) -> Result<(Source<'_>, Facts), Refusal> {
        let mut is_latest = false;
        loop {
            let opened = self.open_source(source, range, to, is_latest).await?;
            let facts = Facts::of(opened.record());
            match conditions.check_source(&facts.etag, facts.mtime_ns) {
                Ok(()) => return Ok((opened, facts)),
                Err(_) if !is_latest && opened.record().remote.is_some() && !to.bucket.is_remote() => {
                    is_latest = true
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Opens the source of a copy to `to`, on whichever node it is, if the caller may read it. If `range` is given,
    /// another node sends only that range (first and last byte, inclusive).
    async fn open_source(
        &self,
        source: &CopySource,
        range: Option<(u64, u64)>,
        to: &Place,
        is_latest: bool,
    ) -> Result<Source<'_>, Refusal> {
        let shard = self.request.shard;
        let located = self.locate(&source.bucket, &source.key, need_to_read(source)).await?;
        let opened = match self.source_with_passed(source, located).await? {
            Located::Here(place) => match versions::at_origin(&place.bucket, source.version.as_deref())? {
                Some(version) => Source::here(shard, &place.at_version(version), &to.bucket).await,
                None => {
                    if is_latest {
                        place.raise(weir_shard::Want::Latest);
                    }
                    Source::here(shard, &place, &to.bucket).await
                }
            },
            Located::There(there) => {
                let version = versions::at_origin(&there.bucket, source.version.as_deref())?;
                let wanted = Wanted {
                    range,
                    latest: version.is_none() && (is_latest || must_be_latest(&there.bucket, &to.bucket)),
                    version,
                    pin: None,
                };
                Source::elsewhere(shard, &self.grant, &there, (&there.bucket, &source.key), wanted).await
            }
        };
        opened.map_err(|failure| versions::refusal_of(failure.into(), source.version.as_deref()))
    }
}

fn need_to_read(source: &CopySource) -> Need {
    Need::of(Access::GET, Action::GetObject).of_version(source.version.is_some())
}

/// The attributes of a copy whose source has these.
fn attrs_of_copy(op: &CopyObject, source: ObjectAttrs) -> ObjectAttrs {
    let tags = op.replace_tags.as_ref().unwrap_or(&source.tags).clone();
    ObjectAttrs {
        tags,
        // The copy does not inherit the source's storage class (S3, CopyObject).
        storage_class: op.storage_class.clone(),
        encryption: op.encryption.clone(),
        lock: op.lock.clone(),
        acl: op.acl,
        ..op.replace.clone().unwrap_or(source)
    }
}

/// The answer to a copy that has stored this object.
fn of_copy(
    place: &Place,
    record: &Record,
    checksum: Option<&StoredChecksum>,
    source_version: Option<&str>,
) -> Answer {
    let body = render::copy_object_result(&record.etag_text(), record.last_modified_ns(), checksum);
    with_source_version(of_write(place, record).body(render::CONTENT_TYPE, body), source_version)
}

pub(super) fn with_source_version(answer: Answer, version: Option<&str>) -> Answer {
    version.into_iter().fold(answer, |answer, version| answer.header("x-amz-copy-source-version-id", version))
}
