//! Takeovers that wait for a lost node to return.
//!
//! To the core, a waiting instance is merely slow to start. If the lost node returns, the core stops the waiting
//! instance, as it stops any instance on the wrong node, and the child starts on the returned node. So the wait needs
//! no agreement between nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use litemap::LiteMap;
use process_hub_core::config::Model;
use process_hub_core::id::{HubId, Member, NodeId};
use process_hub_core::spec::ChildSpec;
use process_hub_core::steering::{Explanation, Obstacle};
use process_hub_core::{Time, invariant};

use crate::child::StartCause;
use crate::event_loop::Driver;
use crate::instance::Job;

/// The lost nodes of one hub, and the instances that wait for them.
#[derive(Debug, Default)]
pub(super) struct Takeovers {
    members: Vec<Member>,
    lost: LiteMap<NodeId, NodeLoss>,
    waiting: BTreeMap<u64, WaitingInstance>,
    due: BTreeSet<(Time, u64)>,
}

#[derive(Debug)]
struct NodeLoss {
    at: Time,
    is_logged: bool,
}

#[derive(Debug)]
struct WaitingInstance {
    job: Job,
    node: NodeId,
    until: Time,
}

impl Driver {
    /// The lost node whose return a new instance should wait for, and the longest wait, counted from the loss. `None`
    /// if the instance starts at once.
    pub(crate) fn awaited_node(&self, hub: &HubId, spec: &ChildSpec, cause: StartCause) -> Option<(NodeId, Duration)> {
        if cause != StartCause::TakenOver {
            return None;
        }

        let shared = self.children.hub(hub)?.shared();
        let delay = *shared.takeover_delays.get(spec.kind.as_str())?;
        let core = self.node.hub(hub)?;

        // Do not wait if this instance is to become the active copy while other copies run. Under active-passive
        // replication only the copy on the child's first-ranked node is promoted, so the other copies would stay
        // passive during the wait.
        let leads = core.config().redundancy.model() == Model::ActivePassive
            && core.owner(&spec.id) == Some(&self.shared.member.node)
            && shared.view.pid(&spec.id).is_some();
        let predecessor = shared.view.predecessor(&spec.id)?;
        if leads {
            return None;
        }

        Some((predecessor.node, delay))
    }
}

impl Takeovers {
    /// Records as lost the previous members that are missing from `members`, and forgets losses older than the
    /// `longest` delay.
    pub(super) fn install_members(&mut self, now: Time, members: &[Member], longest: Duration) {
        self.lost.retain(|_, loss| now.since(loss.at) < longest);
        let before = std::mem::replace(&mut self.members, members.to_vec());
        for member in before.into_iter().filter(|member| members.binary_search(member).is_err()) {
            self.lost.insert(member.node, NodeLoss { at: now, is_logged: false });
        }
    }

    /// Ends the wait for a lost node that has rejoined. The core has already stopped the waiting instances whose
    /// children move back to that node, so the remaining instances can start.
    pub(super) fn joined(&mut self, member: &Member) {
        if !self.members.contains(member) || self.lost.remove(&member.node).is_none() {
            return;
        }

        for (sequence, waiting) in self.waiting.iter_mut().filter(|(_, waiting)| waiting.node == member.node) {
            self.due.remove(&(waiting.until, *sequence));
            waiting.until = Time::ZERO;
            self.due.insert((waiting.until, *sequence));
        }
    }

    /// Holds a job until `delay` after the loss of `node`. Returns the job if that node is already back.
    pub(super) fn delay_start(&mut self, job: Job, node: NodeId, delay: Duration) -> Option<Job> {
        let Some(loss) = self.lost.get_mut(&node) else { return Some(job) };
        if !std::mem::replace(&mut loss.is_logged, true) {
            crate::log::info!(hub = %job.hub.id(), %node, ?delay, "children wait for their lost node before they start here");
        }

        let until = loss.at + delay;
        self.due.insert((until, job.sequence));
        self.waiting.insert(job.sequence, WaitingInstance { job, node, until });
        invariant!(self.due.len() == self.waiting.len(), "each delayed takeover has one deadline");

        None
    }

    /// Ends the wait of an instance, if it waits.
    pub(super) fn remove(&mut self, sequence: u64) -> Option<Job> {
        let waiting = self.waiting.remove(&sequence)?;
        self.due.remove(&(waiting.until, sequence));
        Some(waiting.job)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(until, _)| *until)
    }

    pub(super) fn next_due(&mut self, now: Time) -> Option<Job> {
        let (_, sequence) = self.due.first().filter(|(until, _)| *until <= now)?;
        self.remove(*sequence)
    }

    pub(super) fn explain(&self, me: &NodeId, why: &mut Explanation) {
        let mine = why.copies.iter().find(|copy| copy.pid.node == *me);
        if let Some(waiting) = mine.and_then(|copy| self.waiting.get(&copy.pid.sequence)) {
            why.obstacles.insert(0, Obstacle::AwaitsNode(waiting.node.clone()));
        }
    }
}
