//! Learns the outermost form of a type from the first request that its `Deserialize` makes.

use std::fmt;

use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, SeqAccess, Visitor};

/// Ends the search in a type that is an option or a newtype of itself.
const MAX_WRAPPERS: u8 = 32;

/// The outermost form of a type.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("{self:?}")]
pub(super) struct Outline {
    /// Whether the type reads nil as `None`, or as a unit.
    pub(super) is_optional: bool,
    /// The form within any options.
    pub(super) form: Form,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Scalar,
    /// A struct or an enum, with the names of its fields or variants.
    Names(&'static [&'static str]),
    Map,
    /// A sequence whose first element cannot pass for the whole sequence.
    Sequence,
    /// A sequence whose first element may look like the whole sequence.
    NestedSequence,
    /// The type does not reveal its form, like an untagged enum.
    Unknown,
}

impl Outline {
    pub(super) fn of<T: DeserializeOwned>() -> Self {
        let asker = Asker { is_optional: false, is_element: false, wrappers: 0 };
        T::deserialize(asker).err().unwrap_or(asker.outline(Form::Unknown))
    }
}

/// The outline is the error, so that the type gets no value.
impl de::Error for Outline {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self { is_optional: false, form: Form::Unknown }
    }
}

#[derive(Clone, Copy)]
struct Asker {
    is_optional: bool,
    /// Whether the type is the first element of a sequence. The search goes no deeper.
    is_element: bool,
    wrappers: u8,
}

impl Asker {
    fn outline(self, form: Form) -> Outline {
        Outline { is_optional: self.is_optional, form }
    }

    fn unwrapped(self) -> Result<Self, Outline> {
        if self.wrappers == MAX_WRAPPERS {
            return Err(self.outline(Form::Unknown));
        }
        Ok(Self { wrappers: self.wrappers + 1, ..self })
    }
}

macro_rules! forms {
    ($($form:ident: $($method:ident)*;)*) => {$($(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Outline> {
            Err(self.outline(Form::$form))
        }
    )*)*};
}

type Names = &'static [&'static str];

impl<'de> Deserializer<'de> for Asker {
    type Error = Outline;

    forms! {
        Scalar: deserialize_bool deserialize_char deserialize_str deserialize_string deserialize_f32 deserialize_f64
            deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
            deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128;
        Sequence: deserialize_bytes deserialize_byte_buf;
        Map: deserialize_map;
        Unknown: deserialize_any deserialize_identifier deserialize_ignored_any;
    }

    fn deserialize_unit<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Outline> {
        Err(Outline { is_optional: true, form: Form::Scalar })
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Outline> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Outline> {
        visitor.visit_some(Self { is_optional: true, ..self }.unwrapped()?)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Outline> {
        visitor.visit_newtype_struct(self.unwrapped()?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Outline> {
        if self.is_element {
            return Err(self.outline(Form::Sequence));
        }
        visitor.visit_seq(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Outline> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, _: usize, visitor: V) -> Result<V::Value, Outline> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, fields: Names, _: V) -> Result<V::Value, Outline> {
        Err(self.outline(Form::Names(fields)))
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, variants: Names, _: V) -> Result<V::Value, Outline> {
        Err(self.outline(Form::Names(variants)))
    }
}

impl<'de> SeqAccess<'de> for Asker {
    type Error = Outline;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Outline> {
        let asker = Self { is_optional: false, is_element: true, wrappers: 0 };
        let element = seed.deserialize(asker).err().unwrap_or(asker.outline(Form::Unknown));

        let both_may_be_nil = self.is_optional && element.is_optional;
        let is_nested = both_may_be_nil || matches!(element.form, Form::Sequence | Form::Unknown);
        Err(self.outline(if is_nested { Form::NestedSequence } else { Form::Sequence }))
    }
}
