//! A mount's PUTs: exclusive creates, overwrites that keep the metadata, and appends.

use std::sync::Arc;

use weir_ais::{AisError, mount};
use weir_conn::{Conn, full};
use weir_disks::RingFile;
use weir_origin::{ChangeConditions, OriginError, OriginFields};
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::get::{self, Whole};
use weir_shard::object::place::{KeyLock, Place};
use weir_shard::object::remote_write::{self, RemoteWrite};
use weir_shard::object::{copies, latest, outage, put, source};
use weir_shard::{Failure, Op};
use weir_store::{Attrs, Condition, Prepared, Record, StoreError, Terms};
use weir_types::checksum::Hasher;
use weir_types::limits::MOUNT_APPEND_BYTES_MAX;
use weir_types::{
    Access, ByteRange, Class, Classified as _, CustomMeta, OriginKind, Provider, limits, reserved,
};

use super::Ais;
use super::errors::{Refusal, about};
use super::mount_sharing::{has_etag, is_of_mkdir};
use super::write::origin_headers;
use crate::archive::Aligned;
use crate::archive::kept::tags_at_origin;

/// Bytes of an append's body to receive at a time.
const PIECE_BYTES: usize = 64 << 10;
/// The header fields that become reserved metadata, each with its key and its greatest length.
const MARKS: [(&str, &str, usize); 3] = [
    (mount::LOG_HEADER, reserved::LOG, 40),
    (mount::CREATED_HEADER, reserved::CREATED, 20),
    (mount::CREATOR_HEADER, reserved::CREATOR, 128),
];

impl Ais<'_, '_> {
    /// Whether a mount's write must not replace an object.
    pub(super) fn is_exclusive(&self) -> bool {
        self.mount_field("if-none-match") == Some("*")
    }

    pub(super) async fn put_file(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
    ) -> Result<Handled, Refusal> {
        if let Some(offset) = self.mount_number(mount::APPEND_HEADER)? {
            return Box::pin(self.append_file(conn, body, place, offset)).await;
        }
        let (shard, attrs) = (self.request.shard, self.file_attrs(place).await?);
        let Some(creator) = attrs.custom.get(reserved::CREATOR).filter(|_| self.is_exclusive()) else {
            return self.put(conn, body, place, attrs).await;
        };
        // A retry may overtake its first attempt.
        let _lock = place.lock(shard, KeyLock::Mount).await;
        let present = match latest::in_cluster(shard, place).await {
            Err(failure) if failure.is_not_found() => None,
            found => found?.map(|(opened, _)| opened.object.record().clone()),
        };
        match present {
            Some(record) if record.custom.get(reserved::CREATOR) == Some(creator) => {
                self.answer_change(conn, Op::Put, place, Ok((Answer::new(200), Some(record)))).await
            }
            // A 412 of the origin would evict the cached object, which alone has the winner's token.
            Some(_)
                if !place.bucket.is_remote()
                    || !place.writes_back() && latest::at_origin(shard, place).await.is_ok() =>
            {
                self.answer(conn, Op::Put, Answer::new(412)).await
            }
            _ => {
                let (is_mkdir, began_ns) = (is_of_mkdir(&attrs.custom), weir_disks::committer::now_ns());
                let handled = self.put(conn, body, place, attrs).await?;
                // An S3 client may have deleted the earlier directory, and the new marker may be evicted.
                if is_mkdir && handled.status == 200 {
                    shard.shared.removed_dirs.record(place.digest(), began_ns);
                }
                Ok(handled)
            }
        }
    }

    /// The metadata that a mount asks for. Empty for other clients.
    pub(super) async fn file_attrs(&self, place: &Place) -> Result<Attrs, Refusal> {
        let marks = self.marks()?;
        if self.mount_field(mount::KEEP_HEADER) == Some("metadata") && !self.is_exclusive() {
            let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
            match Box::pin(outage::base_of_change(self.request.shard, place)).await {
                Ok(old) => return self.inherited(place, &old, marks).await.map_err(named),
                // In these cases a plain PUT succeeds. The origin's credential may allow only writes.
                Err(Failure::Origin(OriginError::Denied { status: 403, .. })) => {}
                Err(failure) if failure.is_not_found() || failure.class() == Class::Damaged => {}
                Err(failure) if place.writes_back() && outage::is_cause(&failure) => {}
                Err(failure) => return Err(named(failure)),
            }
        }
        Ok(Attrs { custom: marks, ..Attrs::default() })
    }

    fn marks(&self) -> Result<CustomMeta, AisError> {
        let mut marks = CustomMeta::default();
        for (name, key, most) in MARKS {
            if let Some(text) = self.mount_field(name)
                && (!(1..=most).contains(&text.len()) || !text.is_ascii() || marks.set(key, text).is_err())
            {
                return Err(AisError::Bad(format!("{name}: expected 1 to {most} ASCII characters")));
            }
        }
        Ok(marks)
    }

    /// Adds the content headers, the user metadata and the tags of the present object.
    async fn inherited(&self, place: &Place, old: &Record, mut custom: CustomMeta) -> Result<Attrs, Failure> {
        let shard = self.request.shard;
        let tags = match OriginFields::stored(&old.custom).has_tags() {
            true => outage::bounded(shard, place, tags_at_origin(shard, place)).await?,
            false => old.custom.tags().to_owned(),
        };
        let tags = (!tags.is_empty()).then_some((reserved::TAGS, tags.as_str()));
        for (key, value) in reserved::visible(&old.custom).iter().chain(tags) {
            custom.set(key, value).map_err(StoreError::from)?;
        }
        Ok(Attrs { custom, content: old.content.clone(), ..Attrs::default() })
    }

    async fn append_file(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        offset: u64,
    ) -> Result<Handled, Refusal> {
        let (shard, marks) = (self.request.shard, self.marks()?);
        let etag = self.mount_field("if-match");
        let Some((etag, bytes)) = etag.zip(body.announced().filter(|bytes| *bytes <= MOUNT_APPEND_BYTES_MAX))
        else {
            let text =
                format!("an append needs If-Match, and a Content-Length of at most {MOUNT_APPEND_BYTES_MAX}");
            return Err(AisError::Bad(text).into());
        };
        let read = self.place(&place.bucket, &place.name, Access::GET).await?;
        read.note_mount();
        place.note_mount();
        let append = async {
            let _lock = place.lock(shard, KeyLock::Mount).await;
            source::check(shard, &read, &place.bucket).await?;
            let whole = get::open_whole(shard, &read).await?;
            let old = whole.record();
            if old.size != offset || !has_etag(old, etag) {
                let (name, got) = (place.name.clone(), old.etag_text());
                return Err(StoreError::Precondition { what: "If-Match", name, got }.into());
            }
            put::room(place, Some(offset + bytes)).await?;
            let mut attrs = self.inherited(place, old, marks).await?;
            if bytes == 0 {
                copies::note_same_bytes(old, &mut attrs.custom);
            }
            let prepared = self.concatenate(conn, body, place, &whole, offset + bytes).await?;
            self.replace(&place.extending(), old, prepared, attrs).await
        };
        let stored = Box::pin(append).await;
        self.written(conn, place, stored).await
    }

    /// Writes the old object and the body, which have `size` bytes together, into a work file.
    async fn concatenate(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        old: &Whole<'_>,
        size: u64,
    ) -> Result<Prepared<RingFile>, Failure> {
        let is_remote = place.bucket.is_remote();
        let kinds = if is_remote { remote_write::kinds(place, []) } else { put::kinds(place, []) };
        // An origin needs the checksums of all bytes. With a size, the writer would allocate the extents that it shares.
        let may_share = !is_remote && old.record().size > limits::IO_BUFFER_BYTES as u64;
        let options = put::options((!may_share).then_some(size), place.durability(), &kinds);
        let mut writer = place.volume().writer(&options).await?;
        let start = if may_share { old.share_with(&mut writer).await? } else { 0 };
        let (mut file, rest) =
            (Aligned::new(place, writer), ByteRange { start, len: old.record().size - start });
        old.read(rest, async |piece, bytes| file.write(piece.get(bytes).unwrap_or_default()).await).await?;
        let mut signed = self.signed_hash().map(|stated| (Hasher::new(stated.kind), stated));
        let mut buf = full(conn.handle.buffers().heap(PIECE_BYTES));
        while !body.at_end() {
            let n;
            (buf, n) = body.fill(conn, buf, 0).await?;
            let piece = buf.get(..n).unwrap_or_default();
            signed.iter_mut().for_each(|(hasher, _)| hasher.update(piece));
            file.write(piece).await?;
        }
        match signed.map(|(hasher, stated)| (hasher.finish(), stated)) {
            Some((got, stated)) if got != stated => Err(StoreError::ChecksumMismatch {
                kind: stated.kind,
                expected: stated.hex(),
                got: got.hex(),
            }
            .into()),
            _ => file.finish().await,
        }
    }

    /// Stores the new object, if the key still has the old one.
    async fn replace(
        &self,
        place: &Place,
        old: &Record,
        prepared: Prepared<RingFile>,
        mut attrs: Attrs,
    ) -> Result<Arc<Record>, Failure> {
        let (shard, etag) = (self.request.shard, old.etag_text());
        if let Some(kind) = place.bucket.origin_kind() {
            // The origin's own refusal would evict the cached object.
            let lacks_conditions = kind == OriginKind::Cluster
                || kind.provider() == Provider::Gcp && prepared.size > limits::ORIGIN_PUT_BYTES_MAX;
            let is_checked = self.is_checked_by_owner(place);
            if lacks_conditions && !is_checked && !place.writes_back() {
                return Err(Failure::Unsupported("this origin has no conditional writes"));
            }
            let if_match = (!is_checked).then(|| format!("\"{etag}\""));
            let conditions = ChangeConditions { if_match, if_none_match: None };
            let write = RemoteWrite::begin(shard, place, origin_headers(&attrs), conditions)?;
            return Box::pin(write.finish(prepared, attrs)).await;
        }
        attrs.etag = prepared.md5_etag();
        let if_match = Some(Condition::Etags(vec![etag.clone()]));
        let terms = Terms { if_match, if_unchanged: Some(old.commit), ..Terms::default() };
        match put::commit(shard, place, prepared, attrs, terms, None).await {
            Err(Failure::Store(StoreError::Precondition { got, .. })) if got == etag => {
                Err(StoreError::Contended("the object's metadata has just changed").into())
            }
            committed => Ok(committed?.record),
        }
    }
}
