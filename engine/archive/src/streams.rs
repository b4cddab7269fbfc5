//! Reads all frames of an lz4 file and all members of a gzip file, as the programs `lz4` and `gzip` do.
//!
//! The end of the bytes proves that the input was complete and matched its checksums. Zeros and line ends after a
//! frame or a member are padding. Any other bytes there are an error, because they may be a damaged frame.

use std::collections::VecDeque;
use std::io::{self, BufRead, Read};

use flate2::bufread::GzDecoder;
use lz4_flex::frame::FrameDecoder;

/// The first bytes of a frame in the format of `lz4 -l`. Such a frame has no flags, and ends with the input.
const LEGACY: u32 = 0x184c_2102;
/// The first bytes of a frame without content, if its lowest four bits are ignored.
const SKIPPABLE: u32 = 0x184d_2a50;
/// Flags of a frame that announce optional fields.
const DICTIONARY: u8 = 1;
const CONTENT_CHECKSUM: u8 = 1 << 2;
const CONTENT_SIZE: u8 = 1 << 3;
const BLOCK_CHECKSUMS: u8 = 1 << 4;
/// The bit in a block's size that marks the block as uncompressed.
const UNCOMPRESSED: u32 = 1 << 31;

/// The content of all members of a gzip file.
pub(crate) struct Gzip<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Gzip<R> {
    pub(crate) fn new(input: R) -> Self {
        Self(Some(GzDecoder::new(input)))
    }
}

impl<R: BufRead> Read for Gzip<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let read = member.read(to)?;
            if read > 0 || to.is_empty() {
                return Ok(read);
            }
            let has_more = skip_padding(member.get_mut())?;
            self.0 = self.0.take().filter(|_| has_more).map(|member| GzDecoder::new(member.into_inner()));
        }
        Ok(0)
    }
}

/// The content of all frames of an lz4 file.
pub(crate) struct Lz4<R: BufRead>(Option<FrameDecoder<Frame<R>>>);

impl<R: BufRead> Lz4<R> {
    pub(crate) fn new(input: R) -> Self {
        let before_first = Frame { input, head: VecDeque::new(), left: 0, flags: None, has_blocks: false };
        Self(Some(FrameDecoder::new(before_first)))
    }
}

impl<R: BufRead> Read for Lz4<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while let Some(decoder) = &mut self.0 {
            let read = decoder.read(to)?;
            if read > 0 || to.is_empty() {
                return Ok(read);
            }
            if !decoder.get_ref().has_blocks {
                let has_more = decoder.get_mut().begin_next()?;
                // Each frame gets a new decoder, because a decoder's buffers fit one size of blocks.
                self.0 = self.0.take().filter(|_| has_more).map(|old| FrameDecoder::new(old.into_inner()));
            }
        }
        Ok(0)
    }
}

/// Passes on the bytes of one lz4 frame, and follows the sizes of its blocks. The decoder alone reports an empty
/// block, the end of a frame and a truncated frame in the same way.
struct Frame<R> {
    input: R,
    /// Bytes that were taken from the input to read a size or the flags.
    head: VecDeque<u8>,
    /// Bytes after `head` up to the next block, or up to the end of the frame.
    left: u64,
    /// `None` for a legacy frame.
    flags: Option<u8>,
    /// Whether the end mark is still to come.
    has_blocks: bool,
}

impl<R: BufRead> Frame<R> {
    /// Moves to the next frame with content. Returns false at the end of the input.
    fn begin_next(&mut self) -> io::Result<bool> {
        while skip_padding(&mut self.input)? {
            let magic = u32::from_le_bytes(self.field()?);
            if magic & !0xf == SKIPPABLE {
                let size = u64::from(u32::from_le_bytes(self.field()?));
                self.head.clear();
                if io::copy(&mut self.input.by_ref().take(size), &mut io::sink())? < size {
                    return Err(truncated());
                }
                continue;
            }
            self.flags = if magic == LEGACY { None } else { Some(u8::from_le_bytes(self.field()?)) };
            // The size of the blocks and the header's checksum take one byte each.
            let fixed = self.flags.map_or(0, |_| 2);
            self.left = fixed + self.optional(CONTENT_SIZE, 8) + self.optional(DICTIONARY, 4);
            self.has_blocks = true;
            return Ok(true);
        }
        Ok(false)
    }

    fn begin_block(&mut self) -> io::Result<()> {
        if self.flags.is_none() && self.input.fill_buf()?.is_empty() {
            self.has_blocks = false;
            return Ok(());
        }
        let size = u32::from_le_bytes(self.field()?);
        self.has_blocks = size != 0;
        self.left = match size {
            0 => self.optional(CONTENT_CHECKSUM, 4),
            _ => u64::from(size & !UNCOMPRESSED) + self.optional(BLOCK_CHECKSUMS, 4),
        };
        Ok(())
    }

    /// Reads a field, and keeps it for the decoder.
    fn field<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut field = [0; N];
        self.input.read_exact(&mut field).map_err(|_| truncated())?;
        self.head.extend(field);
        Ok(field)
    }

    /// The bytes of a field that exists only with this flag.
    fn optional(&self, flag: u8, bytes: u64) -> u64 {
        if self.flags.is_some_and(|flags| flags & flag != 0) { bytes } else { 0 }
    }
}

impl<R: BufRead> Read for Frame<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if self.head.is_empty() && self.left == 0 && self.has_blocks {
            self.begin_block()?;
        }
        if !self.head.is_empty() || self.left == 0 || to.is_empty() {
            return self.head.read(to);
        }
        let read = self.input.by_ref().take(self.left).read(to)?;
        self.left -= read as u64;
        if read == 0 { Err(truncated()) } else { Ok(read) }
    }
}

/// The kind is not `UnexpectedEof`, because the decoder takes that for the end of the content.
fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the input ends within an lz4 frame")
}

/// Leaves out zeros, and the line ends that some servers and editors add. Returns whether other bytes follow.
pub(crate) fn skip_padding(input: &mut impl BufRead) -> io::Result<bool> {
    loop {
        let bytes = input.fill_buf()?;
        let (padding, is_end) =
            (bytes.iter().take_while(|byte| b"\0\r\n".contains(byte)).count(), bytes.is_empty());
        if padding == 0 {
            return Ok(!is_end);
        }
        input.consume(padding);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn line_ends_are_padding_and_other_bytes_are_not() {
        let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packer.write_all(b"content").unwrap();
        let packed = packer.finish().unwrap();
        let unpacked = |end: &[u8]| Gzip::new(&[&packed, end].concat()[..]).read_to_end(&mut Vec::new()).ok();
        assert_eq!([&b"\r\n"[..], b"\0\0\n", b"\nmore"].map(unpacked), [Some(7), Some(7), None]);
    }
}
