//! Restarts of failed instances. This node keeps its claim on the child through the back-off, so it needs no new
//! permission to restart it (rule M2 in `docs/placement.md`).

use crate::config::{Migration, limits};
use crate::driver::StopReason;
use crate::hub::{Hub, Step};
use crate::protocol::Act;
use crate::registry::{Dot, Key, ME, Row};

impl Hub {
    /// Removes a failed instance from all tables. This node keeps its claim on the child for the next instance, unless
    /// the child now belongs elsewhere.
    pub(super) fn end_failed(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        if !self.may_keep_claim(key) || self.registry.rows_of(ME) > limits::ROWS {
            self.end_instance(step, sequence);
        } else if let Some((_, row)) = self.remove_instance(step, sequence) {
            self.reserve(key, row.dot());
        }
    }

    /// Claims a child for an instance that is not started yet. The new row (registry entry) replaces the previous
    /// instance's row, so other members never see the child unclaimed.
    fn reserve(&mut self, key: &Key, dot: Dot) {
        let mut row = Row::new(ME, dot, self.supervisor.reserve(key.clone()), self.quorum.lineage(), Row::NO_TOKEN);
        row.role = self.config.redundancy.first_role();
        self.registry.put_row(key, row);
        self.publish(key);
    }

    /// Starts a reserved instance once its back-off is over, or drops the reservation if this node may not keep it.
    pub(crate) fn restart(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        if !self.may_keep_claim(key) {
            self.stop_instance(step, key, sequence, StopReason::NotNeeded);
        } else if !self.supervisor.is_held(key) && !self.view.is_doubted() && !site!(self).may_run_unseen(key) {
            self.start_instance(step, key, &Act::Run);
        }
    }

    /// Whether this node may keep its claim on a child in order to restart it. Giving the claim up is always safe: the
    /// member that places the child has it started again if any node may take a new copy.
    fn may_keep_claim(&self, key: &Key) -> bool {
        !self.quorum.is_locked()
            && site!(self).owns(key)
            && !site!(self).is_crowded(key)
            && !self.may_race_for_token(key)
            && !self.is_passed_over(key)
    }

    /// Whether a local restart could race with a second serving copy, started by the child's home (the member that
    /// places it). That matters with leases, where the later copy must have the higher fencing token.
    fn may_race_for_token(&self, key: &Key) -> bool {
        let way = site!(self).way(key);
        let overlaps = way.hot && !way.hands_over || self.config.migration == Migration::Autonomous;
        overlaps
            && self.quorum.is_leased()
            && self.view.copies() == 1
            && !self.may_decide(key)
            && !self.has_continuity(key)
    }
}
