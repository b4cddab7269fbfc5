//! The message of a request to list objects.

use serde_json::Value;
use weir_types::limits::LIST_PAGE_MAX;
use weir_types::{Bucket, Provider};

use crate::AisError;
use crate::json_fields::Fields;
use crate::times::RFC822;

/// Flags of a listing request, with AIS's bit values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LsoFlags(pub u64);

#[allow(missing_docs, reason = "each is AIS's flag of that name")]
impl LsoFlags {
    pub const CACHED: Self = Self(1);
    pub const MISSING: Self = Self(1 << 1);
    pub const ARCH_DIR: Self = Self(1 << 3);
    pub const NAME_ONLY: Self = Self(1 << 4);
    pub const NAME_SIZE: Self = Self(1 << 5);
    pub const BUCKET_PRESENT: Self = Self(1 << 6);
    pub const DONT_HEAD_REMOTE: Self = Self(1 << 7);
    pub const DONT_ADD_REMOTE: Self = Self(1 << 8);
    pub const NOT_CACHED: Self = Self(1 << 9);
    pub const NO_RECURSION: Self = Self(1 << 11);
    pub const DIFF: Self = Self(1 << 12);
    pub const NO_DIRS: Self = Self(1 << 13);
    pub const IS_S3: Self = Self(1 << 14);
    pub const INVENTORY: Self = Self(1 << 15);
    pub const IN_ARCH_ONLY: Self = Self(1 << 16);
    /// With [`Self::CACHED`], partial objects too. AIS does not use this bit.
    pub const PARTIAL: Self = Self(1 << 32);
    /// The flags that a listing from an inventory refuses.
    pub const NOT_OF_INVENTORY: Self =
        Self(Self::MISSING.0 | Self::ARCH_DIR.0 | Self::NOT_CACHED.0 | Self::DIFF.0);

    /// All of the above, and the bit 10, which only chooses among AIS's ways to the same result. AIS reserves the bit 2.
    const KNOWN: u64 = ((1 << 17) - 1) & !(1 << 2) | Self::PARTIAL.0;

    /// Whether any bit of `flag` is set.
    pub fn has(self, flag: Self) -> bool {
        self.0 & flag.0 != 0
    }
}

impl std::ops::BitOr for LsoFlags {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// A listing request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LsoMsg {
    /// ID of the listing to continue; empty starts a new one.
    pub uuid: String,
    /// List only names with this prefix.
    pub prefix: String,
    /// List only names after this one.
    pub start_after: String,
    /// The last name that the client received; empty on the first page.
    pub token: String,
    /// Set if the page begins inside an archive: the archive's name, and the number of its members that the client has
    /// received. The archive is the first object after `token`.
    pub within: Option<(String, usize)>,
    /// Requested properties, joined by commas; never empty.
    pub props: String,
    /// Layout of times, in Go's notation.
    pub time_format: String,
    /// Flags, including those that follow from `props`.
    pub flags: LsoFlags,
    /// Requested number of entries; 0 for the default.
    pub page_size: u64,
}

/// The properties that entries show besides name and flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Shown<'m> {
    /// Size.
    pub size: bool,
    /// Checksum.
    pub checksum: bool,
    /// Access time.
    pub atime: bool,
    /// Version.
    pub version: bool,
    /// Target and mountpath.
    pub location: bool,
    /// Custom metadata.
    pub custom: bool,
    /// Number of copies.
    pub copies: bool,
    /// Layout of times, in Go's notation.
    pub time_format: &'m str,
}

impl LsoMsg {
    /// Reads the value of a `list` action.
    pub fn read(value: &Value) -> Result<Self, AisError> {
        let fields = Fields::of(value, "list-objects message")?;
        let prefix = fields.text("prefix")?;
        let time_format = fields.text("time_format")?;
        const LAYOUT_BYTES_MAX: usize = 64;
        if time_format.len() > LAYOUT_BYTES_MAX {
            return Err(AisError::Bad(format!("time_format: expected at most {LAYOUT_BYTES_MAX} bytes")));
        }
        let mut msg = Self {
            uuid: fields.text("uuid")?.to_owned(),
            prefix: prefix.strip_suffix('*').unwrap_or(prefix).to_owned(),
            start_after: fields.text("start_after")?.to_owned(),
            token: fields.text("continuation_token")?.to_owned(),
            within: None,
            props: fields.text("props")?.to_owned(),
            time_format: if time_format.is_empty() { RFC822.into() } else { time_format.to_owned() },
            flags: LsoFlags(fields.number("flags")?),
            page_size: fields.number("pagesize")?,
        };
        if let unknown @ 1.. = msg.flags.0 & !LsoFlags::KNOWN {
            return Err(AisError::Bad(format!("list-objects: unknown flags {unknown:#x}")));
        }
        msg.normalize_props();
        if msg.flags.has(LsoFlags::IN_ARCH_ONLY) {
            msg.flags.0 |= LsoFlags::ARCH_DIR.0;
        }
        if msg.flags.has(LsoFlags::ARCH_DIR) {
            // The members of an archive are known only if the archive is in the cluster.
            msg.flags.0 |= LsoFlags::CACHED.0;
            (msg.token, msg.within) = split_token(&msg.token);
        }
        Ok(msg)
    }

    /// Applies AIS's rules: fills in the default properties, and sets the flags for listings of only names or of names
    /// and sizes.
    fn normalize_props(&mut self) {
        match self.props.as_str() {
            "" if self.flags.has(LsoFlags::CACHED) => self.props = "name,size,checksum,atime".into(),
            "" => {
                self.props = "name,size,cached".into();
                self.flags.0 |= LsoFlags::NAME_SIZE.0;
            }
            "name" => self.flags.0 |= LsoFlags::NAME_ONLY.0,
            "name,size" => self.flags.0 |= LsoFlags::NAME_SIZE.0,
            _ => {}
        }
    }

    /// The properties that entries show. Like AIS, it searches for each property's name anywhere in the list.
    pub fn shown(&self) -> Shown<'_> {
        let wants = |prop| !self.flags.has(LsoFlags::NAME_ONLY) && self.props.contains(prop);
        Shown {
            size: wants("size"),
            checksum: wants("checksum"),
            atime: wants("atime"),
            version: wants("version"),
            location: wants("location"),
            custom: wants("custom"),
            copies: wants("copies"),
            time_format: &self.time_format,
        }
    }

    /// Checks that the options are valid together and for this bucket.
    pub fn check(&self, bucket: &Bucket) -> Result<(), AisError> {
        if self.flags.has(LsoFlags::CACHED) && self.flags.has(LsoFlags::NOT_CACHED) {
            return Err(AisError::Bad("list-objects: flags cached and not-cached exclude each other".into()));
        }
        let refused = |name| Err(crate::Unsupported::new(name, bucket.to_string()).into());
        if self.flags.has(LsoFlags::INVENTORY) {
            return match (bucket.is_remote(), self.flags.has(LsoFlags::NOT_OF_INVENTORY)) {
                (false, _) => Err(AisError::NotRemote { action: "list-inventory", bucket: bucket.clone() }),
                (true, true) => Err(AisError::Bad(
                    "list-objects: an inventory excludes the flags missing, arch-dir, not-cached and diff"
                        .into(),
                )),
                (true, false) => Ok(()),
            };
        }
        // `DIFF` compares cached objects with the origin, so it needs a listing that asks the origin.
        let has_origin = bucket.is_remote() && !self.flags.has(LsoFlags::CACHED);
        if self.flags.has(LsoFlags::DIFF) && !has_origin { refused("list differences of") } else { Ok(()) }
    }

    /// Number of entries in a page from `bucket`: the requested number, limited by what the provider returns
    /// at once.
    pub fn page_entries(&self, bucket: &Bucket) -> usize {
        let max = match bucket.provider {
            _ if self.flags.has(LsoFlags::CACHED) || self.flags.has(LsoFlags::INVENTORY) => LIST_PAGE_MAX,
            Provider::Ais => LIST_PAGE_MAX,
            Provider::Aws | Provider::Gcp | Provider::Oci => 1000,
            Provider::Azure => 5000,
        };
        match usize::try_from(self.page_size) {
            Ok(0) | Err(_) => max,
            Ok(n) => n.min(max),
        }
    }

    /// The name after which this page begins: `token` or `start_after`, whichever sorts later.
    pub fn after(&self) -> &str {
        self.token.as_str().max(self.start_after.as_str())
    }
}

/// Separates the parts of a continuation token. Object names cannot contain this byte.
const TOKEN_SEPARATOR: char = '\0';

/// The continuation token of a page that ends inside `archive`, after `members` of its members. `before` is a token
/// from which a listing would return the archive as its first object.
pub fn member_token(before: &str, archive: &str, members: usize) -> String {
    format!("{before}{TOKEN_SEPARATOR}{archive}{TOKEN_SEPARATOR}{members}")
}

fn split_token(token: &str) -> (String, Option<(String, usize)>) {
    let mut parts = token.split(TOKEN_SEPARATOR);
    let before = parts.next().unwrap_or_default().to_owned();
    let within = parts.next().zip(parts.next().and_then(|members| members.parse().ok()));
    (before, within.map(|(archive, members)| (archive.to_owned(), members)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weir_types::BucketName;

    use super::*;

    fn bucket(provider: Provider) -> Bucket {
        Bucket::global(provider, BucketName::new("b").unwrap())
    }

    #[test]
    fn requests() {
        let msg = LsoMsg::read(&json!({"prefix": "d/*", "pagesize": 2, "uuid": "u", "props": "name,size", "continuation_token": "t", "flags": "2112", "target": "", "hdr": null})).unwrap();
        assert_eq!((msg.prefix.as_str(), msg.uuid.as_str(), msg.after(), msg.page_size), ("d/", "u", "t", 2));
        assert!(msg.flags.has(LsoFlags::NO_RECURSION) && msg.flags.has(LsoFlags::BUCKET_PRESENT));
        assert!(msg.flags.has(LsoFlags::NAME_SIZE) && msg.shown().size && !msg.shown().atime);
        let msg = LsoMsg::read(&json!({"props": "name", "start_after": "x"})).unwrap();
        assert!(!msg.shown().size && msg.after() == "x");
        for (props, flags, expected) in [
            ("", "0", "name,size,cached"),
            ("", "1", "name,size,checksum,atime"),
            ("name,custom,cached", "0", "name,custom,cached"),
        ] {
            let msg = LsoMsg::read(&json!({"props": props, "flags": flags})).unwrap();
            assert_eq!(msg.props, expected);
        }
        for bad in [
            json!([]),
            json!({"flags": "x"}),
            json!({"flags": "4"}),
            json!({"flags": "131072"}),
            json!({"pagesize": -1}),
            json!({"prefix": 5}),
            json!({"time_format": "x".repeat(65)}),
        ] {
            assert_eq!(LsoMsg::read(&bad).unwrap_err().status(), 400, "{bad}");
        }
    }

    #[test]
    fn a_page_may_begin_among_the_members_of_an_archive() {
        let read = |token: &str| LsoMsg::read(&json!({"continuation_token": token, "flags": "8"})).unwrap();
        for (token, before, within) in [
            (member_token("a", "b.tar", 7), "a", Some(("b.tar".to_owned(), 7))),
            (member_token("", "b.tar", 0), "", Some(("b.tar".to_owned(), 0))),
            ("a".into(), "a", None),
        ] {
            let msg = read(&token);
            assert_eq!((msg.token.as_str(), msg.within.clone()), (before, within));
            assert!(msg.flags.has(LsoFlags::CACHED) && msg.shown().size);
        }
    }

    #[test]
    fn pages() {
        let size = |n: u64, flags: &str, p| {
            LsoMsg::read(&json!({"pagesize": n, "flags": flags})).unwrap().page_entries(&bucket(p))
        };
        assert_eq!(size(0, "0", Provider::Ais), 10_000);
        assert_eq!(size(7, "0", Provider::Ais), 7);
        assert_eq!(size(1_000_000, "0", Provider::Ais), 10_000);
        assert_eq!(size(u64::MAX, "0", Provider::Aws), 1000);
        assert_eq!(size(0, "1", Provider::Aws), 10_000);
        assert_eq!(size(6000, "0", Provider::Azure), 5000);
    }

    #[test]
    fn checked() {
        let check = |v: Value, p| LsoMsg::read(&v).unwrap().check(&bucket(p)).map_err(|e| e.status());
        assert_eq!(check(json!({"start_after": "a"}), Provider::Ais), Ok(()));
        assert_eq!(check(json!({"start_after": "a"}), Provider::Aws), Ok(()));
        assert_eq!(check(json!({"flags": "98304"}), Provider::Aws), Err(400));
        assert_eq!(check(json!({"flags": "4096"}), Provider::Ais), Err(501));
        assert_eq!(check(json!({"flags": "513"}), Provider::Aws), Err(400));
    }
}
