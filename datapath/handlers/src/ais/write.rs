//! Writes: PUT, copy, rename, DELETE, evict and PATCH.

use std::sync::Arc;

use weir_ais::{AisError, Cname, DeleteAction, PostAction, PutHeaders, custom_patch};
use weir_conn::Conn;
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::fields::{AT_ORIGIN_HEADER, NEED_HEADER};
use weir_shard::http::request::Handled;
use weir_shard::object::place::{Located, Place, There};
use weir_shard::object::remote_write::{self, RemoteWrite};
use weir_shard::object::source::{self, Source, must_be_latest};
use weir_shard::object::{copies, opened, origin_copy, put};
use weir_shard::peers::{Wanted, have_copied};
use weir_shard::{Failure, Op, Side};
use weir_store::{Attrs, Change, CommitId, CustomChange, Expected, Record, StoreError, Terms};
use weir_types::{Access, Bucket, Checksum, ObjectName, reserved};

use super::Ais;
use super::errors::{Refusal, about};
use super::facts::{Facts, Fields};
use super::redirect::Asked;
use crate::custom;

impl Ais<'_, '_> {
    /// Stores the body. The request's custom metadata is added to `attrs`.
    pub(super) async fn put(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        mut attrs: Attrs,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
        place.expect_body();
        if !place.bucket.is_remote() {
            put::admit(place, body.announced()).await.map_err(named)?;
        }
        let head = &self.request.head;
        let sent = PutHeaders::read(
            head.header("ais-checksum-type"),
            head.header("ais-checksum-value"),
            head.headers("ais-custom-md"),
        )?;
        reserved::refuse(&sent.custom).map_err(reserved_key)?;
        sent.custom
            .iter()
            .try_for_each(|(key, value)| attrs.custom.set(key, value))
            .map_err(StoreError::from)?;
        let stated: Vec<Checksum> = sent.checksum.into_iter().chain(self.signed_hash()).collect();
        let size = body.announced();
        if place.bucket.is_remote() {
            // Boxed: otherwise each connection would hold the state of this future.
            let written = Box::pin(self.put_through(conn, body, place, attrs, &stated)).await;
            return self.written(conn, place, written).await;
        }
        let kinds = put::kinds(place, stated.iter().map(|c| c.kind));
        let (writer, mut transfers) =
            put::receive_object(shard, conn, body, place, &kinds).await.map_err(named)?;
        let expected = Expected { size, checksums: stated };
        let prepared =
            place.or_failover(put::finish(writer, &mut transfers, &expected).await).await.map_err(named)?;
        attrs.etag = prepared.md5_etag();
        let committed = put::commit(shard, place, prepared, attrs, self.terms(place)?, None).await;
        if committed.is_ok() {
            transfers.end();
        }
        self.written(conn, place, committed.map(|committed| committed.record)).await
    }

    pub(super) async fn written(
        &self,
        conn: &mut Conn,
        place: &Place,
        stored: Result<Arc<Record>, Failure>,
    ) -> Result<Handled, Refusal> {
        let mut fields = Fields::default();
        if let Ok(record) = &stored {
            Facts::of(self.request.shard, place, record, true).facts().written(&mut fields);
        }
        let answer = Answer { status: 200, headers: fields.0, ..Answer::default() };
        self.answer_change(conn, Op::Put, place, stored.map(|record| (answer, Some(record)))).await
    }

    /// Writes an object of a remote bucket. Returns its metadata.
    async fn put_through(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        attrs: Attrs,
        stated: &[Checksum],
    ) -> Result<Arc<Record>, Failure> {
        let size = body.announced();
        let is_passed = remote_write::is_passed(place, size).await?;
        let headers = origin_headers(&attrs);
        let mut write = RemoteWrite::begin(self.request.shard, place, headers, self.conditions(place))?;
        let asked = stated.iter().map(|sum| sum.kind);
        if is_passed {
            let passing = write.pass(conn, body, &remote_write::kinds(place, asked)).await?;
            passing.check(stated)?;
            return passing.finish(attrs).await;
        }
        let writer = write.receive(conn, body, asked).await?;
        let prepared = writer.finish(&Expected { size, checksums: stated.to_vec() }).await?;
        write.finish(prepared, attrs).await
    }

    /// Copies an object of this node. If another node owns the new name, that node makes the copy.
    pub(super) async fn copy(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        from: &Place,
        to: &Bucket,
        name: &ObjectName,
    ) -> Result<Handled, Refusal> {
        let (shard, located) = (self.request.shard, self.locate(to, name, Access::PUT).await?);
        let named = |failure| about(failure, &self.node(), &from.bucket, &from.name);
        match located {
            Located::Here(to) => {
                let mut record = None;
                if origin_copy::offer(shard, from, &to.bucket, name).await.is_some() {
                    record = origin_copy::copy(shard, from, &to).await.map_err(named)?;
                }
                if record.is_none() {
                    record = self.copy_to(from, &to).await?.1;
                }
                self.answer_change(conn, Op::Copy, &to, Ok((Answer::new(200), record))).await
            }
            // That node would have the origin make the copy, which lacks this metadata.
            Located::There(there)
                if there.bucket.is_remote()
                    && opened::head(shard, from)
                        .await
                        .is_ok_and(|cached| origin_copy::has_own_metadata(&cached)) =>
            {
                source::check(shard, from, &there.bucket).await.map_err(named)?;
                let (object, fields) =
                    ((&from.bucket, &from.name), [(NEED_HEADER, copies::ALWAYS.to_owned())]);
                have_copied(shard, &self.grant, &there, object, (&there.bucket, name), &fields)
                    .await
                    .map_err(named)?;
                self.answer(conn, Op::Copy, Answer::new(200)).await
            }
            Located::There(there) => self.relay_copy(conn, body, there).await,
        }
    }

    /// Copies an object of another node, at that node's request.
    pub(super) async fn copy_from(
        &self,
        conn: &mut Conn,
        asked: &Asked<'_>,
        there: &There,
        (to, name): (&Bucket, &ObjectName),
        latest: bool,
    ) -> Result<Handled, Refusal> {
        let to = self.place(to, name, Access::PUT).await?;
        let named = |failure| about(failure, &self.node(), asked.bucket, asked.name);
        let (shard, object) = (self.request.shard, (asked.bucket, asked.name));
        let need = self
            .request
            .head
            .header(NEED_HEADER)
            .filter(|_| self.request.side == Side::Peers)
            .unwrap_or_default();
        let is_rename = need.starts_with(copies::RENAME);
        let to = if is_rename { to.for_rename() } else { to };
        let offer = self.request.head.header(AT_ORIGIN_HEADER).filter(|_| !need.is_empty());
        // Only the source's owner sends `need`. Unless it makes an offer, it has just checked its copy.
        let is_unchecked = need.is_empty() || offer.is_some();
        let mut record = None;
        if is_unchecked && let Some(from) = origin_copy::source_there(shard, &self.grant, there, asked.name) {
            if !is_rename && !self.request.is_of_mount() {
                record = origin_copy::copy(shard, &from, &to).await.map_err(named)?;
            } else if let Some(answer) =
                Box::pin(self.copy_file_at_origin((&from, offer.unwrap_or_default()), &to))
                    .await
                    .map_err(named)?
            {
                return self.answer(conn, Op::Copy, answer).await;
            }
        }
        if record.is_none() && !copies::is_needless(shard, &to, need).await {
            let latest = latest || is_unchecked && must_be_latest(&there.bucket, &to.bucket);
            let pin = self.request.head.header(weir_ais::mount::PIN_HEADER).filter(|_| !need.is_empty());
            let wanted = Wanted { latest, pin, ..Wanted::default() };
            let source = Source::elsewhere(shard, &self.grant, there, object, wanted).await.map_err(named)?;
            if is_rename || self.request.is_of_mount() {
                let answer =
                    Box::pin(self.store_copy(source, (there, asked.name), &to)).await.map_err(named)?;
                return self.answer(conn, Op::Copy, answer).await;
            }
            record = copies::keep(shard, source, (there, asked.name), &to, copies::is_if_absent(need))
                .await
                .map_err(named)?;
        }
        self.answer_change(conn, Op::Copy, &to, Ok((Answer::new(200), record))).await
    }

    /// Returns the commit of the source, and the record of the copy.
    async fn copy_to(&self, from: &Place, to: &Place) -> Result<(CommitId, Option<Arc<Record>>), Refusal> {
        let named = |failure| about(failure, &self.node(), &from.bucket, &from.name);
        let shard = self.request.shard;
        let source = Source::here(shard, from, &to.bucket).await.map_err(named)?;
        let (commit, here) = (source.record().commit, from.as_there().ok_or(Failure::Behind)?);
        Ok((commit, copies::keep(shard, source, (&here, &from.name), to, false).await.map_err(named)?))
    }

    pub(super) async fn delete(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        upload: Option<String>,
    ) -> Result<Handled, Refusal> {
        let message = self.message(conn, body).await?;
        let (bucket, name) = (place.bucket.clone(), place.name.clone());
        let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
        let terms = self.terms(place)?;
        let change = match DeleteAction::read(&message, upload)? {
            DeleteAction::AbortUpload(id) => {
                remote_write::abort(self.request.shard, place, id).await.map_err(named)?;
                return self.answer(conn, Op::Multipart, Answer::new(200)).await;
            }
            #[cfg(debug_assertions)]
            DeleteAction::Delete if weir_shard::injected::evicts(&self.request.head) => {
                Change::Evict { bucket, name }
            }
            DeleteAction::Evict if !bucket.is_remote() => {
                return Err(AisError::NotRemote { action: "evict", bucket }.into());
            }
            DeleteAction::Evict if place.stands_in() => {
                let what = "the target that caches this object is offline, or its disk has failed".into();
                return Err(AisError::Unavailable { what, retry_s: 1 }.into());
            }
            DeleteAction::Evict => {
                let evicted =
                    Box::pin(weir_shard::object::latest::evict_all(self.request.shard, place)).await;
                return self.removed(conn, place, evicted).await;
            }
            DeleteAction::Delete if bucket.is_remote() => {
                let deleted = remote_write::delete(self.request.shard, place, self.conditions(place));
                let deleted = Box::pin(deleted).await.map(|_| (Answer::new(200), None));
                return self.answer_change(conn, Op::Delete, place, deleted).await;
            }
            DeleteAction::Delete => Change::Delete { bucket, name, terms, durability: place.durability() },
        };
        let removed = place.change(self.request.shard, change).await.map(drop);
        self.removed(conn, place, removed.map_err(Failure::from)).await
    }

    /// Answers a deletion or an eviction.
    async fn removed(
        &self,
        conn: &mut Conn,
        place: &Place,
        result: Result<(), Failure>,
    ) -> Result<Handled, Refusal> {
        match result {
            Err(failure) if failure.is_not_found() => {
                let object = Cname::new(&place.bucket, &place.name);
                Err(AisError::DeleteNotFound { object }.into())
            }
            result => {
                self.answer_change(conn, Op::Delete, place, result.map(|()| (Answer::new(200), None))).await
            }
        }
    }

    pub(super) async fn patch(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        replace: bool,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
        let mut custom = custom_patch(&self.message(conn, body).await?)?;
        reserved::refuse(&custom).map_err(reserved_key)?;
        if place.bucket.is_remote() {
            weir_shard::object::pending::wait_for_name(shard, place).await.map_err(named)?;
            custom
                .set(reserved::PATCHED, "1")
                .map_err(|error| named(weir_store::StoreError::from(error).into()))?;
        }
        // A header would lose the change when its object becomes a file.
        let header = async || {
            weir_shard::object::opened::head(shard, place).await.ok().filter(|now| now.partial().is_some())
        };
        if let Some(first) = header().await {
            if first.is_complete() {
                Box::pin(weir_shard::object::get::open_seekable(shard, place)).await.map_err(named)?;
            }
            if header().await.is_some() {
                return Err(named(place.absent().into()));
            }
        }
        if replace {
            let with_own = |record: &Record| {
                let mut custom = custom.clone();
                reserved::carry_over(&record.custom, &mut custom)?;
                Ok(custom)
            };
            custom::replace(shard, place, with_own).await.map_err(named)?;
        } else {
            let change = Change::SetCustom {
                bucket: place.bucket.clone(),
                name: place.name.clone(),
                change: CustomChange::Merge(custom),
                terms: Terms::default(),
                durability: place.durability(),
            };
            place.change(shard, change).await.map_err(|e| named(e.into()))?;
        }
        self.answer(conn, Op::Put, Answer::new(200)).await
    }

    pub(super) async fn post(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        upload: Option<String>,
    ) -> Result<Handled, Refusal> {
        let message = self.message(conn, body).await?;
        let action = PostAction::read(&message, upload, &place.bucket)?;
        let needed = match &action {
            PostAction::Rename(_) => Access::MOVE_OBJECT,
            PostAction::CheckLock | PostAction::Unsupported(_) => Access::HEAD_OBJECT,
            _ => Access::PUT,
        };
        let place = &self.place(&place.bucket, &place.name, needed).await?;
        match action {
            PostAction::Rename(name) => self.rename(conn, place, &name).await,
            PostAction::CheckLock => self.check_lock(conn, place).await,
            PostAction::CreateUpload => self.create_upload(conn, place).await,
            PostAction::CompleteUpload { upload, parts } => {
                self.complete_upload(conn, place, upload, parts).await
            }
            PostAction::AbortUpload(id) => {
                let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
                remote_write::abort(self.request.shard, place, id).await.map_err(named)?;
                self.answer(conn, Op::Multipart, Answer::new(200)).await
            }
            PostAction::Unsupported(what) => Err(AisError::from(what).into()),
        }
    }

    /// Copies the object to its new name, then deletes the old name. A crash in between leaves both names,
    /// never none. If the old name was written after the copy, it is kept, as if that write had come after
    /// the rename.
    async fn rename(&self, conn: &mut Conn, from: &Place, name: &ObjectName) -> Result<Handled, Refusal> {
        if from.name != *name {
            let shard = self.request.shard;
            let head = async || weir_shard::object::opened::head(shard, from).await;
            let to = self.locate(&from.bucket, name, Access::PUT).await?;
            let before = head().await.map_err(|e| about(e.into(), &self.node(), &from.bucket, &from.name))?;
            let mut copied = match to {
                Located::Here(to) => self.copy_to(from, &to).await?.0,
                Located::There(there) => {
                    let (object, to) = ((&from.bucket, &from.name), (&from.bucket, name));
                    have_copied(shard, &self.grant, &there, object, to, &[]).await?;
                    before.commit
                }
            };
            loop {
                let change = Change::Delete {
                    bucket: from.bucket.clone(),
                    name: from.name.clone(),
                    terms: Terms { if_unchanged: Some(copied), ..Terms::default() },
                    durability: from.durability(),
                };
                match from.change(shard, change).await.map_err(Failure::from) {
                    Ok(_) => break,
                    Err(Failure::Store(StoreError::Precondition { .. })) => {}
                    Err(failure) => return Err(failure.into()),
                }
                // The old name has another commit ID. If only a repair of the protected object caused that, retry the
                // deletion. If a client changed the object, keep it.
                match head().await {
                    Ok(now) if now.commit != copied && now.is_same_as(&before) => copied = now.commit,
                    _ => break,
                }
            }
        }
        self.answer(conn, Op::Copy, Answer::new(200)).await
    }

    /// Answers that an existing object is not locked, because no object ever is. Only the owner changes a name, and
    /// readers keep the version that they have opened. A client waits at most for a download from the origin.
    async fn check_lock(&self, conn: &mut Conn, place: &Place) -> Result<Handled, Refusal> {
        match weir_shard::object::opened::head(self.request.shard, place).await {
            Ok(_) => self.answer(conn, Op::Head, Answer::new(200)).await,
            Err(error) if error.is_not_found() && place.bucket.is_remote() => {
                self.answer(conn, Op::Head, Answer::new(200)).await
            }
            Err(error) => Err(about(Failure::from(error), &self.node(), &place.bucket, &place.name)),
        }
    }
}

/// The metadata of a new object, for its origin.
pub(super) fn origin_headers(attrs: &Attrs) -> weir_origin::ObjectHeaders {
    remote_write::headers(&attrs.custom, &attrs.content, attrs.custom.tags().to_owned(), None)
}

fn reserved_key(key: &str) -> AisError {
    AisError::Bad(format!("custom metadata key {key:?} is reserved for the server's own use"))
}
