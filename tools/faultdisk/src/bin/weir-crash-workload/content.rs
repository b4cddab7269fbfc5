//! Describes an object's state as a value of the form `vVERSION:SIZE:CUSTOM`, and generates the object's bytes from its
//! name and version.

use std::fmt;
use weir_faultdisk::rng::Rng;

/// The value of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Value {
    /// Number of writes of the name.
    pub(crate) version: u64,
    /// Size in bytes.
    pub(crate) size: u64,
    /// Number of changes of the custom metadata since the last write.
    pub(crate) custom: u64,
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}:{}:{}", self.version, self.size, self.custom)
    }
}

/// The bytes of `name` at `version`.
pub(crate) fn bytes(name: &str, version: u64, size: u64) -> Vec<u8> {
    let seed = name.bytes().fold(version.wrapping_mul(0x9e37_79b9), |h, b| h.wrapping_mul(33) ^ u64::from(b));
    Rng::new(seed).bytes(size as usize)
}
