//! Reads the fields of settings one by one. Most fields have their defaults or are unchanged, so this is much faster than
//! converting all of them to one JSON object.

use std::fmt::Error;

use serde::{
    Serialize, Serializer,
    ser::{Impossible, SerializeStruct},
};
use serde_json::{Map, Value};

use super::{Form, Shape};

type Visit<'a> = &'a mut dyn FnMut(&'static str, &dyn Part);

/// Settings, or one of their fields.
pub(super) trait Part {
    fn to_json(&self) -> Value;

    /// Calls `visit` for each field. Returns false if this is not a struct.
    fn visit_fields(&self, visit: Visit<'_>) -> bool;
}

impl<T: Serialize> Part for T {
    fn to_json(&self) -> Value {
        // All keys of maps are texts, so this can't fail.
        serde_json::to_value(self).unwrap_or_default()
    }

    fn visit_fields(&self, visit: Visit<'_>) -> bool {
        self.serialize(Fields(visit)).is_ok()
    }
}

/// Returns the same as [`Shape::remove_defaults`] does with all fields.
pub(super) fn without_defaults(part: &dyn Part, shape: &Shape) -> Value {
    let mut set = Map::new();
    let mut add = |name: &str, field: &dyn Part| {
        let shape = shape.field(name);
        let value = shape.map_or_else(|| field.to_json(), |shape| without_defaults(field, shape));
        if shape.is_none_or(|shape| shape.short_default.as_ref() != Some(&value)) {
            set.insert(name.to_owned(), value);
        }
    };
    if matches!(shape.form, Form::Object(_)) && part.visit_fields(&mut add) {
        return Value::Object(set);
    }
    let mut value = part.to_json();
    shape.remove_defaults(&mut value);
    value
}

/// Returns two structs of the same type, each with only the fields that differ.
pub(super) fn differences(before: &dyn Part, after: &dyn Part) -> [Value; 2] {
    let mut earlier = Vec::with_capacity(32);
    let mut later = Map::new();
    let is_struct = before.visit_fields(&mut |name, field| earlier.push((name, field.to_json())));
    if !is_struct {
        return [before.to_json(), after.to_json()];
    }
    earlier.reverse();
    after.visit_fields(&mut |name, field| {
        let new = (name, field.to_json());
        match earlier.iter().rposition(|old| *old == new) {
            Some(position) => drop(earlier.remove(position)),
            None => drop(later.insert(name.to_owned(), new.1)),
        }
    });
    [earlier.into_iter().collect(), Value::Object(later)]
}

/// A serializer that only accepts structs.
struct Fields<'a>(Visit<'a>);

impl SerializeStruct for Fields<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
        (self.0)(name, &value);
        Ok(())
    }

    fn end(self) -> Result<(), Error> {
        Ok(())
    }
}

macro_rules! refuse {
    ($($method:ident $(<$value:ident>)? ($($argument:ty),*))*) => {$(
        fn $method$(<$value: Serialize + ?Sized>)?(self $(, _: $argument)*) -> Result<(), Error> {
            Err(Error)
        }
    )*};
    ($($method:ident($($argument:ty),*) -> $compound:ident)*) => {$(
        type $compound = Impossible<(), Error>;

        fn $method(self $(, _: $argument)*) -> Result<Self::$compound, Error> {
            Err(Error)
        }
    )*};
}

impl Serializer for Fields<'_> {
    type Ok = ();
    type Error = Error;
    type SerializeStruct = Self;

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    refuse! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_f32(f32)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_f64(f64)
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_none() serialize_unit() serialize_unit_struct(&str) serialize_unit_variant(&str, u32, &str)
        serialize_newtype_struct<T>(&str, &T) serialize_newtype_variant<T>(&str, u32, &str, &T)
    }

    refuse! {
        serialize_seq(Option<usize>) -> SerializeSeq
        serialize_map(Option<usize>) -> SerializeMap
        serialize_tuple(usize) -> SerializeTuple
        serialize_tuple_struct(&str, usize) -> SerializeTupleStruct
        serialize_tuple_variant(&str, u32, &str, usize) -> SerializeTupleVariant
        serialize_struct_variant(&str, u32, &str, usize) -> SerializeStructVariant
    }
}
