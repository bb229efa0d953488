//! Which of two values wins: concurrent starts, the starts of a node that began alone, and pins.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::id::{ChildId, Member};
use process_hub_core::internals::{HubMessage, WireAssign, WireEntry};

use super::{CheckContext, Event};
use crate::oracles::ledger::version;
use crate::oracles::seen::Seen;

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<Replica>,
    /// The counter in the dot of each start that a node has sent.
    dot_counters: BTreeMap<u64, u64>,
    /// The starts that their nodes declared before any hello had arrived.
    declared_alone: BTreeSet<u64>,
}

#[derive(Debug, Default)]
struct Replica {
    has_met_peer: bool,
    listed: BTreeMap<ChildId, u64>,
    /// The highest version that the node has sent of each dot's pin.
    highest_pin_versions: BTreeMap<(Member, u64), u64>,
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        match event {
            Event::Received(_, HubMessage::Hello(_)) => at.node_entry(&mut self.nodes).has_met_peer = true,
            Event::Other(&Seen::Row { id, lookup, .. }) => match lookup.and_then(|row| row.spec.as_deref()) {
                Some(spec) => self.check_winner(at, id, version(spec)),
                None => _ = at.node_entry(&mut self.nodes).listed.remove(id),
            },
            // PIN: a node lists no pin below one that it has sent before.
            Event::Sent(_, HubMessage::Listing { origins, entries, assigns, .. }) => {
                self.sent(at, entries);
                for pin in &assigns.pins {
                    let highest = at.node_entry(&mut self.nodes).raise(origins, pin);
                    at.check("PIN", pin.assignment.version == highest, || {
                        format!("the node lists {pin:?} after version {highest}")
                    });
                }
            }
            Event::Sent(_, body) => {
                let Some(batch) = at.record.own_batch(at.node.id, body) else { return };
                self.sent(at, &batch.starts);
                for pin in &batch.assigns {
                    _ = at.node_entry(&mut self.nodes).raise(&batch.origins, pin);
                }
            }
            _ => {}
        }
    }

    /// LONE: a start that a node declared alone has a counter of at least 2^47.
    fn sent(&mut self, at: &CheckContext<'_>, starts: &[WireEntry]) {
        for WireEntry { dot, spec } in starts {
            self.dot_counters.insert(version(spec), dot.counter);
            if self.declared_alone.remove(&version(spec)) {
                at.check("LONE", dot.counter >= 1 << 47, || format!("{} was started alone, and has {dot:?}", spec.id));
            }
        }
    }

    /// WINNER: a start that nobody has stopped yields only to a start with a lower dot.
    fn check_winner(&mut self, at: &CheckContext<'_>, id: &ChildId, start: u64) {
        let own = at.node_entry(&mut self.nodes);
        let starts = &at.truth.ledger.starts;
        let host = at.node.host;
        if !own.has_met_peer
            && starts
                .get(&start)
                .is_some_and(|it| it.declared_by == (host, at.truth.hosts[host].incarnation))
        {
            self.declared_alone.insert(start);
        }

        if let Some(before) = own.listed.insert(id.clone(), start).filter(|before| *before != start)
            && starts.get(&before).is_some_and(|it| it.has_succeeded && it.is_wanted())
            && let Some((loser, winner)) = self.dot_counters.get(&before).zip(self.dot_counters.get(&start))
        {
            at.check("WINNER", winner <= loser, || {
                format!("start {before} of {id} yields, with counter {loser} against {winner}")
            });
        }
    }
}

impl Replica {
    fn raise(&mut self, origins: &[Member], WireAssign { dot, assignment, .. }: &WireAssign) -> u64 {
        let highest = self
            .highest_pin_versions
            .entry((origins[usize::from(dot.origin)].clone(), dot.counter))
            .or_default();
        *highest = assignment.version.max(*highest);
        *highest
    }
}
