//! Custom metadata: the key/value pairs that clients attach to an object, and the server's own pairs beside
//! them.

use serde::{Deserialize, Serialize};

use crate::limits::{CUSTOM_META_BYTES_MAX, TAGS_BYTES_MAX};
use crate::reserved::{TAG_DIGESTS, TAGS};

/// Prefix of the keys that belong to the server. Clients neither see nor set them.
pub const RESERVED_META_PREFIX: &str = "weir.";

/// Custom metadata of an object: key/value pairs in order. Keys and values together take at most 2 KiB. The
/// server's own pairs have a separate limit of the same size, so that they take no space from the client's.
/// The tags have a third one.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CustomMeta(Vec<(String, String)>);

/// A pair was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CustomMetaError {
    /// A key is empty.
    #[error("custom metadata key is empty")]
    EmptyKey,
    /// A key or value contains a control character, which the metadata record cannot store.
    #[error("custom metadata {key:?} holds a control character")]
    Control {
        /// The key of the refused pair.
        key: String,
    },
    /// All pairs together would be too large.
    #[error("custom metadata has {got} bytes: expected at most {CUSTOM_META_BYTES_MAX}")]
    TooLarge {
        /// Bytes of all keys and values, the new pair included.
        got: usize,
    },
    /// The tags would be too large.
    #[error("the tags have {got} bytes in URL encoding: expected at most {TAGS_BYTES_MAX}")]
    LongTags {
        /// Bytes of their text.
        got: usize,
    },
}

impl CustomMeta {
    /// Adds a pair, or replaces the value of a key that exists. A replaced pair keeps its position.
    pub fn set(&mut self, key: impl Into<String>, value: impl Into<String>) -> Result<(), CustomMetaError> {
        let (key, value) = (key.into(), value.into());
        if key.is_empty() {
            return Err(CustomMetaError::EmptyKey);
        }
        if key.chars().chain(value.chars()).any(|c| c.is_control() && c != '\t') {
            return Err(CustomMetaError::Control { key });
        }
        self.check_room(&key, &value)?;
        match self.0.iter_mut().find(|(k, _)| *k == key) {
            Some(pair) => pair.1 = value,
            None => self.0.push((key, value)),
        }
        Ok(())
    }

    /// Fails if the pair exceeds its limit.
    fn check_room(&self, key: &str, value: &str) -> Result<(), CustomMetaError> {
        if is_tags(key) {
            let got = value.len();
            return if got > TAGS_BYTES_MAX { Err(CustomMetaError::LongTags { got }) } else { Ok(()) };
        }
        let own = is_reserved(key);
        let others = self.0.iter().filter(|(k, _)| is_reserved(k) == own && !is_tags(k) && k != key);
        let got = others.map(bytes_of).sum::<usize>() + key.len() + value.len();
        if got > CUSTOM_META_BYTES_MAX { Err(CustomMetaError::TooLarge { got }) } else { Ok(()) }
    }

    /// The value under `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(k, _)| k == key).map(|(_, v)| v.as_str())
    }

    /// Removes the pair with this key, if there is one.
    pub fn remove(&mut self, key: &str) {
        self.0.retain(|(k, _)| k != key);
    }

    /// The pairs in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(k, v)| (k.as_str(), v.as_str()))
    }

    /// Whether there are no pairs.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Bytes of all keys and values.
    pub fn bytes(&self) -> usize {
        self.0.iter().map(bytes_of).sum()
    }

    /// Bytes of the server's own keys and values, the tags included.
    pub fn reserved_bytes(&self) -> usize {
        self.0.iter().filter(|(key, _)| is_reserved(key)).map(bytes_of).sum()
    }
}

fn is_reserved(key: &str) -> bool {
    key.starts_with(RESERVED_META_PREFIX)
}

fn is_tags(key: &str) -> bool {
    key == TAGS || key == TAG_DIGESTS
}

fn bytes_of((key, value): &(String, String)) -> usize {
    key.len() + value.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_replaces_and_bounds() {
        let mut m = CustomMeta::default();
        m.set("a", "1").unwrap();
        m.set("b", "2").unwrap();
        m.set("a", "3").unwrap();
        assert_eq!(m.iter().collect::<Vec<_>>(), [("a", "3"), ("b", "2")]);
        assert_eq!(m.set("", "x"), Err(CustomMetaError::EmptyKey));
        assert!(m.set("c", "x\u{1}").is_err());
        m.set("a", "x".repeat(2045)).unwrap();
        assert_eq!(m.set("c", "1"), Err(CustomMetaError::TooLarge { got: 2050 }));
        // The server's own pairs have a limit of their own.
        m.set("weir.a", "x".repeat(2042)).unwrap();
        assert_eq!(m.set("weir.b", "1"), Err(CustomMetaError::TooLarge { got: 2055 }));
        assert_eq!(m.set("c", "1"), Err(CustomMetaError::TooLarge { got: 2050 }));
        assert_eq!(m.bytes(), 2048 + 2048);
        m.set(TAGS, "x".repeat(TAGS_BYTES_MAX)).unwrap();
        m.set("weir.a", "y".repeat(2042)).unwrap();
        let got = TAGS_BYTES_MAX + 1;
        assert_eq!(m.set(TAGS, "x".repeat(got)), Err(CustomMetaError::LongTags { got }));
    }
}
