//! The names of members as text. Clients list and ask for names in UTF-8, but archives have any bytes.

use std::borrow::Cow;
use std::fmt::Write as _;

/// The characters of code page 437 from byte 128 on. It is the encoding of zip archives that state no other.
const PAGE_437: &str = "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜ¢£¥₧ƒáíóúñÑªº¿⌐¬½¼¡«»░▒▓│┤╡╢╖╕╣║╗╝╜╛┐\
                        └┴┬├─┼╞╟╚╔╩╦╠═╬╧╨╤╥╙╘╒╓╫╪┘┌█▄▌▐▀αßΓπΣσµτΦΘΩδ∞φε∩≡±≥≤⌠⌡÷≈°∙·√ⁿ²■\u{a0}";

/// A name in which each byte that is not UTF-8 is written as `%XX`. A tar does not state the encoding of its names.
pub(crate) fn escaped(name: &[u8]) -> Cow<'_, [u8]> {
    if std::str::from_utf8(name).is_ok() {
        return name.into();
    }
    let mut text = String::new();
    for chunk in name.utf8_chunks() {
        text.push_str(chunk.valid());
        // Writing to memory cannot fail.
        chunk.invalid().iter().for_each(|byte| write!(text, "%{byte:02X}").unwrap_or_default());
    }
    text.into_bytes().into()
}

/// The name of a member of a zip archive. Many programs write UTF-8 without saying so, so that is tried first.
pub(crate) fn of_zip(name: &[u8]) -> Cow<'_, [u8]> {
    if std::str::from_utf8(name).is_ok() {
        return name.into();
    }
    let high = |byte: u8| PAGE_437.chars().nth(byte.checked_sub(128)?.into());
    String::from_iter(name.iter().map(|byte| high(*byte).unwrap_or(char::from(*byte)))).into_bytes().into()
}

/// A name without the slashes and `./` at its beginning, which an extraction ignores.
pub(crate) fn plain(mut name: &[u8]) -> &[u8] {
    while let Some(rest) = name.strip_prefix(b"/").or_else(|| name.strip_prefix(b"./")) {
        name = rest;
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_text() {
        assert_eq!(PAGE_437.chars().count(), 128);
        assert_eq!(*of_zip(b"caf\x82 \x80\xe1\xff"), *"café Çß\u{a0}".as_bytes());
        assert_eq!(*of_zip("café".as_bytes()), *"café".as_bytes());
        assert_eq!(*escaped(b"caf\xe9/\xc3\xa9\xff"), *"caf%E9/é%FF".as_bytes());
        assert_eq!([plain(b".//./a/./b"), plain(b"/.a"), plain(b"../a")], [&b"a/./b"[..], b".a", b"../a"]);
    }
}
