//! Finds the fields that a value loses when a type of another release reads it.
//!
//! The comparison walks the stored value beside the same value as the reader writes it again. A field that only the
//! stored value has is either unknown to the reader, or read under an alias, or skipped when empty. A *trial* tells
//! these apart: it replaces the field's value by one that fits no type, which only an unknown field lets pass. So the
//! comparison also sees into `flatten` and tagged enums, where serde hides the fields that it skips.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

use process_hub_core::config::limits;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::__private::IgnoredFields;
use crate::PACK_PREFIX;
use crate::pack::Splitter;
use crate::pack::parts::{Entry, NIL, Parts};

/// No type takes both: a map with the keys nil and false, which only a struct with `flatten` may accept, and `true`.
const MISFITS: [&[u8]; 2] = [&[0x82, 0xc0, 0x90, 0xc2, 0xc3], &[0xc3]];
/// Each trial decodes the whole value again. A name needs one or two trials, however often it occurs.
const MAX_TRIALS: usize = 256;
/// The search for a field's new name passes so many entries, because a map of data may have millions.
const MAX_FIELDS: usize = 256;
/// A message quotes this many bytes of a name.
const MAX_QUOTED: usize = 128;

/// How a stored value differs from the type that has read it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// The outermost fields that the type does not know, and whose values count. A blank value, which is nil, false, zero
    /// or empty, counts only if the default of a missing field would replace it by another.
    pub unknown: Vec<String>,
    /// The other fields that the type does not know.
    pub blank: Vec<String>,
    /// Whether the type writes a field that the stored value has under none of its names.
    pub lacks_field: bool,
}

impl Difference {
    /// Compares a state with the `value` that was decoded from it, skipping these fields.
    pub fn of_state<T: Serialize + DeserializeOwned>(stored: &[u8], value: &T, skipped: &IgnoredFields) -> Self {
        if !crate::has_mark(stored) {
            return Self::default();
        }

        let Ok(written) = crate::encode_named(value, limits::STATE) else { return Self::default() };
        compare(stored, &written, &skipped.names, &|bytes| crate::__private::decode_large::<T>(bytes).is_ok())
            .unwrap_or_default()
    }

    /// Compares a stored value with the one that its reader writes. `accepts` tells whether that reader takes a value.
    pub fn between(stored: &[u8], written: &[u8], accepts: &dyn Fn(&[u8]) -> bool) -> Self {
        compare(stored, written, &[], accepts).unwrap_or_default()
    }

    /// The unknown fields that look renamed, and for which a moving state is refused. A state that lacks no field comes
    /// from a release that has only added fields, and must be able to move back.
    pub fn renamed(&self, is_retired: impl Fn(&str) -> bool) -> Vec<&str> {
        if !self.lacks_field {
            return Vec::new();
        }

        self.unknown
            .iter()
            .map(String::as_str)
            .filter(|name| !is_retired(name))
            .collect()
    }
}

/// Whether two encoded values differ at most in their order, as a hash map does each time that it is written.
#[must_use]
pub fn are_alike(one: &[u8], other: &[u8]) -> bool {
    let counts = |bytes: &[u8]| {
        let mut counts = [0_usize; 256];
        for byte in bytes {
            counts[usize::from(*byte)] += 1;
        }
        counts
    };

    one == other || one.len() == other.len() && counts(one) == counts(other)
}

/// A name from an encoded value, for a message.
#[must_use]
pub fn quoted(name: &str) -> String {
    format!("`{}`", &name[..name.floor_char_boundary(MAX_QUOTED)])
}

/// The problem of a state with [renamed](Difference::renamed) fields, up to the way to drop them.
#[must_use]
pub fn renamed_problem(names: &[&str]) -> String {
    let names = Vec::from_iter(names.iter().map(|name| quoted(name))).join(", ");
    format!(
        "the state has a value in {names}, which this release does not know, and lacks another field: if that is a \
         rename, add `#[serde(alias)]`"
    )
}

/// The same part of the stored value and of the written one.
#[derive(Clone, Copy)]
struct Pair<'a> {
    stored: &'a [u8],
    written: &'a [u8],
    place: Place<'a>,
}

/// The depth of a part, and its name if it has one. Parts in the same place are taken to have the same type.
type Place<'a> = (usize, Option<&'a str>);

/// The reader's relation to a field that only the stored value has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Unknown,
    /// The type reads the field under an alias, or skips it when it writes.
    Read,
    /// The field lies within one that the type writes and never reads.
    Derived,
}

struct Comparison<'a> {
    stored: &'a [u8],
    stored_parts: Splitter<'a>,
    written_parts: Splitter<'a>,
    /// The names that the reader is known to have skipped. They need no trial.
    skipped: &'a [String],
    accepts: &'a dyn Fn(&[u8]) -> bool,
    trials: BTreeMap<Place<'a>, bool>,
    verdicts: BTreeMap<Place<'a>, Verdict>,
    /// A stack takes the place of recursion, because a value may be nested deeply.
    pending: Vec<Pair<'a>>,
    unknown: BTreeSet<&'a str>,
    /// The blank values that only the stored value has, by their place, each with the map around it. They are judged
    /// last, so that they cannot use up the trials.
    blanks: BTreeMap<(Place<'a>, &'a [u8]), Pair<'a>>,
    /// The values of the fields that only the written value has.
    defaults: BTreeSet<&'a [u8]>,
    /// The fields that only the written value has, less those that were read under another name. One sum serves the
    /// whole value, so that the items of a set, which are written in another order, cancel each other out.
    lacking: isize,
}

/// `None` if the values are alike, or one is no MessagePack.
fn compare(stored: &[u8], written: &[u8], skipped: &[String], accepts: &dyn Fn(&[u8]) -> bool) -> Option<Difference> {
    if are_alike(stored, written) {
        return None;
    }

    let (stored_parts, stored_value) = Splitter::new(stored.strip_prefix(&PACK_PREFIX)?)?;
    let (written_parts, written_value) = Splitter::new(written.strip_prefix(&PACK_PREFIX)?)?;
    let mut comparison = Comparison {
        stored,
        stored_parts,
        written_parts,
        skipped,
        accepts,
        trials: BTreeMap::new(),
        verdicts: BTreeMap::new(),
        pending: vec![Pair { stored: stored_value, written: written_value, place: (0, None) }],
        unknown: BTreeSet::new(),
        blanks: BTreeMap::new(),
        defaults: BTreeSet::new(),
        lacking: 0,
    };

    while let Some(pair) = comparison.pending.pop() {
        comparison.visit(pair)?;
    }

    Some(comparison.finish())
}

impl<'a> Comparison<'a> {
    fn finish(mut self) -> Difference {
        let lacks_field = self.lacking > 0;
        let mut blank = BTreeSet::new();
        for (((_, name), value), outer) in std::mem::take(&mut self.blanks) {
            let Some(name) = name.filter(|name| self.verdict(outer, name, value) == Verdict::Unknown) else { continue };
            if lacks_field && self.may_be_replaced(value) {
                self.unknown.insert(name);
            } else {
                blank.insert(name);
            }
        }

        Difference {
            blank: blank.difference(&self.unknown).map(|name| (*name).to_owned()).collect(),
            unknown: self.unknown.into_iter().map(str::to_owned).collect(),
            lacks_field,
        }
    }

    /// Whether a blank value would become another one, if a missing field is its field under a new name.
    fn may_be_replaced(&mut self, blank: &'a [u8]) -> bool {
        let has_parts = match self.stored_parts.split(blank) {
            Some(Parts::List(items)) => !items.is_empty(),
            Some(Parts::Map(entries)) => !entries.is_empty(),
            _ => false,
        };

        // Two different blanks without parts belong to different types, except for `Some(0)` and `None`.
        let mut others = self.defaults.iter().filter(|default| **default != blank);
        others.any(|default| has_parts || *default == NIL || !has_only_blanks(&mut self.written_parts, default))
    }

    fn visit(&mut self, pair: Pair<'a>) -> Option<()> {
        match (self.stored_parts.split(pair.stored)?, self.written_parts.split(pair.written)?) {
            (Parts::Map(stored), Parts::Map(written)) => self.maps(pair, &stored, &written),
            (Parts::List(stored), Parts::List(written)) => {
                for (stored, written) in stored.into_iter().zip(written) {
                    self.enter(pair, None, stored, written);
                }
            }
            _ => {}
        }

        Some(())
    }

    fn enter(&mut self, outer: Pair<'a>, name: Option<&'a str>, stored: &'a [u8], written: &'a [u8]) {
        if stored != written {
            self.pending.push(Pair { stored, written, place: (outer.place.0 + 1, name) });
        }
    }

    fn maps(&mut self, pair: Pair<'a>, stored: &[Entry<'a>], written: &[Entry<'a>]) {
        // The bytes of a name depend on the form.
        let key = |entry: &Entry<'a>| entry.name.ok_or(entry.key);
        let mut unmatched = BTreeMap::from_iter(written.iter().map(|entry| (key(entry), entry.value)));
        let mut surplus = Vec::new();
        for entry in stored {
            match (unmatched.remove(&key(entry)), entry.name) {
                (Some(written), _) => self.enter(pair, entry.name, entry.value, written),
                (None, Some(name)) => surplus.push((name, entry.value)),
                (None, None) => {}
            }
        }

        let is_added = |entry: &&Entry<'a>| entry.name.is_some() && unmatched.contains_key(&key(entry));
        let mut added = VecDeque::from_iter(written.iter().filter(is_added));
        self.lacking += added.len().cast_signed();

        for (name, value) in surplus {
            let is_blank = has_only_blanks(&mut self.stored_parts, value);
            if is_blank {
                self.blanks.insert(((pair.place.0 + 1, Some(name)), value), pair);
                if added.is_empty() {
                    continue;
                }
            }

            match self.verdict(pair, name, value) {
                Verdict::Unknown if !is_blank => _ = self.unknown.insert(name),
                Verdict::Read => {
                    // An empty value is under an alias only if it comes back. Otherwise the type has skipped it.
                    let is_empty = is_blank && value.len() == 1;
                    let at = added
                        .iter()
                        .take(MAX_FIELDS)
                        .position(|entry| !is_empty || entry.value == value);
                    match at.and_then(|at| added.remove(at)) {
                        Some(renamed) => self.enter(pair, Some(name), value, renamed.value),
                        None if is_empty => continue,
                        None => {}
                    }
                    self.lacking -= 1;
                }
                Verdict::Unknown | Verdict::Derived => {}
            }
        }

        self.defaults.extend(added.iter().map(|entry| entry.value));
    }

    fn verdict(&mut self, outer: Pair<'a>, name: &'a str, value: &'a [u8]) -> Verdict {
        let place = (outer.place.0 + 1, Some(name));
        if let Some(verdict) = self.verdicts.get(&place) {
            return *verdict;
        }
        if outer.place.0 > 0 && self.takes_anything(outer.place, outer.stored) {
            return Verdict::Derived;
        }

        let is_unknown = self.skipped.iter().any(|it| it == name) || self.takes_anything(place, value);
        let verdict = if is_unknown { Verdict::Unknown } else { Verdict::Read };
        self.verdicts.insert(place, verdict);
        verdict
    }

    /// Whether the reader accepts the stored value with a misfit in place of this part.
    fn takes_anything(&mut self, place: Place<'a>, part: &[u8]) -> bool {
        if let Some(result) = self.trials.get(&place) {
            return *result;
        }
        if self.trials.len() == MAX_TRIALS {
            return false;
        }

        let start = part.as_ptr().addr() - self.stored.as_ptr().addr();
        let result = MISFITS.iter().all(|misfit| {
            let trial = [&self.stored[..start], misfit, &self.stored[start + part.len()..]].concat();
            catch_unwind(AssertUnwindSafe(|| (self.accepts)(&trial))).unwrap_or(false)
        });
        self.trials.insert(place, result);
        result
    }
}

/// Whether an encoded value looks like the default of a field that is not used.
#[must_use]
pub fn is_blank(bytes: &[u8]) -> bool {
    let split = bytes.strip_prefix(&PACK_PREFIX).and_then(Splitter::new);
    split.is_some_and(|(mut splitter, value)| has_only_blanks(&mut splitter, value))
}

pub(crate) fn has_only_blanks<'a>(splitter: &mut Splitter<'a>, value: &'a [u8]) -> bool {
    let mut pending = vec![value];
    while let Some(value) = pending.pop() {
        match splitter.split(value) {
            Some(Parts::Text("") | Parts::Other { is_blank: true }) => {}
            Some(Parts::List(items)) => pending.extend(items),
            Some(Parts::Map(entries)) => pending.extend(entries.iter().map(|entry| entry.value)),
            _ => return false,
        }
    }

    true
}
