//! Reads bincode with the checks that it lacks: limits on nesting and on elements, and a fingerprint of the type.
//!
//! Bincode's bytes contain no names or types, so they can often be decoded as the wrong type without an error. The
//! fingerprint is a hash of the requests that a type makes to the deserializer: the types of scalars, and the names of
//! fields and variants. Two types that have the same fingerprint for some bytes read the same value from them.

use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;

use bincode::config::Config;
use bincode::error::DecodeError;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::redact::without_value;
use super::stack::Stack;

/// Tracks the nesting depth, the element count and the fingerprint while one value is decoded.
pub(super) struct Guard {
    stack: Stack,
    depth: Cell<usize>,
    /// How many more elements the value may have. The input's length cannot limit them, because an element such as `()`
    /// takes no bytes.
    elements_left: Cell<usize>,
    /// The fingerprint so far, or `None` if none is needed. It is stored with values, so its algorithm must never
    /// change.
    fingerprint: Option<Cell<u64>>,
}

impl Guard {
    pub(super) fn new(elements: usize) -> Self {
        Self {
            stack: Stack::here(),
            depth: Cell::new(0),
            elements_left: Cell::new(elements),
            fingerprint: None,
        }
    }

    pub(super) fn with_fingerprint(self) -> Self {
        Self { fingerprint: Some(Cell::new(0)), ..self }
    }

    /// Reads one value, which must take up all of `bytes`. Returns it with its fingerprint.
    pub(super) fn read<'de, T: Deserialize<'de>>(
        self,
        bytes: &'de [u8],
        config: impl Config,
    ) -> Result<(T, u64), String> {
        match bincode::serde::seed_decode_from_slice(self.wrap(PhantomData), bytes, config) {
            Ok((value, read)) if read == bytes.len() => Ok((value, self.fingerprint.map_or(0, Cell::into_inner))),
            Ok((_, read)) => Err(format!("{} bytes are left over", bytes.len() - read)),
            Err(DecodeError::OtherString(problem)) => Err(without_value(&problem)),
            Err(error) => Err(error.to_string()),
        }
    }

    #[inline]
    fn wrap<T>(&self, inner: T) -> Guarded<'_, T> {
        Guarded { inner, guard: self }
    }

    #[inline]
    fn add_to_fingerprint(&self, request: &str, names: &[&str]) {
        if let Some(hash) = &self.fingerprint {
            for word in [request].iter().chain(names) {
                hash.set(xxh3_64_with_seed(word.as_bytes(), hash.get()));
            }
        }
    }

    /// Runs `visit` one nesting level deeper. `elements` is the value's declared number of elements, which counts
    /// against the limit.
    #[inline]
    fn nested<T, E: Error>(&self, elements: Option<usize>, visit: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        if let Err(problem) = self.enter(elements) {
            return Err(E::custom(problem));
        }
        let value = visit();
        self.leave();
        value
    }

    /// Holds the checks of [`Guard::nested`], which is compiled again for each visitor.
    #[inline]
    fn enter(&self, elements: Option<usize>) -> Result<(), &'static str> {
        if !self.stack.has_room(self.depth.get()) {
            return Err("it is nested too deeply");
        }

        self.elements_left.set(
            self.elements_left
                .get()
                .checked_sub(elements.unwrap_or(0))
                .ok_or("it has too many elements")?,
        );
        self.depth.set(self.depth.get() + 1);
        Ok(())
    }

    #[inline]
    fn leave(&self) {
        self.depth.set(self.depth.get() - 1);
        self.add_to_fingerprint("end", &[]);
    }
}

/// Wraps a serde deserializer, visitor or accessor, and in turn wraps each one that it passes on.
struct Guarded<'a, T> {
    inner: T,
    guard: &'a Guard,
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Guarded<'_, S> {
    type Value = S::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<S::Value, D::Error> {
        self.inner.deserialize(self.guard.wrap(reader))
    }
}

/// Implements the `deserialize_*` methods for scalars. Each method adds its request to the fingerprint.
macro_rules! scalars {
    ($($method:ident => $request:literal,)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.guard.add_to_fingerprint($request, &[]);
            self.inner.$method(visitor)
        }
    )*};
}

/// Implements the `deserialize_*` methods for values that contain other values. Each method adds its request to the
/// fingerprint, and wraps the visitor so that the inner values are checked too.
macro_rules! compounds {
    ($($method:ident($($argument:ident: $type:ty),*) => $request:literal $names:expr,)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.guard.add_to_fingerprint($request, $names);
            self.inner.$method($($argument,)* self.guard.wrap(visitor))
        }
    )*};
}

type Names = &'static [&'static str];

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Guarded<'_, D> {
    type Error = D::Error;

    scalars! {
        deserialize_bool => "bool",
        deserialize_u8 => "u8",
        deserialize_u16 => "u16",
        deserialize_u32 => "u32",
        deserialize_u64 => "u64",
        deserialize_u128 => "u128",
        deserialize_i8 => "i8",
        deserialize_i16 => "i16",
        deserialize_i32 => "i32",
        deserialize_i64 => "i64",
        deserialize_i128 => "i128",
        deserialize_f32 => "f32",
        deserialize_f64 => "f64",
        deserialize_char => "char",
        deserialize_str => "text",
        deserialize_string => "text",
        deserialize_bytes => "bytes",
        deserialize_byte_buf => "bytes",
        deserialize_unit => "unit",
        // Bincode refuses these three.
        deserialize_any => "any",
        deserialize_identifier => "any",
        deserialize_ignored_any => "any",
    }

    // The fingerprint leaves out the names of types, because `OldArgs::read` may be called with a renamed copy of the
    // old type.
    compounds! {
        deserialize_option() => "option" &[],
        deserialize_unit_struct(name: &'static str) => "unit" &[],
        deserialize_newtype_struct(name: &'static str) => "newtype" &[],
        deserialize_seq() => "list" &[],
        deserialize_tuple(len: usize) => "tuple" &[],
        deserialize_tuple_struct(name: &'static str, len: usize) => "tuple" &[],
        deserialize_map() => "map" &[],
        deserialize_struct(name: &'static str, fields: Names) => "struct" fields,
        deserialize_enum(name: &'static str, variants: Names) => "enum" variants,
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

/// For the requests in `compounds!`, bincode calls only these visitor methods.
impl<'de, V: Visitor<'de>> Visitor<'de> for Guarded<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_unit()
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    fn visit_some<D: Deserializer<'de>>(self, reader: D) -> Result<V::Value, D::Error> {
        self.guard.nested(None, || self.inner.visit_some(self.guard.wrap(reader)))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, reader: D) -> Result<V::Value, D::Error> {
        self.guard
            .nested(None, || self.inner.visit_newtype_struct(self.guard.wrap(reader)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        self.guard
            .nested(items.size_hint(), || self.inner.visit_seq(self.guard.wrap(items)))
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<V::Value, A::Error> {
        self.guard
            .nested(entries.size_hint(), || self.inner.visit_map(self.guard.wrap(entries)))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<V::Value, A::Error> {
        self.guard.nested(None, || self.inner.visit_enum(self.guard.wrap(variant)))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Guarded<'_, A> {
    type Error = A::Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_element_seed(self.guard.wrap(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Guarded<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_key_seed(self.guard.wrap(seed))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.next_value_seed(self.guard.wrap(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Guarded<'a, A> {
    type Error = A::Error;
    type Variant = Guarded<'a, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        self.inner
            .variant_seed(seed)
            .map(|(variant, content)| (variant, self.guard.wrap(content)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Guarded<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.newtype_variant_seed(self.guard.wrap(seed))
    }

    compounds! {
        tuple_variant(len: usize) => "tuple" &[],
        struct_variant(fields: Names) => "struct" fields,
    }
}
