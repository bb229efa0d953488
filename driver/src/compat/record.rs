//! The deprecated API for flight records (recordings of a node's inputs, for replay). It uses the types of the core's
//! first driver interface. Those types are frozen (they never change), so that old programs still compile.

#![allow(deprecated, missing_docs, reason = "the successors of these items are documented")]

use process_hub_core::wire::record::{Entry, Fingerprint};
use process_hub_core::{Effect, Effects, Message, Node, driver, wire};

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
    for effect in effects {
        // Convert each message to the old, frozen type by encoding and decoding it. The wire encoding may map a newer
        // message to an old one, as it does for a relayed get-or-start.
        match effect {
            driver::Effect::Send { to, lane, message } if let Some(message) = through_wire(message) => {
                frozen.push(Effect::Send { to: to.clone(), lane: *lane, message });
            }
            other => frozen.extend([other.clone()]),
        }
    }

    frozen
}

fn through_wire(packet: &driver::Packet) -> Option<Message> {
    let mut bytes = Vec::new();
    packet.encode(wire::PROTOCOL, &mut bytes).ok()?;
    wire::decode(&bytes).ok()
}

/// The running hash of effects, computed as in old records that used the frozen (first) effect types. A replay stops
/// computing it at the first mismatch, so it does not slow down the replay of newer records.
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

#[cfg(test)]
mod tests {
    use process_hub_core::Lane;
    use process_hub_core::id::{Boot, ChildId, HubId, Kind, Member, NodeId};
    use process_hub_core::internals;
    use process_hub_core::message::HubMessage;
    use process_hub_core::spec::ChildSpec;

    use super::*;

    #[test]
    fn a_relayed_start_is_hashed_as_a_call() {
        let to = Member { node: NodeId::new("n2").unwrap(), boot: Boot(1) };
        let spec = ChildSpec::new(ChildId::new("c").unwrap(), Kind::new("k").unwrap(), Vec::new()).into();
        let body = internals::HubMessage::StartOnce { number: 1, spec, timeout: Default::default() };
        let relayed = internals::Message::Relayed { origin: to.clone(), hub: HubId::new("h").unwrap(), body };
        let mut effects = driver::Effects::new();
        effects.push(driver::Effect::Send { to, lane: Lane::Bulk, message: driver::Packet(relayed) });

        let sent = frozen(&effects).into_iter().next();
        let Some(Effect::Send { message: Message::Relayed { body, .. }, .. }) = sent else { panic!("{sent:?}") };
        assert!(matches!(body, HubMessage::Call { sequence: u64::MAX, .. }));
    }
}
