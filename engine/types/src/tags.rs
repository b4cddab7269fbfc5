//! The tags of an object: their text in its custom metadata, and their digests in the rows of listings.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::{ChecksumKind, CustomMeta, checksum, reserved};

/// The bytes that S3's URL encoding escapes: all but letters, digits and `-_.~`. Stored tags have this form.
pub const URL_ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// Hex digits of a tag's digest.
const DIGEST_DIGITS: usize = 32;

/// The form-encoded text of tags. [`tag_pairs`] reads it.
pub fn tags_text<'t>(pairs: impl Iterator<Item = (&'t str, &'t str)>) -> String {
    let encoded = |text| utf8_percent_encode(text, URL_ENCODED);
    pairs.map(|(key, value)| format!("{}={}", encoded(key), encoded(value))).collect::<Vec<_>>().join("&")
}

/// The keys and values in the form-encoded text of tags.
pub fn tag_pairs(text: &str) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy();
    text.split('&')
        .filter_map(|pair| pair.split_once('='))
        .map(move |(key, value)| (decoded(key), decoded(value)))
}

fn digest(key: &str, value: &str) -> String {
    let mut digits = checksum::of(ChecksumKind::Sha256, format!("{key}\0{value}").as_bytes()).hex();
    digits.truncate(DIGEST_DIGITS);
    digits
}

impl CustomMeta {
    /// The object's tags, form-encoded. Empty if it has none.
    pub fn tags(&self) -> &str {
        self.get(reserved::TAGS).unwrap_or_default()
    }

    /// The same pairs without the tags.
    pub fn without_tags(&self) -> Self {
        let mut rest = self.clone();
        rest.remove(reserved::TAGS);
        rest
    }

    /// The same pairs, with a digest in the place of each tag. Listings hold thousands of rows in memory, and long tags
    /// would make each a hundred times larger. Only [`has_tag`](Self::has_tag) reads the digests.
    pub fn with_digests_of_tags(&self) -> Self {
        let digests: Vec<_> = tag_pairs(self.tags()).map(|(key, value)| digest(&key, &value)).collect();
        let mut short = self.without_tags();
        // The digests count as tags, and no other tags are left.
        let _ = short.set(reserved::TAG_DIGESTS, digests.join(","));
        short
    }

    /// Whether the object has a tag with this key and value.
    pub fn has_tag(&self, key: &str, value: &str) -> bool {
        match self.get(reserved::TAG_DIGESTS) {
            Some(digests) => digests.contains(&digest(key, value)),
            None => tag_pairs(self.tags()).any(|(k, v)| k == key && v == value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_tell_the_same_as_tags() {
        let long = "界".repeat(256);
        let pairs = [("a&b", "c=d"), ("empty", ""), ("long", long.as_str())];
        let mut custom = CustomMeta::default();
        custom.set(reserved::TAGS, tags_text(pairs.into_iter())).unwrap();
        let short = custom.with_digests_of_tags();
        assert!(short.bytes() < 120, "{short:?}");
        for custom in [custom, short] {
            assert!(pairs.iter().all(|(key, value)| custom.has_tag(key, value)));
            for (key, value) in [("a", "b"), ("a&b", "c"), ("emp", "ty"), ("long", &long[3..])] {
                assert!(!custom.has_tag(key, value), "{key}");
            }
        }
    }
}
