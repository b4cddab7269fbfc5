//! Adds a member to an archive, or creates an archive with one member.

use weir_ais::headers::names;
use weir_ais::{AisError, Append, Cname};
use weir_archive::{Form, Format};
use weir_cluster::hrw;
use weir_conn::{Conn, full};
use weir_origin::OriginError;
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::place::Place;
use weir_shard::object::put;
use weir_shard::{Failure, Op};
use weir_store::StoreError;
use weir_types::Access;

use super::Ais;
use super::errors::{Refusal, about};
use super::facts::{Facts, Fields};
use crate::archive::{self, ArchiveFile, Commit, MemberError, Old};

/// Bytes of a member to receive at a time.
const PIECE_BYTES: usize = 64 << 10;
/// Mixed into a name's digest to get a separate lock for adding members. The commit takes the name's other locks while
/// this lock is held.
const ADDING: u64 = u64::from_le_bytes(*b"add file");

impl Ais<'_, '_> {
    pub(super) async fn put_member(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        (path, mime): (String, String),
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let named = |failure| about(failure, &self.node(), &place.bucket, &place.name);
        let archive = Cname::new(&place.bucket, &place.name);
        let append = Append::read(self.request.head.header(names::PINE), &archive.to_string())?;
        let bad = |text: String| AisError::Bad(format!("failed to archive {archive}: {text}"));
        let no_length = || bad("missing \"Content-Length\" in the request".into());
        let size = body.announced().ok_or_else(no_length)?;
        let format = Format::of(&mime, place.name.as_str()).map_err(|e| bad(e.to_string()))?;
        let format = format.ok_or_else(|| {
            let extension = place.name.as_str().rsplit('.').next().unwrap_or_default();
            bad(format!("unknown filename extension ({:?}, {extension:?})", place.name.as_str()))
        })?;
        // Clients add to one archive over many connections. Without this lock, all commits but the first would fail.
        let digest = hrw::object_digest(&place.bucket, place.name.as_str());
        let _turn = shard.shared.walker.state().replicas.locks.lock(hrw::mix(digest ^ ADDING)).await;
        let old = match append {
            Append::Replace => None,
            _ => match Old::open(shard, place, &mime).await {
                Err(MemberError::Failure(failure))
                    if failure.is_not_found() && append == Append::OrCreate =>
                {
                    None
                }
                old => Some(old.map_err(|error| self.member_refused(place, &path, error))?),
            },
        };
        put::room(place, Some(size)).await.map_err(named)?;
        let mut new = ArchiveFile::begin(place, Form::Archive(format)).await.map_err(named)?;
        if let Some(old) = &old {
            new.copy(shard, place, old).await.map_err(|error| self.member_refused(place, &path, error))?;
        }
        new.begin_member(&path, size).await.map_err(named)?;
        receive(conn, body, &mut new).await.map_err(named)?;
        new.end_member(size).await.map_err(named)?;
        let prepared = new.finish().await.map_err(named)?;
        let must_be_new = old.is_none() && append != Append::Replace;
        let how = Commit { old: old.as_ref(), must_be_new, ..Commit::default() };
        let record = archive::commit(shard, place, prepared, how).await.map_err(|failure| {
            if !is_changed(&failure) {
                return named(failure);
            }
            let what = format!("{archive} was changed meanwhile: try again");
            AisError::Unavailable { what, retry_s: 1 }.into()
        })?;
        let facts = Facts::of(shard, place, &record, true);
        let mut fields = Fields::default();
        // The checksum of a grown archive tells about its old content, so it needs the right to look at the object.
        if old.is_none()
            || self.grant.require_object(Access::HEAD_OBJECT, &place.bucket, place.name.as_str()).is_ok()
        {
            facts.facts().written(&mut fields);
        }
        self.answer(conn, Op::Put, Answer { status: 200, headers: fields.0, ..Answer::default() }).await
    }
}

/// Whether a commit failed because another writer came first. Either the archive whose members were copied has changed
/// or is gone, or an archive that should be new exists. For a remote bucket, the origin reports the conflict.
pub(crate) fn is_changed(failure: &Failure) -> bool {
    match failure {
        Failure::Store(StoreError::Precondition { .. }) => true,
        Failure::Origin(OriginError::Changed { .. }) => true,
        failure => failure.is_not_found(),
    }
}

/// Writes the body of a request as the content of a member.
async fn receive(conn: &mut Conn, body: &mut Body, to: &mut ArchiveFile) -> Result<(), Failure> {
    let mut buf = full(conn.handle.buffers().heap(PIECE_BYTES));
    while !body.at_end() {
        let n;
        (buf, n) = body.fill(conn, buf, 0).await?;
        to.content(buf.get(..n).unwrap_or_default()).await?;
    }
    Ok(())
}
