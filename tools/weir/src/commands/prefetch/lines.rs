//! Reads the lines of a text of any length: in UTF-8, or in UTF-16 after its byte order mark, and with LF, CR LF or CR.

use std::io::{self, ErrorKind, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

const READ_BYTES: usize = 64 << 10;

pub(super) struct Lines<R> {
    from: R,
    /// `None` after the last byte, and after an error.
    decoder: Option<Decoder>,
    text: String,
    /// The position in `text` of the next line.
    start: usize,
    /// The number of the last line, from 1.
    number: u64,
    /// The reason why the text ends early.
    fault: Option<&'static str>,
}

impl<R: Read> Lines<R> {
    pub(super) fn new(from: R) -> Self {
        Self {
            from,
            decoder: Some(UTF_8.new_decoder()),
            text: String::new(),
            start: 0,
            number: 0,
            fault: None,
        }
    }

    fn fill(&mut self, mut decoder: Decoder) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(READ_BYTES);
        let is_last = self.from.by_ref().take(READ_BYTES as u64).read_to_end(&mut bytes)? == 0;
        self.text.drain(..std::mem::take(&mut self.start));
        let is_long = self.text.len() > READ_BYTES;
        self.text.reserve(4 * READ_BYTES);
        let (result, _) = decoder.decode_to_string_without_replacement(&bytes, &mut self.text, is_last);
        self.fault = match self.text.find('\0') {
            _ if is_long => Some("is longer than any key: expected one key or URI in each line"),
            Some(at) => {
                self.text.truncate(at);
                Some(
                    "has zero bytes: expected a text in UTF-8. Unpack a compressed list, as in `zcat FILE | weir prefetch --from -`",
                )
            }
            None => (result != DecoderResult::InputEmpty)
                .then_some("is not UTF-8: save the list as UTF-8, and unpack it if it is compressed"),
        };
        self.decoder = (!is_last && self.fault.is_none()).then_some(decoder);
        Ok(())
    }
}

impl<R: Read> Iterator for Lines<R> {
    /// A line with its number.
    type Item = io::Result<(u64, String)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let rest = &self.text[self.start..];
            // The LF after a CR may be in the next read.
            let end = rest.find(['\n', '\r']).filter(|end| self.decoder.is_none() || &rest[*end..] != "\r");
            if end.is_none()
                && let Some(decoder) = self.decoder.take()
            {
                if let Err(error) = self.fill(decoder) {
                    return Some(Err(error));
                }
                continue;
            }
            self.number += 1;
            if end.is_none()
                && let Some(fault) = self.fault.take()
            {
                self.start = self.text.len();
                return Some(Err(io::Error::new(
                    ErrorKind::InvalidData,
                    format!("line {} {fault}", self.number),
                )));
            }
            let (line, after) = rest.split_at(end.or((!rest.is_empty()).then_some(rest.len()))?);
            self.start += line.len() + if after.starts_with("\r\n") { 2 } else { after.len().min(1) };
            // Files that were joined each have their mark.
            return Some(Ok((self.number, line.trim_start_matches('\u{feff}').to_owned())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<Vec<String>, String> {
        Lines::new(bytes).map(|line| line.map(|(_, text)| text).map_err(|error| error.to_string())).collect()
    }

    #[test]
    fn lists_are_read_as_people_save_them() {
        let lines = Vec::from_iter((0..30_000).map(|number| format!("\u{436} {}", "x".repeat(number % 7))));
        let utf16 = |text: String, bytes: fn(u16) -> [u8; 2]| {
            Vec::from_iter(format!("\u{feff}{text}").encode_utf16().flat_map(bytes))
        };
        for form in [
            lines.join("\n").into_bytes(),
            (lines.join("\r") + "\r").into_bytes(),
            format!("\u{feff}{}\r\n", lines.join("\r\n")).into_bytes(),
            utf16(lines.join("\r\n"), u16::to_le_bytes),
            utf16(lines.join("\n"), u16::to_be_bytes),
        ] {
            assert!(read(&form) == Ok(lines.clone()), "{:?}", &form[..8]);
        }
    }

    #[test]
    fn other_files_are_refused_with_the_cause() {
        let long = vec![b'a'; 1 << 20];
        for (bytes, cause) in [
            (&b"a\nb\ncaf\xe9\n"[..], "line 3 is not UTF-8"),
            (b"a\0b\0", "line 1 has zero bytes"),
            (b"\x1f\x8b\x08\0", "compressed"),
            (&long, "longer"),
        ] {
            assert!(read(bytes).unwrap_err().contains(cause), "{cause}");
        }
    }
}
