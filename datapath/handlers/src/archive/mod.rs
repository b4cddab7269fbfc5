//! Members of archives.
//!
//! Uncompressed members are ranges of the object, and are sent like any range. These are members of a plain tar,
//! records, and uncompressed members of a zip archive. All other members come from a stream that a separate thread
//! unpacks. A whole member of a zip archive is compared with its CRC-32 on the way.

mod file;
mod intact;
pub(crate) mod kept;
mod list;
mod loaded;
mod members;
mod pack;
mod part;
mod paused;
mod select;
mod source;
mod stream;
mod threads;
mod together;
mod unpack;

use std::rc::Rc;

use weir_archive::tar::{BLOCK_BYTES, Dialect};
use weir_archive::{ArchiveError, Codec, Entry, Format, Kind, Unreadable, zip};
use weir_shard::object::get;
use weir_shard::object::opened::Opened;
use weir_shard::object::partial::Pieces;
use weir_shard::object::place::{Place, PlaceError};
use weir_shard::peers::LinkError;
use weir_shard::{Failure, Shard};
use weir_store::{CommitId, Record, StoreError};
use weir_types::{Absent, ByteRange, Class, Classified, Reason, limits};

pub(crate) use file::{Aligned, ArchiveFile, Commit, Old, commit};
pub(crate) use list::decode as decode_files;
pub(crate) use loaded::{HEADROOM, Loaded, Segment};
pub(crate) use members::Members;
pub(crate) use pack::Packing;
use part::Content;
pub(crate) use part::{Part, Unsent};
pub(crate) use source::Source;
use threads::Slot;
pub(crate) use together::Together;
use unpack::Unpacked;
pub(crate) use unpack::failure;

/// Why a member cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberError {
    /// The archive has no such member.
    #[error("the archive has no such file")]
    Missing,
    /// The archive has the member, but its content cannot be read.
    #[error("the member {0:?} cannot be read: it is {1}")]
    Unreadable(String, Unreadable),
    /// The object is no archive, or a damaged one.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The object cannot be read.
    #[error(transparent)]
    Failure(#[from] Failure),
}

impl Classified for MemberError {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn class(&self) -> Class {
        match self {
            Self::Missing => Absent::Object(None).into(),
            Self::Unreadable(..) | Self::Archive(_) => Reason::Invalid.into(),
            Self::Failure(failure) => failure.class(),
        }
    }
}

impl MemberError {
    /// Whether another node owns the archive, or will soon.
    pub(crate) fn is_elsewhere(&self) -> bool {
        matches!(
            self,
            Self::Failure(
                Failure::Place(PlaceError::Elsewhere(_) | PlaceError::MarkedAway)
                    | Failure::Behind
                    | Failure::Peer { error: LinkError::Postponed, .. }
                    | Failure::Store(StoreError::NotOwner | StoreError::NoLease)
            )
        )
    }
}

impl From<StoreError> for MemberError {
    fn from(error: StoreError) -> Self {
        Self::Failure(error.into())
    }
}

/// An open archive.
pub(crate) struct Archive {
    shard: Rc<Shard>,
    opened: Rc<Opened>,
    members: Rc<Members>,
    source: Rc<Source>,
}

/// Opens an archive. A remote one is fetched first, if the node can keep it. `mime` is the type that the
/// client states, or empty.
pub(crate) async fn open(shard: &Rc<Shard>, place: &Place, mime: &str) -> Result<Archive, MemberError> {
    // An unknown format is reported before the archive is downloaded.
    Format::of(mime, place.name.as_str())?;
    let found = get::open_seekable(shard, place).await?;
    Archive::of(shard, Source::new(place.clone(), found), mime).await
}

/// Opens an archive, and finds a member that can be read.
pub(crate) async fn open_member(
    shard: &Rc<Shard>,
    place: &Place,
    mime: &str,
    path: &str,
) -> Result<(Archive, Entry<'static>), MemberError> {
    let mut archive = open(shard, place, mime).await?;
    let entry = archive.find(path).await?;
    Ok((archive, entry))
}

/// Reads and verifies a range into memory.
pub(crate) async fn bytes_of(opened: &Rc<Opened>, range: ByteRange) -> Result<Vec<u8>, StoreError> {
    let (mut pieces, mut bytes) = (Pieces::of(opened, range), Vec::new());
    while let Some(piece) = pieces.next().await? {
        bytes.extend_from_slice(piece.bytes());
    }
    Ok(bytes)
}

/// The bytes that show the format of an object.
async fn first_bytes(opened: &Rc<Opened>) -> Result<Vec<u8>, StoreError> {
    bytes_of(opened, ByteRange { start: 0, len: Format::MAGIC_BYTES as u64 }).await
}

/// A string that identifies the content of an object. Unlike the commit ID, it stays the same if only the metadata
/// changes, or if a remote object is fetched again.
pub(crate) fn version_of(record: &Record) -> String {
    match record.remote.as_ref().and_then(|remote| remote.etag.as_ref()) {
        Some(etag) => etag.to_string(),
        None => format!("{:x}-{:x}", record.last_modified_ns(), record.size),
    }
}

impl Archive {
    /// An open object as an archive. `mime` is the type that the client states, or empty.
    pub(crate) async fn of(shard: &Rc<Shard>, source: Rc<Source>, mime: &str) -> Result<Self, MemberError> {
        let (name, opened) = (source.place.name.as_str(), source.found.opened.clone());
        let format = match Format::of(mime, name)?.or_else(|| Format::of_shard(name)) {
            Some(format) => format,
            None => {
                let first = Box::pin(first_bytes(&opened)).await?;
                Format::refuse_foreign(&first)?;
                Format::of_magic(&first).ok_or_else(|| ArchiveError::Unrecognized { name: name.into() })?
            }
        };
        let members = Members::of(shard, &opened, format).await;
        Ok(Self { shard: shard.clone(), opened, members, source })
    }

    /// Finds a member that can be read.
    pub(crate) async fn find(&mut self, path: &str) -> Result<Entry<'static>, MemberError> {
        let mut found = self.members.find(&self.shard, &self.opened, path).await;
        if self.fail_over(found.as_ref().err()).await {
            found = self.members.find(&self.shard, &self.opened, path).await;
        }
        let entry = found?;
        match entry.kind {
            Kind::Unreadable(why) => Err(MemberError::Unreadable(path.into(), why)),
            _ if entry.is_file() => Ok(entry),
            _ => Err(MemberError::Missing),
        }
    }

    /// Switches to another copy if an error says that this one cannot be read. Returns whether it did.
    async fn fail_over(&mut self, error: Option<&MemberError>) -> bool {
        let Some(MemberError::Failure(Failure::Store(why))) = error else { return false };
        let Some(copy) = self.source.replacement(&self.shard, &self.opened, why).await else { return false };
        self.members = Members::of(&self.shard, &copy, self.members.format()).await;
        self.opened = copy;
        true
    }

    /// Waits until all members are in memory. Returns where the end mark of a tar begins.
    async fn all(&self) -> Result<u64, MemberError> {
        self.members.all(&self.shard, &self.opened).await
    }

    /// The number of its files. `None` if the archive is large and has no stored index.
    pub(crate) async fn indexed_files(&self) -> Result<Option<u64>, MemberError> {
        if self.opened.object.may_have_index() {
            let head = self.opened.object.index_head(self.members.format()).await;
            return Ok(head.filter(|head| head.has_members()).map(|head| head.files));
        }
        self.all().await?;
        Ok(Some(self.members.index().entries().filter(Entry::is_file).count() as u64))
    }

    /// Where the end mark of a tar begins, and how it stores long names.
    pub(crate) async fn end(&self) -> Result<(u64, Dialect), MemberError> {
        let end = match self.members.stored() {
            Some(head) => head.end,
            None => self.all().await?,
        };
        let first = bytes_of(&self.opened, ByteRange { start: 0, len: BLOCK_BYTES }).await?;
        let is_gnu = first.get(257..265) == Some(b"ustar  \0");
        Ok((end, if is_gnu { Dialect::Gnu } else { Dialect::Pax }))
    }

    /// The unpacked tar up to the end of its last member. `None` if the archive is not compressed.
    fn unpacked(&self, end: u64) -> Option<Part> {
        let codec = self.members.format().codec()?;
        let opened = self.opened.clone();
        let content = Content::Packed { codec, packed: opened.object.all(), from: 0 };
        Some(Part { opened, content, size: end, sum: None, check: None })
    }

    /// The bytes of a tar or of a file of records, unpacked if they are compressed.
    pub(crate) async fn without_compression(&self) -> Result<Part, MemberError> {
        let (end, _) = self.end().await?;
        if self.members.format() == Format::Zip {
            return Err(ArchiveError::Misnamed(Format::Zip).into());
        }
        let (opened, size) = (self.opened.clone(), self.opened.object.size());
        let plain = Part { opened, content: Content::Range(0), size, sum: None, check: None };
        Ok(self.unpacked(end).unwrap_or(plain))
    }

    /// The directory of a zip archive: its bytes and the number of its members. `None` if the archive cannot grow,
    /// because something precedes it or its directory is too long.
    pub(crate) async fn directory(&self) -> Result<Option<(Vec<u8>, u64)>, MemberError> {
        self.all().await?;
        let size = self.opened.object.size();
        let len = size.min(zip::TAIL_BYTES_MAX);
        let tail = bytes_of(&self.opened, ByteRange { start: size - len, len }).await?;
        let directory = zip::Directory::locate(&tail, size)?;
        if directory.before > 0 || directory.bytes > limits::SHARD_INDEX_BYTES_MAX as u64 {
            return Ok(None);
        }
        let range = ByteRange { start: directory.offset, len: directory.bytes };
        Ok(Some((bytes_of(&self.opened, range).await?, self.members.index().len() as u64)))
    }

    /// Lists the files from number `first` on, in the order of the archive. [`weir_archive::listed`] decodes the
    /// result. Empty if there are no more files.
    pub(crate) async fn entries(&self, first: u64, most: Option<u64>) -> Result<Vec<u8>, MemberError> {
        self.all().await?;
        let number = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
        let (first, most) = (number(first), most.map_or(usize::MAX, number));
        let version = version_of(self.opened.object.record());
        let list = weir_archive::list(&self.members.index(), self.members.format(), &version, first, most);
        Ok(list.unwrap_or_default())
    }

    /// The commit that is open.
    pub(crate) fn commit(&self) -> CommitId {
        self.opened.object.record().commit
    }

    /// A member, or a range of it, that can be sent.
    pub(crate) async fn part(&self, entry: &Entry<'_>, wanted: ByteRange) -> Result<Part, MemberError> {
        let (opened, all) = (self.opened.clone(), self.opened.object.all());
        let range = |start: u64| Content::Range(start + wanted.start);
        let packed =
            |codec, packed, start: u64| Content::Packed { codec, packed, from: start + wanted.start };
        let content = match (self.members.format(), self.members.format().codec()) {
            (_, Some(codec)) => packed(codec, all, entry.data),
            (Format::Zip, None) => {
                let local = ByteRange { start: entry.header, len: zip::LOCAL_HEADER_BYTES as u64 };
                let start = zip::data_offset(&bytes_of(&self.opened, local).await?, entry.header)?;
                let expected = start + entry.packed;
                if expected > all.len {
                    return Err(ArchiveError::Truncated { end: all.len, expected }.into());
                }
                match entry.kind {
                    Kind::Deflated { .. } => {
                        packed(Codec::Deflate, ByteRange { start, len: entry.packed }, 0)
                    }
                    _ => range(start),
                }
            }
            (_, None) => range(entry.data),
        };
        self.source.found.count(&self.shard, &self.source.place, wanted.len);
        let sum = entry.crc32c.filter(|_| wanted.len == entry.size);
        let check = zip::Check::of(entry).filter(|_| wanted.len == entry.size).map(Box::new);
        Ok(Part { opened, content, size: wanted.len, sum, check })
    }
}
