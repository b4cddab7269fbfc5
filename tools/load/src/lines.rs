//! Reads the lines of a text file in the encodings and line endings of common operating systems.

use std::borrow::Cow;

/// Decodes a file as UTF-8, or as UTF-16 if it begins with that byte order mark.
pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if text.contains('\0') {
        return Err("expected text, got zero bytes: save it as UTF-8".to_owned());
    }
    if is_malformed {
        let line =
            1 + text.chars().take_while(|c| *c != char::REPLACEMENT_CHARACTER).filter(|c| *c == '\n').count();
        return Err(format!("line {line} is not {}: save the file as UTF-8", encoding.name()));
    }
    Ok(text)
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
