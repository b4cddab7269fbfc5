//! The condition keys of policies, and their stored form.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The name under which the positional encoding stores [`Key::CreatesObject`], as a [`Key::S3Field`].
const CREATES_OBJECT: &str = "objectcreationoperation";

/// A fact of a request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum Key {
    /// The client's address.
    SourceIp,
    /// Whether the client uses HTTPS.
    SecureTransport,
    /// The caller's name.
    UserName,
    /// The time in seconds since 1970.
    Time,
    /// The prefix of a listing.
    Prefix,
    /// A header field that both APIs have, in lower case.
    Field(String),
    /// A header field of the S3 API, in lower case.
    S3Field(String),
    /// A query parameter of the S3 API.
    Parameter(String),
    /// A tag that the request gives the object.
    RequestTag(String),
    /// The keys of those tags.
    RequestTagKeys,
    /// A tag that the object has.
    ObjectTag(String),
    /// `s3:ObjectCreationOperation`: whether the object exists after this request.
    CreatesObject,
    /// `s3:TlsVersion`. Its only test is [`super::Test::Always`].
    TlsVersion,
    /// `aws:PrincipalIsAWSService`. Its only test is [`super::Test::Always`].
    PrincipalIsService,
}

/// Release 0.4.0 lacks the last three keys, so the positional encoding has its equivalents.
impl Serialize for Key {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            key if to.is_human_readable() => Self::serialize(key, to),
            Self::CreatesObject => Self::serialize(&Self::S3Field(CREATES_OBJECT.into()), to),
            // A constant test has the same result for any fact that every request has.
            Self::TlsVersion | Self::PrincipalIsService => Self::serialize(&Self::SecureTransport, to),
            key => Self::serialize(key, to),
        }
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(match Self::deserialize(from)? {
            Self::S3Field(name) if name == CREATES_OBJECT => Self::CreatesObject,
            key => key,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tagged;

    #[test]
    fn keys_have_their_own_names_and_keep_their_released_bytes() {
        for (key, released, read) in [
            (Key::CreatesObject, &b"\x06\x17objectcreationoperation"[..], Key::CreatesObject),
            (Key::TlsVersion, b"\x01", Key::SecureTransport),
            (Key::PrincipalIsService, b"\x01", Key::SecureTransport),
        ] {
            assert_eq!(tagged::encode_positional(&key).unwrap(), released);
            assert_eq!(tagged::decode_either::<Key>(released).unwrap(), read);
            assert_eq!(tagged::decode::<Key>(&tagged::encode(&key).unwrap()).unwrap(), key);
        }
    }
}
