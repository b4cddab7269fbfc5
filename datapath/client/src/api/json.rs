//! A typed response that keeps its JSON.

use std::ops::Deref;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// A `T`, and the JSON from which it was parsed. It serializes as that JSON with sorted keys, so a program that passes
/// a response on neither drops the fields of a later release nor invents those that an earlier one lacks.
#[derive(Clone, Debug)]
pub struct Json<T> {
    typed: T,
    raw: Value,
}

impl<T> Json<T> {
    /// The JSON as the node sent it.
    pub fn raw(&self) -> &Value {
        &self.raw
    }

    /// Drops the JSON.
    pub fn into_inner(self) -> T {
        self.typed
    }
}

impl<T> Deref for Json<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.typed
    }
}

impl<T> Serialize for Json<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.raw.serialize(to)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Json<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let raw = Value::deserialize(from)?;
        Ok(Self { typed: T::deserialize(&raw).map_err(D::Error::custom)?, raw })
    }
}
