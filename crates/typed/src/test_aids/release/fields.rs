//! Judges the fields that a release removes from a state or a row, or adds to it, as its nodes would.

use process_hub_codec::__private::fields::is_blank;

use super::change::Change;
use super::compare::{Fault, Finding, Way};
use super::part::Keeping;
use super::values::Rewrite;
use super::{Problem, is_within};

impl Change<'_> {
    /// Replaces the problems of each field that this release never reads by the verdict of a node. `mend` is the way
    /// to keep such a field's values.
    pub fn judge_removed_fields(&self, found: &mut Vec<Finding>, rewrite: Rewrite<'_>, mend: &str) {
        let Some(keeping) = self.part.keeping else { return };
        let adds_field = !self.recorded().added(rewrite, |_| true).is_empty();

        for place in self.recorded().removed(rewrite) {
            let Some(name) = field_name(&place) else { continue };
            let is_retired = self.part.retired.contains(&name);
            let fault = match keeping {
                Keeping::Stored => Fault::Unretired,
                Keeping::Moved if adds_field => Fault::Unretired,
                // A node drops a field if the state lacks no other, and the kind's own callback may convert anything.
                Keeping::Moved | Keeping::OwnCallbacks => Fault::Forward,
            };

            found.retain(|(fault, problem)| *fault != Fault::Forward || !is_within(&problem.place, &place));
            if !is_retired {
                let refusal = match (fault, keeping) {
                    // A node carries the field, until a later release adds one and makes the two look like a rename.
                    (Fault::Unretired, Keeping::Stored) => ", so its nodes may refuse the value",
                    (Fault::Unretired, _) => ", so its nodes would refuse the value",
                    _ => "",
                };
                let text = format!(
                    "this release would lose this field{refusal}: {mend}, or list `{name}` in the kind's `RETIRED_FIELDS`"
                );
                found.push((fault, Problem::new(&place, text)));
            } else if self.writes_unknown_field() {
                let text = format!(
                    "the last release would take a new field for this one under another name, and refuse the state: add fields in another release, or give up the rollback with `.one_way({place:?})`"
                );
                found.push((Fault::Changed, Problem::new(&place, text)));
            }
        }
    }

    /// The new fields in the items of a stored value that have content before any code uses them. The last release would
    /// refuse the turns that leave the place of such a field uncertain.
    pub(super) fn unblank_defaults(&self, rewrite: Rewrite<'_>) -> Vec<Finding> {
        if self.part.keeping != Some(Keeping::Stored) {
            return Vec::new();
        }

        let problem = |place: String| {
            let text = "the last release may refuse a turn that changes an item with this field's default, which is not \
                        empty, zero or false: omit the default with `skip_serializing_if`";
            (Fault::Changed, Problem::new(&place, text.to_owned()))
        };

        let places = self.recorded().added(rewrite, |value| !is_blank(value));
        places.into_iter().filter(|place| place.contains("[]")).map(problem).collect()
    }

    /// Whether the last release lacks a field of this one, even a field that is skipped when empty.
    fn writes_unknown_field(&self) -> bool {
        let erased = self.misfits(Way::Back, true);
        erased.iter().any(|(fault, problem)| {
            matches!(fault, Fault::Erased | Fault::Ignored) && field_name(&problem.place).is_some()
        })
    }
}

/// The name of the field at the end of a place, unless the place ends with a variant or an item.
fn field_name(place: &str) -> Option<&str> {
    let (_, name) = place.rsplit_once('.')?;
    (!name.contains([':', '[', '/'])).then_some(name)
}
