//! The versions of one map or log: which its rows get, and how an older row is converted.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};

use process_hub_typed::ChildError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use smol_str::{SmolStr, format_smolstr};

use crate::kind::OldState;
use crate::record::rows::Layout;
use crate::record::{digest, encode_value};
use crate::wire::{Refusal, Why};

/// The constants that a [`Map`](super::Map) and a [`Log`](super::Log) share.
pub(crate) struct Table<V> {
    /// `map` or `log`.
    sort: &'static str,
    pub(crate) name: &'static str,
    /// `None` follows the kind's versions.
    pub(crate) version: Option<u32>,
    pub(crate) reads: u32,
    /// The first and the last of the versions that rows of one form have got from the kind.
    pub(crate) inherited: (u32, u32),
    pub(crate) migrate: Option<Migrate<V>>,
    /// Set by [`Table::comparing`].
    is_same: Option<fn(&V, &V) -> bool>,
}

type Migrate<V> = fn(OldState<'_>) -> Result<V, ChildError>;

/// The version that a release writes, and the highest that it reads.
pub(crate) type Versions = (u32, u32);

impl<V> Table<V> {
    /// Fails the build if the name is invalid.
    pub(super) const fn new(sort: &'static str, name: &'static str) -> Self {
        let bytes = name.as_bytes();
        let mut at = 0;
        while at < bytes.len() && bytes[at].is_ascii_graphic() {
            at += 1;
        }

        assert!(
            at == bytes.len() && at > 0 && at <= 64,
            "a map or log needs a name of 1 to 64 ASCII characters, without spaces"
        );

        Self {
            sort,
            name,
            version: None,
            reads: 0,
            inherited: (0, 0),
            migrate: None,
            is_same: None,
        }
    }

    /// Rule 86: a conversion to an inherited version would miss the rows that have that version already.
    pub(super) const fn with_version(self, version: u32) -> Self {
        assert!(
            version == self.inherited.0 || version > self.inherited.1,
            "the next `version` of a map or log must be above all that it has `inherited`"
        );
        Self { version: Some(version), ..self }
    }

    pub(super) const fn with_inherited(self, versions: RangeInclusive<u32>) -> Self {
        let first = *versions.start();
        let last = *versions.end();
        assert!(first <= last, "`inherited` needs the lower version first");
        let version = if let Some(version) = self.version { version } else { first };
        Self { inherited: (first, last), ..self }.with_version(version)
    }

    /// Lets [`Table::decode`] see whether a conversion has changed a value.
    pub(crate) fn comparing(self) -> Self
    where
        V: Serialize,
    {
        let is_same: fn(&V, &V) -> bool = |one, other| digest(&encode_value(one)) == digest(&encode_value(other));
        Self { is_same: Some(is_same), ..self }
    }

    /// Its name among the layouts of a head.
    pub(crate) fn label(self) -> SmolStr {
        format_smolstr!("{}/{}", self.sort, self.name)
    }

    pub(crate) fn versions(self, kind: Versions) -> Versions {
        let (version, reads) = self.version.map_or(kind, |version| (version, version));
        (version, reads.max(self.reads).max(self.inherited.1))
    }

    /// The version for a new row, and the layout once that is written. `state` is the version of the turn's state,
    /// and `read` is the version with which the turn has read this row, or 0.
    pub(super) fn write(
        self,
        kind: Versions,
        state: u32,
        read: u32,
        key: &'static str,
        before: &Layout,
    ) -> (u32, Layout) {
        let (present, _) = self.versions(kind);
        let has_migration = self.migrate.is_some() && present > 0;
        // A release from before the conversion must not erase its record.
        let migrated = before.migrated.filter(|migrated| has_migration || present < *migrated);
        let migrated = migrated.or(has_migration.then_some(present));

        let layout = Layout { key: SmolStr::new_static(key), migrated, ..before.clone() };
        let Some(own) = self.version else { return (state, layout) };

        // Like a state, a row that a later release may have converted must not look old again.
        let version = own.max(read);
        (version, Layout { version: version.max(before.version), ..layout })
    }

    /// Decodes a stored row. The text of a refusal continues "a row".
    pub(crate) fn decode(self, stored: &[u8], kind: Versions, layout: &Layout) -> Result<V, Refusal>
    where
        V: DeserializeOwned,
    {
        let (own, reads) = self.versions(kind);
        let unreadable = |text: String| Refusal::new(Why::Unreadable, text);
        let (version, bytes) = stored.split_first_chunk().ok_or_else(|| unreadable("is damaged".to_owned()))?;
        let version = u32::from_be_bytes(*version);
        let is_version_read = AtomicBool::new(false);

        if version > reads {
            let text = format!("has version {version}, and its node reads up to {reads}: upgrade that node");
            return Err(Refusal::new(Why::Newer, text));
        }

        // Rule 86: a row that was written beside a conversion has the form that this conversion gives.
        let migrated = layout.migrated.filter(|migrated| *migrated <= version);
        let version = if (self.inherited.0..=self.inherited.1).contains(&version) {
            self.inherited.0
        } else {
            version
        };
        let old = OldState { version, bytes, is_version_read: Some(&is_version_read) };
        let migrate = self.migrate.filter(|_| version < own);
        let value = migrate.map_or_else(|| old.read(), |migrate| migrate(old));

        // The version may have risen for another reason. A converted row is still right if the function
        // has looked at its version or left it unchanged, or if the row no longer fits the type without the function.
        let is_right = |value: &V| {
            old.read::<V>()
                .ok()
                .is_none_or(|plain| self.is_same.is_some_and(|is_same| is_same(&plain, value)))
        };

        if let Some(migrated) = migrated
            && migrate.is_some()
            && !is_version_read.load(Ordering::Relaxed)
            && !value.as_ref().is_ok_and(is_right)
        {
            let remedy = match self.version {
                Some(_) => "let `migrate` choose its steps by `old.version()`".to_owned(),
                None => format!(
                    "give the {} versions of its own, with `.inherited({migrated}..={reads})` unless its values have \
                     changed again",
                    self.sort
                ),
            };
            return Err(unreadable(format!("of version {version} could be converted a second time: {remedy}")));
        }

        let remedy = match migrate {
            Some(_) => "`migrate` has failed, so let that function read every row of that version",
            None if version < own => "convert it with `migrate`",
            None => "raise its `version`, and convert it with `migrate`",
        };
        value.map_err(|error| unreadable(format!("of version {version} does not fit ({error}): {remedy}")))
    }
}

impl<V> Clone for Table<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for Table<V> {}

impl Layout {
    /// Rule 87: keys of another type have other bytes, so their rows would pass for absent.
    pub(crate) fn check_key(&self, key: &str) -> Result<(), Refusal> {
        if self.key.is_empty() || self.key == key {
            return Ok(());
        }

        let text = format!(
            "has a key of the type `{}`, not `{key}`: give the new map another name, and copy the rows",
            self.key
        );
        Err(Refusal::new(Why::Unreadable, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "above all that it has `inherited`")]
    fn an_inherited_version_cannot_be_the_next() {
        let _ = Table::<u64>::new("map", "owed").with_version(2).with_inherited(1..=2);
    }

    #[test]
    fn only_a_release_that_has_removed_the_conversion_erases_its_record() {
        let plain = Table::<u64>::new("map", "owed");
        let before = Layout { migrated: Some(1), ..Layout::default() };
        assert_eq!(plain.write((0, 1), 1, 0, "u32", &before).1.migrated, Some(1));
        assert_eq!(plain.write((2, 2), 2, 0, "u32", &before).1.migrated, None);
    }
}
