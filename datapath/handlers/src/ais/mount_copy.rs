//! A mount's copies and moves. The source's owner runs a move, so that only one of two racing moves gets the object.

use weir_ais::{AisError, mount};
use weir_conn::Conn;
use weir_shard::http::answer::Answer;
use weir_shard::http::fields::NEED_HEADER;
use weir_shard::http::request::Handled;
use weir_shard::object::place::{KeyLock, Located, Place, There};
use weir_shard::object::source::{self, Source};
use weir_shard::object::{copies, opened};
use weir_shard::{Failure, Op, Side, peers};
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
            let field = |name| answer.headers.iter().find(|(other, _)| other == name).map(|(_, value)| value);
            let copied = field(mount::SOURCE_ETAG_HEADER)
                .zip(field(mount::SIZE_HEADER).and_then(|size| size.parse().ok()));
            let (etag, size) = copied.ok_or(Failure::Unsupported("a move needs a finalized cluster"))?;
            shard.shared.moved_keys.record(deleted.digest(), name.as_str());
            copies::delete_source(shard, &deleted, etag, size).await.map_err(named)?;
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
                let (source, here) =
                    (Source::here(shard, from, &to.bucket).await?, from.as_there().ok_or(Failure::Behind)?);
                let to = if is_move { to.for_rename() } else { to };
                Box::pin(self.store_copy(source, (&here, &from.name), &to)).await
            }
            Located::There(there) => {
                source::check(shard, from, &there.bucket).await?;
                let need = if is_move { copies::RENAME } else { copies::ALWAYS };
                let mut fields = vec![(RELAY_HEADER, mount::MARK.to_owned()), (NEED_HEADER, need.to_owned())];
                fields.extend(opened::head(shard, from).await.ok().map(|checked| peers::pin(&checked)));
                fields.extend(self.is_exclusive().then(|| ("If-None-Match", "*".to_owned())));
                peers::answer_to_copy(shard, &self.grant, &there, (&from.bucket, &from.name), name, &fields)
                    .await
            }
        }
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
        let mut answer = Answer::new(200)
            .header(mount::SOURCE_ETAG_HEADER, source.record().etag_text())
            .header(mount::SIZE_HEADER, source.size().to_string());
        let stored = copies::renamed(self.request.shard, source, from, name, to, self.is_exclusive()).await?;
        let Some(record) = stored else { return Ok(Answer::new(412)) };
        self.identify(&mut answer, to, &record);
        Ok(answer)
    }
}
