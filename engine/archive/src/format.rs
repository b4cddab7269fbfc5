//! Formats of shards, and how to tell them: by a stated MIME type, by the name, or by the first bytes.

use crate::{ArchiveError, Codec, Records};

/// A format of shards: archives, and files of records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// Plain tar.
    Tar,
    /// tar in gzip.
    TarGz,
    /// tar in an lz4 frame.
    TarLz4,
    /// zip.
    Zip,
    /// TFRecord, the records of TensorFlow.
    TfRecord,
    /// TFRecord in gzip.
    TfRecordGz,
    /// MessagePack: a map for each record, one after the other.
    MsgPack,
    /// tar in zstd frames.
    TarZst,
}

/// Extensions of archives, longer ones first.
const EXTENSIONS: [(&str, Format); 8] = [
    (".tar.zstd", Format::TarZst),
    (".tar.zst", Format::TarZst),
    (".tzst", Format::TarZst),
    (".tar.gz", Format::TarGz),
    (".tar.lz4", Format::TarLz4),
    (".tar", Format::Tar),
    (".tgz", Format::TarGz),
    (".zip", Format::Zip),
];
/// Extensions of record files, longer ones first.
const OF_RECORDS: [(&str, Format); 5] = [
    (".tfrecords.gz", Format::TfRecordGz),
    (".tfrecord.gz", Format::TfRecordGz),
    (".tfrecords", Format::TfRecord),
    (".tfrecord", Format::TfRecord),
    (".msgpack", Format::MsgPack),
];

/// The first bytes of formats that Weir cannot read.
const FOREIGN: [(&[u8], &str); 5] = [
    (b"BZh", "bzip2"),
    (b"\xfd7zXZ", "xz"),
    (b"7z\xbc\xaf", "7z"),
    (b"Rar!", "rar"),
    (b"\x1f\x9d", "compress"),
];

impl Format {
    /// Bytes that [`Format::of_magic`] needs.
    pub const MAGIC_BYTES: usize = 512;

    /// The format of the archive `name`. `mime` is the type that the client stated, and may be empty. Returns `None` if
    /// the format must be detected from the first bytes.
    pub fn of(mime: &str, name: &str) -> Result<Option<Self>, ArchiveError> {
        if mime.is_empty() { Ok(Self::of_name(name)) } else { Self::of_mime(mime).map(Some) }
    }

    /// The format that a MIME type names. Like AIS, accepts any text that contains an extension without its
    /// dot: `application/x-tar`, `tar` and `.tar`.
    pub fn of_mime(mime: &str) -> Result<Self, ArchiveError> {
        if mime.contains("gzip") {
            return Ok(Self::TarGz);
        }
        if mime.contains("zst") {
            return Ok(Self::TarZst);
        }
        let named = EXTENSIONS.iter().find(|(extension, _)| mime.contains(extension.trim_start_matches('.')));
        named.map(|(_, format)| *format).ok_or_else(|| ArchiveError::Mime(mime.into()))
    }

    /// The format that a name's extension stands for.
    pub fn of_name(name: &str) -> Option<Self> {
        EXTENSIONS.iter().find(|(extension, _)| name.ends_with(extension)).map(|(_, format)| *format)
    }

    /// The format of a shard by its name: an archive, or a file of records. TensorFlow Datasets writes names such as
    /// `train.tfrecord-00000-of-00100`.
    pub fn of_shard(name: &str) -> Option<Self> {
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let numbers = name.rsplit_once(".tfrecord-").and_then(|(_, numbers)| numbers.split_once("-of-"));
        match numbers.is_some_and(|(number, count)| is_number(number) && is_number(count)) {
            true => Some(Self::TfRecord),
            false => Self::shard_extension(name).map(|(_, format)| format),
        }
    }

    /// The extension at the end of a shard's name, and its format.
    pub fn shard_extension(name: &str) -> Option<(&'static str, Self)> {
        EXTENSIONS.iter().chain(&OF_RECORDS).find(|(extension, _)| name.ends_with(extension)).copied()
    }

    /// How the shard as a whole is compressed.
    pub fn codec(self) -> Option<Codec> {
        match self {
            Self::TarGz | Self::TfRecordGz => Some(Codec::Gzip),
            Self::TarLz4 => Some(Codec::Lz4),
            Self::TarZst => Some(Codec::Zstd),
            Self::Tar | Self::Zip | Self::TfRecord | Self::MsgPack => None,
        }
    }

    /// The record format of such a shard. `None` for archives.
    pub fn records(self) -> Option<Records> {
        match self {
            Self::TfRecord | Self::TfRecordGz => Some(Records::TfRecord),
            Self::MsgPack => Some(Records::MsgPack),
            Self::Tar | Self::TarGz | Self::TarLz4 | Self::TarZst | Self::Zip => None,
        }
    }

    /// The format that an archive's first [`Format::MAGIC_BYTES`] show.
    pub fn of_magic(first: &[u8]) -> Option<Self> {
        match first {
            _ if first.get(257..262) == Some(b"ustar") => Some(Self::Tar),
            [0x1f, 0x8b, ..] => Some(Self::TarGz),
            [0x04, 0x22, 0x4d, 0x18, ..] | [0x02, 0x21, 0x4c, 0x18, ..] => Some(Self::TarLz4),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Some(Self::TarZst),
            [b'P', b'K', ..] => Some(Self::Zip),
            _ => None,
        }
    }

    /// Fails if the first bytes show a format that Weir cannot read.
    pub fn refuse_foreign(first: &[u8]) -> Result<(), ArchiveError> {
        let found =
            FOREIGN.iter().find(|(magic, _)| first.starts_with(magic) && Self::of_magic(first).is_none());
        found.map_or(Ok(()), |(_, name)| Err(ArchiveError::Foreign(name)))
    }

    /// The true format of a shard that could not be read as this one, if its first bytes show another.
    pub fn corrected(self, first: &[u8]) -> Option<Self> {
        match (self, Self::of_magic(first)?) {
            (Self::TfRecord, Self::TarGz) => Some(Self::TfRecordGz),
            (_, shown) => Some(shown).filter(|shown| *shown != self && self.records().is_none()),
        }
    }

    /// The name of the format in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tar => "tar",
            Self::TarGz => "tar in gzip",
            Self::TarLz4 => "tar in lz4",
            Self::TarZst => "tar in zstd",
            Self::Zip => "zip",
            Self::TfRecord => "TFRecord",
            Self::TfRecordGz => "TFRecord in gzip",
            Self::MsgPack => "MessagePack",
        }
    }

    /// The `Content-Type` of a response in this format.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Tar => "application/x-tar",
            Self::TarGz | Self::TfRecordGz => "application/gzip",
            Self::TarLz4 => "application/x-lz4",
            Self::TarZst => "application/zstd",
            Self::Zip => "application/zip",
            Self::TfRecord | Self::MsgPack => "application/octet-stream",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats() {
        let check = |mime: &str, name: &str, expected: Option<Format>| {
            assert_eq!(Format::of(mime, name), Ok(expected), "{mime} {name}");
        };
        check("", "a/b.tar", Some(Format::Tar));
        check("", "b.tgz", Some(Format::TarGz));
        check("", "b.tar.gz", Some(Format::TarGz));
        check("", "b.tar.lz4", Some(Format::TarLz4));
        check("", "b.tar.zst", Some(Format::TarZst));
        check("application/zstd", "b", Some(Format::TarZst));
        check("", "b.zip", Some(Format::Zip));
        check("", "b.gz", None);
        check("", "tar", None);
        check("application/x-tar", "b.zip", Some(Format::Tar));
        check("application/x-tar.gz", "b", Some(Format::TarGz));
        check("application/gzip", "b", Some(Format::TarGz));
        check(".tar.lz4", "b", Some(Format::TarLz4));
        assert_eq!(Format::of("text/plain", "b.tar"), Err(ArchiveError::Mime("text/plain".into())));
        // Record files count as shards, but not as archives.
        for (name, format) in [("a.tfrecord", Format::TfRecord), ("a.tfrecord.gz", Format::TfRecordGz)] {
            assert_eq!((Format::of_name(name), Format::of_shard(name)), (None, Some(format)));
        }
        assert_eq!(Format::of_shard("d/a.tfrecord-00000-of-00010"), Some(Format::TfRecord));
        assert_eq!(Format::of_shard("d/a.tfrecord-00000-of-"), None);
        assert_eq!(Format::shard_extension("a.tar.gz"), Some((".tar.gz", Format::TarGz)));
    }

    #[test]
    fn first_bytes() {
        let mut tar = [0; 512];
        tar[257..262].copy_from_slice(b"ustar");
        assert_eq!(Format::of_magic(&tar), Some(Format::Tar));
        assert_eq!(Format::of_magic(b"PK\x03\x04"), Some(Format::Zip));
        assert_eq!(Format::of_magic(b"\x1f\x8b\x08"), Some(Format::TarGz));
        assert_eq!(Format::of_magic(b"\x04\x22\x4d\x18"), Some(Format::TarLz4));
        for other in [&b""[..], b"P", b"text", &[0; 512]] {
            assert_eq!(Format::of_magic(other), None);
        }
    }
}
