//! CopyObject, and its parts that UploadPartCopy shares.

use weir_conn::Conn;
use weir_origin::OriginFields;
use weir_s3::flexible::StoredChecksum;
use weir_s3::op::{CopyObject, CopySource};
use weir_s3::render;
use weir_s3::tags::{OBJECT_TAGS_MAX, Tags};
use weir_shard::Op;
use weir_shard::http::request::Handled;
use weir_shard::object::place::{Located, Place};
use weir_shard::object::source::{Source, must_be_latest};
use weir_shard::object::{cold, put, remote_write};
use weir_shard::peers::Wanted;
use weir_types::Access;
use weir_types::policy::{Action, Need};

use super::errors::Refusal;
use super::facts::{Facts, attrs_in, terms};
use super::through::refusal_under;
use super::write::{etag_kind, of_write};
use super::{S3, versions};

impl S3<'_, '_> {
    pub(super) async fn copy(
        &self,
        conn: &mut Conn,
        place: &Place,
        op: CopyObject,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        if !place.bucket.is_remote() {
            op.encryption.refuse(self.request.shard.shared.disks_encrypted)?;
        }
        self.admit_lock(place, &op.lock)?;
        put::room(place, None).await?;
        let (source, facts) = self.source(&op.source, &op.source_conditions, None, place).await?;
        put::room(place, Some(source.size())).await?;
        let (all, has_tags_at_origin) =
            (source.all(), OriginFields::stored(&source.record().custom).has_tags());
        let kept = facts.checksums.first().map(|sum| sum.kind).or(op.checksum);
        let flexible = op.checksum.or(kept).map(|kind| kind.kind());
        let kinds = match place.bucket.is_remote() {
            true => remote_write::kinds(place, flexible),
            false => put::kinds(place, etag_kind(place).into_iter().chain(flexible)),
        };
        let prepared = source.copy_in(all, place, &kinds).await?;
        let checksum =
            flexible.and_then(|kind| prepared.checksum(kind)).as_ref().and_then(StoredChecksum::full);
        let mut attrs = facts.attrs();
        if let Some(replace) = op.replace {
            attrs = weir_s3::attrs::ObjectAttrs { tags: attrs.tags, ..replace };
        }
        if let Some(tags) = op.replace_tags {
            attrs.tags = tags;
        } else if has_tags_at_origin {
            attrs.tags = Box::pin(self.tags_at_origin(&op.source)).await?;
        }
        // The copy does not inherit the source's storage class (S3, CopyObject).
        attrs.storage_class = op.storage_class;
        attrs.encryption = op.encryption;
        attrs.lock = op.lock;
        attrs.acl = op.acl;
        let record = if place.bucket.is_remote() {
            let write = self.begin_through(place, &attrs, &op.conditions)?.with_checksum(flexible);
            let written = Box::pin(write.finish(prepared, attrs_in(&attrs, checksum.as_ref(), None)?)).await;
            written.map_err(|failure| refusal_under(&op.conditions, failure))?
        } else {
            let attrs = attrs_in(&attrs, checksum.as_ref(), prepared.md5_etag())?;
            put::commit(shard, place, prepared, attrs, terms(&op.conditions), None).await?.record
        };
        let body =
            render::copy_object_result(&record.etag_text(), record.last_modified_ns(), checksum.as_ref());
        let mut answer = of_write(place, &record).body("application/xml", body);
        if let Some(version) = facts.view().version {
            answer = answer.header("x-amz-copy-source-version-id", version);
        }
        self.answer(conn, Op::Copy, answer).await
    }

    /// The tags of a remote source. Its cached copy has only their number.
    async fn tags_at_origin(&self, source: &CopySource) -> Result<Tags, Refusal> {
        let (shard, version) = (self.request.shard, source.version.as_deref());
        let need = Need::of(Access::GET, Action::GetObject).of_version(version.is_some());
        let pairs = match self.locate(&source.bucket, &source.key, need).await? {
            Located::Here(place) => match versions::at_origin(&place.bucket, version)? {
                Some(version) => cold::tags(shard, &place.at_version(version)).await,
                None => cold::tags(shard, &place).await,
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
        let need = Need::of(Access::GET, Action::GetObject).of_version(source.version.is_some());
        let opened = match self.locate(&source.bucket, &source.key, need).await? {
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
                };
                Source::elsewhere(shard, &self.grant, &there, (&there.bucket, &source.key), wanted).await
            }
        };
        opened.map_err(|failure| versions::refusal_of(failure.into(), source.version.as_deref()))
    }
}
