//! The two encodings of the cluster state and of messages between nodes.
//!
//! | encoding | bytes | written | a field marked [`added`] | an unknown field |
//! |---|---|---|---|---|
//! | positional | postcard | for the responses about listings; by releases up to 0.4.0 for everything | is omitted, and read as its default | cannot be skipped |
//! | tagged | `FF 00`, then MessagePack with field and variant names | for everything else | is carried | is ignored |
//!
//! Renaming a field or variant changes the tagged format. MessagePack cannot tell `Some(None)` or `Some(())` from
//! `None`, so use an enum for those. docs/decisions/0096-tagged-format.md has all rules.

use serde::{Deserialize, Serialize};

/// Begins every tagged value. It is a padded varint, which postcard never writes.
const PREFIX: &[u8] = &[0xff, 0x00];
/// Deepest nesting of maps and arrays. It protects the stack while an unknown field is skipped.
const DEPTH_MAX: usize = 64;

/// Why a value could not be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error of the positional encoding.
    #[error(transparent)]
    Positional(#[from] postcard::Error),
    /// An error of the tagged encoding.
    #[error("{0}")]
    Tagged(String),
}

/// Whether the bytes are in the tagged encoding.
pub fn is_tagged(bytes: &[u8]) -> bool {
    bytes.starts_with(PREFIX)
}

/// Encodes a value with the names of its fields and variants.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let mut to = rmp_serde::Serializer::new(PREFIX.to_vec()).with_struct_map().with_human_readable();
    value.serialize(&mut to).map_err(|error| Error::Tagged(error.to_string()))?;
    Ok(to.into_inner())
}

/// Decodes the result of [`encode`].
pub fn decode<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    let body = bytes.strip_prefix(PREFIX).ok_or_else(|| Error::Tagged("expected a tagged value".into()))?;
    let mut from = rmp_serde::Deserializer::from_read_ref(body).with_human_readable();
    from.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut from).map_err(|error| Error::Tagged(error.to_string()))
}

/// Encodes a value without names.
pub fn encode_positional<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    Ok(postcard::to_stdvec(value)?)
}

/// Decodes either encoding. `T` must not begin with a raw byte or a float, which could look like the prefix.
pub fn decode_either<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    if is_tagged(bytes) { decode(bytes) } else { Ok(postcard::from_bytes(bytes)?) }
}

/// A field that the positional encoding lacks: `#[serde(default, with = "weir_types::tagged::added")]`.
pub mod added {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    /// Writes the field, or no byte in the positional encoding.
    pub fn serialize<T: Serialize, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() { value.serialize(to) } else { to.serialize_unit() }
    }

    /// Reads the field, or returns its default in the positional encoding.
    pub fn deserialize<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(
        from: D,
    ) -> Result<T, D::Error> {
        if from.is_human_readable() { T::deserialize(from) } else { Ok(T::default()) }
    }
}

/// A large table that stays positional inside a tagged value, because names would double its size. Its rows cannot grow.
pub mod packed {
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

    /// Writes the field.
    pub fn serialize<T: Serialize, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        match to.is_human_readable() {
            true => to.serialize_bytes(&postcard::to_stdvec(value).map_err(ser::Error::custom)?),
            false => value.serialize(to),
        }
    }

    /// Reads the field.
    pub fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        match from.is_human_readable() {
            true => postcard::from_bytes(<&[u8]>::deserialize(from)?).map_err(de::Error::custom),
            false => T::deserialize(from),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    enum Old {
        Call { a: u64, z: bool },
    }

    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    enum New {
        Call {
            a: u64,
            #[serde(default, with = "added")]
            x: Option<u8>,
            z: bool,
        },
    }

    const OLD: Old = Old::Call { a: 1, z: true };

    fn new(x: Option<u8>) -> New {
        New::Call { a: 1, x, z: true }
    }

    /// The tagged form of [`new`], with these bytes as the value of `x`.
    fn with_x(x: &[u8]) -> Vec<u8> {
        [b"\xff\0\x81\xa4Call\x83\xa1a\x01\xa1x", x, b"\xa1z\xc3"].concat()
    }

    #[test]
    fn the_positional_encoding_omits_an_added_field() {
        let bytes = encode_positional(&new(Some(7))).unwrap();
        assert_eq!(bytes, encode_positional(&OLD).unwrap());
        assert_eq!(decode_either::<New>(&bytes).unwrap(), new(None));
        assert!((0..70_000u32).all(|first| !is_tagged(&encode_positional(&(first, 0u8)).unwrap())));
    }

    #[test]
    fn an_added_field_is_carried_ignored_or_defaulted() {
        let bytes = encode(&new(Some(7))).unwrap();
        assert_eq!(bytes, with_x(&[7]));
        assert_eq!(decode_either::<New>(&bytes).unwrap(), new(Some(7)));
        assert_eq!(decode::<Old>(&bytes).unwrap(), OLD);
        assert_eq!(decode::<New>(&encode(&OLD).unwrap()).unwrap(), new(None));
    }

    #[test]
    fn a_malformed_field_is_an_error() {
        for x in [&b"\xa1s"[..], b"\xcd\x01\x00", b"\xc1", b"\xdd\xff\xff\xff\xff"] {
            assert!(decode::<New>(&with_x(x)).is_err(), "{x:?}");
        }
        let whole = with_x(&[7]);
        assert!((0..whole.len()).all(|end| decode::<New>(&whole[..end]).is_err()));
        assert!(decode::<Old>(&with_x(&[0x91; 100_000])).is_err(), "nested too deeply");
    }
}
