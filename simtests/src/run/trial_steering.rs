//! Checks that operators' moves succeed, and that the cluster converges while drains, cordons and pauses last,
//! and again after they are undone.

use std::collections::BTreeSet;
use std::time::Duration;

use process_hub_core::config::Distribution;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::NodeId;
use process_hub_core::request::{StartOutcome, Status};
use process_hub_core::steering::{Steer, SteerError, Steered};

use super::join::NEW_CHILD;
use super::trial::TRIAL_TIMEOUT;
use super::{PROBE_INTERVAL, Run};
use crate::base::names::node_name;
use crate::base::random::{Random, Stream};
use crate::base::{HostId, SECOND};
use crate::oracles::seen::Seen;

/// How many children are started while nodes are cordoned or draining.
const CHILDREN_STARTED: usize = 4;
/// The most children that a trial moves.
const MAX_MOVES: u64 = 4;
/// The deadline of a drain.
const DRAINED_WITHIN: Duration = Duration::from_secs(5);

impl Run {
    /// Moves a few children, each to a random host. A move must succeed promptly, unless the child belongs there
    /// already. It may take `delay` microseconds longer than other requests.
    pub(super) fn move_some(&mut self, survivors: &[HostId], random: &mut Random) {
        // Move each child only once: a second move through a node that missed the first could return `Superseded`.
        for id in self.some_children(survivors[0], MAX_MOVES, random) {
            let (Some(by), Some(to)) = (random.pick(survivors), random.pick(survivors).filter(|_| !self.is_over()))
            else {
                return;
            };
            let hub = self.world.hub_id().clone();
            let to = node_name(to);
            let is_there = self.world.hub(by).is_some_and(|hub| hub.owner(&id) == Some(&to));
            let act = Steer::Migrate { id, to, timeout: TRIAL_TIMEOUT };
            self.expect_reply(by, "a move", Request::Steer { hub, act }, |reply| match reply {
                Reply::Steered(Err(SteerError::SameNode { .. })) => is_there,
                reply => matches!(reply, Reply::Steered(Ok(Steered::Migrated(_)))),
            });
        }
    }

    /// Runs after `survivors` has converged with operators' commands still in effect. Issues more commands and waits
    /// for convergence, then checks that new children start only on eligible nodes. Finally undoes all commands and
    /// checks that every child is where the strategies place it.
    pub(super) fn check_lasting_steering(&mut self, survivors: &[HostId]) {
        if !self.setup.steered || self.is_over() {
            return;
        }
        if survivors.len() < 2 {
            return self.undo_drains_if_guided(survivors);
        }

        self.world.count("rests_steered");
        // Notify the oracles that the quiet period is over.
        self.world.notify_oracles(&Seen::Healed { survivors });

        let mut random = Random::new(self.setup.seed, Stream::SteeredTrial);
        for host in survivors {
            let act = match random.below(4) {
                0 => Steer::Cordon,
                1 => Steer::Drain { deadline: DRAINED_WITHIN },
                _ => continue,
            };
            self.world.steer(*host, act);
            self.run_until(self.world.now + random.log_between(1, SECOND));
        }

        if random.chance(300_000) {
            self.world.steer(survivors[0], Steer::Pause);
        }
        self.run_until(self.world.now + PROBE_INTERVAL);
        self.agree(survivors);
        self.world.notify_oracles(&Seen::Healed { survivors });

        for _ in 0..CHILDREN_STARTED {
            self.start_avoiding_cordons(survivors, &mut random);
        }
        if !self.is_over() {
            self.end_steering(survivors);
        }
    }

    pub(super) fn end_steering(&mut self, survivors: &[HostId]) {
        self.world.undo_steering(survivors);
        self.world.has_lasting_steering = false;
        self.run_until(self.world.now + PROBE_INTERVAL);
        self.agree(survivors);
    }

    /// Under guided distribution, undoes the operators' commands if a node is still draining, which happens if it was
    /// the only node left. The next check starts a child, and a child that is mapped to a draining node would never
    /// run.
    fn undo_drains_if_guided(&mut self, survivors: &[HostId]) {
        let Some(hub) = survivors.first().and_then(|host| self.world.hub(*host)) else { return };
        let is_drained = hub.steering().nodes.values().any(|node| node.draining);
        if is_drained && hub.config().distribution == Distribution::Guided {
            self.world.notify_oracles(&Seen::Healed { survivors });
            self.end_steering(survivors);
        }
    }

    /// Starts a child through a random host, and checks that it avoids cordoned and draining nodes. Does nothing if too
    /// few other nodes remain for its copies.
    fn start_avoiding_cordons(&mut self, survivors: &[HostId], random: &mut Random) {
        let Some(host) = random.pick(survivors).filter(|_| !self.is_over()) else { return };
        let Some(hub) = self.world.hub(host) else { return };
        if hub.is_locked() || matches!(hub.config().distribution, Distribution::Guided | Distribution::Custom(_)) {
            return;
        }

        let nodes = hub.steering().nodes;
        let free = nodes
            .iter()
            .filter(|(_, node)| !node.cordoned && !node.draining && node.weight > 0);
        let free: BTreeSet<NodeId> = free.map(|(name, _)| name.clone()).collect();
        if free.len() < hub.copies() {
            return;
        }

        self.trial_starts += 1;
        let start = self.start_request(NEW_CHILD + self.trial_starts, host, survivors, TRIAL_TIMEOUT);
        self.expect_reply(host, "a start beside nodes that are spared", start, |reply| {
            let Reply::Start(Ok(StartOutcome::Done(result))) = reply else { return false };
            let mut pids = result.started.iter().flat_map(|(_, pids)| pids);
            result.status == Status::Ok && pids.all(|pid| free.contains(&pid.node))
        });
    }
}
