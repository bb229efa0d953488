//! The named fields of a `Hello` message: the sender's settings, its protocol version, and which of its instances it
//! started before it had met another node.
//!
//! On the wire these fields form one list of names and values, as text. A node ignores names that it does not know.

use alloc::vec::Vec;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smol_str::{SmolStr, ToSmolStr, format_smolstr};

use crate::wire::bounded;

type Field = (SmolStr, SmolStr);

const SHARED: &str = "shared ";
const WISHED: &str = "wished ";
const ORDER: &str = "order replaces ";
const OVERRIDDEN: &str = "overridden ";
const GENERATION: &str = "settings generation";
const REACH: &str = "settings reach";
const VOTES: &str = "settings votes";
const VERSION: &str = "settings version";
const SEEN: &str = "settings seen";
const ORDERED: &str = "settings ordered";
const PROTOCOL: &str = "protocol";
const LONE: &str = "lone instances";
/// A field that the previous release may send. It is ignored, and must not count as a setting.
const OLDER: &str = "older nodes";

/// The sender's settings, the counters that rank them against other members' settings, and its highest protocol
/// version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct WireTerms {
    /// The sender's whole effective configuration. No receiver reads it.
    pub all: Vec<Field>,
    /// The effective settings that members must share.
    pub shared: Vec<Field>,
    /// The shared settings that the sender is configured with; empty if they equal the effective ones.
    pub wished: Vec<Field>,
    /// How often the shared settings were changed. Every hello must have this field; `None` counts as 0.
    pub generation: Option<u64>,
    /// The largest number of members that the hub has had under these settings. In a conflict between settings of the
    /// same generation, the higher number wins.
    pub reach: u32,
    /// How many other nodes are configured with these settings. Used only before any member is ready.
    pub votes: u32,
    /// How often the sender's desired settings or the generation have changed in this incarnation.
    pub version: u64,
    /// The receiver's latest `version` that the sender has seen.
    pub seen: u64,
    /// The setting that an operator changed in this generation, if any.
    pub ordered: Option<SmolStr>,
    /// The settings that operators have changed at run time, each with every configured value that the change replaces.
    pub orders: Vec<Field>,
    /// The sender's configured values that are overridden by an operator's change at run time.
    pub overridden: Vec<Field>,
    /// The sender's highest protocol version. Every hello must have this field; `None` counts as the oldest.
    pub protocol: Option<u16>,
    /// The sequence number of the last instance that the sender started before it had met another node, or 0 if there
    /// is none.
    pub lone: u64,
}

impl WireTerms {
    /// The names and values in all five lists of settings.
    pub(crate) fn settings(&self) -> impl Iterator<Item = &Field> {
        self.all
            .iter()
            .chain(&self.shared)
            .chain(&self.wished)
            .chain(&self.orders)
            .chain(&self.overridden)
    }

    fn to_list(&self) -> Vec<Field> {
        let mut list = self.all.clone();
        let lists =
            [(SHARED, &self.shared), (WISHED, &self.wished), (ORDER, &self.orders), (OVERRIDDEN, &self.overridden)];
        for (prefix, fields) in lists {
            list.extend(
                fields
                    .iter()
                    .map(|(name, value)| (format_smolstr!("{prefix}{name}"), value.clone())),
            );
        }

        let unless_zero = |number: u64| (number > 0).then(|| number.to_smolstr());
        let named = [
            (GENERATION, self.generation.map(|generation| generation.to_smolstr())),
            (REACH, unless_zero(self.reach.into())),
            (VOTES, unless_zero(self.votes.into())),
            (VERSION, unless_zero(self.version)),
            (SEEN, unless_zero(self.seen)),
            (ORDERED, self.ordered.clone()),
            (PROTOCOL, self.protocol.map(|version| version.to_smolstr())),
            (LONE, unless_zero(self.lone)),
        ];

        list.extend(
            named
                .into_iter()
                .filter_map(|(name, value)| Some((SmolStr::new_static(name), value?))),
        );

        list
    }
}

/// Parses the list of names and values in a hello. A number that does not parse counts as missing.
impl From<Vec<Field>> for WireTerms {
    fn from(mut list: Vec<Field>) -> Self {
        let mut terms = Self::default();
        // Reuse the list as `all`: a copy would double the memory that a hostile `Hello` message can make this node
        // allocate.
        list.retain(|(name, value)| {
            let number = || value.parse::<u64>().unwrap_or(0);
            let small = || u32::try_from(number()).unwrap_or(u32::MAX);
            match name.as_str() {
                GENERATION => terms.generation = value.parse().ok(),
                REACH => terms.reach = small(),
                VOTES => terms.votes = small(),
                VERSION => terms.version = number(),
                SEEN => terms.seen = number(),
                ORDERED => terms.ordered = Some(value.clone()),
                PROTOCOL => terms.protocol = value.parse().ok(),
                LONE => terms.lone = number(),
                OLDER => {}
                other => {
                    let Self { shared, wished, orders, overridden, .. } = &mut terms;
                    let lists = [(SHARED, shared), (WISHED, wished), (ORDER, orders), (OVERRIDDEN, overridden)];
                    let found = lists
                        .into_iter()
                        .find_map(|(prefix, list)| Some((other.strip_prefix(prefix)?, list)));
                    let Some((name, list)) = found else { return true };
                    list.push((name.into(), value.clone()));
                }
            }

            false
        });

        Self { all: list, ..terms }
    }
}

impl Serialize for WireTerms {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        bounded::list::serialize(&self.to_list(), to)
    }
}

impl<'de> Deserialize<'de> for WireTerms {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        bounded::list::deserialize::<_, Field>(from).map(Self::from)
    }
}
