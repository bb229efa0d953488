//! The parts of a stored state or row that this release does not read. A turn carries such a field through unchanged if
//! it can, and is refused if it would erase a value.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use process_hub_typed::__private::layer::carry::{Names, Obstacle, carry};
use process_hub_typed::__private::layer::fields::{self, Difference};
use process_hub_typed::__private::layer::{self, Branch, Tree};

use crate::env::Env;
use crate::kind::Durable;
use crate::record::digest;
use crate::rewrite::MOST_TRIALS;

/// Decodes a stored value, with any conversion, and encodes the result.
type Rewrite<'a> = &'a dyn Fn(&[u8]) -> Option<Bytes>;

/// The names whose values a kind may drop.
#[derive(Clone)]
pub(crate) struct Retired {
    kind: &'static str,
    listed: &'static [&'static str],
    env: Env,
}

impl Retired {
    pub(crate) fn of<D: Durable>(env: Env) -> Self {
        Self { kind: D::KIND, listed: D::RETIRED_FIELDS, env }
    }

    /// Whether the kind lists the name, or an operator's label retires it.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.listed.contains(&name)
            || matches!(&self.env, Env::Node(node) if layer::is_retired_by_label(node.layer.hub(), self.kind, name))
    }
}

/// A stored value, and how it differs from the same value as this release writes it.
pub(crate) struct Unread {
    stored: Bytes,
    read: Bytes,
    is_converted: bool,
    fields: Difference,
    /// The variants that `#[serde(other)]` replaces.
    variants: Vec<String>,
}

/// A value to store, with the fields that it carries.
pub(crate) struct Kept {
    pub(crate) bytes: Bytes,
    /// The stored values that it lacks, including the retired ones.
    pub(crate) erased: Vec<Erased>,
}

impl Unread {
    /// Compares `stored` with `read`, its result under `rewrite`. `None` if nothing is unread.
    pub(crate) fn of(stored: &Bytes, read: Bytes, is_converted: bool, rewrite: Rewrite<'_>) -> Option<Self> {
        // A hash map has another order each time, and must not cost a comparison in each turn.
        if fields::are_alike(stored, &read) {
            return None;
        }

        // A conversion may fall back on another type, and so accept a wrong value in a field that it does read.
        let accepts =
            |trial: &[u8]| rewrite(trial).is_some_and(|again| !is_converted || digest(&again) == digest(&read));
        let fields = Difference::between(stored, &read, &accepts);
        let variants = unknown_variants(stored, &read, rewrite);

        let is_whole = fields.unknown.is_empty() && fields.blank.is_empty() && variants.is_empty();
        (!is_whole).then(|| Self { stored: stored.clone(), read, is_converted, fields, variants })
    }

    /// Whether a field has a value that this release does not read, and that is not retired.
    pub(crate) fn has_value(&self, is_retired: &dyn Fn(&str) -> bool) -> bool {
        self.fields.unknown.iter().any(|name| !is_retired(name))
    }

    /// A value that even a turn without any change would erase, and that is not retired.
    pub(crate) fn certain_loss(&self, is_retired: &dyn Fn(&str) -> bool) -> Option<Erased> {
        let Kept { erased, .. } = self.keep(self.read.clone(), usize::MAX, is_retired);
        erased.into_iter().find(|part| !is_retired(&part.name))
    }

    /// Adds the unread fields to the `changed` value, which may grow to `limit` bytes.
    pub(crate) fn keep(&self, changed: Bytes, limit: usize, is_retired: &dyn Fn(&str) -> bool) -> Kept {
        let names = self.fields.unknown.iter().chain(&self.fields.blank).map(String::as_str);
        let (dropped, carried): (Vec<_>, Vec<_>) = names.partition(|name| is_retired(name));
        let names = Names { carried: &carried, dropped: &dropped };

        let mut lost = self.fields.unknown.clone();
        let (bytes, cause) = match self.carry(&changed, names, limit) {
            Ok(bytes) => {
                lost.retain(|name| dropped.contains(&name.as_str()));
                (bytes, Cause::Retired)
            }
            Err(cause) => {
                // The refusal names only the fields that are in doubt.
                if let Cause::Uncertain(names) = &cause {
                    lost.clone_from(names);
                }
                (changed, cause)
            }
        };

        let fields = lost.into_iter().map(|name| Erased { name, cause: cause.clone(), table: None });
        let variants = self.variants.iter().cloned();
        let variants = variants.map(|name| Erased { name, cause: Cause::Variant, table: None });
        Kept { bytes, erased: fields.chain(variants).collect() }
    }

    fn carry(&self, changed: &Bytes, names: Names<'_>, limit: usize) -> Result<Bytes, Cause> {
        if names.carried.is_empty() {
            return Ok(changed.clone());
        }
        // An earlier version has no fields of a later release, and a conversion may change any place.
        if self.is_converted {
            return Err(Cause::Converted);
        }
        // Even a blank field must not stay then: beside its new name, it would hide the rename from both releases.
        if self.fields.lacks_field {
            return Err(Cause::Renamed);
        }

        match carry(&self.stored, &self.read, changed, names) {
            Ok(bytes) if bytes.len() <= limit => Ok(bytes.into()),
            Ok(_) | Err(Obstacle::NotPlain) => Err(Cause::TooLarge),
            Err(Obstacle::Uncertain(names)) => Err(Cause::Uncertain(names)),
        }
    }
}

fn unknown_variants(stored: &[u8], written: &[u8], rewrite: Rewrite<'_>) -> Vec<String> {
    let Some((tree, written_tree)) = Tree::of(stored).zip(Tree::of(written)) else { return Vec::new() };
    let mut tried = Vec::new();
    let mut unknown = Vec::new();
    tree.changes(Some(&written_tree), &mut Vec::new(), &mut |path, part, counterpart| {
        let (Tree::Text(name), Some(Tree::Text(_))) = (part, counterpart) else { return };
        if tried.len() == MOST_TRIALS || tried.contains(&name) {
            return;
        }
        tried.push(name);

        let trial = |path: &[Branch<'_>], wrong| {
            catch_unwind(AssertUnwindSafe(|| rewrite(&tree.with(path, wrong))))
                .ok()
                .flatten()
        };

        // An alias also changes a name, but no other name gives the same result. A field that the type writes and
        // never reads takes even a misfit.
        let takes_any_name = trial(path, Tree::Text("\0".to_owned())).is_some_and(|it| digest(&it) == digest(written));
        if takes_any_name && trial(path, Tree::misfit()).is_none() {
            unknown.push(name.clone());
        }
    });

    unknown
}

/// Why a turn does not keep a value.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Cause {
    Retired,
    Variant,
    Converted,
    Renamed,
    /// Has the names of all such fields.
    Uncertain(Vec<String>),
    TooLarge,
}

/// A stored field or variant that a turn would erase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Erased {
    pub(crate) name: String,
    cause: Cause,
    /// The map or log that has the value, or `None` for the state.
    table: Option<&'static str>,
}

impl Erased {
    pub(crate) fn in_table(self, table: &'static str) -> Self {
        Self { table: Some(table), ..self }
    }
}

impl fmt::Display for Erased {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sort = if self.cause == Cause::Variant { "variant" } else { "field" };
        write!(f, "the {sort} {} of ", fields::quoted(&self.name))?;
        match self.table {
            Some(table) => write!(f, "a row in `{table}`"),
            None => f.write_str("its state"),
        }
    }
}

/// The refusal of a turn that would erase these parts.
pub(crate) fn would_erase(kind: &str, parts: &[Erased]) -> String {
    let why = match parts.first().map(|part| &part.cause) {
        Some(Cause::Renamed) => ", and which looks renamed since another field is missing",
        Some(Cause::Converted) => ", and which the conversion does not read",
        Some(Cause::Uncertain(_)) => {
            ", and whose place is uncertain since its struct has changed in a list or has moved"
        }
        Some(Cause::TooLarge) => ", and has no room to keep",
        Some(Cause::Retired | Cause::Variant) | None => "",
    };

    let names = Vec::from_iter(parts.iter().map(|part| part.name.as_str()));
    let parts = Vec::from_iter(parts.iter().map(Erased::to_string)).join(", and ");
    format!(
        "a turn would erase {parts}, which this release does not know{why}: run a release that knows it, or give a \
         renamed one `#[serde(alias)]`; {}",
        layer::how_to_retire(kind, &names)
    )
}
