//! Reads the tags of an object from its custom metadata.

use std::borrow::Cow;

use crate::{CustomMeta, reserved};

/// The keys and values in the form-encoded text of tags.
pub fn tag_pairs(text: &str) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
    let decoded = |text| percent_encoding::percent_decode_str(text).decode_utf8_lossy();
    text.split('&')
        .filter_map(|pair| pair.split_once('='))
        .map(move |(key, value)| (decoded(key), decoded(value)))
}

impl CustomMeta {
    /// The object's tags, form-encoded. Empty if it has none.
    pub fn tags(&self) -> &str {
        self.get(reserved::TAGS).unwrap_or_default()
    }
}
