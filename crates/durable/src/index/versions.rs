//! Which versions of a kind's index agree on the values of one name.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::check_name;

/// How many versions of one kind the control record keeps.
const KEPT: usize = 8;

/// A release's [`INDEX_VERSION`](crate::Durable::INDEX_VERSION) and [`INDEX_NAMES`](crate::Durable::INDEX_NAMES).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Declared {
    pub(crate) version: u32,
    pub(crate) names: &'static [(&'static str, u32)],
}

/// For each listed name, the version in which its values have last changed.
type Names = BTreeMap<String, u32>;

/// The names that each version of one kind's index has declared.
type Versions = BTreeMap<u32, Names>;

/// The versions of each kind's index. A release learns here which later ones have left a name unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IndexVersions(BTreeMap<String, Versions>);

impl Declared {
    /// The version in which the values of a name have last changed.
    pub(crate) fn since(self, name: &str) -> u32 {
        self.names
            .iter()
            .filter(|(listed, _)| *listed == name)
            .map(|(_, since)| *since)
            .max()
            .unwrap_or(self.version)
    }

    pub(crate) fn check(self) -> Result<(), String> {
        for (name, since) in self.names {
            if !(1..=self.version).contains(since) {
                return Err(format!("`{name}` has the version {since}: give it one from 1 to `INDEX_VERSION`"));
            }
            check_name(name)?;
        }

        Ok(())
    }

    fn to_names(self) -> Names {
        self.names.iter().map(|&(name, since)| (name.to_owned(), since)).collect()
    }
}

impl IndexVersions {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a release. If two releases have one version, only the claims remain that both make.
    pub(crate) fn add(&mut self, kind: &str, release: Declared) {
        if release.names.is_empty() && !self.0.contains_key(kind) {
            return;
        }

        let versions = self.0.entry(kind.to_owned()).or_default();
        let names = versions.entry(release.version).or_insert_with(|| release.to_names());
        for (name, since) in names {
            *since = release.since(name).max(*since);
        }

        if versions.len() > KEPT {
            versions.pop_first();
        }
    }

    /// The versions that derive the same values for a name as this release does.
    pub(crate) fn alike(&self, kind: &str, release: Declared, name: &str) -> RangeInclusive<u32> {
        let first = release.since(name);
        let mut last = release.version;
        let Some(versions) = self.0.get(kind) else { return first..=last };

        for (&version, names) in versions.range((Excluded(release.version), Unbounded)) {
            // A version that does not list the name may have changed its values.
            let is_unchanged = names.get(name).is_some_and(|since| *since <= release.version);
            if !is_unchanged {
                break;
            }
            last = version;
        }

        first..=last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Declared = Declared { version: 1, names: &[] };
    const SECOND: Declared = Declared { version: 2, names: &[("a", 1), ("b", 1)] };
    const THIRD: Declared = Declared { version: 3, names: &[("a", 1), ("c", 2)] };

    #[test]
    fn a_name_is_alike_until_a_release_changes_it() {
        let mut stored = IndexVersions::default();
        for release in [FIRST, SECOND, THIRD] {
            stored.add("k", release);
        }

        let alike = |stored: &IndexVersions, release| ["a", "b", "c"].map(|name| stored.alike("k", release, name));
        assert_eq!(alike(&stored, FIRST), [1..=3, 1..=2, 1..=1]);
        assert_eq!(alike(&stored, SECOND), [1..=3, 1..=2, 2..=3]);
        assert_eq!(alike(&stored, THIRD), [1..=3, 3..=3, 2..=3]);

        // After a rollback, another release takes the number 2, and changes every name.
        stored.add("k", Declared { version: 2, names: &[] });
        stored.add("k", SECOND);
        assert_eq!(alike(&stored, FIRST), [1..=1, 1..=1, 1..=1]);
    }

    #[test]
    fn the_versions_keep_their_bytes() {
        let mut control = crate::machine::Control::default();
        control.indexes.add("k", SECOND);

        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/control-1-index.bin");
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(path, control.row().body).unwrap();
        }

        let stored: crate::machine::Control = crate::record::decode_value(&std::fs::read(path).unwrap()).unwrap();
        assert_eq!(stored, control);
    }
}
