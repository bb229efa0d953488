//! The text of strategies on disks and between nodes.
//!
//! An option that a user leaves out takes its safe default: `cold` has handover, and `static:3` confirms its quorum at
//! the start. Stored text has a fixed meaning instead, in which an option that is left out is off. A strategy prints
//! these options in full, so its printed text means the same to both readers.

use alloc::string::ToString;
use alloc::vec::Vec;
use core::str::FromStr;

use serde::de::{Deserialize, Deserializer, Error};
use serde::ser::Serializer;
use smol_str::{SmolStr, ToSmolStr};

use super::{ConfigError, Migration, Partition};

/// The option that the stored text of a strategy implies, unless it says otherwise.
fn implied_option(strategy: &str) -> Option<&'static str> {
    match strategy {
        "cold" | "hot" => Some("handover=false"),
        "static" => Some("startup_confirm=false"),
        "majority" => Some("initial_cluster_size=1"),
        _ => None,
    }
}

fn strategy_name(text: &str) -> &str {
    text.split(':').next().unwrap_or_default().trim()
}

/// Converts the stored value of a setting to text that [`HubConfig::set`](super::HubConfig::set) reads with the same
/// meaning. Any other text stays as it is.
#[must_use]
pub fn spell_out_stored(text: &str) -> SmolStr {
    let name = strategy_name(text);
    let Some(implied) = implied_option(name) else { return text.into() };

    // The implied option comes first, so that the text's own options override it.
    let words: Vec<&str> = [name, implied].into_iter().chain(text.split(':').skip(1)).collect();
    reprint(&words.join(":")).unwrap_or_else(|| text.into())
}

/// Reads a migration or a partition strategy as a user's text, and prints it.
fn reprint(text: &str) -> Option<SmolStr> {
    let migration = text.parse::<Migration>().map(|strategy| strategy.to_smolstr());
    migration
        .or_else(|_| text.parse::<Partition>().map(|strategy| strategy.to_smolstr()))
        .ok()
}

/// Converts the printed value of a setting to its stored text. Nodes compare that text byte by byte.
pub(crate) fn shorten(text: SmolStr) -> SmolStr {
    match implied_option(strategy_name(&text)) {
        Some(implied) if text.split(':').any(|word| word == implied) => {
            let words: Vec<&str> = text.split(':').filter(|word| *word != implied).collect();
            words.join(":").into()
        }
        _ => text,
    }
}

/// [`shorten`] for a list of settings.
pub(crate) fn shorten_all(fields: Vec<(SmolStr, SmolStr)>) -> Vec<(SmolStr, SmolStr)> {
    fields.into_iter().map(|(name, value)| (name, shorten(value))).collect()
}

/// [`spell_out_stored`] for a list of settings.
pub(crate) fn spell_out_all(fields: &[(SmolStr, SmolStr)]) -> Vec<(SmolStr, SmolStr)> {
    fields
        .iter()
        .map(|(name, value)| (name.clone(), spell_out_stored(value)))
        .collect()
}

/// The stored text of the strategy that a user gets by writing `text`. `None` if a user cannot write that.
pub(crate) fn read_as_written(text: &str) -> Option<SmolStr> {
    reprint(text).map(shorten)
}

/// Serializes a strategy as its stored text. A custom strategy can be written but not read back.
pub(super) fn serialize<T: ToString, S: Serializer>(strategy: &T, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&shorten(strategy.to_string().into()))
}

pub(super) fn deserialize<'de, T, D>(from: D) -> Result<T, D::Error>
where
    T: FromStr<Err = ConfigError>,
    D: Deserializer<'de>,
{
    spell_out_stored(&SmolStr::deserialize(from)?).parse().map_err(D::Error::custom)
}
