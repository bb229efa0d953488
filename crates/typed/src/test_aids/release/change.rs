//! Finds the problems of one type, from its descriptions in the last release and in this one.

use std::collections::BTreeSet;
use std::panic::catch_unwind;

use bytes::Bytes;
use serde_json::Value;

use super::compare::{Comparison, Fault, Finding, Way};
use super::description::{Described, hex, unhex};
use super::part::Part;
use super::values::{Recorded, Rewrite};
use super::{Problem, bincode, is_within};

/// One type in two releases.
#[derive(Debug)]
pub struct Change<'a> {
    pub(super) place: &'a str,
    pub(super) last: &'a Described,
    pub(super) this: &'a Described,
    pub(super) part: &'a Part,
}

impl Change<'_> {
    /// The place of the type.
    #[must_use]
    pub fn place(&self) -> &str {
        self.place
    }

    /// The last release's [`Versions::describe`](super::Versions::describe).
    #[must_use]
    pub fn last_versions(&self) -> Option<&Value> {
        self.last.stored.as_ref()
    }

    /// The values that the last release has recorded, each with its [`Versions::index`](super::Versions::index).
    pub fn last_values(&self) -> impl Iterator<Item = (Vec<u8>, Option<&Value>)> {
        self.last
            .values
            .iter()
            .filter_map(|(value, index)| Some((unhex(value)?, index.as_ref())))
    }

    /// The problems that the shapes show in one direction. `erases` is whether the reader would store a value again
    /// although it does not know all its parts.
    #[must_use]
    pub fn misfits(&self, way: Way, erases: bool) -> Vec<Finding> {
        self.comparison(way, erases).found
    }

    /// The outermost fields that a conversion never reads.
    #[must_use]
    pub fn ignored(&self, rewrite: Rewrite<'_>) -> BTreeSet<String> {
        self.recorded().ignored(rewrite)
    }

    /// The problems of a type that this release reads without a conversion.
    #[must_use]
    pub fn unconverted(&self, erases: bool, rewrite: Rewrite<'_>) -> Vec<Finding> {
        let mut found = self.misfits(Way::Forward, false);
        found.extend(self.bincode_changes(Way::Forward, &found));
        self.add_losses(&mut found, rewrite);
        self.judge_removed_fields(&mut found, rewrite, "if it has a new name, add an `alias`");

        found.extend(self.back(erases));
        if !erases {
            found.extend(self.unblank_defaults(rewrite));
        }
        found
    }

    /// Adds the problems that only values show, unless `found` has their cause.
    pub fn add_losses(&self, found: &mut Vec<Finding>, rewrite: Rewrite<'_>) {
        // A type may misread its own values, such as an invalid default. That is no change of this release.
        let rewrite = |bytes: &[u8]| match self.this.values.contains_key(&hex(bytes)) {
            true => Ok(Bytes::copy_from_slice(bytes)),
            false => rewrite(bytes),
        };

        // Arguments in another layout are written again in another form, so they cannot be compared with the result.
        // The node reads the question within an answer on its own, and never as a part of this type.
        let relaid = self.comparison(Way::Forward, false).relaid;
        let is_question = |place: &&String| {
            let mut answers = self.part.answers.iter();
            answers.any(|(name, _)| is_within(place, &format!("{}::{name}", self.place)))
        };
        let questions = Vec::from_iter(relaid.iter().filter(is_question).cloned());
        let unreadable = self.recorded().without(&questions).unreadable(&rewrite);
        let lost = self.recorded().without(&relaid).lost(&rewrite, self.part.keeping.is_some());

        for new in [unreadable, lost].concat() {
            if !has_cause(found, &new) {
                found.push((Fault::Forward, new));
            }
        }
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let rewrite = |bytes: &[u8]| self.part.rewrite(bytes);
        if let Some(versions) = self.part.versions.as_ref().filter(|_| self.last.stored.is_some()) {
            return versions.compare(self);
        }
        if !self.is_migrated() {
            return self.unconverted(false, &rewrite);
        }

        let unreadable = self.recorded().unreadable(&rewrite);
        let forward = unreadable.into_iter().map(|problem| (Fault::Forward, problem));
        forward.chain(self.back(false)).collect()
    }

    /// Whether `migrate_args` converts the last release's arguments.
    fn is_migrated(&self) -> bool {
        let Some(is_migrated) = self.part.is_migrated else { return false };
        self.last_values()
            .any(|(value, _)| catch_unwind(|| is_migrated(&value)).unwrap_or(false))
    }

    fn back(&self, erases: bool) -> Vec<Finding> {
        let mut found = self.misfits(Way::Back, erases);
        found.extend(self.bincode_changes(Way::Back, &found));
        found
    }

    /// Replies have the caller's encoding, so bincode in either release concerns both directions.
    fn bincode_changes(&self, way: Way, found: &[Finding]) -> Vec<Finding> {
        if !self.last.is_bincode && !self.this.is_bincode {
            return Vec::new();
        }

        let changes = bincode::changes(self.place, &self.last.shape, &self.this.shape);
        let new = changes
            .into_iter()
            .filter(|problem| !found.iter().any(|(_, old)| old.place == problem.place));
        new.map(|problem| (way.fault(Fault::Changed), problem)).collect()
    }

    fn comparison(&self, way: Way, erases: bool) -> Comparison {
        let (written, read) = if way == Way::Forward {
            (self.last, self.this)
        } else {
            (self.this, self.last)
        };
        let mut comparison = Comparison::new(way, erases);
        comparison.arguments(self.place, written.content(), read.content());
        comparison
    }

    pub(super) fn recorded(&self) -> Recorded<'_> {
        Recorded {
            place: self.place,
            shape: &self.last.shape,
            values: self.last_values().map(|(value, _)| value).collect(),
        }
    }
}

fn has_cause(found: &[Finding], new: &Problem) -> bool {
    found
        .iter()
        .any(|(_, old)| is_within(&old.place, &new.place) || is_within(&new.place, &old.place))
}
