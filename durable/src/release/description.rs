//! The description of a release, and its comparison with that of the last one.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::compare::{Fault, Finding, Way, shapes};
use super::shape::Shape;
use super::values::{Recorded, with_repeats};
use super::{Part, Problem, Problems, Release, Stored, Waiver, is_within};
use crate::index::IndexValue;
use crate::record::digest;
use crate::record::rows::Layout;

const FORMAT: u32 = 1;
const RECORD: &str = "PROCESS_HUB_RECORD_RELEASE";

#[derive(Serialize, Deserialize)]
struct Description {
    format: u32,
    parts: BTreeMap<String, Described>,
}

#[derive(Serialize, Deserialize)]
struct Described {
    shape: Shape,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stored: Option<Stored>,
    /// Encoded values in hexadecimal, for the next release to read, each with its indexed values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    values: BTreeMap<String, Option<Indexed>>,
}

type Indexed = BTreeMap<String, IndexValue>;

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len())
        .step_by(2)
        .filter_map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok())
        .collect()
}

impl Described {
    fn version(&self) -> u32 {
        self.stored.as_ref().map_or(0, |stored| stored.version)
    }

    fn recorded<'a>(&'a self, place: &'a str) -> Recorded<'a> {
        Recorded {
            place,
            shape: &self.shape,
            values: self.values.keys().map(|value| unhex(value)).collect(),
        }
    }
}

impl Part {
    /// `None` if the user's code panics on this invented value.
    fn rewrite(&self, version: u32, bytes: &[u8]) -> Option<Result<Bytes, String>> {
        catch_unwind(AssertUnwindSafe(|| (self.read)(version, bytes, &Layout::default()))).ok()
    }

    /// `None` if the kind has no index, or cannot index this invented state.
    fn index(&self, version: u32, bytes: &[u8]) -> Option<Indexed> {
        let (_, index) = self.index?;
        Some(
            catch_unwind(AssertUnwindSafe(|| index(version, bytes)))
                .ok()?
                .ok()??
                .values()
                .clone(),
        )
    }
}

impl Release {
    /// The description of this release's types, as JSON. Commit it with each release that you deploy.
    ///
    /// # Errors
    /// When a type needs a [sample](Release::sample), or an activity is not listed.
    pub fn describe(&self) -> Result<String, Problems> {
        Ok(serde_json::to_string_pretty(&self.description()?).unwrap_or_default() + "\n")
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
        let invalid = |text| {
            Problems(vec![Problem::new("the description", format!("{text}: let the last release write it again"))])
        };
        let last: Description = serde_json::from_str(last.trim_start_matches('\u{feff}')).map_err(|error| {
            invalid(driver::layer::foreign(last.as_bytes()).map_or_else(|| error.to_string(), str::to_owned))
        })?;
        if last.format != FORMAT {
            return Err(invalid(format!("it has format {}, not {FORMAT}", last.format)));
        }

        let this = self.description()?;
        let mut found = Vec::new();
        let mut report = |fault: Fault, place: &str, text: String| found.push((fault, Problem::new(place, text)));
        for (way, writer, reader) in [(Way::Forward, &last, &this), (Way::Back, &this, &last)] {
            let fault = way.fault(Fault::New);
            let lacks_kind = |kind| !reader.parts.contains_key(&format!("{kind}/state"));
            for place in writer.parts.keys().filter(|place| !reader.parts.contains_key(*place)) {
                match place.split('/').collect::<Vec<_>>()[..] {
                    [kind, "state"] if way == Way::Forward => report(fault, kind, way.lacks("kind", kind)),
                    [kind, ..] if lacks_kind(kind) => {}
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
                compare(place, last, this, part, &mut report);
            }
        }

        Ok(found)
    }

    /// [`Release::check`] against a file, for a unit test. If the environment variable `PROCESS_HUB_RECORD_RELEASE` is
    /// set, it writes this release's description to the file instead.
    ///
    /// # Panics
    /// When the check finds a problem, a waiver such as [`Release::unused`] excuses nothing, or the file cannot be used.
    #[track_caller]
    pub fn assert_follows(&self, file: impl AsRef<Path>) {
        let file = file.as_ref();
        let checked = match std::env::var_os(RECORD) {
            Some(_) => self
                .describe()
                .map_or_else(|problems| Ok(Err(problems)), |it| std::fs::write(file, it).map(Ok)),
            None => std::fs::read_to_string(file).map(|last| self.check_with_leftovers(&last)),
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

            let version = part.stored.as_ref().map_or(0, |stored| stored.version);
            let repeats = found
                .values
                .iter()
                .filter_map(|it| part.rewrite(version, &with_repeats(it)?)?.ok());
            let values = found
                .values
                .iter()
                .cloned()
                .chain(repeats)
                .map(|it| (hex(&it), part.index(version, &it)));

            parts.insert(place.clone(), Described { shape, stored: part.stored.clone(), values: values.collect() });
        }

        Problems::of(problems).map(|()| Description { format: FORMAT, parts })
    }
}

/// Adds the problems that only values show, unless `found` has their cause.
fn add_losses(found: &mut Vec<Finding>, place: &str, last: &Described, this: &Described, part: &Part) {
    // A type may misread its own values, such as an invalid default. That is no change of this release.
    let rewrite = |bytes: &[u8]| match this.values.contains_key(&hex(bytes)) {
        true => Ok(Bytes::copy_from_slice(bytes)),
        false => part
            .rewrite(last.version(), bytes)
            .unwrap_or_else(|| Err("the value causes a panic".to_owned())),
    };

    let recorded = last.recorded(place);
    for new in [recorded.unreadable(&rewrite), recorded.lost(&rewrite, this.stored.is_some())].concat() {
        if !found
            .iter()
            .any(|(_, old)| is_within(&old.place, &new.place) || is_within(&new.place, &old.place))
        {
            found.push((Fault::Forward, new));
        }
    }
}

/// The problems of a state, map or log whose version rises, so that this release converts the last one's values.
fn conversion(
    place: &str,
    (last, old): (&Described, &Stored),
    (this, new): (&Described, &Stored),
    part: &Part,
) -> Vec<Finding> {
    let is_state = part.index.is_some();
    let [version, reads, migrate] = if is_state {
        ["VERSION", "READS", "migrate_state"]
    } else {
        ["version", "reads", "migrate"]
    };
    let recorded = last.recorded(place);
    let values = &recorded.values;
    let read = |version: u32, bytes: &[u8]| {
        part.rewrite(version, bytes)
            .unwrap_or_else(|| Err(format!("`{migrate}` has panicked for a value of version {version}")))
    };
    let misfits = shapes(Way::Forward, false, place, &last.shape, &this.shape);
    let mut found = Vec::new();

    if let Some(error) = values.iter().find_map(|value| read(old.version, value).err()) {
        let text = format!(
            "{error}. The test invents its values: if the conversion needs real ones, pass them to `sample` in the last release, and record that release again"
        );
        found.push((Fault::Forward, Problem::new(place, text)));
    }
    for field in recorded.ignored(&|bytes| read(old.version, bytes)) {
        let text = format!(
            "this release would lose this field of version {}: read and convert it in `{migrate}`, or add `.retired({field:?})` to discard its stored values",
            old.version
        );
        found.push((Fault::Forward, Problem::new(&field, text)));
    }
    let result = |version: u32, bytes: &[u8]| read(version, bytes).ok().map(|value| digest(&value));
    let converts = values
        .iter()
        .any(|value| result(old.version, value) != result(new.version, value));
    if !converts {
        add_losses(&mut found, place, last, this, part);
    }

    if new.version <= old.reads {
        // The last release accepts the new version, and writes it too: in its own shape, which nothing converts.
        let back = shapes(Way::Back, converts || new.reads <= old.reads, place, &this.shape, &last.shape);
        for (fault, mut problem) in misfits.into_iter().chain(back) {
            if converts && fault != Fault::New {
                problem.text = format!(
                    "the last release accepts version {}, and would store it in the old shape: a change of shape needs a `{version}` above the last release's `{reads}`, which is {}",
                    new.version, old.reads
                );
            }
            found.push((fault, problem));
        }
    } else if is_state || old.has_own_version || new.has_own_version {
        // Maps and logs without a version of their own share the state's, so only the state is reported.
        let earlier = if misfits.is_empty() {
            format!("raise `{reads}` one release earlier, or ")
        } else {
            String::new()
        };
        let text = format!(
            "the last release refuses version {}: {earlier}give up the rollback with `.one_way({place:?})`",
            new.version
        );
        found.push((Fault::Changed, Problem::new(place, text)));
    }
    found
}

fn compare(place: &str, last: &Described, this: &Described, part: &Part, report: &mut dyn FnMut(Fault, &str, String)) {
    let stored = last.stored.as_ref().zip(this.stored.as_ref());
    let found = match stored {
        Some((old, new)) if old.version < new.version => conversion(place, (last, old), (this, new), part),
        Some((old, new)) if old.version > new.reads => {
            let text = format!("this release refuses the stored version {}: never lower a version", old.version);
            vec![(Fault::Forward, Problem::new(place, text))]
        }
        _ => {
            let erases = stored.is_some_and(|(old, new)| new.reads <= old.reads);
            let mut forward = shapes(Way::Forward, false, place, &last.shape, &this.shape);
            add_losses(&mut forward, place, last, this, part);
            [forward, shapes(Way::Back, erases, place, &this.shape, &last.shape)].concat()
        }
    };

    for (fault, problem) in found {
        report(fault, &problem.place, problem.text);
    }

    let Some((old, new)) = stored else { return };
    let mut report = |place: &str, text| report(Fault::Forward, place, text);
    if old.key != new.key {
        report(place, format!("its keys change from {} to {}: give the new map another name", old.key, new.key));
    }

    if new.migrates && !old.migrates && new.version <= old.version {
        report(place, format!("`migrate` would miss the values of version {}: raise its `version`", old.version));
    }
    if new.migrates && old.migrates && new.version > old.version && !new.has_own_version {
        let remedy = format!("give it `.inherited({}..={})`", old.version, old.reads);
        report(place, format!("`migrate` would convert its values again: {remedy}"));
    }

    // The last release gives a row the version of the turn's state, which a later release may have raised.
    if new.has_own_version && !old.has_own_version && new.version.max(new.inherited.1) < old.reads {
        let remedy = format!("add `.inherited({}..={})`", new.version, old.reads);
        report(place, format!("the last release can write rows of version {}: {remedy}", old.reads));
    }

    let (first, last_inherited) = old.inherited;
    if first < last_inherited && new.inherited != old.inherited && new.version <= last_inherited {
        let remedy = format!("keep `.inherited({first}..={last_inherited})`, and convert to a version above that");
        report(place, format!("its rows have versions from the kind: {remedy}"));
    }

    let Some((declared, _)) = part.index.filter(|_| old.index_version > 0) else { return };
    let mut names = BTreeSet::new();
    let mut changed = BTreeSet::new();
    for (value, before) in &last.values {
        let Some((before, now)) = before.as_ref().zip(part.index(old.version, &unhex(value))) else { continue };
        changed.extend(
            before
                .keys()
                .chain(now.keys())
                .filter(|name| before.get(*name) != now.get(*name))
                .cloned(),
        );
        names.extend(now.into_keys());
    }

    for name in names {
        let place = format!("{}/index/{name}", place.trim_end_matches("/state"));
        let version = old.index_version;
        let is_listed = declared.names.iter().any(|(listed, _)| *listed == name);
        if changed.contains(&name) && declared.since(&name) <= version {
            report(
                &place,
                format!("its values change: give it a version above {version}, in `INDEX_VERSION` and `INDEX_NAMES`"),
            );
        } else if !changed.contains(&name) && !is_listed && declared.version > version {
            report(
                &place,
                format!(
                    "searches by it would fail during the deployment: add `({name:?}, {version})` to `INDEX_NAMES`"
                ),
            );
        }
    }
}
