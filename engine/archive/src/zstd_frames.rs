//! Reads all frames of a zstd file, as the program `zstd` does. Zeros after a frame are padding.
//!
//! A frame states how much memory its reader needs. So only a few readers at a time may have a wide window.

use std::io::{self, BufRead, ErrorKind, Read};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use zstd::stream::raw::{DParameter, Decoder, Operation as _};

use crate::streams::skip_padding;

/// The window of the levels up to 19: 8 MiB.
const USUAL_BITS: u32 = 23;
/// The widest window that the program reads without a flag: 128 MiB.
const WIDE_BITS: u32 = 27;
const WIDE_READERS_MAX: usize = 8;

/// The readers of this process that have a wide window.
static WIDE_READERS: AtomicUsize = AtomicUsize::new(0);

/// The right to a wide window.
struct Wide(());

impl Wide {
    fn take() -> Option<Self> {
        let one_more = |readers| (readers < WIDE_READERS_MAX).then_some(readers + 1);
        WIDE_READERS.fetch_update(Relaxed, Relaxed, one_more).ok().map(|_| Self(()))
    }
}

impl Drop for Wide {
    fn drop(&mut self) {
        WIDE_READERS.fetch_sub(1, Relaxed);
    }
}

/// The content of all frames. A window that is too wide gives [`ErrorKind::OutOfMemory`]. Too many readers with wide
/// windows give [`ErrorKind::ResourceBusy`].
pub(crate) struct Zstd<R> {
    input: R,
    decoder: Option<Decoder<'static>>,
    wide: Option<Wide>,
    is_in_frame: bool,
}

impl<R: BufRead> Zstd<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { input, decoder: None, wide: None, is_in_frame: true }
    }
}

impl<R: BufRead> Read for Zstd<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while !to.is_empty() && (self.is_in_frame || skip_padding(&mut self.input)?) {
            let decoder = match &mut self.decoder {
                Some(decoder) => decoder,
                none => none.insert(decoder(if self.wide.is_some() { WIDE_BITS } else { USUAL_BITS })?),
            };
            let packed = self.input.fill_buf()?;
            let step = match decoder.run_on_buffers(packed, to) {
                Err(error) if error.to_string().contains("too much memory") => {
                    if self.wide.is_some() {
                        return Err(ErrorKind::OutOfMemory.into());
                    }
                    // The frame's header is still in the input, so a new decoder begins with it.
                    (self.wide, self.decoder) = (Some(Wide::take().ok_or(ErrorKind::ResourceBusy)?), None);
                    continue;
                }
                step => step?,
            };
            let has_ended = packed.is_empty();
            self.input.consume(step.bytes_read);
            self.is_in_frame = step.remaining > 0;
            if step.bytes_written > 0 {
                return Ok(step.bytes_written);
            }
            if has_ended && self.is_in_frame {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(0)
    }
}

fn decoder(window_bits: u32) -> io::Result<Decoder<'static>> {
    let mut decoder = Decoder::new()?;
    decoder.set_parameter(DParameter::WindowLogMax(window_bits))?;
    Ok(decoder)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn frame(window_bits: u32) -> Vec<u8> {
        let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(window_bits).unwrap();
        encoder.write_all(b"ab").unwrap();
        encoder.flush().unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn only_a_few_readers_have_a_wide_window() {
        let (usual, wide) = (frame(USUAL_BITS), frame(WIDE_BITS));
        let whole = |bytes: &[u8]| io::read_to_string(Zstd::new(bytes)).map_err(|error| error.kind());
        let mut readers = Vec::from_iter((0..WIDE_READERS_MAX).map(|_| Zstd::new(&wide[..])));
        readers.iter_mut().for_each(|reader| reader.read_exact(&mut [0]).unwrap());
        assert_eq!((whole(&wide), whole(&usual)), (Err(ErrorKind::ResourceBusy), Ok("ab".into())));
        readers.pop();
        assert_eq!(whole(&[&usual[..], &wide, &[0; 9]].concat()), Ok("abab".into()));
        assert_eq!(whole(&frame(WIDE_BITS + 1)), Err(ErrorKind::OutOfMemory));
        (0..usual.len())
            .for_each(|end| assert_eq!(whole(&usual[..end]), Err(ErrorKind::UnexpectedEof), "{end}"));
    }
}
