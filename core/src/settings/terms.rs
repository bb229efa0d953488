//! The sender's settings, as a hello carries them.
//!
//! All of it stands in [`Hello::fields`], by name, since a release ignores the names that it does not know.

use alloc::string::ToString;
use alloc::vec::Vec;

use smol_str::{SmolStr, format_smolstr};

use super::{Agreement, LAST_GENERATION, Settings};
use crate::config::Shared;
use crate::message::Hello;

/// Before the name of an effective setting that must be equal.
const SHARED: &str = "shared ";
/// Before the name of a wished one. They are left out if the wish is effective.
const WISHED: &str = "wished ";
/// A hello without it is of protocol version 2, whose settings are fixed.
const GENERATION: &str = "settings generation";
const REACH: &str = "settings reach";
const VOTES: &str = "settings votes";
const ORDERED: &str = "settings ordered";
const VERSION: &str = "settings version";
const SEEN: &str = "settings seen";

/// A peer's settings, as this node knows them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Terms {
    pub(super) effective: Shared,
    pub(super) wished: Shared,
    /// It runs a release that adopts no settings of others.
    pub(super) is_fixed: bool,
    /// The peer's [`Settings::version`], and the last one of this node's that it has seen.
    pub(super) version: u64,
    pub(super) seen: u64,
}

impl Settings {
    /// The digest and the fields of a hello to a peer. With `is_fixed` this node acts as a release that adopts nothing.
    pub(crate) fn for_hello(&self, peer: Option<&Terms>, is_fixed: bool) -> (u64, Vec<(SmolStr, SmolStr)>) {
        let (mut fields, digest) = self.all.clone();
        let mut add = |prefix: &str, shared: &Shared| {
            let named = shared.fields().iter().map(|(name, value)| (format_smolstr!("{prefix}{name}"), value.clone()));
            fields.extend(named);
        };
        add(SHARED, &self.agreed.shared);
        if is_fixed {
            return (digest, fields);
        }
        if self.wished != self.agreed.shared {
            add(WISHED, &self.wished);
        }
        let Agreement { generation, reach, votes, ordered, .. } = &self.agreed;
        let seen = peer.map_or(0, |peer| peer.version);
        let numbers = [
            (GENERATION, *generation),
            (REACH, u64::from(*reach)),
            (VOTES, u64::from(*votes)),
            (VERSION, self.version),
            (SEEN, seen),
        ];
        let numbers = numbers.into_iter().filter(|(name, number)| *number > 0 || *name == GENERATION);
        fields.extend(numbers.map(|(name, number)| (SmolStr::new_static(name), SmolStr::new(number.to_string()))));
        fields.extend(ordered.clone().map(|name| (SmolStr::new_static(ORDERED), name)));
        (digest, fields)
    }

    /// Reads a hello: the agreement that its sender follows, and the rest.
    pub(super) fn read(&self, hello: &Hello) -> (Agreement, Terms) {
        let under = |prefix: &str| {
            let named = |(name, value): &(SmolStr, SmolStr)| Some((name.strip_prefix(prefix)?.into(), value.clone()));
            Shared::from_fields(hello.fields.iter().filter_map(named))
        };
        let text = |name: &str| hello.fields.iter().find(|(other, _)| other == name).map(|(_, value)| value);
        let number = |name: &str| text(name).and_then(|value| value.parse::<u64>().ok()).unwrap_or(0);

        let effective = match under(SHARED) {
            _ if hello.config == self.all.1 => self.agreed.shared.clone(),
            Some(shared) => shared,
            // Its sender wants all fields equal, and they are not.
            None => under("").unwrap_or_default(),
        };
        let agreed = Agreement {
            generation: number(GENERATION).min(LAST_GENERATION),
            reach: u32::try_from(number(REACH)).unwrap_or(u32::MAX),
            votes: u32::try_from(number(VOTES)).unwrap_or(u32::MAX),
            ordered: text(ORDERED).filter(|name| effective.get(name).is_some()).cloned(),
            shared: effective.clone(),
        };
        let wished = under(WISHED).unwrap_or_else(|| effective.clone());
        let is_fixed = text(GENERATION).is_none();
        (agreed, Terms { effective, wished, is_fixed, version: number(VERSION), seen: number(SEEN) })
    }
}

impl Terms {
    /// Whether the peer has the code of all custom strategies among these settings, and can change its own.
    pub(super) fn can_adopt(&self, shared: &Shared) -> bool {
        let has = |(name, value): &(SmolStr, SmolStr)| {
            [&self.effective, &self.wished].into_iter().any(|known| known.get(name) == Some(value))
        };
        !self.is_fixed && shared.custom().all(has)
    }
}
