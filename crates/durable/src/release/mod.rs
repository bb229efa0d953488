//! Checks a release of your program before it is deployed: in a unit test against the description of the last release,
//! and against the live store. Begin with [`Release`]. `docs/durable/recipe-release.md` in the project's source has an example.

mod store;
mod versions;

use std::fmt;
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use litemap::LiteMap;
use process_hub_typed::__private::release::{EventPart, Part, ReleaseParts};
use process_hub_typed::{Child, Publisher};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::store::StoreCheck;
use self::versions::{IndexState, Read, Stored, Versioned};
use crate::index::Index;
use crate::kind::Durable;
use crate::record::{State, encode_value};
use crate::requests::{Activity, Results};
use crate::rows::table::Table;
use crate::rows::{Log, Map, MapKey};
use crate::tasks::{AnyKind, Typed, read_state};

/// The kinds of one release of your program. This is `process_hub::release::Release` with durable kinds added.
///
/// A *place* names a type or a part of one, such as `order/message::Pay.cents`. Each problem begins with its place.
#[derive(Default)]
#[must_use]
pub struct Release {
    all: process_hub_typed::release::Release,
    durable_kinds: Vec<&'static str>,
    /// The states, maps and logs, by place.
    versioned: LiteMap<String, Arc<Versioned>>,
}

/// The types of the kind `D`. List its maps, logs and activities, which the trait does not reveal.
#[must_use]
pub struct Types<D> {
    parts: LiteMap<String, Part>,
    versioned: LiteMap<String, Arc<Versioned>>,
    kind: PhantomData<fn() -> D>,
}

// These two types are no re-exports of the driver's, because the semver checks would report that as their removal.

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

process_hub_core::debug_as_sentence!(Problems);

impl Release {
    /// A release without kinds.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a durable kind.
    pub fn kind<D: Durable>(mut self, types: Types<D>) -> Self {
        for activity in Results::<D>::declared().activities() {
            let place = format!("{}/activity/{}", D::KIND, activity.policy.name);
            if !types.parts.contains_key(&place) {
                self.all = self.all.mistake(&place, "list it with `Types::activity`".to_owned());
            }
        }
        let place = format!("{}/event", D::KIND);
        if !D::KEEP_EVENTS.is_zero() && !types.parts.contains_key(&place) {
            self.all = self
                .all
                .mistake(&place, "the kind stores its events: list them with `Types::events`".to_owned());
        }
        if let Err(text) = Typed::<D>(PhantomData).check() {
            self.all = self.all.mistake(D::KIND, text);
        }

        self.durable_kinds.push(D::KIND);
        for (place, versioned) in types.versioned {
            self.versioned.insert(place, versioned);
        }
        Self { all: self.all.with_parts(D::KIND, types.parts), ..self }
    }

    /// Adds an ordinary kind: its arguments, messages and replies, and the events, the subscribers and the state that its
    /// macro declares.
    pub fn child<C: Child>(self) -> Self {
        Self { all: self.all.child::<C>(), ..self }
    }

    /// Adds an ordinary kind whose own [`Child::prepare_handover`] returns `State::of` an `S`.
    pub fn child_with_state<C: Child, S: Serialize + DeserializeOwned>(self) -> Self {
        Self { all: self.all.child_with_state::<C, S>(), ..self }
    }

    /// Adds the events of an ordinary kind that implements [`Publisher`] by hand.
    pub fn events<C: Child + Publisher>(self) -> Self {
        Self { all: self.all.events::<C>(), ..self }
    }

    /// Adds a value of a type that the check cannot describe: an untagged or internally tagged enum, a struct with
    /// `flatten`, or a type that validates its input. Give one for each variant. Only the samples of such a type are
    /// compared.
    pub fn sample<T: Serialize + DeserializeOwned>(self, value: &T) -> Self {
        Self { all: self.all.sample(value), ..self }
    }

    /// Confirms that this release knows a new variant, field or activity, but never writes it. The place of a message
    /// or query includes the reply of the same name. This excuses no change of a type or version.
    pub fn unused(self, place: &str) -> Self {
        Self { all: self.all.unused(place), ..self }
    }

    /// Confirms that the last release may ignore a new field of a state or a row. Its nodes keep the field's value through
    /// their turns, but neither read nor update it. A field that they must not ignore needs a higher
    /// [`VERSION`](Durable::VERSION) instead.
    pub fn ignorable(self, place: &str) -> Self {
        Self { all: self.all.ignorable(place), ..self }
    }

    /// Accepts that the last release cannot read a place: its nodes refuse such values during the deployment, and there
    /// is no rollback. This excuses no field that those nodes would ignore or erase.
    pub fn one_way(self, place: &str) -> Self {
        Self { all: self.all.one_way(place), ..self }
    }

    /// Confirms that the last release no longer writes a place, and that the store has no such values. For a field,
    /// it accepts that the stored values are lost.
    pub fn retired(self, place: &str) -> Self {
        Self { all: self.all.retired(place), ..self }
    }

    /// The description of this release's types, as JSON. Commit it with each release that you deploy.
    ///
    /// # Errors
    /// When a type needs a [sample](Release::sample), or an activity or a stored event is not listed.
    pub fn describe(&self) -> Result<String, Problems> {
        self.all.describe().map_err(Problems::from_driver)
    }

    /// Checks that this release and the described one can read each other's values.
    ///
    /// # Errors
    /// Every change that would break a deployment or its rollback, and the errors of [`Release::describe`].
    pub fn check(&self, last: &str) -> Result<(), Problems> {
        self.all.check(last).map_err(Problems::from_driver)
    }

    /// [`Release::check`] against a file, for a unit test. If the environment variable `PROCESS_HUB_RECORD_RELEASE` is
    /// `1` or `true`, it writes this release's description to the file instead, and keeps that file's notes on removed
    /// parameters.
    ///
    /// # Panics
    /// When the check finds a problem, a waiver such as [`Release::unused`] excuses nothing, or the file cannot be used.
    #[track_caller]
    pub fn assert_follows(&self, file: impl AsRef<Path>) {
        self.all.assert_follows(file);
    }
}

impl<D: Durable> Types<D> {
    /// The kind's state, messages, queries and replies, and the events that its macro declares.
    pub fn new() -> Self {
        fn state<D: Durable>(version: u32, bytes: &[u8]) -> Result<D, String> {
            read_state(Some(State { version, bytes: Bytes::copy_from_slice(bytes) })).map_err(|refusal| refusal.text)
        }

        let index: IndexState = |version, bytes| Index::of(&state::<D>(version, bytes)?);
        let state = Versioned {
            read: Box::new(|version, bytes, _| state::<D>(version, bytes).map(|it| encode_value(&it))),
            has_key: |_| true,
            retired: D::RETIRED_FIELDS,
            stored: Stored {
                version: D::VERSION,
                reads: D::READS,
                index_version: D::INDEX_VERSION,
                ..Stored::default()
            },
            index: Some((Typed::<D>(PhantomData).declared_index(), index)),
        };

        let types = Self { parts: LiteMap::new(), versioned: LiteMap::new(), kind: PhantomData };
        let types = types
            .with_versions::<D>("state", state)
            .with("message", Part::requests::<D::Message>(D::__MESSAGES, D::__ANSWERS))
            .with("query", Part::requests::<D::Query>(D::__QUERIES, &[]));
        let types = types.with("reply", Part::of::<D::Reply>());

        let mut event = EventPart::default();
        D::__show_event(&mut event);
        let types = event.0.into_iter().fold(types, |types, part| types.with("event", part));
        let types = D::ALARM_NAMES
            .iter()
            .fold(types, |types, name| types.with(&format!("alarm/{name}"), Part::of::<()>()));
        Results::<D>::declared()
            .asked_kinds()
            .fold(types, |types, kind| types.with(&format!("ask/{kind}"), Part::of::<()>()))
    }

    /// Adds the events of a kind that implements [`Publisher`] by hand.
    pub fn events(self) -> Self
    where
        D: Publisher,
    {
        self.with("event", Part::of::<D::Event>())
    }

    /// Adds a map.
    pub fn map<K: MapKey, V: Serialize + DeserializeOwned + 'static>(self, map: Map<K, V>) -> Self {
        self.table(map.table, K::name(), |key| K::from_bytes(key).is_some())
    }

    /// Adds a log.
    pub fn log<V: Serialize + DeserializeOwned + 'static>(self, log: Log<V>) -> Self {
        self.table(log.table, "", |_| true)
    }

    /// Adds an activity, if [`Durable::results`] declares it.
    pub fn activity<A: Activity>(self) -> Self {
        if !Results::<D>::declared()
            .activities()
            .any(|it| it.type_id == std::any::TypeId::of::<A>())
        {
            return self;
        }

        let types = self.with(&format!("activity/{}", A::NAME), Part::of::<A>());
        types.with(&format!("output/{}", A::NAME), Part::of::<A::Output>())
    }

    fn table<V: Serialize + DeserializeOwned + 'static>(
        self,
        table: Table<V>,
        key: &'static str,
        has_key: fn(&[u8]) -> bool,
    ) -> Self {
        let table = table.comparing();
        let kind = (D::VERSION, D::READS);
        let (version, reads) = table.versions(kind);
        let has_own_version = table.version.is_some();
        let stored = Stored {
            version,
            reads,
            index_version: 0,
            key: key.to_owned(),
            has_own_version,
            inherited: table.inherited,
            migrates: table.migrate.is_some(),
        };

        let read: Read = Box::new(move |version, bytes, layout| {
            let decoded = layout
                .check_key(key)
                .and_then(|()| table.decode(&[&version.to_be_bytes(), bytes].concat(), kind, layout));
            decoded
                .map(|value| encode_value(&value))
                .map_err(|refusal| format!("a row {}", refusal.text))
        });

        self.with_versions::<V>(
            &table.label(),
            Versioned { read, has_key, retired: D::RETIRED_FIELDS, stored, index: None },
        )
    }

    fn with_versions<T: Serialize + DeserializeOwned>(mut self, name: &str, versioned: Versioned) -> Self {
        let versioned = Arc::new(versioned);
        self.versioned.insert(format!("{}/{name}", D::KIND), versioned.clone());

        let version = versioned.stored.version;
        let part = Part::stored::<T>(versioned.clone(), D::RETIRED_FIELDS, move |bytes| {
            versioned.read_recorded(version, bytes)
        });
        self.with(name, part)
    }

    fn with(mut self, name: &str, part: Part) -> Self {
        self.parts.insert(format!("{}/{name}", D::KIND), part);
        self
    }
}

impl<D: Durable> Default for Types<D> {
    fn default() -> Self {
        Self::new()
    }
}

impl Problem {
    fn new(place: &str, text: String) -> Self {
        Self { place: place.to_owned(), text }
    }
}

impl Problems {
    fn of(problems: Vec<Problem>) -> Result<(), Self> {
        if problems.is_empty() { Ok(()) } else { Err(Self(problems)) }
    }

    fn from_driver(problems: process_hub_typed::release::Problems) -> Self {
        Self(
            problems
                .list()
                .iter()
                .map(|it| Problem::new(&it.place, it.text.clone()))
                .collect(),
        )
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

impl fmt::Debug for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.all.fmt(f)
    }
}

impl<D> fmt::Debug for Types<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.parts.keys()).finish()
    }
}
