//! A trial on a converged cluster in which two nodes have no link. Others relay their messages, and requests must still
//! be answered promptly.

use super::Run;
use crate::base::HostId;
use crate::base::random::{Random, Stream};
use crate::oracles::seen::Seen;

/// How many children the trial starts, calls and stops.
const CHILDREN: usize = 8;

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

        self.move_some(survivors, &mut random);
    }
}
