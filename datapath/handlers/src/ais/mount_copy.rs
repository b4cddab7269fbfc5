//! A mount's copies and moves. The source's owner runs a move, so that only one of two racing moves gets the object.

use weir_ais::{AisError, mount};
use weir_conn::Conn;
use weir_shard::http::answer::Answer;
use weir_shard::http::fields::{AT_ORIGIN_HEADER, NEED_HEADER};
use weir_shard::http::request::Handled;
use weir_shard::object::place::{KeyLock, Located, Place, There};
use weir_shard::object::source::{self, Source};
use weir_shard::object::{copies, opened, origin_copy};
use weir_shard::{Failure, Op, Side, peers};
use weir_store::Record;
use weir_types::{Access, Bucket, ObjectName, RELAY_HEADER};

use super::Ais;
use super::errors::{Refusal, about};

impl Ais<'_, '_> {
    fn is_move(&self) -> Result<bool, AisError> {
        Ok(self.mount_number(mount::MOVE_HEADER)? == Some(1))
    }

    /// Whether a copy must go to the owner of its source. Under write-back, that node decides whether its cache will do.
    pub(super) fn needs_source_owner(&self, owner: &There, name: &ObjectName) -> Result<bool, AisError> {
        Ok(self.is_move()?
            || self.request.is_of_mount()
                && self.request.side == Side::Public
                && owner.view.write_back.of(&owner.bucket, name.as_str()).is_some())
    }

    /// Copies or moves an object of this node.
    pub(super) async fn copy_file(
        &self,
        conn: &Conn,
        from: &Place,
        bucket: &Bucket,
        name: &ObjectName,
    ) -> Result<Handled, Refusal> {
        let named = |failure| about(failure, &self.node(), &from.bucket, &from.name);
        let (shard, to) = (self.request.shard, self.locate(bucket, name, Access::PUT).await?);
        if !self.is_move()? {
            let answer = self.copy_at_owner(from, (to, name), false).await.map_err(named)?;
            return self.answer(conn, Op::Copy, answer).await;
        }
        if *shard.view().behind(bucket) != from.bucket || *name == from.name {
            return Err(AisError::Bad(
                "a move needs another key of the same bucket as its destination".into(),
            )
            .into());
        }
        let locks = (from.lock(shard, KeyLock::Mount).await, from.lock(shard, KeyLock::Quota).await);
        let deleted = self.place(&from.bucket, &from.name, Access::DELETE_OBJECT).await?;
        let answer = self.copy_at_owner(from, (to, name), true).await.map_err(named)?;
        if answer.status == 200 {
            let (etag, size) =
                copies::source_in(&answer).ok_or(Failure::Unsupported("a move needs a finalized cluster"))?;
            shard.shared.moved_keys.record(deleted.digest(), name.as_str());
            copies::delete_source(shard, &deleted, &etag, size).await.map_err(named)?;
        }
        drop(locks);
        self.answer(conn, Op::Copy, answer).await
    }

    /// Has the owner of the destination store the copy, and returns its response.
    async fn copy_at_owner(
        &self,
        from: &Place,
        (to, name): (Located, &ObjectName),
        is_move: bool,
    ) -> Result<Answer, Failure> {
        let shard = self.request.shard;
        from.note_mount();
        match to {
            Located::Here(to) => {
                let to = if is_move { to.for_rename() } else { to };
                if let Some(etags) = origin_copy::offer(shard, from, &to.bucket, name).await
                    && let Some(answer) = Box::pin(self.copy_file_at_origin((from, &etags), &to)).await?
                {
                    return Ok(answer);
                }
                let (source, here) =
                    (Source::here(shard, from, &to.bucket).await?, from.as_there().ok_or(Failure::Behind)?);
                Box::pin(self.store_copy(source, (&here, &from.name), &to)).await
            }
            Located::There(there) => {
                let need = if is_move { copies::RENAME } else { copies::ALWAYS };
                let mut fields = vec![(RELAY_HEADER, mount::MARK.to_owned()), (NEED_HEADER, need.to_owned())];
                if let Some(etags) = origin_copy::offer(shard, from, &there.bucket, name).await {
                    fields.push((AT_ORIGIN_HEADER, etags));
                } else {
                    source::check(shard, from, &there.bucket).await?;
                    fields.extend(opened::head(shard, from).await.ok().map(|checked| peers::pin(&checked)));
                }
                fields.extend(self.is_exclusive().then(|| ("If-None-Match", "*".to_owned())));
                peers::answer_to_copy(shard, &self.grant, &there, (&from.bucket, &from.name), name, &fields)
                    .await
            }
        }
    }

    /// Has the origin copy a file to a key of this node. `None` if the bytes must be copied.
    pub(super) async fn copy_file_at_origin(
        &self,
        from: (&Place, &str),
        to: &Place,
    ) -> Result<Option<Answer>, Failure> {
        if self.request.is_of_mount() {
            to.note_mount();
        }
        Ok(origin_copy::rename(self.request.shard, from, to, self.is_exclusive()).await?.map(|renamed| {
            let mut answer = of_source(&renamed.source);
            self.identify(&mut answer, to, &renamed.copy);
            answer
        }))
    }

    /// Stores a copy on this node, and names both versions.
    pub(super) async fn store_copy(
        &self,
        source: Source<'_>,
        (from, name): (&There, &ObjectName),
        to: &Place,
    ) -> Result<Answer, Failure> {
        if self.request.is_of_mount() {
            to.note_mount();
        }
        let mut answer = of_source(source.record());
        let stored = copies::renamed(self.request.shard, source, from, name, to, self.is_exclusive()).await?;
        let Some(record) = stored else { return Ok(Answer::new(412)) };
        self.identify(&mut answer, to, &record);
        Ok(answer)
    }
}

fn of_source(source: &Record) -> Answer {
    Answer::new(200)
        .header(mount::SOURCE_ETAG_HEADER, source.etag_text())
        .header(mount::SIZE_HEADER, source.size.to_string())
}
