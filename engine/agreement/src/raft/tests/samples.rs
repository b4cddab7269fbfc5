//! Generates values of any serde type, so that together they contain every variant of every enum within it.

use std::any::type_name;
use std::collections::BTreeMap;

use serde::de::value::{Error, U32Deserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, Expected, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

const ROUNDS_MAX: usize = 100_000;
/// The error for an enum without variants.
const UNINHABITED: &str = "uninhabited";

/// Takes the variants of each enum in turn. Collections get one element.
#[derive(Default)]
pub(super) struct Sampler {
    /// For each enum: how often it has occurred, and its number of variants.
    turns: BTreeMap<&'static str, (usize, usize)>,
    has_news: bool,
}

impl Sampler {
    /// Values with all variants that earlier calls have not returned.
    pub(super) fn samples<T: DeserializeOwned>(&mut self) -> Vec<T> {
        let mut samples = Vec::new();
        for round in 0..ROUNDS_MAX {
            self.has_news = round == 0;
            match T::deserialize(&mut *self) {
                Ok(value) => samples.extend(self.has_news.then_some(value)),
                Err(error) => assert_eq!(error.to_string(), UNINHABITED, "{}", type_name::<T>()),
            }
            if self.turns.values().all(|(turns, variants)| turns >= variants) {
                return samples;
            }
        }
        panic!("some variants were never reached: {:?}", self.turns);
    }

    fn choose(&mut self, name: &'static str, variants: usize) -> Result<usize, Error> {
        let (turns, _) = self.turns.entry(name).or_insert((0, variants));
        self.has_news |= *turns < variants;
        *turns += 1;
        (*turns - 1).checked_rem(variants).ok_or_else(|| Error::custom(UNINHABITED))
    }
}

/// Methods of a deserializer, each as its further parameters and its body.
macro_rules! methods {
    ($this:ident, $to:ident; $($name:ident($($parameter:tt: $type:ty),*) => $body:expr;)*) => {
        $(fn $name<V: Visitor<'static>>($this, $($parameter: $type,)* $to: V) -> Result<V::Value, Error> { $body })*
    };
}

type Names = &'static [&'static str];

impl Deserializer<'static> for &mut Sampler {
    type Error = Error;

    methods! { self, to;
        deserialize_any() => to.visit_u8(1);
        deserialize_bool() => to.visit_bool(true);
        deserialize_char() => to.visit_char('e');
        deserialize_unit() => to.visit_unit();
        deserialize_unit_struct(_: &'static str) => to.visit_unit();
        deserialize_string() => self.deserialize_str(to);
        deserialize_str() => {
            let is_address = (&to as &dyn Expected).to_string().contains("IP");
            to.visit_str(if is_address { "127.0.0.1" } else { "sample001" })
        };
        deserialize_bytes() => to.visit_borrowed_bytes(&[0]);
        deserialize_byte_buf() => self.deserialize_bytes(to);
        deserialize_option() => match self.choose(type_name::<V::Value>(), 2)? {
            0 => to.visit_some(self),
            _ => to.visit_none(),
        };
        deserialize_newtype_struct(_: &'static str) => to.visit_newtype_struct(self);
        deserialize_seq() => to.visit_seq(Items(self, 1));
        deserialize_map() => to.visit_map(Items(self, 1));
        deserialize_tuple(len: usize) => to.visit_seq(Items(self, len));
        deserialize_tuple_struct(_: &'static str, len: usize) => to.visit_seq(Items(self, len));
        deserialize_struct(_: &'static str, fields: Names) => to.visit_seq(Items(self, fields.len()));
        deserialize_enum(_: &'static str, variants: Names) => {
            let index = self.choose(type_name::<V::Value>(), variants.len())?;
            to.visit_enum(Variant(self, index as u32))
        };
    }

    serde::forward_to_deserialize_any! { <V: Visitor<'static>> i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 identifier ignored_any }
}

/// So many further elements or entries.
struct Items<'s>(&'s mut Sampler, usize);

impl SeqAccess<'static> for Items<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'static>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(left) = self.1.checked_sub(1) else { return Ok(None) };
        self.1 = left;
        seed.deserialize(&mut *self.0).map(Some)
    }
}

impl MapAccess<'static> for Items<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'static>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'static>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.0)
    }
}

/// The variant with this index.
struct Variant<'s>(&'s mut Sampler, u32);

impl EnumAccess<'static> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'static>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(U32Deserializer::<Error>::new(self.1))?, self))
    }
}

impl VariantAccess<'static> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'static>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.0)
    }

    methods! { self, to;
        tuple_variant(len: usize) => to.visit_seq(Items(self.0, len));
        struct_variant(fields: Names) => to.visit_seq(Items(self.0, fields.len()));
    }
}
