//! The oracle `stranger`: without a fault, a message does not wait for the deliveries to other receivers.

use super::SECOND;
use super::callbacks::Script;
use super::world::World;
use crate::machine::{Address, Budget};

/// A delivery to a silent receiver takes 15 s.
const BOUND: u64 = 5 * SECOND;

impl World {
    /// A child sends to all others, whose handlers are slower than a delivery may be, and then to a quick one.
    pub(super) fn silent_receivers(&mut self, from: &Address, quick: &Address) {
        // The bound holds for nodes with room for all children, a quick store, and no earlier work.
        let budget = std::mem::take::<Budget>(&mut self.setting.config.budget);
        self.weather.store_latency = 2;
        self.restart(10 * SECOND);
        self.pass(20 * SECOND);
        let is_calm = self.ledger.is_drained() && from != quick;

        let others = self.setting.children.iter().filter(|child| *child != from && *child != quick);
        let sends = others
            .map(|to| (to.clone(), Script { takes: 16 * SECOND, ..Script::default() }))
            .collect();
        self.run_script(from, None, Script { sends, ..Script::default() });
        self.pass(SECOND);
        let before = [from, quick].map(|child| self.ledger.turns(child));
        self.run_script(from, None, Script { sends: vec![(quick.clone(), Script::default())], ..Script::default() });
        self.pass(SECOND);
        let has_sent = self.ledger.turns(from) > before[0];
        self.pass(BOUND);
        let is_late = is_calm && has_sent && self.ledger.turns(quick) == before[1];
        check!("stranger", !is_late, "a message from {from:?} to {quick:?} waits behind other receivers");

        self.pass(30 * SECOND);
        self.setting.config.budget = budget;
        self.restart(10 * SECOND);
    }
}
