//! A rolling restart: an operator restarts each node as soon as the previous one is ready.

use std::collections::VecDeque;
use std::time::Duration;

use process_hub_core::config::HubConfig;
use process_hub_core::driver::Request;

use super::World;
use crate::base::HostId;

/// How long the operator waits for a node to leave or to become ready, in microseconds. After that the operator
/// abandons the rolling restart.
const STEP_TIMEOUT: u64 = 120_000_000;

/// Nodes that are yet to be restarted.
#[derive(Clone, Debug)]
pub(crate) struct Rollout {
    /// The remaining hosts. The first one is being restarted.
    order: VecDeque<HostId>,
    /// How long each node may take to leave, in microseconds.
    deadline: u64,
    /// Which per-node setting the restarted nodes change, if any.
    setting: Option<u8>,
    /// The progress of the first host's restart.
    step: Step,
    /// When the operator gives up.
    until: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Next,
    Leaves,
    Starts,
}

impl World {
    /// Ends all processes, and switches to the `reconfigured` hub settings for all future incarnations.
    pub(crate) fn reconfigure(&mut self) {
        let Some(later) = self.config.reconfigured.take() else { return };
        self.count("reconfigured");
        self.running_hosts().into_iter().for_each(|host| self.crash(host, false));
        (self.config.hub, self.config.bounds) = *later;
        self.observer.truth.bounds = self.config.bounds;
        self.observer.truth.settings_generation += 1;
        (self.settings, self.observer.truth.has_mixed_settings) = (super::settings::Settings::default(), false);
    }

    /// Begins to restart these hosts one after the other.
    pub(crate) fn roll_out(&mut self, order: &[HostId], deadline: u64, setting: Option<u8>) {
        self.count("roll_out");
        let order = order.iter().copied().collect();
        self.rollout = Some(Rollout { order, deadline, setting, step: Step::Next, until: self.now + STEP_TIMEOUT });
        self.advance_rollout();
    }

    /// Advances the rolling restart as far as it can go now.
    pub(super) fn advance_rollout(&mut self) {
        while let Some(mut rollout) = self.rollout.take() {
            let Some(host) = rollout.order.front().copied() else {
                return self.count("rolled_out");
            };
            if rollout.until < self.now {
                return self.count("roll_out_given_up");
            }
            let before = rollout.step;
            match before {
                Step::Next => {
                    let deadline = Duration::from_micros(rollout.deadline);
                    if self.is_up(host) {
                        self.request(host, Request::Leave { deadline });
                    }
                    rollout.step = Step::Leaves;
                }
                Step::Leaves if !self.is_up(host) => {
                    self.hosts[host].changed_local_setting = rollout.setting;
                    self.boot(host, false);
                    rollout.step = Step::Starts;
                }
                Step::Starts if self.is_ready(host) => {
                    rollout.order.pop_front();
                    rollout.step = Step::Next;
                    rollout.until = self.now + STEP_TIMEOUT;
                }
                Step::Leaves | Step::Starts => {}
            }
            let waits = rollout.step == before;
            self.rollout = Some(rollout);
            if waits {
                return;
            }
        }
    }

    /// Whether a node would answer that it is ready.
    fn is_ready(&self, host: HostId) -> bool {
        self.hub(host).is_some_and(|hub| hub.readiness().is_ok())
    }
}

/// Changes one per-node setting, by so little that nothing takes noticeably longer.
pub(crate) fn change_local_setting(hub: &mut HubConfig, which: u8) {
    let tick = Duration::from_micros(1);
    match which % 5 {
        0 => hub.barrier_timeout += tick,
        1 => hub.restart_window += tick,
        2 => hub.restart_backoff += tick,
        3 => hub.concurrent_moves += 1,
        // Lower `max_restarts` instead of raising it: the oracles use the original limit, and would report extra
        // restarts as a violation.
        _ => hub.max_restarts = (hub.max_restarts - 1).max(1),
    }
}
