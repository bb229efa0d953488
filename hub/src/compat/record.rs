//! The deprecated API for flight records. It uses the types of the core's first driver interface, which are frozen so
//! that old programs still compile.

#![allow(deprecated, missing_docs, reason = "the successors of these items are documented")]

use process_hub_core::wire::record::{Entry, Fingerprint};
use process_hub_core::{Effects, Node, driver};

use crate::record::{RecordError, Recorded, Replay, ReplayError, Segment};

#[derive(Clone, Debug, PartialEq)]
#[deprecated(note = "use `Recorded`")]
pub enum Item {
    Step(u64, Entry),
    Gap { first: u64, count: u64 },
}

#[deprecated(note = "use `Observer`")]
pub type Watch<'a> = dyn FnMut(u64, Entry, Option<(&Effects, &Node)>) + 'a;

#[doc(hidden)]
impl Iterator for Segment<'_> {
    type Item = Result<Item, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.next_item()?.map(|item| match item {
            Recorded::Step(number, step) => Item::Step(number, step.into()),
            Recorded::Gap { first, count } => Item::Gap { first, count },
        }))
    }
}

impl Replay {
    #[doc(hidden)]
    #[deprecated(note = "use `Replay::play`")]
    pub fn take(&mut self, item: Item, watch: &mut Watch<'_>) -> Result<(), ReplayError> {
        let item = match item {
            Item::Step(number, entry) => Recorded::Step(number, entry.into()),
            Item::Gap { first, count } => Recorded::Gap { first, count },
        };
        self.play(item, &mut |number, step, outcome| {
            let outcome = outcome.map(|(effects, node)| (frozen(effects), node));
            watch(number, step.into(), outcome.as_ref().map(|(effects, node)| (effects, *node)));
        })
    }
}

fn frozen(effects: &driver::Effects) -> Effects {
    let mut frozen = Effects::new();
    frozen.extend(effects.iter().cloned());
    frozen
}

/// The hash of effects in records that were written with the frozen types. A replay drops it at the first mismatch, so
/// it costs newer records nothing.
#[derive(Debug)]
pub(crate) struct FrozenHash(Option<Fingerprint>);

impl Default for FrozenHash {
    fn default() -> Self {
        Self(Some(Fingerprint::default()))
    }
}

impl FrozenHash {
    /// Adds the effects of a step, and returns whether the hash has matched the record in every step so far.
    pub(crate) fn matches(&mut self, effects: &driver::Effects, recorded: u64) -> bool {
        self.0.take_if(|hash| {
            hash.add(&frozen(effects));
            hash.value() != recorded
        });
        self.0.is_some()
    }
}
