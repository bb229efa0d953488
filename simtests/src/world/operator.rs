//! The operator, who restarts each node as soon as the previous one is ready, and remembers the forgotten nodes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use process_hub_core::config::HubConfig;

use super::context::Context;
use super::event::ProcessId;
use crate::base::HostId;

/// How long the operator waits for a node to leave or to become ready, in microseconds. After that the operator
/// abandons the rolling restart.
const STEP_TIMEOUT: u64 = 120_000_000;

/// Nodes that are yet to be restarted.
#[derive(Clone, Debug)]
struct Rollout {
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

/// The operator's next act on the host that is being restarted.
pub(super) enum Command {
    Leave(HostId, Duration),
    Boot(HostId),
}

#[derive(Debug, Default)]
pub(crate) struct Operator {
    rollout: Option<Rollout>,
    /// The rolling restart that waits for the end of a quiet phase.
    interrupted: Option<Rollout>,
    /// Whether the world is carrying out a [`Command`].
    is_acting: bool,
    /// Which per-node setting the last rolling restart has changed on each host.
    local_settings: BTreeMap<HostId, Option<u8>>,
    /// Each host's last incarnation that the operator has tried to forget.
    forgotten: BTreeMap<HostId, u32>,
}

impl Operator {
    /// Begins to restart these hosts one after the other.
    pub(super) fn roll_out(&mut self, now: u64, order: &[HostId], deadline: u64, setting: Option<u8>) {
        let order = order.iter().copied().collect();
        self.rollout = Some(Rollout { order, deadline, setting, step: Step::Next, until: now + STEP_TIMEOUT });
    }

    /// Whether an act would overlap with a rolling restart. The restart's own commands do not.
    pub(crate) fn is_rolling_out(&self) -> bool {
        self.rollout.is_some() && !self.is_acting
    }

    /// Stops the rolling restart until [`Self::resume`], or else for good.
    pub(super) fn interrupt(&mut self) {
        self.interrupted = self.rollout.take();
    }

    pub(super) fn resume(&mut self) {
        self.rollout = self.interrupted.take();
    }

    /// Advances the rolling restart. Call it until it returns `None`. `is_ready` is `None` for a host that is down.
    pub(super) fn next_command(
        &mut self,
        cx: &mut Context<'_>,
        is_ready: impl Fn(HostId) -> Option<bool>,
    ) -> Option<Command> {
        self.is_acting = false;
        loop {
            if let Some(ended) = self.rollout.take_if(|it| it.order.is_empty() || it.until < cx.now) {
                cx.count(if ended.order.is_empty() { "rolled_out" } else { "roll_out_given_up" });
            }

            let rollout = self.rollout.as_mut()?;
            let host = *rollout.order.front()?;
            match (rollout.step, is_ready(host)) {
                (Step::Next, Some(_)) => {
                    rollout.step = Step::Leaves;
                    self.is_acting = true;
                    return Some(Command::Leave(host, Duration::from_micros(rollout.deadline)));
                }
                (Step::Next | Step::Leaves, None) => {
                    rollout.step = Step::Starts;
                    self.is_acting = true;
                    self.local_settings.insert(host, rollout.setting);
                    return Some(Command::Boot(host));
                }
                (Step::Starts, Some(true)) => {
                    rollout.order.pop_front();
                    rollout.step = Step::Next;
                    rollout.until = cx.now + STEP_TIMEOUT;
                }
                _ => return None,
            }
        }
    }

    /// Notes an attempt to forget a process. Returns how many hosts the operator has tried to forget.
    pub(super) fn forget(&mut self, (host, incarnation): ProcessId) -> usize {
        self.forgotten.insert(host, incarnation);
        self.forgotten.len()
    }

    pub(super) fn has_forgotten(&self, (host, incarnation): ProcessId) -> bool {
        self.forgotten.get(&host) == Some(&incarnation)
    }

    /// Changes the host's per-node setting, if any, by so little that nothing takes noticeably longer.
    pub(super) fn configure(&self, host: HostId, hub: &mut HubConfig) {
        let Some(Some(which)) = self.local_settings.get(&host) else { return };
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
}
