//! Multipart uploads of the AIS API.

use weir_ais::{AisError, Cname, PartRef};
use weir_conn::Conn;
use weir_shard::Op;
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::place::Place;
use weir_shard::object::uploads::Seams;
use weir_shard::object::{put, remote_write, uploads};
use weir_store::{Expected, PartChoice, is_replicated_upload};

use super::Ais;
use super::errors::{Refusal, about};
use super::write::origin_headers;

impl Ais<'_, '_> {
    pub(super) async fn create_upload(&self, conn: &mut Conn, place: &Place) -> Result<Handled, Refusal> {
        let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
        put::room(place, None).await.map_err(named)?;
        let (shard, attrs) =
            (self.request.shard, uploads::of_user(self.file_attrs(place).await?, &self.grant)?);
        let id = match place.bucket.is_remote() {
            true => Box::pin(remote_write::begin_upload(shard, place, origin_headers(&attrs), attrs)).await,
            false => uploads::create(shard, place, attrs).await,
        };
        let id = id.map_err(named)?;
        self.answer(conn, Op::Multipart, Answer::new(200).body("text/plain", id)).await
    }

    pub(super) async fn put_part(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        upload: String,
        number: u32,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
        place.expect_body();
        put::room(place, body.announced()).await.map_err(named)?;
        remote_write::admit_part(shard, place, body.announced()).await.map_err(named)?;
        if body.announced() == Some(0) {
            return Err(empty_part(place, number));
        }
        let info = uploads::info(shard, place, &upload).await.map_err(named)?;
        let to_origin = remote_write::part_of(&info, number);
        let size = body.announced();
        let checksums: Vec<_> = self.signed_hash().into_iter().collect();
        let kinds: Vec<_> = checksums.iter().map(|c| c.kind).collect();
        let received = match &to_origin {
            Some(part) => Box::pin(remote_write::receive_part(shard, conn, body, place, &kinds, part)).await,
            None => {
                put::receive(shard, conn, body, place, place.durability(), &kinds).await.map(|w| (w, None))
            }
        };
        let (writer, outgoing) = received.map_err(named)?;
        let expected = Expected { size, checksums };
        let prepared = place.or_failover(writer.finish(&expected).await).await.map_err(named)?;
        if prepared.size == 0 {
            return Err(empty_part(place, number));
        }
        let etag = match to_origin {
            Some(part) => {
                let sent = remote_write::finish_part(shard, place, &prepared, outgoing, part);
                Box::pin(sent).await.map_err(named)?
            }
            None => None,
        };
        uploads::put_part(shard, place, &info.id, number, prepared, etag).await.map_err(named)?;
        self.answer(conn, Op::Multipart, Answer::new(200)).await
    }

    pub(super) async fn complete_upload(
        &self,
        conn: &mut Conn,
        place: &Place,
        id: String,
        parts: Vec<PartRef>,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
        let terms = self.terms(place)?;
        if is_replicated_upload(&id)
            && let Some(record) = uploads::completed(shard, place, &id).await.map_err(named)?
        {
            return self
                .answer_change(conn, Op::Multipart, place, Ok((Answer::new(200), Some(record))))
                .await;
        }
        let upload = uploads::info(shard, place, &id).await.map_err(named)?;
        let id = upload.id.clone();
        let stored = uploads::parts(shard, place, &id).await.map_err(named)?;
        match (stored.len(), parts.len()) {
            (0, _) => return Err(AisError::Bad(format!("no chunks: upload {id:?} has no part")).into()),
            // If a completion does not name all parts, S3 leaves out the others. AIS refuses it.
            (have, named) if have != named => return Err(AisError::PartialCompletion { named, have }.into()),
            _ => {}
        }
        if let Some(origin) = remote_write::origin_upload(&upload) {
            // The client may leave out the ETags, but the origin needs them.
            let parts = stored.iter().map(|part| (part.number, part.record.etag_text())).collect();
            let attrs = uploads::completed_attrs(&upload.record, None, None).map_err(named)?;
            let done =
                remote_write::complete(shard, place, &upload, (origin, parts), self.conditions(place), attrs);
            let done = Box::pin(done).await.map(|record| (Answer::new(200), Some(record)));
            return self.answer_change(conn, Op::Multipart, place, done).await;
        }
        let choice = parts.into_iter().map(|part| PartChoice {
            number: part.number,
            etag: Some(part.etag).filter(|etag| !etag.is_empty()),
        });
        let (choice, attrs) =
            (choice.collect(), uploads::completed_attrs(&upload.record, None, None).map_err(named)?);
        if place.bucket.is_remote() {
            // S3 may refuse these parts as too small, so the object is cut again.
            let done = remote_write::complete_here(
                shard,
                place,
                &upload,
                (choice, Seams::Forgotten),
                self.conditions(place),
                attrs,
            );
            let done = Box::pin(done).await.map(|record| (Answer::new(200), Some(record)));
            return self.answer_change(conn, Op::Multipart, place, done).await;
        }
        let prepared = uploads::assemble(shard, place, &id, choice, Seams::Kept).await.map_err(named)?;
        let done = uploads::commit(shard, place, prepared, attrs, terms, id).await;
        self.answer_change(conn, Op::Multipart, place, done.map(|record| (Answer::new(200), Some(record))))
            .await
    }
}

fn empty_part(place: &Place, number: u32) -> Refusal {
    let object = Cname::new(&place.bucket, &place.name);
    AisError::Bad(format!("{object}: put-part invalid size (0): expected content in part {number}")).into()
}
