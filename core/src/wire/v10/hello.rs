//! The hello of protocol 10. Its terms form one list of names and values, as text, in which unknown names are ignored.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use smol_str::{SmolStr, ToSmolStr, format_smolstr};

use crate::id::Boot;
use crate::wire::bounded;
use crate::wire::protocol::{self, Attributes, Phase, WireLife, WireMemory, WireTerms};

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

#[derive(Serialize, Deserialize)]
pub(crate) struct Hello {
    config: u64,
    #[serde(with = "bounded::list")]
    terms: Vec<Field>,
    phase: Phase,
    minted: Boot,
    position: Option<(u32, u64)>,
    told: (u32, u64),
    answer: bool,
    attributes: Attributes,
    memory: WireMemory,
    known: Option<WireLife>,
}

impl From<protocol::Hello> for Hello {
    fn from(hello: protocol::Hello) -> Self {
        let protocol::Hello { config, terms, phase, minted, position, told, answer, attributes, memory, known } = hello;
        Self {
            config,
            terms: to_list(terms),
            phase,
            minted,
            position,
            told,
            answer,
            attributes,
            memory,
            known,
        }
    }
}

impl From<Hello> for protocol::Hello {
    fn from(hello: Hello) -> Self {
        let Hello { config, terms, phase, minted, position, told, answer, attributes, memory, known } = hello;
        Self {
            config,
            terms: from_list(terms),
            phase,
            minted,
            position,
            told,
            answer,
            attributes,
            memory,
            known,
        }
    }
}

fn to_list(terms: WireTerms) -> Vec<Field> {
    let mut list = Vec::new();
    let settings =
        [(SHARED, terms.shared), (WISHED, terms.wished), (ORDER, terms.orders), (OVERRIDDEN, terms.overridden)];
    for (prefix, fields) in settings {
        list.extend(
            fields
                .into_iter()
                .map(|(name, value)| (format_smolstr!("{prefix}{name}"), value)),
        );
    }

    let numbers = [
        (GENERATION, terms.generation),
        (REACH, terms.reach.into()),
        (VOTES, terms.votes.into()),
        (VERSION, terms.version),
        (SEEN, terms.seen),
        (PROTOCOL, terms.protocol.into()),
        (LONE, terms.lone),
    ];
    list.extend(numbers.map(|(name, number)| (SmolStr::new_static(name), number.to_smolstr())));
    list.extend(terms.ordered.map(|setting| (SmolStr::new_static(ORDERED), setting)));
    list
}

/// A number that is missing, or does not parse, counts as 0.
fn from_list(list: Vec<Field>) -> WireTerms {
    let mut terms = WireTerms::default();
    for (name, value) in list {
        match name.as_str() {
            GENERATION => terms.generation = value.parse().unwrap_or(0),
            REACH => terms.reach = value.parse().unwrap_or(0),
            VOTES => terms.votes = value.parse().unwrap_or(0),
            VERSION => terms.version = value.parse().unwrap_or(0),
            SEEN => terms.seen = value.parse().unwrap_or(0),
            PROTOCOL => terms.protocol = value.parse().unwrap_or(0),
            LONE => terms.lone = value.parse().unwrap_or(0),
            ORDERED => terms.ordered = Some(value),
            other if let Some(name) = other.strip_prefix(SHARED) => terms.shared.push((name.into(), value)),
            other if let Some(name) = other.strip_prefix(WISHED) => terms.wished.push((name.into(), value)),
            other if let Some(name) = other.strip_prefix(ORDER) => terms.orders.push((name.into(), value)),
            other if let Some(name) = other.strip_prefix(OVERRIDDEN) => terms.overridden.push((name.into(), value)),
            _ => {}
        }
    }
    terms
}
