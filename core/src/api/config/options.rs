//! The settings of a hub that [`HubConfig`](super::HubConfig) has no field for.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smol_str::{SmolStr, ToSmolStr, format_smolstr};

use super::{ConfigError, limits};
use crate::api::bounded;
use crate::api::status::account::Accounting;
use crate::id::Kind;
use crate::wire::{PROTOCOL, versions_up_to};

/// Additional settings of a hub on one node. Start from the default, and set the fields that you need.
///
/// Users construct [`HubConfig`](super::HubConfig) with struct literals, so a new field there would break them. New
/// settings go here.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct HubOptions {
    /// The highest protocol version that the hub uses on this node: one of [`VERSIONS`](crate::wire::VERSIONS), by
    /// default the newest. The driver limits its handshakes to match, with [`versions_up_to`].
    pub max_protocol: u16,
    /// The kinds whose children move to another node after this many failures in a row on this one. An instance that
    /// ends normally, or stays up for a minute, resets the count. 0 acts as 1. Default: none, so a child is restarted
    /// where it failed.
    pub move_after_failures: BTreeMap<Kind, u32>,
    /// A new hub stays locked until this many nodes are up, including this one. A node that finds a running member
    /// joins at once, and later losses lock nothing. At most [`limits::MEMBERS`]; 0 acts as 1, which is the default.
    pub startup_nodes: u32,
    /// Whether the driver answers [`Effect::AwaitRoom`](crate::driver::Effect::AwaitRoom). Set this if mailboxes are
    /// bounded. Default: false, so an instance gets all waiting messages at once.
    pub reports_room: bool,
    /// The only kinds that this node can run. The hub places a child of any other kind on a node that has the kind.
    /// Default: `None`, so the node takes every kind.
    pub kinds: Option<BTreeSet<Kind>>,
    #[doc(hidden)]
    pub accounting: Accounting,
}

impl Default for HubOptions {
    fn default() -> Self {
        Self {
            max_protocol: PROTOCOL,
            move_after_failures: BTreeMap::new(),
            startup_nodes: 1,
            reports_room: false,
            kinds: None,
            accounting: Accounting::default(),
        }
    }
}

impl HubOptions {
    /// # Errors
    /// Names the first field that is out of its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        if self.startup_nodes as usize > limits::MEMBERS {
            let problem = format_smolstr!("a hub has at most {} nodes: give a lower number", limits::MEMBERS);
            return Err(ConfigError::new("startup_nodes", self.startup_nodes, &problem));
        }
        versions_up_to(self.max_protocol).map(drop)
    }

    /// The options as (name, value as text). Flight records (recordings of a node, for replay) store this form, so
    /// adding an option does not change the record format.
    fn fields(&self) -> Vec<(&'static str, SmolStr)> {
        let moves = self.move_after_failures.iter();
        let moves = moves.map(|(kind, failures)| ("move_after_failures", format_smolstr!("{failures} {kind}")));
        let startup = (self.startup_nodes != 1).then(|| ("startup_nodes", self.startup_nodes.to_smolstr()));
        let room = self.reports_room.then(|| ("reports_room", true.to_smolstr()));
        let has_kinds = self.kinds.is_some().then(|| ("has_kinds", true.to_smolstr()));
        let kinds = self.kinds.iter().flatten().map(|kind| ("kind", kind.to_smolstr()));

        let accounting = &self.accounting;
        let stored = accounting.stored_kinds.iter().map(|kind| ("stored_kind", kind.to_smolstr()));
        let plain = accounting
            .kinds_without_handover
            .iter()
            .map(|kind| ("kind_without_handover", kind.to_smolstr()));
        let saves = accounting.saves_children.then(|| ("saves_children", true.to_smolstr()));
        let abandons = accounting.answers_abandon.then(|| ("answers_abandon", true.to_smolstr()));

        [("max_protocol", self.max_protocol.to_smolstr())]
            .into_iter()
            .chain(moves)
            .chain(startup)
            .chain(room)
            .chain(has_kinds)
            .chain(kinds)
            .chain(stored)
            .chain(plain)
            .chain(saves)
            .chain(abandons)
            .collect()
    }

    /// The reverse of `fields`. The error names an option that this release lacks.
    pub(crate) fn from_fields(fields: Vec<(SmolStr, SmolStr)>) -> Result<Self, String> {
        let mut options = Self::default();
        for (name, value) in fields {
            let unknown = || format!("this release has no hub option {name:?} = {value:?}");
            options.set(&name, &value).ok_or_else(unknown)?;
        }
        Ok(options)
    }

    /// Sets one option from text. Returns `None` if the name is unknown or the value does not parse.
    fn set(&mut self, name: &str, value: &str) -> Option<()> {
        match name {
            "max_protocol" => self.max_protocol = value.parse().ok()?,
            "startup_nodes" => self.startup_nodes = value.parse().ok()?,
            "reports_room" => self.reports_room = value.parse().ok()?,
            "has_kinds" => self.kinds = value.parse::<bool>().ok()?.then(BTreeSet::new),
            "kind" => _ = self.kinds.as_mut()?.insert(Kind::new(value).ok()?),
            "stored_kind" => _ = self.accounting.stored_kinds.insert(Kind::new(value).ok()?),
            "kind_without_handover" => _ = self.accounting.kinds_without_handover.insert(Kind::new(value).ok()?),
            "saves_children" => self.accounting.saves_children = value.parse().ok()?,
            "answers_abandon" => self.accounting.answers_abandon = value.parse().ok()?,
            "move_after_failures" => {
                let (failures, kind) = value.split_once(' ')?;
                self.move_after_failures.insert(Kind::new(kind).ok()?, failures.parse().ok()?);
            }
            _ => return None,
        }

        Some(())
    }
}

impl Serialize for HubOptions {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.fields().serialize(to)
    }
}

impl<'de> Deserialize<'de> for HubOptions {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::from_fields(bounded::list::deserialize(from)?).map_err(D::Error::custom)
    }
}
