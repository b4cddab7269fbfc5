//! Tasks that jobs give to a shard: write an object out of pieces of other objects, or read such pieces.
//!
//! The pieces come from their owners as the items of a batch do: in order, several at a time, over one stream from
//! each owner.

use std::rc::Rc;
use std::sync::Arc;

use futures_channel::mpsc;
use futures_util::StreamExt as _;
use weir_ais::{BatchItem, BatchRequest, ItemRange};
use weir_archive::{Content, Form, Piece, PieceOf};
use weir_auth::Grant;
use weir_shard::object::moves;
use weir_shard::object::place::{Place, PlaceError};
use weir_shard::object::put;
use weir_shard::{Failure, Shard, Task};
use weir_store::Watch;
use weir_types::{Access, Bucket, Class, Classified, Error, ObjectName, Upstream, limits};
use weir_work::{MakeCall, Missing, ReadCall, ReadWhat};

use crate::ais::batch::{Mode, Sources, Unread};
use crate::ais::put_member::is_changed;
use crate::archive::{self, ArchiveFile, Commit, MemberError, Old};

/// Makes an object at its owner. The result is its size in bytes.
pub fn make(call: MakeCall) -> Task<u64> {
    Task::new(async move |shard, _| Making::run(shard, call).await)
}

/// Reads pieces into memory. The results are in the order of the pieces.
pub fn read(call: ReadCall) -> Task<Vec<Result<Vec<u8>, Error>>> {
    Task::new(async move |shard, _| Ok(read_all(shard, &call.pieces, call.what).await))
}

async fn read_all(shard: &Rc<Shard>, pieces: &[PieceOf], what: ReadWhat) -> Vec<Result<Vec<u8>, Error>> {
    let mode = match what {
        ReadWhat::Content => Mode::Content,
        ReadWhat::Size | ReadWhat::LatestSize => Mode::Sizes,
        ReadWhat::Members => Mode::Entries,
        ReadWhat::Indexed => Mode::Indexed,
    };
    let request = Rc::new(request_of(pieces.iter(), what == ReadWhat::LatestSize));
    let grant = grant_of(&request);
    let mut sources = Sources::plan(shard, &grant, request, (0..pieces.len()).collect(), mode).await;
    let (mut all, mut bytes) = (Vec::with_capacity(pieces.len()), 0);
    for number in 0..pieces.len() {
        let read = sources.collect(number, limits::JOB_READ_BYTES_MAX - bytes).await;
        bytes += read.as_ref().map_or(0, |read| read.len() as u64);
        all.push(read.map_err(Error::from));
    }
    all
}

fn request_of<'p>(pieces: impl Iterator<Item = &'p PieceOf>, latest: bool) -> BatchRequest {
    let item = |piece: &PieceOf| BatchItem {
        archpath: piece.member.clone(),
        range: piece.range.map(|range| ItemRange { start: range.start, len: Some(range.len) }),
        version: piece.version.clone(),
        crc32c: piece.crc32c,
        ..BatchItem::whole(piece.bucket.clone(), piece.object.clone())
    };
    BatchRequest { items: pieces.map(item).collect(), skips_errors: true, latest, ..BatchRequest::default() }
}

/// The right of a job to read these items.
fn grant_of(request: &BatchRequest) -> Grant {
    let mut buckets: Vec<Bucket> = Vec::new();
    for item in &request.items {
        if !buckets.contains(&item.bucket) {
            buckets.push(Bucket::clone(&item.bucket));
        }
    }
    Grant::of_job("job", buckets.into_iter().map(|bucket| (bucket, Access::GET)))
}

/// Converts an error from reading or writing the archive or member `name`.
fn problem(name: &str, error: MemberError) -> Error {
    match error {
        MemberError::Failure(failure) => failure.into(),
        error => Error::invalid(error).about(name),
    }
}

struct Making<'m> {
    shard: &'m Rc<Shard>,
    file: ArchiveFile,
    /// Whether the object goes to an origin. Then cached pieces must be compared with their origins.
    is_remote: bool,
    mode: Mode,
    missing: Missing,
    watch: Arc<dyn Watch>,
    members: u64,
}

impl Making<'_> {
    async fn run(shard: &Rc<Shard>, call: MakeCall) -> Result<u64, Error> {
        let MakeCall { bucket, name, form, append, mut pieces, unpack, missing, made_by, watch } = call;
        let place = place_of(shard, &bucket, &name).await?;
        let old = match append {
            true => match Old::open(shard, &place, "").await {
                Ok(old) => Some(old),
                Err(MemberError::Failure(failure)) if failure.is_not_found() => None,
                Err(error) => return Err(problem(&format!("{bucket}/{name}"), error)),
            },
            false => None,
        };
        // An earlier run of the job has added the pieces. This run only counts them, and finds the same gaps.
        let added = old.as_ref().filter(|old| made_by.as_deref().is_some_and(|job| old.is_made_by(job)));
        put::room(&place, None).await?;
        let mut file = ArchiveFile::begin(&place, form).await?;
        if let (Some(old), None) = (&old, added) {
            file.copy(shard, &place, old)
                .await
                .map_err(|error| problem(&format!("{bucket}/{name}"), error))?;
        }
        let mode = if unpack { Mode::Unpacked } else { Mode::Content };
        let is_remote = place.bucket.is_remote();
        let mut making = Making { shard, file, is_remote, mode, missing, watch, members: 0 };
        making.all(&mut pieces).await?;
        if let Some(old) = added {
            return Ok(old.bytes());
        }
        if making.members == 0 && form != Form::Plain {
            return Err(Error::invalid("there is no object to archive"));
        }
        let prepared = making.file.finish().await?;
        let must_be_new = append && old.is_none();
        let how = Commit { old: old.as_ref(), must_be_new, made_by: made_by.as_deref() };
        match archive::commit(shard, &place, prepared, how).await {
            Ok(record) => Ok(record.size),
            // Another writer changed the archive first. Retry, so that its members are not lost.
            Err(failure) if append && is_changed(&failure) => Err(Error::unavailable(failure)),
            // The origin may have stored the longer archive, so the append must not be repeated.
            Err(failure) if append && failure.class() == Upstream::Down.into() => {
                Err(Error::new(Upstream::Failed, failure))
            }
            Err(failure) => Err(failure.into()),
        }
    }

    async fn all(&mut self, pages: &mut mpsc::Receiver<Vec<Piece>>) -> Result<(), Error> {
        loop {
            match pages.next().await {
                Some(page) if page.is_empty() => return Ok(()),
                Some(page) => self.page(&page).await?,
                None => return Err(Error::invalid("the job ended before the object was complete")),
            }
        }
    }

    async fn page(&mut self, page: &[Piece]) -> Result<(), Error> {
        let of_others = page.iter().filter_map(|piece| piece.content.source());
        let request = Rc::new(request_of(of_others, self.is_remote));
        let (grant, numbers) = (grant_of(&request), (0..request.items.len()).collect());
        let mut sources = Sources::plan(self.shard, &grant, request, numbers, self.mode).await;
        let mut number = 0;
        for piece in page {
            if self.watch.is_over() {
                return Err(Error::invalid("the job was stopped"));
            }
            let size = match &piece.content {
                Content::Sample(fields) => {
                    self.file.begin_sample(&piece.name, fields).await.map_err(|e| problem(&piece.name, e))?;
                    continue;
                }
                Content::Record(form, of) if self.file.records() != Some(*form) => {
                    number += 1;
                    let record = match sources.collect(number - 1, limits::RECORD_BYTES_MAX).await {
                        Ok(record) => record,
                        Err(unread) => {
                            self.unread(of, unread)?;
                            continue;
                        }
                    };
                    let converted = self.file.convert(*form, &record, &piece.name).await;
                    converted.map_err(|error| problem(&piece.name, error))?;
                    self.members += 1;
                    self.watch.moved(1, record.len() as u64);
                    continue;
                }
                Content::Bytes(bytes) => {
                    self.file.begin_member(&piece.name, bytes.len() as u64).await?;
                    self.file.content(bytes).await?;
                    bytes.len() as u64
                }
                Content::Of(of) | Content::Record(_, of) => {
                    number += 1;
                    let found = match sources.next(number - 1).await {
                        Ok(found) => found,
                        Err(unread) => {
                            self.unread(of, unread)?;
                            continue;
                        }
                    };
                    let size = found.size();
                    match &piece.content {
                        Content::Record(..) => self.file.begin_record(size).await?,
                        _ => self.file.begin_member(&piece.name, size).await?,
                    }
                    let file = &mut self.file;
                    let passed = sources.pass_on(number - 1, found, async |bytes| file.content(bytes).await);
                    if let Err(failure) = passed.await {
                        return Err(Box::pin(self.broken(of, failure)).await);
                    }
                    size
                }
            };
            self.file.end_member(size).await?;
            self.members += 1;
            self.watch.moved(1, size);
        }
        Ok(())
    }

    /// Classifies the failure of a piece that was read only in part. An owner that shuts down and an owner that finds a
    /// damaged block both just close the stream. So read the piece twice more: if both reads end at the same byte,
    /// every retry would.
    async fn broken(&self, of: &PieceOf, failure: Failure) -> Error {
        if matches!(failure, Failure::Conn(_))
            && let Some(at) = self.breaks_at(of).await
            && self.breaks_at(of).await == Some(at)
        {
            let PieceOf { bucket, object, .. } = of;
            return Error::new(
                Class::Damaged,
                format!("{bucket}/{object}: its owner cannot read it: see the log of that target"),
            );
        }
        failure.into()
    }

    /// Reads one piece in a request of its own. If its content breaks off, returns the number of bytes received.
    async fn breaks_at(&self, of: &PieceOf) -> Option<usize> {
        let request = Rc::new(request_of(std::iter::once(of), false));
        let (grant, mut came) = (grant_of(&request), 0);
        let mut sources = Sources::plan(self.shard, &grant, request, vec![0], self.mode).await;
        let found = sources.next(0).await.ok()?;
        let count = async |bytes: &[u8]| {
            came += bytes.len();
            Ok(())
        };
        sources.pass_on(0, found, count).await.is_err().then_some(came)
    }

    /// Handles a piece that cannot be read. A piece is never skipped if a retry may succeed in reading it.
    fn unread(&self, of: &PieceOf, unread: Unread) -> Result<(), Error> {
        let error = Error::from(unread);
        if error.is_temporary() || self.missing == Missing::Fail {
            return Err(error.about(format_args!("{}/{}", of.bucket, of.object)));
        }
        match error.is_not_found() {
            true => {
                self.watch.left_out(of.object.as_str(), "it does not exist", self.missing == Missing::Report)
            }
            false => self.watch.left_out(of.object.as_str(), &error.message, true),
        }
        Ok(())
    }
}

async fn place_of(shard: &Rc<Shard>, bucket: &Bucket, name: &ObjectName) -> Result<Place, Failure> {
    let grant = Grant::of_job("job", [(bucket.clone(), Access::PUT | Access::GET)]);
    let forbidden = |_| Failure::Place(PlaceError::Masked);
    let place = shard.place(bucket, name, grant.require(Access::PUT, bucket).map_err(forbidden)?).await?;
    moves::own(shard, &place).await?;
    Ok(place)
}
