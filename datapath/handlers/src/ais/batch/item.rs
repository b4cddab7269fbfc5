//! Reads one item of a batch that this node owns.

use std::rc::Rc;

use weir_ais::BatchItem;
use weir_archive::ArchiveError;
use weir_shard::object::moves;
use weir_shard::object::place::Place;
use weir_shard::object::{cold, get, latest};
use weir_shard::{Failure, Shard};
use weir_types::{Absent, ByteRange, Class, Classified, Error, RangeError, RangeSpec, Reason, limits};

use crate::archive::{self, MemberError, Part, Together};

/// The data that a request asks for about each of its items.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    /// Their bytes.
    Content,
    /// Their sizes.
    Sizes,
    /// The names of their members, if they are archives. The range of an item counts members, not bytes.
    Members,
    /// Their members with their offsets, in the order of the archive. The range counts members, too.
    Entries,
    /// Their bytes when unpacked. They are compressed archives.
    Unpacked,
    /// The number of files in their indexes, as 8 bytes. Empty for an archive that lacks its index.
    Indexed,
}

impl Mode {
    /// The name of the mode in requests between nodes. Empty for [`Mode::Content`].
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Content => "",
            Self::Sizes => "sizes",
            Self::Members => "members",
            Self::Entries => "entries",
            Self::Unpacked => "unpacked",
            Self::Indexed => "indexed",
        }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let all = [Self::Content, Self::Sizes, Self::Members, Self::Entries, Self::Unpacked, Self::Indexed];
        all.into_iter().find(|mode| mode.as_str() == text)
    }
}

/// An item that can be sent.
pub(crate) enum Found {
    /// The bytes of an item that was read ahead, or a list of members, in memory.
    Bytes(Vec<u8>),
    /// A large item, which is read while it is sent.
    Part(Box<(Part, Place)>),
    /// Only its size was asked for.
    Size(u64),
    /// A large item of another node. Its bytes come next in that node's stream.
    Arriving(u64),
}

impl Found {
    pub(crate) fn size(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Part(part) => part.0.size(),
            Self::Size(size) | Self::Arriving(size) => *size,
        }
    }
}

/// Why an item cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u32)]
pub(crate) enum Why {
    /// It does not exist.
    Missing = 1,
    /// The wanted range is outside.
    Range = 2,
    /// Its archive or its stored bytes are damaged, or its origin refuses the request for good.
    Damaged = 3,
    /// It cannot be read at present.
    Failed = 4,
    /// Another node owns it, or it is on its way to its owner. The assembling target asks for it again.
    Elsewhere = 5,
    /// The caller, or this cluster at the origin, has no right to read it.
    Forbidden = 6,
}

/// An item that cannot be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Unread {
    pub(crate) why: Why,
    pub(crate) text: String,
}

impl From<MemberError> for Unread {
    fn from(error: MemberError) -> Self {
        let why = match error.class() {
            _ if error.is_elsewhere() => Why::Elsewhere,
            Class::Absent(Absent::Object(_)) => Why::Missing,
            Class::Refused(Reason::Range(_)) => Why::Range,
            Class::Refused(
                Reason::Forbidden
                | Reason::Credential { status: 403, .. }
                | Reason::ByOrigin { status: 401 | 403, .. },
            ) => Why::Forbidden,
            Class::Refused(Reason::Invalid | Reason::ByOrigin { .. }) | Class::Damaged => Why::Damaged,
            // A job may leave out an item for the reasons above. It must not for any other.
            _ => Why::Failed,
        };
        Self { why, text: error.to_string() }
    }
}

impl From<Unread> for Error {
    fn from(unread: Unread) -> Self {
        let class = match unread.why {
            Why::Missing => Absent::Object(None).into(),
            Why::Range => Reason::Range(RangeError::Malformed).into(),
            Why::Damaged => Reason::Invalid.into(),
            Why::Forbidden => Reason::Forbidden.into(),
            Why::Failed | Why::Elsewhere => Class::Unavailable,
        };
        Self { class, message: unread.text }
    }
}

/// Reads the data that `mode` asks for from an item. `batch` has the other items, and the number of this one.
pub(super) async fn read(
    shard: &Rc<Shard>,
    place: Place,
    item: &BatchItem,
    batch: (&Together<'_>, usize),
    mode: Mode,
) -> Result<Found, Unread> {
    if !matches!(mode, Mode::Content | Mode::Sizes) {
        return of_archive(shard, place, item, mode).await;
    }
    if mode == Mode::Sizes && item.member().is_none() && cold::may_fetch(&place) {
        // Only the size is wanted, so the object is not downloaded.
        let size = latest::record(shard, &place).await.map_err(MemberError::from)?.size;
        return Ok(Found::Size(wanted_of(item, size)?.len));
    }
    let batch = Some(batch).filter(|_| mode == Mode::Content);
    let mut part = part_of(shard, &place, item, batch).await;
    if is_missing(&part) && !place.holders().is_empty() {
        // Another target may still hold the object.
        moves::own(shard, &place).await.map_err(MemberError::from)?;
        part = part_of(shard, &place, item, batch).await;
    }
    if is_missing(&part) && place.may_have_left(shard) {
        return Err(MemberError::from(Failure::Behind).into());
    }
    let part = part?;
    if mode == Mode::Sizes {
        return Ok(Found::Size(part.size()));
    }
    ready(shard, place, part).await
}

/// Loads a small part into memory. A large one is left to be read while it is sent.
async fn ready(shard: &Rc<Shard>, place: Place, part: Part) -> Result<Found, Unread> {
    if part.size() > limits::BATCH_SMALL_BYTES_MAX {
        return Ok(Found::Part(Box::new((part, place))));
    }
    Ok(Found::Bytes(part.load(shard, &place).await?))
}

/// Reads the data that `mode` asks for from a whole archive.
async fn of_archive(shard: &Rc<Shard>, place: Place, item: &BatchItem, mode: Mode) -> Result<Found, Unread> {
    if !place.holders().is_empty() && get::head(shard, &place).await.is_err_and(|error| error.is_not_found())
    {
        // Another target may still hold the object.
        moves::own(shard, &place).await.map_err(MemberError::from)?;
    }
    let archive = archive::open(shard, &place, "").await?;
    let (first, most) = item.range.map_or((0, None), |range| (range.start, range.len));
    if mode == Mode::Members {
        return Ok(Found::Bytes(archive.files(first, most).await?));
    }
    if mode == Mode::Indexed {
        return Ok(Found::Bytes(
            archive.indexed_files().await?.into_iter().flat_map(u64::to_le_bytes).collect(),
        ));
    }
    if mode == Mode::Entries {
        return Ok(Found::Bytes(archive.entries(first, most).await?));
    }
    let part = archive.without_compression().await?;
    ready(shard, place, part).await
}

fn is_missing(part: &Result<Part, MemberError>) -> bool {
    matches!(part, Err(MemberError::Failure(failure)) if failure.is_not_found())
}

/// The wanted range of an object or a member of this size.
fn wanted_of(item: &BatchItem, size: u64) -> Result<ByteRange, MemberError> {
    match item.range {
        Some(range) => range.resolve(size).map_err(|error| MemberError::from(Failure::from(error))),
        None => Ok(ByteRange { start: 0, len: size }),
    }
}

/// The range of an item as far as it is known without the object's size.
fn expected_of(item: &BatchItem) -> Option<RangeSpec> {
    let last = |start: u64, len: u64| start.saturating_add(len.saturating_sub(1));
    item.range.map(|range| RangeSpec::From(range.start, range.len.map(|len| last(range.start, len))))
}

async fn part_of(
    shard: &Rc<Shard>,
    place: &Place,
    item: &BatchItem,
    batch: Option<(&Together<'_>, usize)>,
) -> Result<Part, MemberError> {
    let wanted = |size| wanted_of(item, size);
    let part = match item.member() {
        None => archive::object(shard, place, expected_of(item), wanted, item.crc32c).await?,
        Some(member) => {
            let (archive, entry) = archive::open_member(shard, place, "", member).await?;
            let mut part = archive.part(&entry, wanted(entry.size)?).await?;
            if let Some((together, number)) = batch {
                together.supply(number, &archive, &mut part).await;
            }
            part
        }
    };
    match item.version.as_ref().is_some_and(|version| *version != part.version()) {
        true => Err(ArchiveError::Damaged { what: "the object was changed meanwhile", at: 0 }.into()),
        false => Ok(part),
    }
}
