//! Direct batches: many small reads in one request, each with its own status and version. Clients and nodes share this
//! code, and docs/internals/direct-batches.md specifies the bytes.
//!
//! A client posts a [`Request`] to any node. The response has one [`Frame`] for each item, in the order of the request.

use std::sync::Arc;

use weir_types::{Bucket, Class, ObjectName, Reason, Upstream, limits};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::query::parse_uname;
use crate::{AisError, BatchItem, ItemRange};

/// `POST` a [`Request`] to this path to read its items.
pub const PATH: &str = "/v1/ml/direct";
/// `POST` a [`Request`] to this path to list shards. The content of each item is a [`MemberPage`], and the start of its
/// range is the [`MemberPage::next`] of the previous page.
pub const MEMBERS_PATH: &str = "/v1/ml/direct/members";
/// The content type of a response with frames.
pub const CONTENT_TYPE: &str = "application/vnd.weir.frames";
/// Items of one request. They fit into the largest request body, even with the longest names.
pub const ITEMS_MAX: usize = 4096;
/// Largest object or range that a batch carries, in bytes. A larger one gets [`Status::UseGet`].
pub const OBJECT_BYTES_MAX: u64 = limits::BATCH_MEDIUM_BYTES_MAX;
/// Longest text of a frame without content, in bytes.
pub const TEXT_BYTES_MAX: usize = 1024;
/// Members of one [`MemberPage`].
pub const PAGE_MEMBERS_MAX: usize = 4096;

// The optional fields of an item or a member.
const BUCKET: u8 = 1;
const MEMBER: u8 = 2;
const RANGE: u8 = 4;
const VERSION: u8 = 8;
const CRC32C: u8 = 16;
const UNREADABLE: u8 = 32;
/// Follows the last member of a page, in the place of another member's flags.
const DOUBTFUL_END: u8 = 64;

/// Identifies the content of an object, as its ETag does.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct Version(pub u64);

impl Version {
    /// The version of an object as a GET, a HEAD or a listing describes it. The time counts only without an ETag,
    /// and callers pass none for a local bucket.
    pub fn of(etag: &str, size: u64, modified_ns: u64) -> Self {
        Self(match etag.trim_start_matches("W/").trim_matches('"') {
            "" => xxh3_64_with_seed(&modified_ns.to_le_bytes(), size),
            etag => xxh3_64_with_seed(etag.as_bytes(), size),
        })
    }
}

/// An object or a member, or a range of either.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Item<'a> {
    /// The object's bucket.
    pub bucket: &'a Bucket,
    /// The object's key.
    pub key: &'a str,
    /// The name of a member, if the object is a shard.
    pub member: Option<&'a str>,
    /// As with `pread`, the content is shorter if the object or member ends before the range does.
    pub range: Option<ItemRange>,
    /// The version that the object must have.
    pub version: Option<Version>,
    /// The [`Member::crc32c`] of the member at this range. The node then reads and verifies only the range, instead of
    /// the checksum blocks around it.
    pub crc32c: Option<u32>,
}

impl<'a> Item<'a> {
    /// A whole object, of any version.
    pub fn object(bucket: &'a Bucket, key: &'a str) -> Self {
        Self { bucket, key, member: None, range: None, version: None, crc32c: None }
    }
}

impl<'a> From<&'a BatchItem> for Item<'a> {
    fn from(item: &'a BatchItem) -> Self {
        let BatchItem { range, pinned: version, crc32c, .. } = *item;
        Self {
            bucket: &item.bucket,
            key: item.object.as_str(),
            member: item.member(),
            range,
            version,
            crc32c,
        }
    }
}

/// The body of a request.
#[derive(Debug)]
pub struct Request;

impl Request {
    /// Encodes 1 to [`ITEMS_MAX`] items.
    pub fn write<'a>(items: impl IntoIterator<Item = Item<'a>>) -> Vec<u8> {
        let (mut out, mut previous) = (Vec::new(), None);
        for Item { bucket, key, member, range, version, crc32c } in items {
            let bucket = (previous.replace(bucket) != Some(bucket)).then(|| bucket.uname(""));
            let names = flag(BUCKET, &bucket) | flag(MEMBER, &member);
            out.push(names | flag(RANGE, &range) | flag(VERSION, &version) | flag(CRC32C, &crc32c));
            for text in [bucket.as_deref(), Some(key), member].into_iter().flatten() {
                put_text(&mut out, text);
            }
            if let Some(ItemRange { start, len }) = range {
                out.extend([start, len.unwrap_or(u64::MAX)].map(u64::to_le_bytes).as_flattened());
            }
            out.extend(version.into_iter().flat_map(|version| version.0.to_le_bytes()));
            out.extend(crc32c.into_iter().flat_map(u32::to_le_bytes));
        }
        out
    }

    /// Decodes the items. A malformed one fails the whole request.
    pub fn read(body: &[u8]) -> Result<Vec<BatchItem>, AisError> {
        let (mut input, mut items) = (Input(body), Vec::new());
        while items.is_empty() || !input.0.is_empty() {
            if items.len() == ITEMS_MAX {
                return Err(malformed(format_args!("at most {ITEMS_MAX} items")));
            }
            items.push(input.item(items.last())?);
        }
        Ok(items)
    }
}

/// The outcome of one item. Each has the number of the closest HTTP status.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u16)]
pub enum Status {
    /// Not an outcome: the node is still working, and another frame follows for the same item.
    Wait = 102,
    /// The verified content follows.
    Ok = 200,
    /// The object or range is large or hot, so read it with a GET. For a hot one, the text is the ID of the target to ask.
    UseGet = 303,
    /// The caller may not read the object, or the cluster may not read it at its origin.
    Denied = 403,
    /// The bucket, the object or the member does not exist.
    Missing = 404,
    /// The object does not have the requested version.
    Changed = 412,
    /// Only between nodes: another node owns the object.
    Elsewhere = 421,
    /// The stored bytes or the shard are damaged, or the read failed in another way that a retry does not fix.
    Damaged = 422,
    /// The caller has reached its rate limit. Retry after a backoff.
    Limited = 429,
    /// A node or the origin is unavailable. Retry after a backoff.
    Temporary = 503,
}

impl Status {
    const ALL: [Self; 10] = [
        Self::Ok,
        Self::Wait,
        Self::UseGet,
        Self::Denied,
        Self::Missing,
        Self::Changed,
        Self::Elsewhere,
        Self::Damaged,
        Self::Limited,
        Self::Temporary,
    ];

    /// The status of an item whose read has failed.
    pub fn of(class: &Class) -> Self {
        match class {
            Class::Absent(_) => Self::Missing,
            Class::Refused(
                Reason::Forbidden
                | Reason::Credential { status: 403, .. }
                | Reason::ByOrigin { status: 401 | 403, .. },
            ) => Self::Denied,
            Class::Refused(Reason::Precondition(_)) => Self::Changed,
            Class::Limited { .. } => Self::Limited,
            // A GET returns 503 for a blocked read. After a change at the origin, a retry finds the new version.
            Class::Blocked | Class::Origin(Upstream::Changed) => Self::Temporary,
            class if class.is_temporary() => Self::Temporary,
            _ => Self::Damaged,
        }
    }

    /// Whether a retry may succeed.
    pub fn is_temporary(self) -> bool {
        matches!(self, Self::Elsewhere | Self::Limited | Self::Temporary)
    }
}

/// The header of one item in a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Frame {
    /// The item's position in the request, from 0.
    pub item: u32,
    /// Its outcome.
    pub status: Status,
    /// The number of bytes that follow: the content for [`Status::Ok`], and otherwise a text in UTF-8.
    pub len: u64,
    /// For [`Status::Ok`] and [`Status::UseGet`]: the object's version.
    pub version: Version,
    /// For the same two: the size of the whole object in bytes. For a member, that is the size of its shard.
    pub size: u64,
}

impl Frame {
    /// The size of a header in bytes.
    pub const BYTES: usize = 32;

    /// Encodes the header.
    pub fn write(&self) -> [u8; Self::BYTES] {
        let words = [u64::from(self.item) | (self.status as u64) << 32, self.len, self.version.0, self.size];
        let mut out = [0; Self::BYTES];
        out.copy_from_slice(words.map(u64::to_le_bytes).as_flattened());
        out
    }

    /// Decodes a header, which must be that of item number `expected`.
    pub fn read(bytes: &[u8; Self::BYTES], expected: usize) -> Result<Self, AisError> {
        let mut input = Input(bytes);
        let (item, code, len) = (input.u32()?, input.u32()?, input.u64()?);
        let status = Status::ALL.into_iter().find(|status| *status as u32 == code);
        match status.filter(|status| *status == Status::Ok || len <= TEXT_BYTES_MAX as u64) {
            Some(status) if item as usize == expected => {
                Ok(Self { item, status, len, version: Version(input.u64()?), size: input.u64()? })
            }
            _ => Err(malformed(format_args!(
                "a frame of item {expected}, got item {item} with status {code} and {len} bytes"
            ))),
        }
    }
}

/// How to read a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Address {
    /// As a range of the shard that begins at this offset, which needs no index lookup.
    Offset(u64),
    /// By its name, because the shard is compressed or a zip archive.
    Name,
    /// Not at all: it is a symbolic link or the like, or has no offset and a later member has its name.
    Unreadable,
}

/// A member of a shard, other than a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Member<'a> {
    /// Its name.
    pub name: &'a str,
    /// How to read it.
    pub address: Address,
    /// Its size in bytes.
    pub size: u64,
    /// The checksum of its content. Large members have none.
    pub crc32c: Option<u32>,
}

/// Consecutive members of a shard, in the shard's order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberPage<'a> {
    /// At most [`PAGE_MEMBERS_MAX`] members. Even an empty page may have a successor.
    pub members: Vec<Member<'a>>,
    /// Where the next page begins, or `None` for the last page.
    pub next: Option<u64>,
    /// On the first page: whether the zeros at the end of a tar may have replaced members.
    pub has_doubtful_end: bool,
}

impl<'a> MemberPage<'a> {
    /// Encodes the page.
    pub fn write(&self) -> Vec<u8> {
        let mut out = self.next.unwrap_or(0).to_le_bytes().to_vec();
        for Member { name, address, size, crc32c } in &self.members {
            let (flags, offset) = match *address {
                Address::Offset(offset) => (RANGE, Some(offset)),
                Address::Name => (MEMBER, None),
                Address::Unreadable => (UNREADABLE, None),
            };
            out.push(flags | flag(CRC32C, crc32c));
            put_text(&mut out, name);
            out.extend(offset.into_iter().chain([*size]).flat_map(u64::to_le_bytes));
            out.extend(crc32c.iter().flat_map(|sum| sum.to_le_bytes()));
        }
        out.extend(self.has_doubtful_end.then_some(DOUBTFUL_END));
        out
    }

    /// Decodes a page.
    pub fn read(content: &'a [u8]) -> Result<Self, AisError> {
        let mut input = Input(content);
        let mut page = Self {
            next: Some(input.u64()?).filter(|next| *next > 0),
            members: Vec::new(),
            has_doubtful_end: false,
        };
        while !matches!(input.0, [] | [DOUBTFUL_END]) {
            if page.members.len() == PAGE_MEMBERS_MAX {
                return Err(malformed(format_args!("at most {PAGE_MEMBERS_MAX} members")));
            }
            let ([flags], name) = (input.take()?, input.text()?);
            let address = match flags & !CRC32C {
                RANGE => Address::Offset(input.u64()?),
                MEMBER => Address::Name,
                UNREADABLE => Address::Unreadable,
                _ => return Err(malformed(format_args!("the flags of a member, got {flags}"))),
            };
            let (size, crc32c) = (input.u64()?, input.optional(flags & CRC32C, Input::u32)?);
            page.members.push(Member { name, address, size, crc32c });
        }
        Ok(Self { has_doubtful_end: !input.0.is_empty(), ..page })
    }
}

fn flag<T>(bit: u8, field: &Option<T>) -> u8 {
    if field.is_some() { bit } else { 0 }
}

/// A text that must be cut remains far longer than any valid name, so the node refuses it.
fn put_text(out: &mut Vec<u8>, text: &str) {
    let len = u16::try_from(text.len()).unwrap_or(u16::MAX);
    out.extend(len.to_le_bytes());
    out.extend(&text.as_bytes()[..len.into()]);
}

fn malformed(expected: impl std::fmt::Display) -> AisError {
    AisError::Bad(format!("malformed direct batch: expected {expected}"))
}

/// The bytes that remain to be decoded.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn item(&mut self, previous: Option<&BatchItem>) -> Result<BatchItem, AisError> {
        let [flags] = self.take()?;
        if flags & !(BUCKET | MEMBER | RANGE | VERSION | CRC32C) != 0 {
            return Err(malformed(format_args!("the flags of an item, got {flags}")));
        }
        let bucket = match self.optional(flags & BUCKET, Self::text)? {
            Some(uname) => Arc::new(parse_uname(uname)?.0),
            None => previous.ok_or_else(|| malformed("a bucket in the first item"))?.bucket.clone(),
        };
        let object = ObjectName::new(self.text()?)?;
        let member = self.optional(flags & MEMBER, Self::text)?;
        if member.is_some_and(|name| name.len() > limits::MEMBER_NAME_BYTES_MAX) {
            return Err(malformed(format_args!(
                "member names of at most {} bytes",
                limits::MEMBER_NAME_BYTES_MAX
            )));
        }
        Ok(BatchItem {
            archpath: member.map(str::to_owned),
            is_verbatim: true,
            range: self.optional(flags & RANGE, Self::range)?,
            pinned: self.optional(flags & VERSION, Self::u64)?.map(Version),
            crc32c: self.optional(flags & CRC32C, Self::u32)?,
            ..BatchItem::whole(bucket, object)
        })
    }

    fn range(&mut self) -> Result<ItemRange, AisError> {
        Ok(ItemRange { start: self.u64()?, len: Some(self.u64()?).filter(|len| *len < u64::MAX) })
    }

    fn optional<T>(
        &mut self,
        bit: u8,
        read: fn(&mut Self) -> Result<T, AisError>,
    ) -> Result<Option<T>, AisError> {
        (bit != 0).then(|| read(self)).transpose()
    }

    fn text(&mut self) -> Result<&'a str, AisError> {
        let len = usize::from(u16::from_le_bytes(self.take()?));
        let text = self.0.split_off(..len).and_then(|bytes| str::from_utf8(bytes).ok());
        text.ok_or_else(|| malformed(format_args!("{len} bytes of UTF-8")))
    }

    fn u32(&mut self) -> Result<u32, AisError> {
        self.take().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Result<u64, AisError> {
        self.take().map(u64::from_le_bytes)
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], AisError> {
        let (taken, rest) = self.0.split_first_chunk().ok_or_else(|| malformed("more bytes"))?;
        self.0 = rest;
        Ok(*taken)
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    fn bucket(name: &str) -> Bucket {
        Bucket::global(Provider::Ais, BucketName::new(name).unwrap())
    }

    #[test]
    fn requests_round_trip() {
        let (first, second) = (bucket("first"), bucket("second"));
        let range = |len| Some(ItemRange { start: 512, len });
        let shard = Item::object(&first, "a.tar");
        let items = [
            shard,
            Item { member: Some("a.tar/../ü"), range: range(None), ..shard },
            Item::object(&second, "b"),
            Item { range: range(Some(0)), version: Some(Version(0)), crc32c: Some(7), ..shard },
        ];
        let body = Request::write(items);
        assert!(Request::read(&body).unwrap().iter().map(Item::from).eq(items));
        assert_eq!((0..body.len()).filter(|len| Request::read(&body[..*len]).is_ok()).count(), 3);
    }

    #[test]
    fn requests_are_bounded() {
        let (bucket, long) = (bucket("b"), "n".repeat(70_000));
        let item = Item::object(&bucket, "k");
        let is_valid = |item, count| Request::read(&Request::write(vec![item; count])).is_ok();
        assert!(is_valid(item, ITEMS_MAX) && !is_valid(item, ITEMS_MAX + 1) && !is_valid(item, 0));
        assert!(
            !is_valid(Item { key: &long, ..item }, 1) && !is_valid(Item { member: Some(&long), ..item }, 1)
        );
        assert!(Request::read(b"\0\x01\0k").is_err(), "the first item has no bucket");
    }

    #[test]
    fn frames_round_trip() {
        for status in Status::ALL {
            let frame = Frame { item: 9, status, len: 1024, version: Version(u64::MAX), size: 1 << 40 };
            assert_eq!(Frame::read(&frame.write(), 9), Ok(frame));
            assert!(Frame::read(&frame.write(), 8).is_err());
            assert_eq!(Frame::read(&Frame { len: 1025, ..frame }.write(), 9).is_ok(), status == Status::Ok);
        }
        assert!(Frame::read(&[0; Frame::BYTES], 0).is_err());
    }

    #[test]
    fn pages_round_trip() {
        let kinds = [(Address::Offset(512), Some(7)), (Address::Name, Some(0)), (Address::Unreadable, None)];
        let members =
            kinds.map(|(address, crc32c)| Member { name: "d/ü", address, size: 3, crc32c }).to_vec();
        for (members, next) in [(members, None), (Vec::new(), Some(4096))] {
            let doubtful = MemberPage { members: members.clone(), next, has_doubtful_end: true };
            assert_eq!(MemberPage::read(&doubtful.write()), Ok(doubtful));
            let page = MemberPage { members, next, has_doubtful_end: false };
            let bytes = page.write();
            assert_eq!(MemberPage::read(&bytes), Ok(page));
            assert!(MemberPage::read(&bytes[..bytes.len() - 1]).is_err());
        }
    }

    #[test]
    fn the_time_counts_only_without_an_etag() {
        assert_eq!(Version::of("W/\"a\"", 1, 2), Version::of("a", 1, 3));
        assert_ne!(Version::of("a", 1, 2), Version::of("a", 2, 2));
        assert_ne!(Version::of("", 1, 2), Version::of("", 1, 3));
    }
}
