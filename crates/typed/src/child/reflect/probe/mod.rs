//! Learns the structure of a user's type from its `Deserialize`, by answering that code's requests with invented values.
//!
//! Each run follows one *path* into the type. A look ends there, so a part that cannot be invented hides no other.

#![cfg_attr(not(feature = "json"), allow(dead_code, reason = "only the description of a release builds values"))]

mod answers;

use std::any::type_name;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};

use litemap::LiteMap;
use process_hub_core::hashing::stable_hash;
use serde::de::{self, DeserializeOwned};

use self::answers::Probe;

/// These end the search in a type that is recursive without a name, or that has too many parts.
const LONGEST_PATH: usize = 32;
const MOST_LOOKS: usize = 20_000;

/// The names of fields or variants, with their aliases.
pub(crate) type Names = &'static [&'static str];

/// Leads from a value to one of its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Some,
    Item,
    Key,
    Value,
    Element(usize),
    Field(&'static str),
    /// Gives a field twice. The error has the field's own name, even if this is an alias.
    Twice(&'static str),
    Variant(&'static str),
}

/// The request that a type makes of its deserializer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Scalar(&'static str),
    Option,
    List,
    Map,
    Tuple(usize),
    Struct(Names),
    Enum(Names),
    /// A type within itself.
    Again,
    /// The type does not reveal its parts, like an untagged enum.
    Opaque,
}

/// Why a run has built no value.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("{self:?}")]
pub(crate) enum Halt {
    /// A look has reached the end of its path, or a value that it may not invent.
    Arrived,
    /// The prober has learnt something, and must begin again.
    Retry,
    Missing(&'static str),
    Duplicate(&'static str),
    Refused,
    /// No invented value fits the type of this name.
    Stuck(&'static str),
}

impl de::Error for Halt {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Refused
    }

    fn missing_field(field: &'static str) -> Self {
        Self::Missing(field)
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::Duplicate(field)
    }
}

#[derive(Default)]
pub(crate) struct Prober {
    /// Values to use in place of invented ones, by the name of their type. Such a type is opaque.
    #[cfg(feature = "json")]
    pub(crate) samples: LiteMap<&'static str, serde_json::Value>,
    /// Gives a type only the names that it has listed, and never a value. Parts that follow a value stay hidden.
    invents_nothing: bool,
    /// The fields that each struct has missed so far.
    required: RefCell<LiteMap<(&'static str, Names), Vec<&'static str>>>,
    /// How many invented values each type has refused.
    refusals: RefCell<LiteMap<&'static str, usize>>,
    looks: Cell<usize>,
    /// Whether this run goes on after the end of its path.
    builds: Cell<bool>,
    /// The types along the path of this run, and the form and the type at its end.
    trail: RefCell<Vec<&'static str>>,
    seen: Cell<Option<(Form, &'static str)>>,
}

pub(crate) fn then(path: &[Step], step: Step) -> Vec<Step> {
    [path, &[step]].concat()
}

impl Prober {
    /// The form and the name of the type at the end of a path. `None` if the path cannot be followed.
    pub(crate) fn look<T: DeserializeOwned>(&self, path: &[Step]) -> Option<(Form, &'static str)> {
        let look = |path: &[Step]| {
            drop(self.run::<T>(path, false));
            self.seen.get()
        };
        let (form, name) = look(path)?;
        self.looks.set(self.looks.get() + 1);

        // A struct with a flattened field poses as a map.
        let is_flattened =
            form == Form::Map && matches!(look(&then(path, Step::Key)), Some((Form::Scalar("identifier"), _)));
        Some(match form {
            _ if is_flattened || self.looks.get() > MOST_LOOKS => (Form::Opaque, name),
            _ if path.len() > LONGEST_PATH => (Form::Again, name),
            form => (form, name),
        })
    }

    /// The smallest value that has the path.
    pub(crate) fn build<T: DeserializeOwned>(&self, path: &[Step]) -> Result<T, Halt> {
        self.run(path, true)
    }

    /// The fields that a struct cannot do without. The list is complete once the struct has been built.
    pub(crate) fn required(&self, name: &'static str, fields: Names) -> Vec<&'static str> {
        self.required.borrow().get(&(name, fields)).cloned().unwrap_or_default()
    }

    fn run<T: DeserializeOwned>(&self, path: &[Step], builds: bool) -> Result<T, Halt> {
        self.builds.set(builds);
        loop {
            self.seen.set(None);
            self.trail.borrow_mut().clear();

            // The user's code may not expect an invented value.
            match catch_unwind(AssertUnwindSafe(|| Probe::new(self, path).give(PhantomData::<T>))) {
                Ok(Err(Halt::Retry)) => {}
                Ok(result) => return result,
                Err(_) => return Err(Halt::Stuck(type_name::<T>())),
            }
        }
    }
}

/// A hash of a type's fields, variants and scalars. `versions` stand in for the parts that the type does not reveal.
/// This runs in production, so it invents no value, and sees neither a map's values nor a tuple's later elements.
#[must_use]
pub fn fingerprint<T: DeserializeOwned>(versions: (u32, u32)) -> u64 {
    let prober = Prober { invents_nothing: true, ..Prober::default() };
    let mut paths = vec![Vec::new()];
    let mut words = String::new();
    while let Some(path) = paths.pop() {
        let form = prober.look::<T>(&path).map_or(Form::Opaque, |(form, _)| form);
        words += &if form == Form::Opaque {
            format!("{versions:?}")
        } else {
            format!("{form:?}")
        };

        let steps = match form {
            Form::Option => vec![Step::Some],
            Form::List => vec![Step::Item],
            Form::Map => vec![Step::Key, Step::Value],
            Form::Tuple(len) => (0..len).map(Step::Element).collect(),
            Form::Struct(fields) => fields.iter().copied().map(Step::Field).collect(),
            Form::Enum(variants) => variants.iter().copied().map(Step::Variant).collect(),
            Form::Scalar(_) | Form::Again | Form::Opaque => Vec::new(),
        };
        paths.extend(steps.into_iter().map(|step| then(&path, step)));
    }

    stable_hash(words.as_bytes())
}

#[cfg(test)]
mod tests {
    #![expect(dead_code, reason = "only the types matter")]

    use std::collections::BTreeMap;
    use std::net::IpAddr;
    use std::sync::atomic::{AtomicBool, Ordering};

    use serde::Deserialize;

    use super::*;

    #[derive(Deserialize)]
    enum Deep<T> {
        Again { first: Box<Self>, rest: Option<Box<Self>> },
        After { from: IpAddr, items: Vec<Option<T>> },
    }

    #[derive(Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Pay { cents: u64 },
    }

    #[test]
    fn a_fingerprint_shows_a_change_behind_recursion_and_validated_values() {
        assert_ne!(fingerprint::<Deep<u32>>((0, 0)), fingerprint::<Deep<u64>>((0, 0)));
        assert_eq!(fingerprint::<Deep<u32>>((0, 0)), fingerprint::<Deep<Box<u32>>>((1, 2)));
    }

    #[test]
    fn a_fingerprint_gives_a_type_no_value() {
        static HAS_VALUE: AtomicBool = AtomicBool::new(false);

        #[derive(PartialEq, Eq, PartialOrd, Ord, Deserialize)]
        #[serde(from = "String")]
        struct Parsed;

        impl From<String> for Parsed {
            fn from(_: String) -> Self {
                HAS_VALUE.store(true, Ordering::Relaxed);
                Self
            }
        }

        assert_ne!(fingerprint::<(Parsed, u8)>((0, 0)), fingerprint::<(Parsed, u8)>((0, 1)));
        assert_ne!(fingerprint::<BTreeMap<Parsed, u8>>((0, 0)), fingerprint::<BTreeMap<Parsed, u8>>((0, 1)));
        assert!(!HAS_VALUE.load(Ordering::Relaxed));
    }

    #[test]
    fn the_versions_stand_in_for_an_opaque_part() {
        assert_ne!(fingerprint::<Deep<Tagged>>((0, 0)), fingerprint::<Deep<Tagged>>((0, 1)));
    }
}
