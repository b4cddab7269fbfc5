//! The requests of an owner to a target that may still hold the owner's object or upload: check, fetch and
//! remove it.

use weir_auth::Grant;
use weir_http::{HttpError, Method, Reply};
use weir_store::{CommitId, Record, SlicedRange};
use weir_types::{Bucket, ObjectName, limits};

use super::failed;
use super::fetch::{Asked, Fetched, ask, field};
use super::record::record_of;
use super::{Link, LinkError};
use crate::fail::Failure;
use crate::http::fields::{
    CACHED_HEADER, FILE_HEADER, HELD_CHECK, HELD_FORGET, HELD_HEADER, HELD_TAKE, MAP_HEADER, PART_HEADER,
    PARTS_HEADER, RANGE_HEADER, RECORD_HEADER, RETRY_HEADER, UPLOAD_HEADER,
};
use crate::shard::Shard;
use crate::there::There;

/// An object that this target owns, and another target that may still hold it.
pub(crate) struct Taking<'t> {
    pub(crate) shard: &'t Shard,
    /// The rights of this node at the other target.
    pub(crate) grant: &'t Grant,
    pub(crate) there: &'t There,
    pub(crate) name: &'t ObjectName,
}

/// Names one part of an upload at another target. If `part` is `None`, it names the upload's metadata and part numbers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UploadPiece<'u> {
    pub(crate) id: &'u str,
    pub(crate) part: Option<u32>,
}

impl UploadPiece<'_> {
    pub(super) fn fields(self) -> Vec<(&'static str, String)> {
        let part = self.part.map(|number| (PART_HEADER, number.to_string()));
        part.into_iter().chain([(UPLOAD_HEADER, self.id.to_owned())]).collect()
    }
}

impl<'t> Taking<'t> {
    /// Reads the object's metadata. `None` if the object is not there.
    pub(crate) async fn look(&self) -> Result<Option<Record>, Failure> {
        let _turn = self.shard.links.turn(&self.there.owner)?;
        let (link, reply) = self.ask(Method::Head, HELD_TAKE.into(), Vec::new()).await?;
        let record = match reply.status {
            404 => None,
            200 => Some(
                field(&link, &reply, RECORD_HEADER).and_then(record_of).ok_or_else(|| self.no_record())?,
            ),
            other => return Err(failed(self.there, LinkError::Answered(other))),
        };
        self.shard.links.keep_after(link, &reply, Some(0));
        Ok(record)
    }

    /// Whether the object there cannot be read whole. The check takes as long as reading it.
    pub(crate) async fn is_damaged(&self) -> Result<bool, Failure> {
        let _turn = self.shard.links.turn(&self.there.owner)?;
        let (link, reply) = self.ask(Method::Head, HELD_CHECK.into(), Vec::new()).await?;
        let damaged = match reply.status {
            200 | 404 => false,
            410 => true,
            other => return Err(failed(self.there, LinkError::Answered(other))),
        };
        self.shard.links.keep_after(link, &reply, Some(0));
        Ok(damaged)
    }

    /// Fetches the object: its metadata, its bytes as they arrive, and the sizes of its parts. `None` if it
    /// is not there.
    pub(crate) async fn take(&self) -> Result<Option<(Fetched<'t>, Vec<u64>)>, Failure> {
        self.fetch(Vec::new()).await
    }

    /// Fetches a range of a replica. A target with a slice sends only its part of the range. `None` if it has neither.
    pub(crate) async fn take_range(&self, of: SlicedRange) -> Result<Option<Fetched<'t>>, Failure> {
        let range = format!("{} {} {}", of.size, of.range.start, of.range.len);
        Ok(self.fetch(vec![(RANGE_HEADER, range)]).await?.map(|(fetched, _)| fetched))
    }

    /// Fetches a part of a cached object. `None` if it is not there.
    pub(crate) async fn take_cached(&self, part: String) -> Result<Option<(Fetched<'t>, Vec<u64>)>, Failure> {
        self.fetch(vec![(CACHED_HEADER, part)]).await
    }

    /// Fetches a piece of an upload. `None` if the upload is not there.
    pub(crate) async fn take_upload(
        &self,
        piece: UploadPiece<'_>,
    ) -> Result<Option<(Fetched<'t>, Vec<u64>)>, Failure> {
        self.fetch(piece.fields()).await
    }

    /// Fetches a file of the other target's host, to make the object from it. `None` if that target does not
    /// give the file.
    pub(crate) async fn take_file(&self, path: &str) -> Result<Option<Fetched<'t>>, Failure> {
        let fetched = self.fetch(vec![(FILE_HEADER, hex::encode(path))]).await?;
        Ok(fetched.map(|(fetched, _)| fetched))
    }

    async fn fetch(
        &self,
        more: Vec<(&'static str, String)>,
    ) -> Result<Option<(Fetched<'t>, Vec<u64>)>, Failure> {
        let turn = self.shard.links.turn(&self.there.owner)?;
        let (link, reply) = self.ask(Method::Get, HELD_TAKE.into(), more).await?;
        match reply.status {
            404 => {
                self.shard.links.keep_after(link, &reply, reply.length);
                return Ok(None);
            }
            200 => {}
            other => return Err(failed(self.there, LinkError::Answered(other))),
        }
        let parts = field(&link, &reply, PARTS_HEADER).and_then(|n| n.parse::<usize>().ok()).unwrap_or(0);
        if parts > limits::PARTS_MAX as usize {
            return Err(failed(self.there, HttpError::Reply("expected fewer parts").into()));
        }
        let mut fetched = Fetched::of(self.shard, self.there, link, &reply, turn)?;
        let sizes = if parts > 0 { fetched.sizes(parts).await? } else { Vec::new() };
        Ok(Some((fetched, sizes)))
    }

    /// Removes the object there, if it still has this commit. It is no error if the object is gone.
    pub(crate) async fn release(&self, commit: CommitId) -> Result<(), Failure> {
        self.remove(commit.to_string(), Vec::new()).await
    }

    /// Tells the owner to delete its copy of a remote object, because that copy may be outdated.
    pub(crate) async fn forget(&self) -> Result<(), Failure> {
        self.remove(HELD_FORGET.into(), Vec::new()).await
    }

    /// Removes the upload there. It is no error if the upload is gone.
    pub(crate) async fn release_upload(&self, id: &str) -> Result<(), Failure> {
        self.remove(HELD_TAKE.into(), UploadPiece { id, part: None }.fields()).await
    }

    async fn remove(&self, held: String, more: Vec<(&'static str, String)>) -> Result<(), Failure> {
        let _turn = self.shard.links.turn(&self.there.owner)?;
        let (link, reply) = self.ask(Method::Delete, held, more).await?;
        self.shard.links.keep_after(link, &reply, reply.length);
        match reply.status {
            200 | 404 => Ok(()),
            other => Err(failed(self.there, LinkError::Answered(other))),
        }
    }

    async fn ask(
        &self,
        method: Method,
        held: String,
        more: Vec<(&'static str, String)>,
    ) -> Result<(Link, Reply), Failure> {
        let bucket: &Bucket = &self.there.bucket;
        let mut fields = vec![(HELD_HEADER, held), (MAP_HEADER, self.there.view.smap.version.to_string())];
        fields.extend(more);
        let asked = Asked::about(method, bucket, self.name, &fields);
        let (link, reply) = ask(self.shard, self.grant, self.there, &asked).await?;
        if reply.status == 503 && field(&link, &reply, RETRY_HEADER).is_some() {
            self.shard.links.keep_after(link, &reply, reply.length);
            return Err(failed(self.there, LinkError::Postponed));
        }
        Ok((link, reply))
    }

    fn no_record(&self) -> Failure {
        failed(self.there, HttpError::Reply("expected the object's record").into())
    }
}
