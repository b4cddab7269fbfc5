//! Object names, which are never paths.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::limits::OBJECT_NAME_BYTES_MAX;

/// Ends the prefix of a cache rule that covers one key, and no longer ones. No key has this character.
pub const KEY_END: char = '\0';

/// An object's name exactly as the client sent it, after percent-decoding: UTF-8, 1 to 1024 bytes, no NUL.
/// The name is never used as a path. The store decides how to represent it in the file system.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ObjectName(String);

/// The bytes are not a valid object name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ObjectNameError {
    /// The name has no bytes.
    #[error("object name is empty: expected 1 to {OBJECT_NAME_BYTES_MAX} bytes")]
    Empty,
    /// The name is too long.
    #[error("object name has {got} bytes: expected at most {OBJECT_NAME_BYTES_MAX}")]
    TooLong {
        /// Length of the name in bytes.
        got: usize,
    },
    /// The name is not UTF-8.
    #[error("object name is not UTF-8 from byte {at}")]
    NotUtf8 {
        /// Position of the first invalid byte.
        at: usize,
    },
    /// The name contains a NUL byte, which neither a file system nor XML can represent.
    #[error("object name holds a NUL byte at {at}")]
    Nul {
        /// Position of the first NUL byte.
        at: usize,
    },
}

impl ObjectName {
    /// Checks the text and makes it a name.
    pub fn new(text: impl Into<String>) -> Result<Self, ObjectNameError> {
        let text = text.into();
        if text.is_empty() {
            return Err(ObjectNameError::Empty);
        }
        if text.len() > OBJECT_NAME_BYTES_MAX {
            return Err(ObjectNameError::TooLong { got: text.len() });
        }
        if let Some(at) = text.bytes().position(|b| b == 0) {
            return Err(ObjectNameError::Nul { at });
        }
        Ok(Self(text))
    }

    /// Checks raw bytes and makes them a name.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ObjectNameError> {
        let text =
            std::str::from_utf8(bytes).map_err(|e| ObjectNameError::NotUtf8 { at: e.valid_up_to() })?;
        Self::new(text)
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Names compare and hash as their text does, so a search in a map of names can start at any string.
impl std::borrow::Borrow<str> for ObjectName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
impl TryFrom<String> for ObjectName {
    type Error = ObjectNameError;
    fn try_from(text: String) -> Result<Self, ObjectNameError> {
        Self::new(text)
    }
}
impl From<ObjectName> for String {
    fn from(name: ObjectName) -> Self {
        name.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_kept_as_sent() {
        for good in ["a", "/", "..", "a//b", "a/../b", "dir/", "\u{1}", "ж", &"n".repeat(1024)] {
            assert_eq!(ObjectName::from_bytes(good.as_bytes()).unwrap().as_str(), good);
        }
        assert_eq!(ObjectName::new(""), Err(ObjectNameError::Empty));
        assert_eq!(ObjectName::new("n".repeat(1025)), Err(ObjectNameError::TooLong { got: 1025 }));
        assert_eq!(ObjectName::new("a\0"), Err(ObjectNameError::Nul { at: 1 }));
        assert_eq!(ObjectName::from_bytes(b"a\xc0\xaf"), Err(ObjectNameError::NotUtf8 { at: 1 }));
    }
}
