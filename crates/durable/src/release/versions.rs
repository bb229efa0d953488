//! The rules for a state, a map or a log, whose values are stored with a version.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use process_hub_typed::__private::release::{Change, Fault, Finding, Versions, Way, problem_at};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::index::{Declared, Index, IndexValue};
use crate::record::rows::Layout;
use crate::record::{digest, is_default};
use crate::unread::Unread;

/// Decodes a value of the given version, with any conversion. Returns the value encoded again.
pub(super) type Read = Box<dyn Fn(u32, &[u8], &Layout) -> Result<Bytes, String> + Send + Sync>;
/// Decodes a state of the given version, and indexes it.
pub(super) type IndexState = fn(u32, &[u8]) -> Result<Option<Arc<Index>>, String>;

type Indexed = BTreeMap<String, IndexValue>;

/// The type of a state, a map or a log, erased.
pub(super) struct Versioned {
    pub(super) read: Read,
    pub(super) has_key: fn(&[u8]) -> bool,
    /// The kind's `RETIRED_FIELDS`.
    pub(super) retired: &'static [&'static str],
    pub(super) stored: Stored,
    /// Only a state has this.
    pub(super) index: Option<(Declared, IndexState)>,
}

/// The versions of a state, map or log.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Stored {
    pub(super) version: u32,
    pub(super) reads: u32,
    pub(super) index_version: u32,
    pub(super) key: String,
    pub(super) has_own_version: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) inherited: (u32, u32),
    pub(super) migrates: bool,
}

impl Versioned {
    /// `None` if the user's code panics on this invented value.
    fn rewrite(&self, version: u32, bytes: &[u8]) -> Option<Result<Bytes, String>> {
        catch_unwind(AssertUnwindSafe(|| (self.read)(version, bytes, &Layout::default()))).ok()
    }

    pub(super) fn read_recorded(&self, version: u32, bytes: &[u8]) -> Result<Bytes, String> {
        self.rewrite(version, bytes)
            .unwrap_or_else(|| Err("the value causes a panic".to_owned()))
    }

    /// Fails if this release cannot read a stored value, or would refuse every turn that writes the value again.
    pub(super) fn check_stored(&self, version: u32, bytes: &[u8], layout: &Layout) -> Result<(), String> {
        let written = (self.read)(version, bytes, layout)?;
        let rewrite = |bytes: &[u8]| (self.read)(version, bytes, layout).ok();
        let unread = Unread::of(&Bytes::copy_from_slice(bytes), written, version < self.stored.version, &rewrite);
        match unread.and_then(|unread| unread.certain_loss(&|name| self.retired.contains(&name))) {
            Some(part) => Err(format!(
                "a turn would erase `{}`: add an `alias`, or list that name in the kind's `RETIRED_FIELDS`",
                part.name
            )),
            None => Ok(()),
        }
    }

    /// `None` if the kind has no index, or cannot index this invented state.
    fn indexed(&self, version: u32, bytes: &[u8]) -> Option<Indexed> {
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

impl Versions for Versioned {
    fn describe(&self) -> Value {
        serde_json::to_value(&self.stored).unwrap_or_default()
    }

    fn index(&self, value: &[u8]) -> Option<Value> {
        serde_json::to_value(self.indexed(self.stored.version, value)?).ok()
    }

    fn compare(&self, change: &Change<'_>) -> Vec<Finding> {
        let place = change.place();
        let new = &self.stored;
        let old = match Stored::deserialize(change.last_versions().unwrap_or(&Value::Null)) {
            Ok(old) => old,
            Err(error) => {
                let text = format!("the versions of `{place}`: {error}: let the last release write it again");
                return vec![(Fault::Forward, problem_at("the description", text))];
            }
        };

        let mut found = if old.version < new.version {
            conversion(change, &old, self)
        } else if old.version > new.reads {
            let text = format!("this release refuses the stored version {}: never lower a version", old.version);
            vec![(Fault::Forward, problem_at(place, text))]
        } else {
            change.unconverted(new.reads <= old.reads, &|bytes| self.read_recorded(old.version, bytes))
        };

        let mut report = |place: &str, text| found.push((Fault::Forward, problem_at(place, text)));
        compare_rows(place, &old, new, &mut report);
        compare_index(change, &old, self, &mut report);
        found
    }
}

/// The problems of a state, map or log whose version rises, so that this release converts the last one's values.
fn conversion(change: &Change<'_>, old: &Stored, part: &Versioned) -> Vec<Finding> {
    let place = change.place();
    let new = &part.stored;
    let is_state = part.index.is_some();
    let [version, reads, migrate] = if is_state {
        ["VERSION", "READS", "migrate_state"]
    } else {
        ["version", "reads", "migrate"]
    };
    let values = Vec::from_iter(change.last_values().map(|(value, _)| value));
    let read = |version: u32, bytes: &[u8]| {
        part.rewrite(version, bytes)
            .unwrap_or_else(|| Err(format!("`{migrate}` has panicked for a value of version {version}")))
    };
    let misfits = change.misfits(Way::Forward, false);
    let mut found = Vec::new();

    if let Some(error) = values.iter().find_map(|value| read(old.version, value).err()) {
        let text = format!(
            "{error}. The test invents its values: if the conversion needs real ones, pass them to `sample` in the last release, and record that release again"
        );
        found.push((Fault::Forward, problem_at(place, text)));
    }
    if old.migrates && old.has_own_version && old.version > 0 {
        // The last release has stored its values beside its own conversion.
        let layout = Layout { migrated: Some(old.version), ..Layout::default() };
        let convert =
            |value: &Vec<u8>| catch_unwind(AssertUnwindSafe(|| (part.read)(old.version, value, &layout))).ok();
        let readable = values.iter().filter(|value| read(old.version, value).is_ok());
        if let Some(error) = readable.filter_map(convert).find_map(Result::err) {
            found.push((Fault::Forward, problem_at(place, error)));
        }
    }
    for field in change.ignored(&|bytes| read(old.version, bytes)) {
        let text = format!(
            "this release would lose this field of version {}: read and convert it in `{migrate}`, or add `.retired({field:?})` to discard its stored values",
            old.version
        );
        found.push((Fault::Forward, problem_at(&field, text)));
    }
    let result = |version: u32, bytes: &[u8]| read(version, bytes).ok().map(|value| digest(&value));
    let converts = values
        .iter()
        .any(|value| result(old.version, value) != result(new.version, value));
    if !converts {
        change.add_losses(&mut found, &|bytes| part.read_recorded(old.version, bytes));
    }
    let mend = format!("read and convert it in `{migrate}`");
    change.judge_removed_fields(&mut found, &|bytes| read(old.version, bytes), &mend);

    if new.version <= old.reads {
        // The last release accepts the new version, and writes it too: in its own shape, which nothing converts.
        let back = change.misfits(Way::Back, converts || new.reads <= old.reads);
        for (mut fault, mut problem) in misfits.into_iter().chain(back) {
            if converts && fault == Fault::Ignored {
                // A field that the conversion fills would stay empty in the values of the last release.
                fault = Fault::Erased;
            }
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
        found.push((Fault::Changed, problem_at(place, text)));
    }
    found
}

fn compare_rows(place: &str, old: &Stored, new: &Stored, report: &mut dyn FnMut(&str, String)) {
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
}

fn compare_index(change: &Change<'_>, old: &Stored, part: &Versioned, report: &mut dyn FnMut(&str, String)) {
    let Some((declared, _)) = part.index.filter(|_| old.index_version > 0) else { return };
    let mut names = BTreeSet::new();
    let mut changed = BTreeSet::new();
    for (value, before) in change.last_values() {
        let before = before.and_then(|before| Indexed::deserialize(before).ok());
        let Some((before, now)) = before.zip(part.indexed(old.version, &value)) else { continue };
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
        let place = format!("{}/index/{name}", change.place().trim_end_matches("/state"));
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
