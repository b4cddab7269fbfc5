//! Reads a remote key that has no whole copy, and downloads it into the cache. A node and the simulation both run these steps.
//!
//! | step of a download | without it |
//! |---|---|
//! | 1. register the [`Question`], then send the request | a write in between would go unnoticed |
//! | 2. if blocks are cached, use them only for the version that the origin has now | two versions would mix |
//! | 3. stamp the metadata with the time of the request, and write the bytes | the copy would seem younger than it is |
//! | 4. commit under the guard's permit | the copy could replace the object of a later write |

use std::sync::Arc;
use std::sync::atomic::Ordering;

use weir_store::{Attrs, FlightError, FlightHead, Lead, Prepared, Record};
use weir_types::{Class, Classified as _, EntryId};

use crate::read::{Owner, Question, is_absent};
use crate::resolve::{Download, LOOKUPS_MAX, Resolved, Storage};
use crate::version::{self, is_same};

/// The result of one attempt to open an object.
pub enum Attempt<R> {
    /// The object is open.
    Open(R),
    /// The key has changed on this node, so it must be resolved again.
    Again,
    /// The node cannot cache the bytes.
    Uncached,
}

/// A client's read of a remote key. Each method opens one source of its bytes.
pub trait Reader {
    /// A stored object, or the header of its blocks.
    type Object;
    /// The work file of a download.
    type File;
    /// An object that is ready to be sent.
    type Readable;
    /// The error of a call.
    type Error;

    /// Resolves the key again. Fails if it is deleted.
    async fn resolve(&self) -> Result<Resolved<Self::Object, Self::File>, Self::Error>;

    /// Opens a whole object on this node. A pending one has its entry.
    async fn stored(
        &self,
        object: Self::Object,
        entry: Option<EntryId>,
    ) -> Result<Self::Readable, Self::Error>;

    /// Opens the wanted bytes in the blocks of a header. Missing blocks come from the origin.
    async fn blocks(&self, header: &Self::Object) -> Result<Attempt<Self::Readable>, Self::Error>;

    /// Follows a download, or [runs](download) it.
    async fn arriving(
        &self,
        download: Download<Self::File>,
        header: Option<&Self::Object>,
    ) -> Result<Attempt<Self::Readable>, Self::Error>;

    /// Opens the object at its origin, past the cache.
    async fn origin(&self) -> Result<Self::Readable, Self::Error>;
}

/// Opens the object of a key that is in this state. If the key keeps changing, the read goes past the cache.
pub async fn open<R: Reader>(
    reader: &R,
    mut state: Resolved<R::Object, R::File>,
) -> Result<R::Readable, R::Error> {
    let mut lookups = 1;
    // The futures are boxed, because a warm range would hold their state.
    let header = loop {
        let (attempt, header) = match state {
            Resolved::Pending(object, id) => return Box::pin(reader.stored(object, Some(id))).await,
            Resolved::Whole(object) => return Box::pin(reader.stored(object, None)).await,
            Resolved::Partial(header) => (reader.blocks(&header).await?, None),
            Resolved::Arriving(download, header) => {
                (Box::pin(reader.arriving(*download, header.as_ref())).await?, header)
            }
            Resolved::Deleted | Resolved::Unknown(_) => break None,
        };
        match attempt {
            Attempt::Open(readable) => return Ok(readable),
            Attempt::Again if lookups < LOOKUPS_MAX => lookups += 1,
            Attempt::Again | Attempt::Uncached => break header,
        }
        state = Box::pin(reader.resolve()).await?;
    };
    if let Some(header) = header
        && let Attempt::Open(readable) = Box::pin(reader.blocks(&header)).await?
    {
        return Ok(readable);
    }
    Box::pin(reader.origin()).await
}

/// The transport and the disk of one download.
pub trait Filler {
    /// The key at its owner.
    type Key: Storage<Error: Into<FlightError>>;
    /// The unread bytes of the object.
    type Source;

    /// The key.
    fn key(&self) -> &Self::Key;

    /// Asks the origin for the object. With a header it asks only for the metadata, and the source is made of the blocks.
    async fn request(&self, header: Option<&Record>) -> Result<Self::Source, FlightError>;

    /// The metadata that the origin has sent.
    fn head(&self, source: &Self::Source) -> FlightHead;

    /// Reserves room, and writes the bytes to a work file that the followers read. The result may be a header instead. It may add
    /// to the metadata.
    async fn write(
        &self,
        source: Self::Source,
        head: &mut FlightHead,
        lead: &Lead<FileOf<Self>>,
    ) -> Result<Prepared<FileOf<Self>>, FlightError>;

    /// Whether the origin allows caching an object with this metadata.
    fn may_keep(&self, attrs: &Attrs) -> bool;

    /// Commits the work file, which ends the flight. Returns whether it has its name now.
    async fn commit(&self, lead: Lead<FileOf<Self>>, prepared: Prepared<FileOf<Self>>, attrs: Attrs) -> bool;
}

/// The work file of a [`Filler`].
pub type FileOf<F> = <<F as Filler>::Key as Storage>::File;

/// Runs the download that `lead` stands for. `begun` is a response with the whole object, if the caller has one already.
/// Returns whether the cache has the object, or its header, afterwards.
pub async fn download<F: Filler>(
    filler: &F,
    lead: Lead<FileOf<F>>,
    begun: Option<(F::Source, Question)>,
) -> bool {
    let (cache, name, _) = filler.key().place();
    let question = Question::begin(cache, name, lead.flight().outdated().clone());
    let (source, begun) = match begun {
        Some((source, begun)) => {
            if begun.keep().is_none() {
                // The object was written after the origin was asked, so later readers must not get these bytes.
                lead.flight().outdated().store(true, Ordering::Release);
            }
            (Ok(source), Some(begun))
        }
        None => (request(filler, &question).await, None),
    };
    let written = async {
        let source = source?;
        let mut head = filler.head(&source);
        version::stamp(&mut head.attrs.custom, begun.as_ref().unwrap_or(&question).asked());
        Ok((filler.write(source, &mut head, &lead).await?, head.attrs))
    };
    let written = written.await;
    let is_current =
        |attrs: &Attrs| begun.as_ref().is_none_or(|begun| begun.keep().is_some()) && filler.may_keep(attrs);
    match written {
        Ok((prepared, attrs)) => match question.keep().filter(|_| is_current(&attrs)) {
            Some(_permit) => return filler.commit(lead, prepared, attrs).await,
            None if prepared.is_header() => lead.fail(FlightError::NoSpace),
            // These may be the bytes of an older version. The readers get them, because their requests overlapped with the write too.
            None => lead.finish(),
        },
        Err(error) => lead.fail(error),
    }
    false
}

/// Steps 1 and 2. The HEAD for cached blocks also tells the checksum of the whole object, which responses to ranges lack.
async fn request<F: Filler>(filler: &F, question: &Question) -> Result<F::Source, FlightError> {
    let (key, (cache, name, _)) = (filler.key(), filler.key().place());
    let ask = async |header| {
        let source = filler.request(header).await;
        let said =
            source.as_ref().map(|source| Arc::new(key.record_of(&filler.head(source)))).map_err(Clone::clone);
        question.answered(cache, name, header, &said);
        source
            .and_then(|source| Ok((source, said?)))
            .map_err(|error| if is_absent(&error) { FlightError::NotFound } else { error })
    };
    let header = key.here().await.filter(|record| record.partial().is_some());
    if let Some(header) = header.as_deref() {
        match ask(Some(header)).await {
            Ok((blocks, there)) if is_same(header, &there) => return Ok(blocks),
            Err(error) if !matches!(error.class(), Class::Absent(_)) => return Err(error),
            _ => key.remove(header).await.map_err(Into::into)?,
        }
    }
    Ok(ask(None).await?.0)
}
