//! A claim lasts through the back-off of a child that failed, so a restart needs no grant (M2).

use crate::config::{Migration, limits};
use crate::driver::StopReason;
use crate::hub::{Hub, Step};
use crate::protocol::Act;
use crate::registry::{Dot, Key, ME, Row};

impl Hub {
    /// Takes a failed instance out of all tables. Its claim passes to the next one, unless the child belongs elsewhere
    /// by now.
    pub(super) fn end_failed(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        if !self.may_keep_claim(key) || self.registry.rows_of(ME) > limits::ROWS {
            self.end_instance(step, sequence);
        } else if let Some((_, row)) = self.remove_instance(step, sequence) {
            self.reserve(key, row.dot());
        }
    }

    /// Claims a child for an instance that is not started yet. The row replaces the last one, so other members see no
    /// gap.
    fn reserve(&mut self, key: &Key, dot: Dot) {
        let mut row = Row::new(ME, dot, self.supervisor.reserve(key.clone()), self.quorum.lineage, Row::NO_TOKEN);
        row.role = self.config.redundancy.first_role();
        self.registry.put_row(key, row);
        self.publish(key);
    }

    /// Starts the instance that a claim waits for, once the back-off is over.
    pub(crate) fn restart(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        if !self.may_keep_claim(key) {
            self.stop_instance(step, key, sequence, StopReason::NotNeeded);
        } else if !self.supervisor.is_held(key) && !self.view.is_doubted() && !self.may_run_unseen(key) {
            self.start_instance(step, key, &Act::Run);
        }
    }

    /// To give a claim up doubles nothing. The home grants the child again, if a node may take a new copy.
    fn may_keep_claim(&self, key: &Key) -> bool {
        !self.quorum.locked
            && self.owns(key)
            && !self.is_crowded(key)
            && !self.may_race_for_token(key)
            && !self.is_passed_over(key)
    }

    /// Whether a home may be starting a second copy that serves, where leases promise that the later copy has the higher token.
    fn may_race_for_token(&self, key: &Key) -> bool {
        let way = self.way(key);
        let overlaps = way.hot && !way.hands_over || self.config.migration == Migration::Autonomous;
        overlaps
            && self.quorum.is_leased()
            && self.view.copies() == 1
            && !self.may_decide(key)
            && !self.has_continuity(key)
    }

    /// Whether other members claim as many copies as are wanted, as they may after a partition.
    pub(super) fn is_crowded(&self, key: &Key) -> bool {
        let others = self.registry.record(key).map_or(0, |record| record.theirs(&self.registry).count());
        others >= self.view.copies() && self.config.migration != Migration::Autonomous
    }

    /// Whether a copy may run that no visible row shows: by a grant that was pending as the view changed, or on a lost
    /// member whose lease lasts. Neither outlives the next complete view.
    pub(crate) fn may_run_unseen(&self, key: &Key) -> bool {
        let is_hidden = |row: &Row| !self.registry.is_visible(row.host);
        let has_hidden = || self.registry.record(key).is_some_and(|record| record.rows().iter().any(is_hidden));
        !self.view.is_complete() && (self.view.is_left_behind(key) || self.quorum.is_leased() && has_hidden())
    }
}
