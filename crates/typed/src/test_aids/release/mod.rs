//! Checks a release of your program before it is deployed, in a unit test against the description of the last release.
//! Begin with [`Release`]. Needs the feature `json`. `docs/children/releases.md` in the project's source has an example.

mod bincode;
pub(crate) mod change;
pub(crate) mod compare;
mod confusion;
pub(crate) mod description;
mod fields;
mod parameters;
pub(crate) mod part;
mod shape;
pub(crate) mod values;

use std::any::type_name;
use std::fmt;

use litemap::LiteMap;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::compare::Fault;
use self::part::{EventPart, Keeping, MovedPart, Part};
use self::shape::{Given, Samples};
use crate::Publisher;
use crate::child::{Child, has_handover};

/// The kinds of one release of your program. A program with durable kinds uses `durable::release::Release`, which takes
/// both sorts.
///
/// A *place* names a type or a part of one, such as `game/message::add.points`. Each problem begins with its place.
///
#[doc = include_str!("limits.md")]
#[derive(Default)]
#[must_use]
pub struct Release {
    kinds: Vec<&'static str>,
    /// By place.
    parts: LiteMap<String, Part>,
    samples: Given,
    waivers: Vec<Waiver>,
    mistakes: Vec<Problem>,
}

/// One call of a method such as [`Release::unused`].
struct Waiver {
    method: &'static str,
    faults: &'static [Fault],
    place: String,
}

/// A reason not to deploy a release.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// See [`Release`].
    pub place: String,
    /// The problem, and its remedy.
    pub text: String,
}

/// One or more problems. Each is displayed on a line of its own.
#[derive(Clone, PartialEq, Eq)]
pub struct Problems(Vec<Problem>);

impl Release {
    /// A release without kinds.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an ordinary kind: its arguments, messages and replies, and the events, the subscribers and the state that its
    /// macro declares.
    pub fn child<C: Child>(self) -> Self {
        let mut moved = MovedPart::default();
        C::__show_moved(&mut moved);
        if moved.0.is_none() && has_handover::<C>() {
            let text = "the kind has its own `prepare_handover`: name the type of its state with `child_with_state`";
            return self.mistake(C::KIND, text.to_owned());
        }

        self.ordinary::<C>(moved.0)
    }

    /// Adds an ordinary kind whose own [`Child::prepare_handover`] returns `State::of` an `S`.
    pub fn child_with_state<C: Child, S: Serialize + DeserializeOwned>(self) -> Self {
        self.ordinary::<C>(Some(Part::state::<S>(Keeping::OwnCallbacks)))
    }

    /// Adds the events of an ordinary kind that implements [`Publisher`] by hand.
    pub fn events<C: Child + Publisher>(mut self) -> Self {
        self.parts.insert(format!("{}/event", C::KIND), Part::of::<C::Event>());
        self
    }

    fn ordinary<C: Child>(self, state: Option<Part>) -> Self {
        let mut event = EventPart::default();
        C::__show_event(&mut event);
        let mut subscriber = EventPart::default();
        C::__show_subscriber(&mut subscriber);

        let parts = [
            ("args", Part::args::<C>()),
            ("message", Part::encoded::<C::Message>(C::__MESSAGES, C::ENCODING)),
            ("reply", Part::encoded::<C::Reply>(&[], C::ENCODING)),
        ];
        let state = state.map(|mut part| {
            part.retired = C::RETIRED_FIELDS;
            ("state", part)
        });
        let parts = parts.into_iter().chain(state);
        let parts = parts.chain(event.0.map(|part| ("event", part)));
        let parts = parts.chain(subscriber.0.map(|part| ("subscriber", part)));
        self.with_parts(C::KIND, parts.map(|(name, part)| (format!("{}/{name}", C::KIND), part)))
    }

    /// Adds a value of a type that the check cannot describe: an untagged or internally tagged enum, a struct with
    /// `flatten`, or a type that validates its input. Give one for each variant. Only the samples of such a type are
    /// compared.
    pub fn sample<T: Serialize + DeserializeOwned>(mut self, value: &T) -> Self {
        let rewrite: fn(&serde_json::Value) -> _ = |json| serde_json::to_value(T::deserialize(json)?);
        let samples = self
            .samples
            .entry(type_name::<T>())
            .or_insert(Samples { values: Vec::new(), rewrite: Some(rewrite) });
        match serde_json::to_value(value) {
            Ok(json) => samples.values.push(json),
            Err(error) => self
                .mistakes
                .push(Problem::new(type_name::<T>(), format!("a sample has no JSON form: {error}"))),
        }

        self
    }

    /// Confirms that this release knows a new variant, field or activity, but never writes it. The place of a message
    /// or query includes the reply of the same name. This excuses no change of a type or version.
    pub fn unused(self, place: &str) -> Self {
        self.waive("unused", &[Fault::New, Fault::Erased, Fault::Ignored], place)
    }

    /// Accepts that the last release cannot read a place: its nodes refuse such values during the deployment, and there
    /// is no rollback. This excuses no field that those nodes would erase.
    pub fn one_way(self, place: &str) -> Self {
        self.waive("one_way", &[Fault::New, Fault::Changed], place)
    }

    /// Confirms that the last release no longer writes a place, and that no such values are stored. For a field,
    /// it accepts that the stored values are lost. It excuses no field for which a node would refuse a state: list that
    /// one in [`Child::RETIRED_FIELDS`].
    pub fn retired(self, place: &str) -> Self {
        self.waive("retired", &[Fault::Forward], place)
    }

    fn waive(mut self, method: &'static str, faults: &'static [Fault], place: &str) -> Self {
        self.waivers.push(Waiver { method, faults, place: place.to_owned() });
        self
    }
}

/// Lets another crate add its kinds to a [`Release`].
pub trait ReleaseParts {
    /// Adds the types of a kind, by their places.
    fn with_parts(self, kind: &'static str, parts: impl IntoIterator<Item = (String, Part)>) -> Self;

    /// The type at a place.
    #[must_use]
    fn part(&self, place: &str) -> Option<&Part>;

    /// Adds a problem that keeps the release from being described.
    fn mistake(self, place: &str, text: String) -> Self;

    /// Confirms that the last release may ignore a new field of a stored value.
    fn ignorable(self, place: &str) -> Self;
}

impl ReleaseParts for Release {
    fn with_parts(mut self, kind: &'static str, parts: impl IntoIterator<Item = (String, Part)>) -> Self {
        self.kinds.push(kind);
        for (place, part) in parts {
            self.parts.insert(place, part);
        }

        // The kinds of different hubs may share a name, and would then hide each other's types.
        let has = |name| self.parts.contains_key(&format!("{kind}/{name}"));
        if has("args") && has("query") {
            let text =
                "an ordinary and a durable kind have this name: check them in two releases, each with its own file";
            return self.mistake(kind, text.to_owned());
        }

        self
    }

    fn part(&self, place: &str) -> Option<&Part> {
        self.parts.get(place)
    }

    fn mistake(mut self, place: &str, text: String) -> Self {
        self.mistakes.push(Problem::new(place, text));
        self
    }

    fn ignorable(self, place: &str) -> Self {
        self.waive("ignorable", &[Fault::Ignored], place)
    }
}

impl Waiver {
    fn excuses(&self, fault: Fault, place: &str) -> bool {
        let request = self
            .place
            .split_once("/message::")
            .or_else(|| self.place.split_once("/query::"));
        let is_reply = |(kind, method)| fault == Fault::New && is_within(place, &format!("{kind}/reply::{method}"));
        self.faults.contains(&fault) && (is_within(place, &self.place) || request.is_some_and(is_reply))
    }
}

fn is_within(place: &str, outer: &str) -> bool {
    let rest = place.strip_prefix(outer);
    rest.is_some_and(|rest| outer.is_empty() || rest.is_empty() || rest.starts_with(['/', '.', ':', '[']))
}

impl Problem {
    pub(crate) fn new(place: &str, text: String) -> Self {
        Self { place: place.to_owned(), text }
    }
}

/// A problem that another crate has found at `place`.
#[must_use]
pub fn problem_at(place: &str, text: String) -> Problem {
    Problem::new(place, text)
}

impl Problems {
    fn of(problems: Vec<Problem>) -> Result<(), Self> {
        if problems.is_empty() { Ok(()) } else { Err(Self(problems)) }
    }

    /// The problems.
    #[must_use]
    pub fn list(&self) -> &[Problem] {
        &self.0
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .try_for_each(|Problem { place, text }| writeln!(f, "{place}: {text}"))
    }
}

impl std::error::Error for Problems {}

process_hub_core::debug_as_sentence!(Problems);

impl fmt::Debug for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Release").field("kinds", &self.kinds).finish_non_exhaustive()
    }
}
