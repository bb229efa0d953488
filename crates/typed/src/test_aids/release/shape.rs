//! The written form of a type, as a description holds it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use process_hub_codec::__private::parameters::Signature;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::parameters::{Content, Parameters};
use crate::child::reflect::probe::{Form, Halt, Names, Prober, Step, then};
use crate::layer;

/// No field or variant has this name.
const UNKNOWN: &str = "\0";

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Shape {
    Scalar(String),
    Option(Box<Self>),
    List(Box<Self>),
    Map(Box<Self>, Box<Self>),
    Tuple(Vec<Self>),
    Struct(Members),
    Enum(Members),
    Again,
    /// A type that only samples describe. Its name is not recorded, so that the type can be renamed.
    Samples(Samples),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Members {
    /// By the name that is written.
    pub(super) members: BTreeMap<String, Member>,
    pub(super) accepts_others: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) shape: Shape,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) aliases: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_required: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) may_be_omitted: bool,
    /// The member's place in the order of its declaration.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) position: usize,
    /// Only the variant of a method has these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) parameters: Option<Parameters>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Samples {
    pub(super) values: Vec<Value>,
    /// Reads a value as the type, and writes it again. Only the running release has this.
    #[serde(skip)]
    pub(super) rewrite: Option<fn(&Value) -> serde_json::Result<Value>>,
}

/// The user's samples, by the name of their type.
pub(super) type Given = BTreeMap<&'static str, Samples>;

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Shape {
    pub(super) fn is_scalar(&self, name: &str) -> bool {
        matches!(self, Self::Scalar(own) if own == name)
    }

    pub(super) fn without_options(&self) -> &Self {
        if let Self::Option(inner) = self {
            inner.without_options()
        } else {
            self
        }
    }

    pub(super) fn variant_mut(&mut self, name: &str) -> Option<&mut Member> {
        let Self::Enum(variants) = self else { return None };
        variants.members.get_mut(name)
    }

    /// Gives the variants of an enum of messages their parameters.
    pub(super) fn add_parameters(&mut self, signatures: &[Signature]) {
        for signature in signatures {
            if let Some(variant) = signature.names.first().and_then(|name| self.variant_mut(name)) {
                variant.parameters = Some(Parameters::of(signature));
            }
        }
    }
}

impl Member {
    pub(super) fn content(&self) -> Content<'_> {
        Content { shape: &self.shape, parameters: self.parameters.as_ref() }
    }
}

impl Members {
    pub(super) fn reading(&self, name: &str) -> Option<&Member> {
        self.members
            .get(name)
            .or_else(|| self.members.values().find(|it| it.aliases.iter().any(|alias| alias == name)))
    }
}

/// The results of a search through one type, besides its shape.
#[derive(Default)]
pub(super) struct Found {
    /// Encoded values. Each part of the type, and each sample, is in one of them.
    pub(super) values: BTreeSet<Bytes>,
    /// The types that need samples.
    pub(super) lacking: BTreeSet<&'static str>,
}

pub(super) fn describe<T: Serialize + DeserializeOwned>(given: &Given) -> (Shape, Found) {
    let mut walk = Walk { prober: Prober::default(), given, found: Found::default() };
    for (name, sample) in given.iter().filter_map(|(name, it)| Some((*name, it.values.first()?))) {
        walk.prober.samples.insert(name, sample.clone());
    }
    (walk.shape::<T>(&[]), walk.found)
}

struct Walk<'a> {
    prober: Prober,
    given: &'a Given,
    found: Found,
}

impl Walk<'_> {
    fn shape<T: Serialize + DeserializeOwned>(&mut self, path: &[Step]) -> Shape {
        let seen = self.prober.look::<T>(path);
        let written = match self.prober.build::<T>(path) {
            Ok(value) => {
                self.found.values.extend(layer::encode(&value, usize::MAX).ok());
                part(&value, path)
            }
            // An enum without variants has no value.
            Err(Halt::Stuck(name)) if !matches!(seen, Some((Form::Enum([]), _))) => {
                self.found.lacking.insert(name);
                None
            }
            Err(_) => None,
        };

        let mut inner = |step| self.shape::<T>(&then(path, step));
        match seen {
            Some((Form::Scalar(name), _)) => Shape::Scalar(name.to_owned()),
            Some((Form::Option, _)) => Shape::Option(inner(Step::Some).into()),
            Some((Form::List, _)) => Shape::List(inner(Step::Item).into()),
            Some((Form::Map, _)) => Shape::Map(inner(Step::Key).into(), inner(Step::Value).into()),
            Some((Form::Tuple(len), _)) => Shape::Tuple((0..len).map(Step::Element).map(inner).collect()),
            Some((Form::Struct(fields), name)) => Shape::Struct(self.fields::<T>(path, name, fields, written.as_ref())),
            Some((Form::Enum(variants), _)) => Shape::Enum(self.variants::<T>(path, variants)),
            Some((Form::Opaque, name)) => self.samples::<T>(path, name),
            Some((Form::Again, _)) | None => Shape::Again,
        }
    }

    fn samples<T: Serialize + DeserializeOwned>(&mut self, path: &[Step], name: &'static str) -> Shape {
        let Some(samples) = self.given.get(name) else {
            self.found.lacking.insert(name);
            return Shape::Again;
        };

        // The first sample comes last, and stays in the prober.
        for sample in samples.values.iter().rev() {
            self.prober.samples.insert(name, sample.clone());
            let value = self.prober.build::<T>(path).ok();
            self.found
                .values
                .extend(value.and_then(|value| layer::encode(&value, usize::MAX).ok()));
        }

        Shape::Samples(samples.clone())
    }

    /// `smallest` is the struct as it is written with only its required fields.
    fn fields<T: Serialize + DeserializeOwned>(
        &mut self,
        path: &[Step],
        name: &'static str,
        fields: Names,
        smallest: Option<&Value>,
    ) -> Members {
        let required = self.prober.required(name, fields);
        let own_name = |field: &'static str| match self.prober.build::<T>(&then(path, Step::Twice(field))) {
            Err(Halt::Duplicate(own)) => own.to_owned(),
            _ => field.to_owned(),
        };
        let is_written = |field: &str| smallest.is_none_or(|object| object.get(field).is_some());
        let mut members = self.members::<T>(path, grouped(fields, own_name), Step::Field);
        for (own, member) in &mut members.members {
            member.is_required = required.iter().any(|field| field == own);
            member.may_be_omitted = !is_written(own) && !member.aliases.iter().any(|alias| is_written(alias));
        }

        members
    }

    fn variants<T: Serialize + DeserializeOwned>(&mut self, path: &[Step], variants: Names) -> Members {
        let written_name = |variant: &'static str| match self
            .prober
            .build::<T>(&then(path, Step::Variant(variant)))
            .ok()
            .and_then(|it| part(&it, path))
        {
            Some(Value::String(name)) => name,
            Some(Value::Object(entry)) => entry.into_iter().next().map(|(name, _)| name).unwrap_or_default(),
            _ => variant.to_owned(),
        };

        self.members::<T>(path, grouped(variants, written_name), Step::Variant)
    }

    fn members<T: Serialize + DeserializeOwned>(
        &mut self,
        path: &[Step],
        groups: Vec<(String, Vec<&'static str>)>,
        step: fn(&'static str) -> Step,
    ) -> Members {
        let accepts_others = self.prober.look::<T>(&then(path, step(UNKNOWN))).is_some();
        let member = |(position, (own, names)): (usize, (String, Vec<&'static str>))| {
            let (main, aliases): (Vec<&str>, Vec<&str>) = names.iter().partition(|name| **name == own);
            let shape = self.shape::<T>(&then(path, step(main.first().unwrap_or(&names[0]))));
            let aliases = aliases.into_iter().map(str::to_owned).collect();
            (
                own,
                Member {
                    shape,
                    aliases,
                    is_required: false,
                    may_be_omitted: false,
                    position,
                    parameters: None,
                },
            )
        };
        Members { members: groups.into_iter().enumerate().map(member).collect(), accepts_others }
    }
}

/// The names of each member, in the order of their declaration.
fn grouped(names: Names, own_name: impl Fn(&'static str) -> String) -> Vec<(String, Vec<&'static str>)> {
    let mut groups = Vec::<(String, Vec<_>)>::new();
    for name in names {
        let own = own_name(name);
        match groups.iter_mut().find(|(known, _)| *known == own) {
            Some((_, group)) => group.push(*name),
            None => groups.push((own, vec![*name])),
        }
    }
    groups
}

/// The part of a value at the end of a path, in JSON, which has the same names as the stored form.
fn part(value: &impl Serialize, path: &[Step]) -> Option<Value> {
    path.iter()
        .try_fold(serde_json::to_value(value).ok()?, |json, step| match step {
            Step::Some => Some(json),
            Step::Item => json.get(0).cloned(),
            Step::Element(at) => json.get(at).cloned(),
            Step::Field(name) | Step::Twice(name) => json.get(name).cloned(),
            Step::Key => Some(json.as_object()?.keys().next()?.as_str().into()),
            Step::Value | Step::Variant(_) => json.as_object()?.values().next().cloned(),
        })
}
