//! Checks a release of your program before it is deployed: in a unit test against the description of the last release,
//! and against the live store. Begin with [`Release`]. `docs/durable/recipe-release.md` in the project's source has an example.

mod compare;
mod description;
mod shape;
mod store;
mod values;

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use driver::layer;
use litemap::LiteMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::compare::Fault;
use self::shape::{Found, Given, Samples, Shape};
pub use self::store::StoreCheck;
use crate::index::{Declared, Index};
use crate::kind::Durable;
use crate::record::rows::Layout;
use crate::record::{State, encode_value, is_default};
use crate::requests::{Activity, Results};
use crate::rows::table::Table;
use crate::rows::{Log, Map, MapKey};
use crate::tasks::{AnyKind, Typed, read_state};

/// The durable kinds of one release of your program.
///
/// A *place* names a type or a part of one, such as `order/message::Pay.cents`. Each problem begins with its place.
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

/// One call of [`Release::unused`], [`Release::one_way`] or [`Release::retired`].
struct Waiver {
    method: &'static str,
    faults: &'static [Fault],
    place: String,
}

/// The types of the kind `D`. List its maps, logs and activities, which the trait does not reveal.
#[must_use]
pub struct Types<D> {
    parts: LiteMap<String, Part>,
    kind: PhantomData<fn() -> D>,
}

/// Decodes a value of the given version, with any conversion. Returns the value encoded again.
type Read = Box<dyn Fn(u32, &[u8], &Layout) -> Result<Bytes, String> + Send + Sync>;
/// Decodes a state of the given version, and indexes it.
type IndexState = fn(u32, &[u8]) -> Result<Option<Arc<Index>>, String>;

/// One type, erased.
struct Part {
    describe: fn(&Given) -> (Shape, Found),
    read: Read,
    has_key: fn(&[u8]) -> bool,
    stored: Option<Stored>,
    /// Only a state has this.
    index: Option<(Declared, IndexState)>,
}

/// The versions of a state, map or log.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Stored {
    version: u32,
    reads: u32,
    index_version: u32,
    key: String,
    has_own_version: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    inherited: (u32, u32),
    migrates: bool,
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

process_hub_core::debug_as_sentence!(Problems);

impl Release {
    /// A release without kinds.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a kind.
    pub fn kind<D: Durable>(mut self, types: Types<D>) -> Self {
        let places = Results::<D>::declared()
            .activities()
            .map(|it| format!("{}/activity/{}", D::KIND, it.policy.name))
            .collect::<Vec<_>>();
        let unlisted = places.iter().filter(|place| !types.parts.contains_key(*place));
        self.mistakes
            .extend(unlisted.map(|place| Problem::new(place, "list it with `Types::activity`".to_owned())));
        self.mistakes
            .extend(Typed::<D>(PhantomData).check().err().map(|text| Problem::new(D::KIND, text)));
        self.kinds.push(D::KIND);

        for (place, part) in types.parts {
            self.parts.insert(place, part);
        }

        self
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
        self.waive("unused", &[Fault::New, Fault::Erased], place)
    }

    /// Accepts that the last release cannot read a place: its nodes refuse such values during the deployment, and there
    /// is no rollback. This excuses no field that those nodes would erase.
    pub fn one_way(self, place: &str) -> Self {
        self.waive("one_way", &[Fault::New, Fault::Changed], place)
    }

    /// Confirms that the last release no longer writes a place, and that the store has no such values. For a field,
    /// it accepts that the stored values are lost.
    pub fn retired(self, place: &str) -> Self {
        self.waive("retired", &[Fault::Forward], place)
    }

    fn waive(mut self, method: &'static str, faults: &'static [Fault], place: &str) -> Self {
        self.waivers.push(Waiver { method, faults, place: place.to_owned() });
        self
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

impl<D: Durable> Types<D> {
    /// The kind's state, messages, queries and replies.
    pub fn new() -> Self {
        fn state<D: Durable>(version: u32, bytes: &[u8]) -> Result<D, String> {
            read_state(Some(State { version, bytes: Bytes::copy_from_slice(bytes) })).map_err(|refusal| refusal.text)
        }

        let index: IndexState = |version, bytes| Index::of(&state::<D>(version, bytes)?);
        let state = Part {
            read: Box::new(|version, bytes, _| state::<D>(version, bytes).map(|it| encode_value(&it))),
            stored: Some(Stored {
                version: D::VERSION,
                reads: D::READS,
                index_version: D::INDEX_VERSION,
                ..Stored::default()
            }),
            index: Some((Typed::<D>(PhantomData).declared_index(), index)),
            ..Part::of::<D>()
        };

        let types = Self { parts: LiteMap::new(), kind: PhantomData }.with("state", state);
        let types = types
            .with("message", Part::of::<D::Message>())
            .with("query", Part::of::<D::Query>());
        let types = types.with("reply", Part::of::<D::Reply>());
        let types = D::ALARM_NAMES
            .iter()
            .fold(types, |types, name| types.with(&format!("alarm/{name}"), Part::of::<()>()));
        Results::<D>::declared()
            .asked_kinds()
            .fold(types, |types, kind| types.with(&format!("ask/{kind}"), Part::of::<()>()))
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

        self.with(&table.label(), Part { read, has_key, stored: Some(stored), ..Part::of::<V>() })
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

impl Part {
    fn of<T: Serialize + DeserializeOwned>() -> Self {
        let decode: fn(&[u8]) -> _ = |bytes| {
            layer::decode::<T>(bytes)
                .map(|it| encode_value(&it))
                .map_err(|error| error.to_string())
        };
        let read: Read = Box::new(move |_, bytes, _| decode(bytes));
        Self {
            describe: shape::describe::<T>,
            read,
            has_key: |_| true,
            stored: None,
            index: None,
        }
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
        f.debug_struct("Release").field("kinds", &self.kinds).finish_non_exhaustive()
    }
}

impl<D> fmt::Debug for Types<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.parts.keys()).finish()
    }
}
