//! Encodes metadata values that a header cannot hold. Like S3, it writes them as encoded words (RFC 2047).
//!
//! If a client sends an encoded word itself, the server stores and returns it unchanged, as S3 does.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Maximum number of characters in one encoded word (RFC 2047, 2).
const WORD_CHARS_MAX: usize = 75;
const BEGIN: &str = "=?UTF-8?Q?";
const END: &str = "?=";

/// A metadata value for a header: unchanged if it is printable ASCII, else as encoded words.
pub(crate) fn header_value(value: &str) -> Cow<'_, str> {
    if value.bytes().all(|b| matches!(b, b'\t' | b' '..=b'~')) {
        return Cow::Borrowed(value);
    }
    let mut out = String::from(BEGIN);
    let mut begin = 0;
    for c in value.chars() {
        let encoded = encoded(c);
        if out.len() - begin + encoded.len() + END.len() > WORD_CHARS_MAX {
            // White space between two encoded words is not part of the text (RFC 2047, 6.2).
            out.push_str(END);
            out.push(' ');
            begin = out.len();
            out.push_str(BEGIN);
        }
        out.push_str(&encoded);
    }
    out.push_str(END);
    Cow::Owned(out)
}

/// One character in the Q encoding (RFC 2047, 4.2). All its bytes must be in the same word.
fn encoded(c: char) -> String {
    match c {
        ' ' => "_".to_owned(),
        '=' | '?' | '_' | '\t' => format!("={:02X}", u32::from(c)),
        ' '..='~' => c.to_string(),
        _ => c.encode_utf8(&mut [0; 4]).bytes().fold(String::new(), |mut out, byte| {
            // Writing to a String cannot fail.
            let _ = write!(out, "={byte:02X}");
            out
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_as_s3_gives_them() {
        for (value, expected) in [
            ("plain text, a=b?\t", "plain text, a=b?\t"),
            ("=?UTF-8?B?YWJj?=", "=?UTF-8?B?YWJj?="),
            ("ÄMÄZÕÑ S3", "=?UTF-8?Q?=C3=84M=C3=84Z=C3=95=C3=91_S3?="),
            (
                "test_—_file%E2%80%94_é_2👑.pdf",
                "=?UTF-8?Q?test=5F=E2=80=94=5Ffile%E2%80%94=5F=C3=A9=5F2=F0=9F=91=91.pdf?=",
            ),
            ("a\nb", "=?UTF-8?Q?a=0Ab?="),
            ("", ""),
        ] {
            assert_eq!(header_value(value), expected, "{value}");
        }
    }

    #[test]
    fn long_values_are_several_words_of_whole_characters() {
        let text = "größer 👑 ".repeat(40);
        let value = header_value(&text);
        let mut read = Vec::new();
        for word in value.split(' ') {
            assert!(word.len() <= WORD_CHARS_MAX, "{word}");
            let inside = word.strip_prefix(BEGIN).and_then(|w| w.strip_suffix(END)).unwrap();
            let bytes = inside.replace('_', " ").replace('=', "%");
            let bytes: Vec<u8> = percent_encoding::percent_decode_str(&bytes).collect();
            assert!(std::str::from_utf8(&bytes).is_ok(), "a character is cut: {word}");
            read.extend(bytes);
        }
        assert_eq!(String::from_utf8(read).unwrap(), text);
    }
}
