//! Reads the lines of a text file in the encodings and line endings of common operating systems.

use std::borrow::Cow;

/// Decodes a file as UTF-8, or as UTF-16 if it begins with that byte order mark.
pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = rest.as_chunks::<2>();
        let text = char::decode_utf16(pairs.iter().map(|pair| unit(*pair))).collect::<Result<String, _>>();
        match text {
            Ok(text) if odd.is_empty() => Ok(Cow::Owned(text)),
            _ => Err("expected UTF-16, as its first bytes say: save it as UTF-8".to_owned()),
        }
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ if bytes.contains(&0) => Err("expected text, got zero bytes: save it as UTF-8".to_owned()),
        _ => {
            let text = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
            std::str::from_utf8(text).map(Cow::Borrowed).map_err(|error| {
                let before = text.get(..error.valid_up_to()).unwrap_or_default();
                let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
                format!("line {line} is not UTF-8: save the file as UTF-8")
            })
        }
    }
}

/// Splits a text at LF or CR LF. A text without any LF is split at CR.
pub(crate) fn split(text: &str) -> impl Iterator<Item = &str> {
    let end = if text.contains('\n') { '\n' } else { '\r' };
    text.split_terminator(end).map(|line| line.strip_suffix('\r').unwrap_or(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_people_save_them() {
        let utf16 = |text: &str, mark: &[u8], bytes: fn(u16) -> [u8; 2]| {
            let units = text.encode_utf16().flat_map(bytes);
            mark.iter().copied().chain(units).collect::<Vec<u8>>()
        };
        let text = "a\r\n\u{436} b\r\n";
        let forms = [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            text.replace('\n', "").into_bytes(),
            text.replace('\r', "").into_bytes(),
            utf16(text, b"\xff\xfe", u16::to_le_bytes),
            utf16(text, b"\xfe\xff", u16::to_be_bytes),
        ];
        for form in forms {
            let text = decode(&form).unwrap();
            assert_eq!(split(&text).collect::<Vec<_>>(), ["a", "\u{436} b"], "{form:?}");
        }
    }

    #[test]
    fn other_files_are_refused_with_the_cause() {
        let check = |bytes: &[u8], words: &str| {
            let error = decode(bytes).unwrap_err();
            assert!(error.contains(words), "{error}");
        };
        check(b"a\nb\ncaf\xe9\n", "line 3 is not UTF-8");
        check(b"a\0b\0", "zero bytes");
        check(b"\xff\xfea", "UTF-16");
    }
}
