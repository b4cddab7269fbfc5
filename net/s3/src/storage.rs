//! Storage classes. On this server they are labels: every object is stored in the same way and can be read at
//! once. Clients read back the class that they set.

use crate::error::{Result, S3Code, S3Error};
use crate::request::RequestHead;

/// The reserved metadata key under which an object's record stores its storage class. Objects of class STANDARD do not
/// have this key.
pub const STORAGE_CLASS_KEY: &str = "weir.storage-class";

/// The header in requests and answers.
const HEADER: &str = "x-amz-storage-class";

/// The default class.
const STANDARD: &str = "STANDARD";

/// The classes of S3's general purpose buckets. S3 refuses its other classes (OUTPOSTS, SNOW, EXPRESS_ONEZONE) there.
const GENERAL: [&str; 8] = [
    STANDARD,
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "REDUCED_REDUNDANCY",
    "GLACIER",
    "GLACIER_IR",
    "DEEP_ARCHIVE",
];

/// Longest name of a class in bytes. An object's record stores the name.
const NAME_BYTES_MAX: usize = 64;

/// A storage class that a write names. Each S3 service has classes of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageClass(String);

impl StorageClass {
    /// Reads `x-amz-storage-class`; `None` if the request names no class.
    pub(crate) fn parse<H: RequestHead + ?Sized>(head: &H) -> Result<Option<Self>> {
        match head.header(HEADER).map(str::trim).filter(|name| !name.is_empty()) {
            Some(name)
                if name.len() > NAME_BYTES_MAX || !name.bytes().all(|byte| byte.is_ascii_graphic()) =>
            {
                Err(invalid(name))
            }
            name => Ok(name.map(|name| Self(name.to_owned()))),
        }
    }

    /// Fails unless S3's general purpose buckets have this class. Call this for an object that no S3 origin gets.
    pub fn expect_general(&self) -> Result<()> {
        if GENERAL.contains(&self.0.as_str()) { Ok(()) } else { Err(invalid(&self.0)) }
    }

    /// The text stored in the object's record; `None` for STANDARD.
    pub fn label(&self) -> Option<&str> {
        Some(self.0.as_str()).filter(|name| *name != STANDARD)
    }
}

fn invalid(name: &str) -> S3Error {
    S3Error::new(S3Code::InvalidStorageClass, format!("expected one of {}", GENERAL.join(", ")))
        .with("StorageClassRequested", name.chars().take(NAME_BYTES_MAX).collect::<String>())
}

/// The class as XML documents show it. Like S3, they always name the class.
pub(crate) fn named(label: Option<&str>) -> &str {
    label.unwrap_or(STANDARD)
}

/// The header with the class. Like S3, it is omitted for STANDARD (HeadObject, `x-amz-storage-class`).
pub(crate) fn header(label: Option<&str>) -> Option<(&'static str, &str)> {
    label.filter(|name| *name != STANDARD).map(|name| (HEADER, name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::PlainHead;

    #[test]
    fn classes_of_general_purpose_buckets_are_taken() {
        let parse = |name: &str| {
            StorageClass::parse(&PlainHead::new("PUT", "/b/o").header("X-Amz-Storage-Class", name))
        };
        let class = |name: &str| parse(name).unwrap().unwrap();
        assert_eq!((parse(""), class("STANDARD").label()), (Ok(None), None));
        for name in ["STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "REDUCED_REDUNDANCY", "GLACIER_IR"] {
            assert_eq!((class(name).label(), class(name).expect_general()), (Some(name), Ok(())));
        }
        for name in ["standard", "OUTPOSTS", "EXPRESS_ONEZONE", "COLD"] {
            assert_eq!(class(name).expect_general().unwrap_err().code, S3Code::InvalidStorageClass, "{name}");
        }
        for name in ["TWO WORDS", &"A".repeat(65)] {
            assert_eq!(parse(name).unwrap_err().code, S3Code::InvalidStorageClass, "{name}");
        }
    }

    #[test]
    fn documents_name_standard_and_headers_do_not() {
        assert_eq!((named(None), named(Some("GLACIER"))), ("STANDARD", "GLACIER"));
        assert_eq!((header(None), header(Some("STANDARD"))), (None, None));
        assert_eq!(header(Some("GLACIER")), Some(("x-amz-storage-class", "GLACIER")));
    }
}
