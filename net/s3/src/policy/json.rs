//! JSON in which no name comes twice. A parser that keeps the last value would drop a condition without a word.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// A value of a policy. Numbers and booleans are texts, as in AWS.
#[derive(Debug)]
pub(crate) enum Json {
    Text(String),
    List(Vec<Json>),
    Object(Vec<(String, Json)>),
}

impl Json {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        serde_json::from_slice(weir_types::without_byte_order_mark(text.as_bytes()))
            .map_err(|error| format!("invalid JSON: {error}"))
    }

    /// The members of an object. `what` names it in the error.
    pub(crate) fn members(&self, what: &str) -> Result<&[(String, Json)], String> {
        match self {
            Self::Object(members) => Ok(members),
            _ => Err(format!("{what}: expected an object")),
        }
    }

    /// The values of the members with these names. Any other member is an error.
    pub(crate) fn only<const N: usize>(
        &self,
        what: &str,
        names: [&str; N],
    ) -> Result<[Option<&Json>; N], String> {
        let members = self.members(what)?;
        if let Some((name, _)) = members.iter().find(|(name, _)| !names.contains(&name.as_str())) {
            return Err(format!("{what} has {name:?}: expected {}", names.join(", ")));
        }
        Ok(names.map(|wanted| members.iter().find(|(name, _)| name == wanted).map(|(_, value)| value)))
    }

    /// The items of a list, or else the value itself.
    pub(crate) fn items(&self) -> &[Json] {
        match self {
            Self::List(items) => items,
            one => std::slice::from_ref(one),
        }
    }

    pub(crate) fn text(&self, what: &str) -> Result<&str, String> {
        match self {
            Self::Text(text) => Ok(text),
            _ => Err(format!("{what}: expected a text")),
        }
    }

    /// One text, or a list of at least one.
    pub(crate) fn texts(&self, what: &str) -> Result<Vec<&str>, String> {
        match self.items() {
            [] => Err(format!("{what}: expected at least one value")),
            items => items.iter().map(|item| item.text(what)).collect(),
        }
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Values)
    }
}

struct Values;

impl<'de> Visitor<'de> for Values {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a text, a number, a list or an object")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Text(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json, E> {
        Ok(Json::Text(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json, E> {
        Ok(Json::Text(value.to_string()))
    }

    /// A whole number gets no point and no exponent.
    fn visit_f64<E>(self, value: f64) -> Result<Json, E> {
        Ok(Json::Text(value.to_string()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Json, E> {
        Ok(Json::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Json, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect::<Result<_, _>>().map(Json::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Json, A::Error> {
        let mut members: Vec<(String, Json)> = Vec::new();
        while let Some((name, value)) = map.next_entry::<String, Json>()? {
            if members.iter().any(|(known, _)| *known == name) {
                return Err(A::Error::custom(format!("{name:?} comes twice in one object")));
            }
            members.push((name, value));
        }
        Ok(Json::Object(members))
    }
}
