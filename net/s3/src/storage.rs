//! Storage classes. On this server they are labels: every object is stored in the same way and can be read at
//! once. Clients read back the class that they set.

use crate::error::{Result, S3Code, S3Error};
use crate::request::RequestHead;

/// The reserved metadata key under which an object's record stores its storage class. Objects of class STANDARD do not
/// have this key.
pub const STORAGE_CLASS_KEY: &str = "weir.storage-class";

/// The header in requests and answers.
const HEADER: &str = "x-amz-storage-class";

/// A storage class that a write can name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StorageClass(&'static str);

impl StorageClass {
    /// The default class.
    pub const STANDARD: Self = Self("STANDARD");

    /// The classes of S3's general purpose buckets. This server refuses the other classes (OUTPOSTS, SNOW,
    /// EXPRESS_ONEZONE), as S3 does in such buckets.
    const ALL: [Self; 8] = [
        Self::STANDARD,
        Self("STANDARD_IA"),
        Self("ONEZONE_IA"),
        Self("INTELLIGENT_TIERING"),
        Self("REDUCED_REDUNDANCY"),
        Self("GLACIER"),
        Self("GLACIER_IR"),
        Self("DEEP_ARCHIVE"),
    ];

    /// Reads `x-amz-storage-class`; `None` if the request names no class.
    pub(crate) fn parse<H: RequestHead + ?Sized>(head: &H) -> Result<Option<Self>> {
        let Some(name) = head.header(HEADER).map(str::trim).filter(|name| !name.is_empty()) else {
            return Ok(None);
        };
        let class = Self::ALL.into_iter().find(|class| class.0 == name);
        class.map(Some).ok_or_else(|| {
            let names = Self::ALL.map(|class| class.0).join(", ");
            let shown: String = name.chars().take(64).collect();
            S3Error::new(S3Code::InvalidStorageClass, format!("expected one of {names}"))
                .with("StorageClassRequested", shown)
        })
    }

    /// The text stored in the object's record; `None` for STANDARD.
    pub fn label(self) -> Option<&'static str> {
        (self != Self::STANDARD).then_some(self.0)
    }
}

/// The class as XML documents show it. Like S3, they always name the class.
pub(crate) fn named(label: Option<&str>) -> &str {
    label.unwrap_or(StorageClass::STANDARD.0)
}

/// The header with the class. Like S3, it is omitted for STANDARD (HeadObject, `x-amz-storage-class`).
pub(crate) fn header(label: Option<&str>) -> Option<(&'static str, &str)> {
    label.filter(|name| *name != StorageClass::STANDARD.0).map(|name| (HEADER, name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::PlainHead;

    #[test]
    fn classes_of_general_purpose_buckets_are_taken() {
        let label = |name: &str| {
            let class =
                StorageClass::parse(&PlainHead::new("PUT", "/b/o").header("X-Amz-Storage-Class", name));
            class.map(|class| class.map(StorageClass::label)).map_err(|e| e.code)
        };
        assert_eq!(label(""), Ok(None));
        assert_eq!(label("STANDARD"), Ok(Some(None)));
        for name in ["STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "REDUCED_REDUNDANCY", "GLACIER_IR"] {
            assert_eq!(label(name), Ok(Some(Some(name))));
        }
        for name in ["standard", "OUTPOSTS", "EXPRESS_ONEZONE", "COLD"] {
            assert_eq!(label(name), Err(S3Code::InvalidStorageClass), "{name}");
        }
    }

    #[test]
    fn documents_name_standard_and_headers_do_not() {
        assert_eq!((named(None), named(Some("GLACIER"))), ("STANDARD", "GLACIER"));
        assert_eq!((header(None), header(Some("STANDARD"))), (None, None));
        assert_eq!(header(Some("GLACIER")), Some(("x-amz-storage-class", "GLACIER")));
    }
}
