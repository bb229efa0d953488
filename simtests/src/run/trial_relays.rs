//! A trial on a converged cluster in which two nodes have no link. Others relay their messages, and requests must still
//! be answered promptly.

use super::Run;
use crate::base::HostId;
use crate::base::random::{Random, Stream};
use crate::oracles::seen::Seen;

/// How many children the trial starts, calls and stops.
const ASKED: usize = 8;

impl Run {
    /// Starts, calls, stops and moves children through random hosts, and checks the answers.
    pub(super) fn pass_on(&mut self, core: &[HostId]) {
        if core.len() < 3 || self.is_over() {
            return;
        }
        self.world.count("trial_relayed");
        self.wait_until_idle(core);
        self.world.tell(&Seen::Healed { core });
        let mut random = Random::new(self.setup.seed, Stream::RelayedTrial);
        (0..ASKED).for_each(|_| self.ask(core, &mut random));
        self.move_some(core, &mut random);
    }
}
