//! One page of an object listing, written as msgpack or JSON.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use weir_types::{Checksum, CustomMeta, Provider};

use crate::times::go_format;
use crate::{Location, Shown};

/// The properties of one listed name.
#[derive(Debug, Clone, Copy, Default)]
pub struct EntryFacts<'a> {
    /// The name. The name of a virtual directory ends with a slash.
    pub name: &'a str,
    /// Size in bytes.
    pub size: u64,
    /// Whole-object checksum.
    pub checksum: Option<&'a Checksum>,
    /// Last access in nanoseconds since 1970; 0 if never read.
    pub atime_ns: u64,
    /// Version; empty if none.
    pub version: &'a str,
    /// Custom metadata.
    pub custom: Option<&'a CustomMeta>,
    /// Where the object is stored; `None` if it is not in the cluster.
    pub location: Option<Location<'a>>,
    /// Number of copies; 1 if not mirrored, 0 if not in the cluster.
    pub copies: u16,
    /// Flags.
    pub flags: EntryFlags,
}

/// Flags of a listed name, with AIS's bit values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct EntryFlags(pub u16);

impl EntryFlags {
    /// The object is in the cluster.
    pub const CACHED: Self = Self(1 << 6);
    /// The name is a member of an archive.
    pub const IN_ARCHIVE: Self = Self(1 << 7);
    /// The object is an archive, and its members follow.
    pub const ARCHIVE: Self = Self(1 << 9);
    /// The name is a virtual directory.
    pub const DIR: Self = Self(1 << 8);
    /// The origin has another version of the cached object.
    pub const CHANGED: Self = Self(1 << 10);
    /// The origin does not have the cached object.
    pub const GONE: Self = Self(1 << 11);
    /// Only for mounts: the key has or had write-back, so the origin's time may be long after the write.
    pub const WRITE_BACK: Self = Self(1 << 12);
    /// The object is stored in chunks.
    pub const CHUNKED: Self = Self(1 << 13);
    /// The cluster has some blocks of the object. AIS does not use this bit.
    pub const PARTIAL: Self = Self(1 << 14);
    /// The object's owner did not answer, so the object may be cached or not. AIS does not use this bit.
    pub const UNKNOWN: Self = Self(1 << 15);

    /// Whether any bit of `flag` is set.
    pub fn has(self, flag: Self) -> bool {
        self.0 & flag.0 != 0
    }

    fn is_zero(&self) -> bool {
        self.0 == 0
    }
}

impl std::ops::BitOr for EntryFlags {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// One entry of a page. Empty and zero fields are not sent.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LsoEntry {
    /// Name.
    pub name: String,
    /// Checksum value in hex.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub checksum: String,
    /// Access time in the requested layout.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub atime: String,
    /// Version.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// Where the object is stored, as `t[ID]:mp[/path]`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub location: String,
    /// Custom metadata, as `[k:v k2:v2]`.
    #[serde(default, rename = "custom-md", skip_serializing_if = "String::is_empty")]
    pub custom: String,
    /// Size in bytes; a string in JSON.
    #[serde(default, with = "number_text", skip_serializing_if = "is_zero")]
    pub size: u64,
    /// Number of copies.
    #[serde(default, skip_serializing_if = "is_zero_u16")]
    pub copies: u16,
    /// Flags.
    #[serde(default, skip_serializing_if = "EntryFlags::is_zero")]
    pub flags: EntryFlags,
}

fn is_zero(n: &u64) -> bool {
    *n == 0
}
fn is_zero_u16(n: &u16) -> bool {
    *n == 0
}

/// Writes a number as a JSON string.
pub(crate) mod number_text {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(n: &u64, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(n)
    }
    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<u64, D::Error> {
        String::deserialize(d)?.parse().map_err(D::Error::custom)
    }
}

/// Keys of custom metadata that AIS shows first, in this order.
const STANDARD_CUSTOM: [&str; 7] =
    ["source", "ETag", "LastModified", "Last-Modified", "crc32c", "md5", "version"];

/// A pair with a separator in its key or value begins with a colon, and is percent-encoded.
fn custom_pair((key, value): (&str, &str)) -> String {
    if !key.contains([' ', ':']) && !value.contains(' ') {
        return format!("{key}:{value}");
    }
    let escaped = |text: &str| text.replace('%', "%25").replace(' ', "%20");
    format!(":{}:{}", escaped(key).replace(':', "%3A"), escaped(value))
}

fn custom_text(custom: &CustomMeta) -> String {
    let standard = STANDARD_CUSTOM.iter().filter_map(|k| custom.get(k).map(|v| (*k, v)));
    let others = custom.iter().filter(|(k, _)| !STANDARD_CUSTOM.contains(k));
    let pairs: Vec<String> = standard.chain(others).map(custom_pair).collect();
    if pairs.is_empty() { String::new() } else { format!("[{}]", pairs.join(" ")) }
}

impl LsoEntry {
    /// The entry with the requested properties. A directory has only a name and flags.
    pub fn new(facts: &EntryFacts<'_>, shown: &Shown<'_>) -> Self {
        let mut entry = Self { name: facts.name.to_owned(), flags: facts.flags, ..Self::default() };
        if facts.flags.has(EntryFlags::DIR) {
            return entry;
        }
        if shown.size {
            entry.size = facts.size;
        }
        if shown.checksum {
            entry.checksum = facts.checksum.map(Checksum::hex).unwrap_or_default();
        }
        if shown.atime && facts.atime_ns != 0 {
            entry.atime = go_format(facts.atime_ns, shown.time_format);
        }
        if shown.version {
            entry.version = facts.version.to_owned();
        }
        if shown.location {
            entry.location = facts.location.map(|l| l.to_string()).unwrap_or_default();
        }
        if shown.custom {
            entry.custom = facts.custom.map(custom_text).unwrap_or_default();
        }
        if shown.copies {
            entry.copies = facts.copies;
        }
        entry
    }

    /// The time in `atime`, if the listing asked for [`crate::RFC3339_LAYOUT`].
    pub fn stored(&self) -> Option<SystemTime> {
        OffsetDateTime::parse(&self.atime, &Rfc3339).ok().map(Into::into)
    }

    /// The time of the last change: the origin's if the entry has it, and otherwise [`Self::stored`].
    pub fn modified(&self) -> Option<SystemTime> {
        let date = self.origin_identity().and_then(|(_, date)| date);
        date.and_then(|date| httpdate::parse_http_date(&date.replace("%20", " ")).ok())
            .or_else(|| self.stored())
    }

    /// The ETag of a remote object.
    pub fn origin_etag(&self) -> Option<&str> {
        self.origin_identity()?.0
    }

    /// The origin's ETag and date. Only their place at the start tells them from text in the user's keys and values.
    fn origin_identity(&self) -> Option<(Option<&str>, Option<&str>)> {
        let (source, rest) = self.custom.strip_prefix("[source:")?.split_once(' ')?;
        Provider::parse(source)?;
        let (etag, after) = rest.strip_prefix("ETag:").and_then(|rest| rest.split_once([' ', ']'])).unzip();
        let date = after.unwrap_or(rest).trim_start_matches(':').strip_prefix("LastModified:");
        Some((etag, date.and_then(|rest| rest.split_inclusive("GMT").next())))
    }

    /// The fields to write, with their msgpack keys.
    fn fields(&self) -> impl Iterator<Item = (&'static str, Field<'_>)> {
        fn text<'a>(key: &'static str, value: &'a str) -> Option<(&'static str, Field<'a>)> {
            (!value.is_empty()).then_some((key, Field::Text(value)))
        }
        let number = |key, value: u64| (value != 0).then_some((key, Field::Number(value)));
        [
            Some(("n", Field::Text(self.name.as_str()))),
            text("cs", self.checksum.as_str()),
            text("a", self.atime.as_str()),
            text("v", self.version.as_str()),
            text("t", self.location.as_str()),
            text("m", self.custom.as_str()),
            number("s", self.size),
            number("c", self.copies.into()),
            number("f", self.flags.0.into()),
        ]
        .into_iter()
        .flatten()
    }
}

enum Field<'a> {
    Text(&'a str),
    Number(u64),
}

/// One page of a listing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LsoRes {
    /// ID of the listing, the same on all its pages; never empty.
    pub uuid: String,
    /// The last name of the page if more names may follow, otherwise empty.
    pub continuation_token: String,
    /// The entries.
    pub entries: Vec<LsoEntry>,
    /// Flags of the answer, usually 0.
    pub flags: u32,
}

impl LsoRes {
    /// Reads a page that is written as JSON.
    pub fn read(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }

    /// Builds a page for a request of `page_entries` entries. Like AIS, a full page names its last entry as
    /// the token, even if no entry follows.
    pub fn page(uuid: &str, entries: Vec<LsoEntry>, page_entries: usize) -> Self {
        let full = entries.len() >= page_entries;
        let last = entries.last().filter(|_| full);
        let continuation_token = last.map(|e| e.name.clone()).unwrap_or_default();
        Self { uuid: uuid.to_owned(), continuation_token, entries, flags: 0 }
    }

    /// The page as msgpack, with AIS's order of keys. An empty page has an empty array, because Go clients do
    /// not accept nil there.
    pub fn msgpack(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64 + self.entries.len() * 48);
        // Writing to memory cannot fail.
        let _ = self.encode(&mut out);
        out
    }

    fn encode(&self, out: &mut Vec<u8>) -> Result<(), rmp::encode::ValueWriteError> {
        use rmp::encode::{write_array_len, write_map_len, write_str, write_uint};
        let length = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        write_map_len(out, 4)?;
        write_str(out, "UUID")?;
        write_str(out, &self.uuid)?;
        write_str(out, "ContinuationToken")?;
        write_str(out, &self.continuation_token)?;
        write_str(out, "Entries")?;
        write_array_len(out, length(self.entries.len()))?;
        for entry in &self.entries {
            write_map_len(out, length(entry.fields().count()))?;
            for (key, field) in entry.fields() {
                write_str(out, key)?;
                match field {
                    Field::Text(text) => write_str(out, text)?,
                    Field::Number(n) => write_uint(out, n).map(|_| ())?,
                }
            }
        }
        write_str(out, "Flags")?;
        write_uint(out, self.flags.into()).map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weir_types::ChecksumKind;

    use super::*;
    use crate::LsoMsg;

    fn msg(props: &str) -> LsoMsg {
        LsoMsg::read(&json!({ "props": props })).unwrap()
    }

    #[test]
    fn user_metadata_is_not_taken_for_the_origins() {
        for (custom, etag, has_date) in [
            ("[source:aws ETag:e LastModified:DATE a:b]", Some("e"), true),
            ("[source:aws ETag:e :LastModified:Fri,%2021%20Nov%202025%2000:32:11%20GMT]", Some("e"), true),
            ("[source:aws LastModified:DATE note:an ETag:x]", None, true),
            ("[source:aws ETag:e SrcLastModified:DATE]", Some("e"), false),
            ("[source:aws ETag:e]", Some("e"), false),
            ("[SrcLastModified:DATE]", None, false),
            ("[LastModified:DATE]", None, false),
            ("[note:its LastModified:DATE]", None, false),
            ("[source:camera ETag:x LastModified:DATE]", None, false),
        ] {
            let custom = custom.replace("DATE", "Fri, 21 Nov 2025 00:32:11 GMT");
            let entry = LsoEntry { custom, ..LsoEntry::default() };
            assert_eq!(
                (entry.origin_etag(), entry.modified().is_some()),
                (etag, has_date),
                "{}",
                entry.custom
            );
        }
    }

    #[test]
    fn bytes_of_the_wire_specification() {
        let facts = EntryFacts { name: "a", size: 3, flags: EntryFlags::CACHED, ..EntryFacts::default() };
        let page = LsoRes::page("kN3lq0Yx9", vec![LsoEntry::new(&facts, &msg("name,size").shown())], 2);
        let mut expected = vec![0x84, 0xa4];
        expected.extend(b"UUID\xa9kN3lq0Yx9\xb1ContinuationToken\xa0\xa7Entries\x91\x83\xa1n\xa1a\xa1s\x03\xa1f\x40\xa5Flags\x00");
        assert_eq!(page.msgpack(), expected);
        assert_eq!(
            serde_json::to_value(&page).unwrap(),
            json!({"uuid": "kN3lq0Yx9", "continuation_token": "", "entries": [{"name": "a", "size": "3", "flags": 64}], "flags": 0})
        );
    }

    #[test]
    fn an_empty_page_has_an_empty_array() {
        let empty = LsoRes::page("kN3lq0Yx9", vec![], 2).msgpack();
        assert!(empty.windows(9).any(|w| w == b"\xa7Entries\x90"), "{empty:x?}");
    }

    #[test]
    fn entries_have_what_was_asked_for() {
        let checksum = Checksum::from_hex(ChecksumKind::XxHash2, "26c7827d889f6da3").unwrap();
        let mut custom = CustomMeta::default();
        for (k, v) in [("mine", "1%"), ("ETag", "e"), ("source", "s3"), ("n:b", "5% a:b")] {
            custom.set(k, v).unwrap();
        }
        let facts = EntryFacts {
            name: "o",
            size: 5,
            checksum: Some(&checksum),
            atime_ns: 1_763_685_131_000_123_456,
            version: "3",
            custom: Some(&custom),
            location: Some(Location { node: "t1t1t1t1", mountpath: "/mp1" }),
            copies: 1,
            flags: EntryFlags::CACHED | EntryFlags::CHUNKED,
        };
        let all = LsoEntry::new(
            &facts,
            &msg("name,size,version,checksum,atime,cached,copies,custom,location").shown(),
        );
        let expected = LsoEntry {
            name: "o".into(),
            checksum: "26c7827d889f6da3".into(),
            atime: "21 Nov 25 00:32 UTC".into(),
            version: "3".into(),
            location: "t[t1t1t1t1]:mp[/mp1]".into(),
            custom: "[source:s3 ETag:e mine:1% :n%3Ab:5%25%20a:b]".into(),
            size: 5,
            copies: 1,
            flags: EntryFlags(64 | 8192),
        };
        assert_eq!(all, expected);
        assert_eq!(all.origin_etag(), Some("e"));
        let name = LsoEntry::new(&facts, &msg("name").shown());
        assert_eq!(name, LsoEntry { name: "o".into(), flags: expected.flags, ..LsoEntry::default() });
        let dir = EntryFacts { flags: EntryFlags::DIR, ..facts };
        assert_eq!(LsoEntry::new(&dir, &msg("").shown()).fields().count(), 2);
        let back: LsoEntry = serde_json::from_value(serde_json::to_value(&all).unwrap()).unwrap();
        assert_eq!(back, all);
    }

    #[test]
    fn tokens() {
        let page = |n: usize, size| {
            let entries = (0..n).map(|i| LsoEntry { name: i.to_string(), ..LsoEntry::default() }).collect();
            LsoRes::page("u", entries, size).continuation_token
        };
        assert_eq!(page(2, 2), "1");
        assert_eq!(page(1, 2), "");
        assert_eq!(page(0, 2), "");
    }
}
