//! Compression of archives. These readers and writers block, so they belong on threads of their own.

use std::io::{self, BufReader, Read, Write};

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};

use crate::streams::{Gzip, Lz4};
use crate::zstd_frames::Zstd;

/// The fastest level of zstd that still codes entropy.
const ZSTD_LEVEL: i32 = 1;

/// The compression of an archive or of one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Codec {
    /// gzip.
    Gzip,
    /// lz4 frames.
    Lz4,
    /// zstd frames.
    Zstd,
    /// Raw deflate without a header, as in zip archives.
    Deflate,
}

/// Unpacks `input` as it is read. The checksums of a stream follow the content, so only a read to the end verifies
/// them all.
pub fn unpacker<'r>(codec: Codec, input: impl Read + 'r) -> Box<dyn Read + 'r> {
    match codec {
        Codec::Gzip => Box::new(Gzip::new(BufReader::new(input))),
        Codec::Lz4 => Box::new(Lz4::new(BufReader::new(input))),
        Codec::Zstd => Box::new(Zstd::new(BufReader::new(input))),
        Codec::Deflate => Box::new(DeflateDecoder::new(input)),
    }
}

/// Packs a tar as it is written.
pub enum Packer<W: Write> {
    /// Into gzip, at the fastest level.
    Gzip(GzEncoder<W>),
    /// Into an lz4 frame.
    Lz4(Box<FrameEncoder<W>>),
    /// Into a zstd frame.
    Zstd(zstd::Encoder<'static, W>),
}

impl<W: Write> Packer<W> {
    /// A packer. `None` for deflate, which never packs a whole archive, and if zstd gets no memory.
    pub fn new(codec: Codec, output: W) -> Option<Self> {
        match codec {
            Codec::Gzip => Some(Self::Gzip(GzEncoder::new(output, Compression::fast()))),
            Codec::Lz4 => {
                let info = FrameInfo::new().block_size(BlockSize::Max256KB).content_checksum(true);
                Some(Self::Lz4(Box::new(FrameEncoder::with_frame_info(info, output))))
            }
            Codec::Zstd => {
                let mut encoder = zstd::Encoder::new(output, ZSTD_LEVEL).ok()?;
                encoder.include_checksum(true).ok()?;
                Some(Self::Zstd(encoder))
            }
            Codec::Deflate => None,
        }
    }

    /// Writes the end of the stream.
    pub fn finish(self) -> io::Result<W> {
        match self {
            Self::Gzip(gzip) => gzip.finish(),
            Self::Lz4(lz4) => lz4.finish().map_err(io::Error::other),
            Self::Zstd(zstd) => zstd.finish(),
        }
    }
}

impl<W: Write> Write for Packer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Gzip(gzip) => gzip.write(bytes),
            Self::Lz4(lz4) => lz4.write(bytes),
            Self::Zstd(zstd) => zstd.write(bytes),
        }
    }
    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Gzip(gzip) => gzip.flush(),
            Self::Lz4(lz4) => lz4.flush(),
            Self::Zstd(zstd) => zstd.flush(),
        }
    }
}
