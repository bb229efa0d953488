//! The oracles for a lull: no fault lasts, and no node has a call, a callback or a request for a child under way. Load
//! then excuses nothing, and no restart has yet hidden a leak.
//!
//! | oracle | demands |
//! |---|---|
//! | `late` | no stored head is overdue |
//! | `leak` | no node holds a call or a spare permit, and idle children fall asleep and free all their memory |
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use super::SECOND;
use super::callbacks::TURN_TIMEOUT;
use super::world::{EPOCH_MS, World, stands_in};
use crate::machine::PermitUsage;
use crate::record::millis;

/// A lull is longer than a request to the store, and than the pause before its repeat.
const SHORTEST: u64 = 2 * SECOND;
/// How much longer a stand-in may put work off (rule 50).
const DEFERRAL: u64 = 2 * SECOND + TURN_TIMEOUT;

impl World {
    pub(super) fn check_lull(&self) {
        let since = self.busy_until.max(self.ledger.calm_at);
        if self.now > since + SHORTEST && self.attempts.is_empty() {
            self.check_due_heads(since);
            self.check_leaks(self.now - since);
        }
    }

    fn check_due_heads(&self, since: u64) {
        let config = &self.setting.config;
        let children = &self.setting.children;
        // A pass over the due records may last two intervals. Work that has found no room among the timers, or that was
        // stored during a fault, waits for the next pass.
        let pass = 2 * millis(config.profile.scan_every);
        let without_timer = if config.sizes.timer_pages * config.sizes.page <= children.len() {
            pass
        } else {
            0
        };

        for address in children {
            let due_ms = self.store.heads.get(&config.key(address)).and_then(|(_, row)| row.due_ms);
            let (Some(due_ms), [holder]) = (due_ms, &self.holders[usize::from(address.shard / 64)][..]) else {
                continue;
            };
            let due = due_ms.saturating_sub(EPOCH_MS);
            let healed = self.ledger.stricken_until(address).max(self.ledger.calm_at);
            let allowed = SHORTEST + without_timer + if stands_in(*holder) { DEFERRAL } else { 0 };
            let limit = due.max(since).max(healed + pass) + allowed;
            check!("late", self.now <= limit, "{address:?} is due since {due}, and node {holder} has nothing to do");
        }
    }

    fn check_leaks(&self, lull: u64) {
        for (boot, node) in &self.nodes {
            check!("leak", node.memory.unanswered.is_empty(), "node {boot} holds {:?}", node.memory.unanswered);
            for PermitUsage { name, taken, queued } in node.host.permits() {
                let running = node.running.get(name).copied().unwrap_or(0);
                let is_fair = queued == 0 || node.paces[name].may_queue(name, taken, lull);
                check!(
                    "leak",
                    taken == running && is_fair,
                    "node {boot} runs {running} of {taken} {name}, {queued} wait"
                );
            }

            for (index, kind) in self.setting.config.kinds.iter().enumerate() {
                let gauges = node.host.gauges(self.clock(*boot), index);
                let may_be_awake = lull <= millis(kind.idle) + SHORTEST + DEFERRAL;
                check!("leak", may_be_awake || gauges.awake + gauges.bytes == 0, "node {boot} rests with {gauges:?}");
            }
        }
    }
}
