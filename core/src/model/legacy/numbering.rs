//! Stores a live enum and its retired variants as one enum, so that each variant keeps its number.
//!
//! serde numbers variants by their position, so it would renumber those after a removed one. Both enums therefore use their derived
//! code, with a serializer and a deserializer that translate between the position and the stored number.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{
        DeserializeSeed, EnumAccess, IntoDeserializer, VariantAccess, Visitor, value::EnumAccessDeserializer,
    },
    ser::{Error as _, Impossible},
};

/// Implements serde's traits for an enum with `#[serde(remote = "Self")]` and a last, skipped variant `Retired`. The list has the stored
/// numbers of the retired variants, in ascending order.
macro_rules! stored_with {
    ($live:ident, $retired:ident, $numbers:expr) => {
        impl super::numbering::Live for $live {
            type Retired = $retired;
            const RETIRED_NUMBERS: &[u32] = &$numbers;

            fn from_retired(retired: $retired) -> Self {
                Self::Retired(retired)
            }

            fn deserialize_live<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                $live::deserialize(from)
            }
        }

        impl Serialize for $live {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                use super::numbering::{Renumbered, live_number, retired_number};
                match self {
                    Self::Retired(retired) => {
                        retired.serialize(Renumbered { to, number: retired_number::<Self> })
                    }
                    live => $live::serialize(live, Renumbered { to, number: live_number::<Self> }),
                }
            }
        }

        impl<'de> Deserialize<'de> for $live {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                from.deserialize_enum(stringify!($live), &[], super::numbering::ByNumber::default())
            }
        }
    };
}
pub(super) use stored_with;

/// An enum from which variants were removed.
pub(super) trait Live: Sized {
    type Retired: for<'de> Deserialize<'de>;
    const RETIRED_NUMBERS: &[u32];

    fn from_retired(retired: Self::Retired) -> Self;
    /// Calls the derived code.
    fn deserialize_live<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error>;
}

pub(super) fn retired_number<T: Live>(position: u32) -> u32 {
    T::RETIRED_NUMBERS[position as usize]
}

pub(super) fn live_number<T: Live>(position: u32) -> u32 {
    T::RETIRED_NUMBERS.iter().fold(position, |number, retired| number + u32::from(*retired <= number))
}

/// Reads the stored number, and passes the variant to the enum that has it.
pub(super) struct ByNumber<T>(PhantomData<T>);

impl<T> Default for ByNumber<T> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<'de, T: Live> Visitor<'de> for ByNumber<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a command")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<T, A::Error> {
        let (number, fields): (u32, _) = data.variant()?;
        let at = |position| EnumAccessDeserializer::new(AtPosition { position, fields });
        match T::RETIRED_NUMBERS.binary_search(&number) {
            Ok(position) => T::Retired::deserialize(at(position as u32)).map(T::from_retired),
            Err(retired_before) => T::deserialize_live(at(number - retired_before as u32)),
        }
    }
}

/// A variant whose number was already read.
struct AtPosition<V> {
    position: u32,
    fields: V,
}

impl<'de, V: VariantAccess<'de>> EnumAccess<'de> for AtPosition<V> {
    type Error = V::Error;
    type Variant = V;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, V), V::Error> {
        let position = IntoDeserializer::<V::Error>::into_deserializer(self.position);
        Ok((seed.deserialize(position)?, self.fields))
    }
}

/// Writes one variant with its stored number. Its fields go directly to the other serializer.
pub(super) struct Renumbered<S> {
    pub(super) to: S,
    pub(super) number: fn(u32) -> u32,
}

macro_rules! no_variants {
    ($($method:ident $(<$value:ident>)? ($($argument:ty),*) -> $result:ident;)*) => {$(
        fn $method $(<$value: ?Sized + Serialize>)? (self $(, _: $argument)*) -> Result<Self::$result, S::Error> {
            Err(S::Error::custom("expected an enum"))
        }
    )*};
}

type Name = &'static str;

impl<S: Serializer> Serializer for Renumbered<S> {
    type Ok = S::Ok;
    type Error = S::Error;
    type SerializeTupleVariant = S::SerializeTupleVariant;
    type SerializeStructVariant = S::SerializeStructVariant;
    type SerializeSeq = Impossible<S::Ok, S::Error>;
    type SerializeTuple = Impossible<S::Ok, S::Error>;
    type SerializeTupleStruct = Impossible<S::Ok, S::Error>;
    type SerializeMap = Impossible<S::Ok, S::Error>;
    type SerializeStruct = Impossible<S::Ok, S::Error>;

    fn serialize_unit_variant(self, name: Name, position: u32, variant: Name) -> Result<S::Ok, S::Error> {
        self.to.serialize_unit_variant(name, (self.number)(position), variant)
    }

    fn serialize_newtype_variant<T: ?Sized + Serialize>(
        self,
        name: Name,
        position: u32,
        variant: Name,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.to.serialize_newtype_variant(name, (self.number)(position), variant, value)
    }

    fn serialize_tuple_variant(
        self,
        name: Name,
        position: u32,
        variant: Name,
        length: usize,
    ) -> Result<S::SerializeTupleVariant, S::Error> {
        self.to.serialize_tuple_variant(name, (self.number)(position), variant, length)
    }

    fn serialize_struct_variant(
        self,
        name: Name,
        position: u32,
        variant: Name,
        length: usize,
    ) -> Result<S::SerializeStructVariant, S::Error> {
        self.to.serialize_struct_variant(name, (self.number)(position), variant, length)
    }

    no_variants! {
        serialize_bool(bool) -> Ok; serialize_char(char) -> Ok; serialize_str(&str) -> Ok; serialize_bytes(&[u8]) -> Ok;
        serialize_i8(i8) -> Ok; serialize_i16(i16) -> Ok; serialize_i32(i32) -> Ok; serialize_i64(i64) -> Ok;
        serialize_u8(u8) -> Ok; serialize_u16(u16) -> Ok; serialize_u32(u32) -> Ok; serialize_u64(u64) -> Ok;
        serialize_f32(f32) -> Ok; serialize_f64(f64) -> Ok; serialize_none() -> Ok; serialize_some<T>(&T) -> Ok;
        serialize_unit() -> Ok; serialize_unit_struct(Name) -> Ok; serialize_newtype_struct<T>(Name, &T) -> Ok;
        serialize_seq(Option<usize>) -> SerializeSeq; serialize_map(Option<usize>) -> SerializeMap;
        serialize_tuple(usize) -> SerializeTuple; serialize_tuple_struct(Name, usize) -> SerializeTupleStruct;
        serialize_struct(Name, usize) -> SerializeStruct;
    }
}
