//! Flexible checksums: the kinds that a client may choose, their form in headers and XML, and their
//! stored form.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use weir_types::{Checksum, ChecksumKind};

use crate::error::{Result, S3Code, S3Error};

/// The kinds of checksums that S3 accepts as `x-amz-checksum-*`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "each is named as on the wire")]
pub enum FlexibleKind {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
    Sha512,
    Md5,
    XxHash64,
    XxHash3,
    XxHash128,
}

impl FlexibleKind {
    /// Every kind.
    pub const ALL: [Self; 10] = [
        Self::Crc32,
        Self::Crc32c,
        Self::Crc64Nvme,
        Self::Sha1,
        Self::Sha256,
        Self::Sha512,
        Self::Md5,
        Self::XxHash64,
        Self::XxHash3,
        Self::XxHash128,
    ];

    /// The checksum to compute.
    pub fn kind(self) -> ChecksumKind {
        match self {
            Self::Crc32 => ChecksumKind::Crc32,
            Self::Crc32c => ChecksumKind::Crc32c,
            Self::Crc64Nvme => ChecksumKind::Crc64Nvme,
            Self::Sha1 => ChecksumKind::Sha1,
            Self::Sha256 => ChecksumKind::Sha256,
            Self::Sha512 => ChecksumKind::Sha512,
            Self::Md5 => ChecksumKind::Md5,
            Self::XxHash64 => ChecksumKind::XxHash2,
            Self::XxHash3 => ChecksumKind::Xxh3,
            Self::XxHash128 => ChecksumKind::Xxh128,
        }
    }

    /// The flexible kind of a computed checksum; `None` if S3 does not have it.
    pub fn of(kind: ChecksumKind) -> Option<Self> {
        Self::ALL.into_iter().find(|k| k.kind() == kind)
    }

    /// The name in `x-amz-checksum-algorithm` and in `ChecksumAlgorithm`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
            Self::Sha512 => "SHA512",
            Self::Md5 => "MD5",
            Self::XxHash64 => "XXHASH64",
            Self::XxHash3 => "XXHASH3",
            Self::XxHash128 => "XXHASH128",
        }
    }

    /// Reads that name, in any case.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|k| k.as_str().eq_ignore_ascii_case(text.trim()))
    }

    /// The name of the header or trailer with the value.
    pub fn header(self) -> &'static str {
        match self {
            Self::Crc32 => "x-amz-checksum-crc32",
            Self::Crc32c => "x-amz-checksum-crc32c",
            Self::Crc64Nvme => "x-amz-checksum-crc64nvme",
            Self::Sha1 => "x-amz-checksum-sha1",
            Self::Sha256 => "x-amz-checksum-sha256",
            Self::Sha512 => "x-amz-checksum-sha512",
            Self::Md5 => "x-amz-checksum-md5",
            Self::XxHash64 => "x-amz-checksum-xxhash64",
            Self::XxHash3 => "x-amz-checksum-xxhash3",
            Self::XxHash128 => "x-amz-checksum-xxhash128",
        }
    }

    /// The name of the XML element with the value.
    pub fn element(self) -> &'static str {
        match self {
            Self::Crc32 => "ChecksumCRC32",
            Self::Crc32c => "ChecksumCRC32C",
            Self::Crc64Nvme => "ChecksumCRC64NVME",
            Self::Sha1 => "ChecksumSHA1",
            Self::Sha256 => "ChecksumSHA256",
            Self::Sha512 => "ChecksumSHA512",
            Self::Md5 => "ChecksumMD5",
            Self::XxHash64 => "ChecksumXXHASH64",
            Self::XxHash3 => "ChecksumXXHASH3",
            Self::XxHash128 => "ChecksumXXHASH128",
        }
    }

    /// Whether the whole object's checksum can be computed from those of its parts.
    pub fn combines(self) -> bool {
        matches!(self, Self::Crc32 | Self::Crc32c | Self::Crc64Nvme)
    }

    /// The default type for a multipart upload.
    pub fn default_type(self) -> ChecksumType {
        if self == Self::Crc64Nvme { ChecksumType::FullObject } else { ChecksumType::Composite }
    }
}

/// How the checksum of a multipart object is computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ChecksumType {
    /// A checksum of the parts' checksums.
    Composite,
    /// A checksum of the object's bytes.
    FullObject,
}

impl ChecksumType {
    /// The name as S3 writes it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Composite => "COMPOSITE",
            Self::FullObject => "FULL_OBJECT",
        }
    }

    /// Reads a name, in any case.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Composite, Self::FullObject].into_iter().find(|t| t.as_str().eq_ignore_ascii_case(text.trim()))
    }

    /// The checksum type of an upload with this `kind`: the requested type, or an error if the kind does not
    /// allow it.
    pub fn resolve(kind: FlexibleKind, asked: Option<Self>) -> Result<Self> {
        let refused = |t: Self| {
            let text = format!("the {} checksum type cannot be used with {}", t.as_str(), kind.as_str());
            Err(S3Error::new(S3Code::InvalidRequest, text))
        };
        match asked {
            // The record of a part cannot store these kinds.
            _ if matches!(kind, FlexibleKind::XxHash3 | FlexibleKind::XxHash128) => {
                Err(S3Error::not_implemented(&format!("a multipart upload with {}", kind.as_str())))
            }
            None => Ok(kind.default_type()),
            Some(Self::FullObject) if !kind.combines() => refused(Self::FullObject),
            Some(Self::Composite) if kind == FlexibleKind::Crc64Nvme => refused(Self::Composite),
            Some(asked) => Ok(asked),
        }
    }
}

/// A flexible checksum as stored with an object or a part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredChecksum {
    /// The kind of checksum.
    pub kind: FlexibleKind,
    /// The raw value, with `kind.kind().value_bytes()` bytes.
    pub value: Vec<u8>,
    /// Number of parts that a composite value covers; 0 if the value covers the object's bytes.
    pub parts: u32,
}

impl StoredChecksum {
    /// A checksum of all bytes; `None` if S3 does not have this kind.
    pub fn full(sum: &Checksum) -> Option<Self> {
        FlexibleKind::of(sum.kind).map(|kind| Self { kind, value: sum.value.clone(), parts: 0 })
    }

    /// The checksum that an S3 service has stated in this form; `None` if it is malformed.
    pub fn stated((kind, wire): (ChecksumKind, String)) -> Option<Self> {
        Expected { kind: FlexibleKind::of(kind)?, wire }.decode()
    }

    /// How the value was computed.
    pub fn checksum_type(&self) -> ChecksumType {
        if self.parts == 0 { ChecksumType::FullObject } else { ChecksumType::Composite }
    }

    /// The value as sent to clients: base64, followed by `-N` if composite.
    pub fn wire(&self) -> String {
        match self.parts {
            0 => self.plain(),
            n => format!("{}-{n}", self.plain()),
        }
    }

    /// The value in base64 without `-N`, as GetObjectAttributes shows it.
    pub(crate) fn plain(&self) -> String {
        BASE64.encode(&self.value)
    }

    /// The text stored in the object's metadata: `CRC32C:base64`.
    pub fn to_text(&self) -> String {
        format!("{}:{}", self.kind.as_str(), self.wire())
    }

    /// Reads the text of [`StoredChecksum::to_text`]; `None` if it has another form.
    pub fn from_text(text: &str) -> Option<Self> {
        let (kind, wire) = text.split_once(':')?;
        let expected = Expected { kind: FlexibleKind::parse(kind)?, wire: wire.to_owned() };
        expected.decode()
    }
}

/// The text with the checksums of all parts, stored in the object's metadata. `None` unless every part has a
/// checksum of this kind.
pub fn parts_to_text<'a>(
    kind: FlexibleKind,
    parts: impl IntoIterator<Item = Option<&'a StoredChecksum>>,
) -> Option<String> {
    let mut all = Vec::new();
    for part in parts {
        all.extend_from_slice(&part.filter(|sum| sum.kind == kind)?.value);
    }
    Some(BASE64.encode(all))
}

/// Reads the text of [`parts_to_text`]; `None` if it has another form.
pub fn parts_from_text(kind: FlexibleKind, text: &str) -> Option<Vec<StoredChecksum>> {
    let all = BASE64.decode(text).ok()?;
    let values = all.chunks_exact(kind.kind().value_bytes());
    let whole = values.remainder().is_empty();
    let sum = |value: &[u8]| StoredChecksum { kind, value: value.to_vec(), parts: 0 };
    whole.then(|| values.map(sum).collect())
}

/// A checksum that the client expects, as sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expected {
    /// The kind to compute.
    pub kind: FlexibleKind,
    /// The expected value: base64, followed by `-N` if composite.
    pub wire: String,
}

impl Expected {
    /// The decoded value; `None` if it is not valid for its kind.
    pub fn decode(&self) -> Option<StoredChecksum> {
        let (text, parts) = match self.wire.split_once('-') {
            Some((text, n)) => (text, n.parse().ok().filter(|n| *n > 0)?),
            None => (self.wire.as_str(), 0),
        };
        let value = BASE64.decode(text).ok()?;
        (value.len() == self.kind.kind().value_bytes()).then_some(StoredChecksum {
            kind: self.kind,
            value,
            parts,
        })
    }

    /// Compares with the checksum of a completed upload. A composite value may lack the number of its parts:
    /// minio-go sends it like that, and S3 accepts it.
    pub fn check_completed(&self, got: &StoredChecksum) -> Result<()> {
        let is_bare = self.decode().is_some_and(|given| given.parts == 0);
        let parts = if is_bare { 0 } else { got.parts };
        self.check(&StoredChecksum { parts, ..got.clone() })
    }

    /// Compares with the computed checksum. A malformed value never matches.
    pub fn check(&self, got: &StoredChecksum) -> Result<()> {
        if self.decode().as_ref() == Some(got) {
            return Ok(());
        }
        let text = format!("the {} given does not match: computed {}", self.kind.as_str(), got.wire());
        Err(S3Error::new(S3Code::BadDigest, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for kind in FlexibleKind::ALL {
            assert_eq!(FlexibleKind::parse(&kind.as_str().to_lowercase()), Some(kind));
            assert_eq!(FlexibleKind::of(kind.kind()), Some(kind));
            assert!(kind.header().ends_with(&kind.as_str().to_lowercase()));
            assert!(kind.element().ends_with(kind.as_str()));
        }
        assert_eq!(FlexibleKind::parse("MD4"), None);
        assert_eq!(FlexibleKind::of(ChecksumKind::None), None);
    }

    #[test]
    fn stored_text_round_trips() {
        for text in ["CRC32:AAECAw==", "CRC32C:AAECAw==-3", "CRC64NVME:AAECAwQFBgc="] {
            assert_eq!(StoredChecksum::from_text(text).unwrap().to_text(), text);
        }
        for bad in
            ["", "CRC32", "CRC32:", "CRC32:bad", "CRC32:AAECAw==-0", "CRC32:AAECAwQFBgc=", "MD5:AAECAw=="]
        {
            assert_eq!(StoredChecksum::from_text(bad), None, "{bad}");
        }
    }

    #[test]
    fn checksums_of_parts_round_trip() {
        let kind = FlexibleKind::Crc32;
        let sums: Vec<_> = [[1u8; 4], [2; 4], [3; 4]]
            .map(|value| StoredChecksum { kind, value: value.to_vec(), parts: 0 })
            .into();
        let text = parts_to_text(kind, sums.iter().map(Some)).unwrap();
        assert_eq!(parts_from_text(kind, &text), Some(sums.clone()));
        assert_eq!(parts_from_text(FlexibleKind::Sha256, &text), None);
        assert_eq!(parts_from_text(kind, "AAE"), None);
        assert_eq!(parts_to_text(kind, [sums.first(), None]), None);
        assert_eq!(parts_to_text(FlexibleKind::Crc32c, sums.iter().map(Some)), None);
    }

    #[test]
    fn types_fit_kinds() {
        use ChecksumType::{Composite, FullObject};
        let check = |kind, asked, expected: Option<ChecksumType>| {
            assert_eq!(ChecksumType::resolve(kind, asked).ok(), expected, "{kind:?} {asked:?}");
        };
        check(FlexibleKind::Crc32, None, Some(Composite));
        check(FlexibleKind::Crc32, Some(FullObject), Some(FullObject));
        check(FlexibleKind::Crc64Nvme, None, Some(FullObject));
        check(FlexibleKind::Crc64Nvme, Some(Composite), None);
        check(FlexibleKind::Sha256, Some(FullObject), None);
        check(FlexibleKind::Sha1, Some(Composite), Some(Composite));
    }

    #[test]
    fn a_completed_upload_is_compared_with_and_without_its_parts() {
        let sum = |parts| StoredChecksum { kind: FlexibleKind::Crc32, value: vec![0, 1, 2, 3], parts };
        let check = |wire: &str, parts| {
            Expected { kind: FlexibleKind::Crc32, wire: wire.into() }.check_completed(&sum(parts)).is_ok()
        };
        assert!(check("AAECAw==-3", 3) && check("AAECAw==", 3) && check("AAECAw==", 0));
        assert!(
            !check("AAECAw==-2", 3) && !check("AAECAw==-3", 0) && !check("AAAAAA==", 3) && !check("x", 3)
        );
    }

    #[test]
    fn a_wrong_or_malformed_value_is_a_bad_digest() {
        let got = StoredChecksum::full(&weir_types::checksum::of(ChecksumKind::Crc32, b"123456789")).unwrap();
        let check = |wire: &str| {
            Expected { kind: FlexibleKind::Crc32, wire: wire.into() }.check(&got).map_err(|e| e.code)
        };
        assert_eq!(check("y/Q5Jg=="), Ok(()));
        for bad in ["", "bad", "AAAAAA==", "y/Q5Jg==-1"] {
            assert_eq!(check(bad), Err(S3Code::BadDigest), "{bad}");
        }
    }
}
