//! The description of a release, and its comparison with that of the last one.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use data_encoding::HEXLOWER_PERMISSIVE;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::change::Change;
use super::compare::{Fault, Finding, Way};
use super::parameters::{Content, Parameters};
use super::shape::{Shape, is_default};
use super::values::with_repeats;
use super::{Part, Problem, Problems, Release, Waiver};

const FORMAT: u32 = 1;
const RECORD: &str = "PROCESS_HUB_RECORD_RELEASE";

#[derive(Serialize, Deserialize)]
struct Description {
    format: u32,
    parts: BTreeMap<String, Described>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Described {
    pub(super) shape: Shape,
    /// Only the arguments of the macro's `start` have these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    parameters: Option<Parameters>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_bincode: bool,
    /// The versions of a durable state, map or log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stored: Option<Value>,
    /// Encoded values in hexadecimal, for the next release to read, each with its indexed values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) values: BTreeMap<String, Option<Value>>,
}

pub(super) fn hex(bytes: &[u8]) -> String {
    HEXLOWER_PERMISSIVE.encode(bytes)
}

pub(super) fn unhex(text: &str) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()
}

impl Description {
    fn parse(text: &str) -> Result<Self, Problems> {
        let invalid = |text| {
            Problems(vec![Problem::new("the description", format!("{text}: let the last release write it again"))])
        };
        let text = crate::layer::text::decode(text.as_bytes()).map_err(|error| invalid(error.to_string()))?;
        let parsed: Self = serde_json::from_str(text).map_err(|error| invalid(error.to_string()))?;
        if parsed.format != FORMAT {
            return Err(invalid(format!("it has format {}, not {FORMAT}", parsed.format)));
        }

        for (place, part) in &parsed.parts {
            if part.values.keys().any(|value| unhex(value).is_none()) {
                return Err(invalid(format!("a value of {place} is not hexadecimal")));
            }
        }

        Ok(parsed)
    }

    /// The kind of a place, and the words after it. Only the name of an ordinary kind may have a slash.
    fn split<'a>(&self, place: &'a str) -> Vec<&'a str> {
        let is_ordinary = |kind| {
            ["args", "reply"]
                .iter()
                .all(|it| self.parts.contains_key(&format!("{kind}/{it}")))
        };
        match place.rsplit_once('/') {
            Some((kind, name)) if is_ordinary(kind) => vec![kind, name],
            _ => place.split('/').collect(),
        }
    }

    fn text(&self) -> String {
        serde_json::to_string_pretty(self).unwrap_or_default() + "\n"
    }
}

impl Described {
    fn of(part: &Part, mut shape: Shape, invented: impl Iterator<Item = Bytes> + Clone) -> Self {
        shape.add_parameters(part.signatures);
        for (name, asked) in part.answers {
            if let Some(Shape::Tuple(arguments)) = shape.variant_mut(name).map(|variant| &mut variant.shape)
                && let Some(question) = arguments.first_mut()
            {
                question.add_parameters(asked());
            }
        }

        let repeats = invented.clone().filter_map(|it| part.rewrite(&with_repeats(&it)?).ok());
        let written = invented.chain(repeats).filter_map(|value| match part.to_bincode {
            Some(to_bincode) => to_bincode(&value),
            None => Some(value),
        });
        let index = |value: &[u8]| part.versions.as_ref()?.index(value);

        Self {
            shape,
            parameters: part.signatures.iter().find(|it| it.names.is_empty()).map(Parameters::of),
            is_bincode: part.to_bincode.is_some(),
            stored: part.versions.as_ref().map(|versions| versions.describe()),
            values: written.map(|value| (hex(&value), index(&value))).collect(),
        }
    }

    pub(super) fn content(&self) -> Content<'_> {
        Content { shape: &self.shape, parameters: self.parameters.as_ref() }
    }

    fn remember_removed(&mut self, last: &Self) {
        if let Some(parameters) = &mut self.parameters {
            parameters.remember_removed(&self.shape, last.content());
        }

        let (Shape::Enum(methods), Shape::Enum(before)) = (&mut self.shape, &last.shape) else { return };
        for (name, method) in &mut methods.members {
            if let Some((parameters, before)) = method.parameters.as_mut().zip(before.reading(name)) {
                parameters.remember_removed(&method.shape, before.content());
            }
        }
    }
}

impl Release {
    /// The description of this release's types, as JSON. Commit it with each release that you deploy.
    ///
    /// # Errors
    /// When a type needs a [sample](Release::sample), or a kind is listed without one of its types.
    pub fn describe(&self) -> Result<String, Problems> {
        Ok(self.description()?.text())
    }

    /// Checks that this release and the described one can read each other's values.
    ///
    /// # Errors
    /// Every change that would break a deployment or its rollback, and the errors of [`Release::describe`].
    pub fn check(&self, last: &str) -> Result<(), Problems> {
        Problems::of(self.unexcused(self.findings(last)?))
    }

    /// A leftover waiver would excuse a later release's problem.
    fn check_with_leftovers(&self, last: &str) -> Result<(), Problems> {
        let found = self.findings(last)?;
        let is_idle = |waiver: &&Waiver| !found.iter().any(|(fault, problem)| waiver.excuses(*fault, &problem.place));
        let leftover = |Waiver { method, place, .. }: &Waiver| {
            Problem::new(place, format!("this release has no such problem: remove `.{method}({place:?})`"))
        };
        let leftovers = self.waivers.iter().filter(is_idle).map(leftover).collect();
        Problems::of([self.unexcused(found), leftovers].concat())
    }

    fn unexcused(&self, found: Vec<Finding>) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (fault, problem) in found {
            if !self.waivers.iter().any(|it| it.excuses(fault, &problem.place)) && !problems.contains(&problem) {
                problems.push(problem);
            }
        }

        problems
    }

    fn findings(&self, last: &str) -> Result<Vec<Finding>, Problems> {
        let last = Description::parse(last)?;
        let this = self.description()?;
        let mut found = Vec::new();
        let mut report = |fault: Fault, place: &str, text: String| found.push((fault, Problem::new(place, text)));
        for (way, writer, reader) in [(Way::Forward, &last, &this), (Way::Back, &this, &last)] {
            let fault = way.fault(Fault::New);
            let lacks_kind = |kind| !reader.parts.contains_key(&format!("{kind}/message"));
            for place in writer.parts.keys().filter(|place| !reader.parts.contains_key(*place)) {
                match writer.split(place)[..] {
                    [kind, "message"] if way == Way::Forward => report(fault, kind, way.lacks("kind", kind)),
                    [kind, ..] if lacks_kind(kind) => {}
                    [_, "args"] => report(fault, place, way.lacks("ordinary kind", place)),
                    [_, "state"] => report(fault, place, way.lacks_handover(place)),
                    [_, sort @ ("activity" | "ask"), _] => report(fault, place, way.lacks(sort, place)),
                    [_, "alarm", "*"] => {}
                    [kind, "alarm", ..] if reader.parts.contains_key(&format!("{kind}/alarm/*")) => {}
                    [_, sort @ ("map" | "log" | "alarm"), ..] if way == Way::Forward => {
                        report(fault, place, way.lacks(sort, place))
                    }
                    _ => {}
                }
            }
        }

        for (place, part) in &self.parts {
            if let Some((last, this)) = last.parts.get(place).zip(this.parts.get(place)) {
                found.extend(Change { place, last, this, part }.findings());
            }
        }

        Ok(found)
    }

    /// [`Release::check`] against a file, for a unit test. If the environment variable `PROCESS_HUB_RECORD_RELEASE` is
    /// `1` or `true`, it writes this release's description to the file instead, and keeps that file's notes on removed
    /// parameters.
    ///
    /// # Panics
    /// When the check finds a problem, a waiver such as [`Release::unused`] excuses nothing, or the file cannot be used.
    #[track_caller]
    pub fn assert_follows(&self, file: impl AsRef<Path>) {
        let file = file.as_ref();
        let records = std::env::var_os(RECORD).is_some_and(|value| value == "1" || value == "true");
        let checked = if records {
            describe_after(self, &std::fs::read_to_string(file).unwrap_or_default())
                .map_or_else(|problems| Ok(Err(problems)), |it| std::fs::write(file, it).map(Ok))
        } else {
            std::fs::read_to_string(file).map(|last| self.check_with_leftovers(&last))
        };

        match checked {
            Ok(Ok(())) => {}
            Ok(Err(problems)) => panic!("this release cannot follow the one in {}:\n{problems}", file.display()),
            Err(error) => panic!("{}: {error}: run this test with {RECORD}=1 on the deployed release", file.display()),
        }
    }

    fn description(&self) -> Result<Description, Problems> {
        let mut parts = BTreeMap::new();
        let mut problems = self.mistakes.clone();
        for (place, part) in &self.parts {
            let (shape, found) = (part.describe)(&self.samples);
            problems.extend(found.lacking.iter().map(|name| {
                Problem::new(
                    place,
                    format!("`{name}` cannot be described: pass values of it, or of a type around it, to `sample`"),
                )
            }));

            parts.insert(place.clone(), Described::of(part, shape, found.values.iter().cloned()));
        }

        Problems::of(problems).map(|()| Description { format: FORMAT, parts })
    }
}

/// Like [`Release::describe`], and keeps the parameters that were removed since `last` or before. A `last` that
/// cannot be read has none, because a new recording is the remedy for such a file.
///
/// # Errors
/// As [`Release::describe`].
pub fn describe_after(release: &Release, last: &str) -> Result<String, Problems> {
    let mut this = release.description()?;
    for (place, last) in Description::parse(last).map(|last| last.parts).unwrap_or_default() {
        if let Some(part) = this.parts.get_mut(&place) {
            part.remember_removed(&last);
        }
    }

    Ok(this.text())
}
