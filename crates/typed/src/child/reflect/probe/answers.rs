//! The deserializer of a run. It follows the path, and gives everything beside the path its smallest value.

use std::any::type_name;

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};

use super::{Form, Halt, Names, Prober, Step};

/// A type gets the next text, or its next variant, each time that it refuses a value.
const TEXTS: [&str; 8] = [
    "a",
    "1",
    "00000000-0000-4000-8000-000000000001",
    "2030-01-01T00:00:00Z",
    "2030-01-01",
    "127.0.0.1",
    "127.0.0.1:1",
    "https://example.com/",
];
const MOST_REFUSALS: usize = 16;
const DEEPEST: usize = 96;

#[derive(Clone, Copy)]
pub(super) struct Probe<'a> {
    prober: &'a Prober,
    /// The rest of the path. `None` beside it.
    path: Option<&'a [Step]>,
    depth: usize,
    /// The name of the innermost type that serde has revealed.
    name: &'static str,
}

/// The name of a type without the wrappers that have no part in its encoding.
fn bare(name: &'static str) -> &'static str {
    let wrappers = ["core::option::Option<", "alloc::boxed::Box<", "alloc::sync::Arc<"];
    wrappers
        .iter()
        .find_map(|wrapper| name.strip_prefix(wrapper)?.strip_suffix('>'))
        .map_or(name, bare)
}

impl<'a> Probe<'a> {
    pub(super) fn new(prober: &'a Prober, path: &'a [Step]) -> Self {
        Self { prober, path: Some(path), depth: 0, name: "" }
    }

    /// Gives a value to one type. If the type refuses that, the next run tries another.
    pub(super) fn give<S: DeserializeSeed<'a>>(self, seed: S) -> Result<S::Value, Halt> {
        let probe = Self { name: type_name::<S::Value>(), ..self };
        probe.enter()?;
        #[cfg(feature = "json")]
        if let Some(sample) = probe.sample()? {
            return seed.deserialize(sample).map_err(|_| Halt::Stuck(probe.name));
        }

        seed.deserialize(probe).map_err(|halt| probe.learn(halt))
    }

    /// An option's content is entered and sampled in its place.
    fn is_option(self) -> bool {
        self.name.starts_with("core::option::")
    }

    fn enter(self) -> Result<(), Halt> {
        let Some(path) = self.path.filter(|_| !self.is_option()) else { return Ok(()) };
        if path.is_empty() && self.prober.trail.borrow().contains(&bare(self.name)) {
            self.arrive(Form::Again)?;
        }
        self.prober.trail.borrow_mut().push(bare(self.name));
        Ok(())
    }

    fn learn(self, halt: Halt) -> Halt {
        let name = bare(self.name);
        let is_on_the_way = self.path.is_some_and(|path| !path.is_empty());
        let mut refusals = self.prober.refusals.borrow_mut();
        let refusals = refusals.entry(name).or_default();
        match halt {
            Halt::Arrived | Halt::Retry => halt,
            Halt::Duplicate(_) if is_on_the_way => halt,
            _ if !is_on_the_way && *refusals < MOST_REFUSALS => {
                *refusals += 1;
                Halt::Retry
            }
            Halt::Stuck(_) => halt,
            _ => Halt::Stuck(name),
        }
    }

    #[cfg(feature = "json")]
    fn sample(self) -> Result<Option<&'a serde_json::Value>, Halt> {
        let sample = self.prober.samples.get(bare(self.name)).filter(|_| !self.is_option());
        sample.map(|sample| self.arrive(Form::Opaque).map(|_| sample)).transpose()
    }

    /// Takes a type's request, and returns the next step of the path, if there is one.
    fn arrive(self, form: Form) -> Result<Option<Step>, Halt> {
        match self.path {
            None if self.prober.invents_nothing => Err(Halt::Arrived),
            _ if self.depth > DEEPEST => Err(Halt::Refused),
            Some([]) if !self.prober.builds.get() => {
                self.prober.seen.set(Some((form, bare(self.name))));
                Err(Halt::Arrived)
            }
            path => Ok(path.and_then(<[Step]>::first).copied()),
        }
    }

    fn at(self, step: Step) -> Self {
        Self {
            path: self.path.and_then(|path| path.strip_prefix(&[step])),
            depth: self.depth + 1,
            ..self
        }
    }

    fn choose(self, choices: Names) -> Result<&'static str, Halt> {
        let refusals = self.prober.refusals.borrow().get(bare(self.name)).copied().unwrap_or(0);
        refusals.checked_rem(choices.len()).map(|at| choices[at]).ok_or(Halt::Refused)
    }

    fn parts(self, steps: Vec<Step>) -> Parts<'a> {
        Parts { probe: self, steps: steps.into_iter(), value: Step::Value }
    }
}

macro_rules! scalars {
    ($($method:ident $name:literal $visit:ident($($value:expr)?),)*) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Halt> {
            self.arrive(Form::Scalar($name))?;
            visitor.$visit($($value)?)
        }
    )*};
}

impl<'a> Deserializer<'a> for Probe<'a> {
    type Error = Halt;

    scalars! {
        deserialize_bool "bool" visit_bool(true),
        deserialize_u8 "u8" visit_u8(1),
        deserialize_u16 "u16" visit_u16(1),
        deserialize_u32 "u32" visit_u32(1),
        deserialize_u64 "u64" visit_u64(1),
        deserialize_u128 "u128" visit_u128(1),
        deserialize_i8 "i8" visit_i8(1),
        deserialize_i16 "i16" visit_i16(1),
        deserialize_i32 "i32" visit_i32(1),
        deserialize_i64 "i64" visit_i64(1),
        deserialize_i128 "i128" visit_i128(1),
        deserialize_f32 "float" visit_f32(1.5),
        deserialize_f64 "float" visit_f64(1.5),
        deserialize_char "char" visit_char('a'),
        deserialize_bytes "bytes" visit_bytes(b"a"),
        deserialize_byte_buf "bytes" visit_bytes(b"a"),
        deserialize_unit "unit" visit_unit(),
        deserialize_identifier "identifier" visit_str("a"),
        deserialize_ignored_any "anything" visit_unit(),
    }

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Halt> {
        let is_json = type_name::<V::Value>() == "serde_json::value::Value";
        self.arrive(if is_json { Form::Scalar("anything") } else { Form::Opaque })?;
        visitor.visit_unit()
    }

    fn deserialize_str<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Halt> {
        self.arrive(Form::Scalar("text"))?;
        visitor.visit_borrowed_str(self.choose(&TEXTS)?)
    }

    fn deserialize_string<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Halt> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Halt> {
        let Some(step) = self.arrive(Form::Option)? else { return visitor.visit_none() };
        let inner = Self { name: bare(self.name), ..self.at(step) };
        if self.is_option() {
            inner.enter()?;
        }

        #[cfg(feature = "json")]
        if let Some(sample) = inner.sample()? {
            return visitor.visit_some(sample).map_err(|_| Halt::Stuck(inner.name));
        }

        visitor.visit_some(inner).map_err(|halt| inner.learn(halt))
    }

    fn deserialize_unit_struct<V: Visitor<'a>>(self, _: &'static str, visitor: V) -> Result<V::Value, Halt> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(self, _: &'static str, visitor: V) -> Result<V::Value, Halt> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Halt> {
        visitor.visit_seq(self.parts(self.arrive(Form::List)?.into_iter().collect()))
    }

    fn deserialize_tuple<V: Visitor<'a>>(self, len: usize, visitor: V) -> Result<V::Value, Halt> {
        self.arrive(Form::Tuple(len))?;
        visitor.visit_seq(self.parts((0..len).map(Step::Element).collect()))
    }

    fn deserialize_tuple_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Halt> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_map<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Halt> {
        visitor.visit_map(self.parts(self.arrive(Form::Map)?.map(|_| Step::Key).into_iter().collect()))
    }

    fn deserialize_struct<V: Visitor<'a>>(self, _: &'static str, fields: Names, visitor: V) -> Result<V::Value, Halt> {
        let first = self.arrive(Form::Struct(fields))?;
        let name = bare(self.name);
        let again = first.filter(|step| matches!(step, Step::Twice(_)));
        let required = self.prober.required(name, fields);
        let others = required.iter().copied().map(Step::Field).filter(|step| Some(*step) != first);
        match visitor.visit_map(self.parts(first.into_iter().chain(again).chain(others).collect())) {
            Err(Halt::Missing(field)) if !required.contains(&field) => {
                self.prober.required.borrow_mut().entry((name, fields)).or_default().push(field);
                Err(Halt::Retry)
            }
            result => result,
        }
    }

    fn deserialize_enum<V: Visitor<'a>>(self, _: &'static str, variants: Names, visitor: V) -> Result<V::Value, Halt> {
        let name = match self.arrive(Form::Enum(variants))? {
            Some(Step::Variant(name)) => name,
            _ => self.choose(variants)?,
        };
        visitor.visit_enum(Variant(name, self.at(Step::Variant(name))))
    }
}

/// The elements of a list, or the entries of a map or struct.
struct Parts<'a> {
    probe: Probe<'a>,
    steps: std::vec::IntoIter<Step>,
    /// The step to the value of the last key.
    value: Step,
}

impl<'a> SeqAccess<'a> for Parts<'a> {
    type Error = Halt;

    fn next_element_seed<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<Option<S::Value>, Halt> {
        self.steps.next().map(|step| self.probe.at(step).give(seed)).transpose()
    }
}

impl<'a> MapAccess<'a> for Parts<'a> {
    type Error = Halt;

    fn next_key_seed<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<Option<S::Value>, Halt> {
        match self.steps.next() {
            Some(step @ (Step::Field(name) | Step::Twice(name))) => {
                self.value = step;
                seed.deserialize(BorrowedStrDeserializer::new(name)).map(Some)
            }
            step => step.map(|step| self.probe.at(step).give(seed)).transpose(),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<S::Value, Halt> {
        self.probe.at(self.value).give(seed)
    }
}

struct Variant<'a>(&'static str, Probe<'a>);

impl<'a> EnumAccess<'a> for Variant<'a> {
    type Error = Halt;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'a>>(self, seed: S) -> Result<(S::Value, Self), Halt> {
        seed.deserialize(BorrowedStrDeserializer::new(self.0))
            .map(|variant| (variant, self))
    }
}

impl<'a> VariantAccess<'a> for Variant<'a> {
    type Error = Halt;

    fn unit_variant(self) -> Result<(), Halt> {
        self.1.arrive(Form::Scalar("nothing")).map(drop)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'a>>(self, seed: S) -> Result<S::Value, Halt> {
        self.1.give(seed)
    }

    fn tuple_variant<V: Visitor<'a>>(self, len: usize, visitor: V) -> Result<V::Value, Halt> {
        self.1.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'a>>(self, fields: Names, visitor: V) -> Result<V::Value, Halt> {
        self.1.deserialize_struct("", fields, visitor)
    }
}
