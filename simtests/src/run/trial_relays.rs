//! A trial on a converged cluster in which two nodes have no link. Others relay their messages, and requests must still
//! be answered promptly.

use super::Run;
use crate::base::random::{Random, Stream};
use crate::base::{HostId, SECOND};
use crate::oracles::seen::Seen;
use crate::world::contract::WHOLE_MOVES_SINCE;

/// How many children the trial starts, calls and stops.
const CHILDREN: usize = 8;
/// An old relay carries no belongings. The sender finds that out with its first offer, and after a back-off sends the
/// state alone to another standby.
const SECOND_ATTEMPT: u64 = 2 * SECOND;

impl Run {
    /// Starts, calls, stops and moves children through random hosts, and checks the answers.
    pub(super) fn check_relayed_requests(&mut self, survivors: &[HostId]) {
        if survivors.len() < 3 || self.is_over() {
            return;
        }

        self.world.count("trial_relayed");
        self.wait_until_idle(survivors);
        self.world.notify_oracles(&Seen::Healed { survivors });

        let mut random = Random::new(self.setup.seed, Stream::RelayedTrial);
        for _ in 0..CHILDREN {
            self.check_requests(survivors, &mut random);
        }

        let oldest = self
            .world
            .hub(survivors[0])
            .and_then(|hub| hub.protocols().values().min().copied());
        let has_old_relay = oldest.is_some_and(|protocol| protocol < WHOLE_MOVES_SINCE);
        self.move_some(survivors, if has_old_relay { SECOND_ATTEMPT } else { 0 }, &mut random);
    }
}
