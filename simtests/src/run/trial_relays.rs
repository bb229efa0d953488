//! A trial on a converged cluster in which two nodes have no link. Others relay their messages, and requests must still
//! be answered promptly.

use process_hub_core::driver::{Reply, Request};
use process_hub_core::steering::{Steer, SteerError, Steered};

use super::Run;
use super::trial::TRIAL_TIMEOUT;
use crate::base::HostId;
use crate::base::names::node_name;
use crate::base::random::{Random, Stream};
use crate::oracles::seen::Seen;

/// How many children the trial starts, calls and stops. `MOVED` is the maximum number of children that it moves.
const ASKED: usize = 8;
const MOVED: u64 = 4;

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
        // Move each child only once: a second move through a node that missed the first could return `Superseded`.
        for id in self.some_children(core[0], MOVED, &mut random) {
            let (Some(by), Some(to)) = (random.pick(core), random.pick(core).filter(|_| !self.is_over())) else {
                return;
            };
            let hub = self.world.hub_id().clone();
            let act = Steer::Migrate { id, to: node_name(to), timeout: TRIAL_TIMEOUT };
            self.answered(by, "a move", Request::Steer { hub, act }, |reply| {
                matches!(reply, Reply::Steered(Ok(Steered::Migrated(_)) | Err(SteerError::SameNode { .. })))
            });
        }
    }
}
