//! The context of one step of a hub. The parts emit their effects into it, and queue work for the end of the step.

pub(crate) mod outbox;
pub(crate) mod work;

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use smol_str::SmolStr;

use crate::api::status::account::Loss;
use crate::children::requests::Caller;
use crate::driver::{DropCause, Effect, Effects, Lane, Packet, Reply};
use crate::hook::{HookEvent, TopologyChange};
use crate::id::{ChildId, HubId, Member, NodeId, RequestId};
use crate::registry::Key;
use crate::request::MAX_ERROR_LEN;
use crate::steering::{SteerError, Steered};
use crate::time::Time;
use crate::wire::protocol::{Decision, HubMessage, Message};

/// How a message reached this node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// Over a link to its sender.
    Direct,
    /// Through another member.
    Relayed,
}

/// The context of one step of a hub: the current time, and the effects and events collected so far.
pub(crate) struct Step<'a> {
    pub(crate) now: Time,
    pub(crate) hub: HubId,
    pub(crate) fx: &'a mut Effects,
    /// Instances to be started, gathered so that they are announced as one batch.
    pub(crate) starting: Vec<Effect>,
    /// Children of this node that have ended so that another node can start them.
    pub(crate) moved: Vec<(NodeId, ChildId)>,
    /// Children that this step stops for a move.
    pub(crate) stopping_for_move: Vec<(NodeId, ChildId)>,
    /// The index in the effects at which the hooks of `stopping_for_move` are inserted, and the topology change that
    /// those hooks report.
    pub(crate) move_hook_index: (usize, Option<TopologyChange>),
    /// Children whose state has been handed over to a copy on another node.
    pub(crate) handed_over: Vec<(NodeId, ChildId)>,
    /// Children whose handover has failed, each with the node that was to get the state, and the reason.
    pub(crate) failed_handovers: Vec<(Key, NodeId, SmolStr)>,
    /// Children that were due to start here but got another owner before they were up.
    pub(crate) reassigned_starts: Vec<(NodeId, ChildId)>,
    /// The states that this step has lost, and the messages that it has dropped. Both count if the node is leaving.
    pub(crate) losses: Vec<(ChildId, Loss)>,
    pub(crate) dropped: Vec<(ChildId, DropCause, u64)>,
    /// Whether this step has switched to a new view of the hub's members.
    pub(crate) has_new_view: bool,
    /// The last member that has come up in this step, and so has been sent a hello.
    pub(crate) last_member_up: Option<NodeId>,
    /// The outcomes of child starts, each with the number of the get-or-start request that waits for it.
    pub(crate) start_decisions: Vec<(u64, Decision)>,
    /// Children that have changed while a get-or-start waits for them.
    pub(crate) awaited_changes: Vec<ChildId>,
    /// Children affected by this step that have yet to be reconciled: the first, and the rest. Most steps have only
    /// one, and need no allocation for it.
    first_dirty: Option<Key>,
    more_dirty: VecDeque<Key>,
}

impl<'a> Step<'a> {
    pub(crate) fn new(hub: HubId, now: Time, fx: &'a mut Effects) -> Self {
        Self {
            now,
            hub,
            fx,
            starting: Vec::new(),
            moved: Vec::new(),
            stopping_for_move: Vec::new(),
            move_hook_index: (0, None),
            handed_over: Vec::new(),
            failed_handovers: Vec::new(),
            reassigned_starts: Vec::new(),
            losses: Vec::new(),
            dropped: Vec::new(),
            has_new_view: false,
            last_member_up: None,
            start_decisions: Vec::new(),
            awaited_changes: Vec::new(),
            first_dirty: None,
            more_dirty: VecDeque::new(),
        }
    }

    pub(crate) fn send(&mut self, to: &Member, body: HubMessage) {
        let lane = body.lane();
        let message = Packet(Message::Hub { hub: self.hub.clone(), body });
        self.fx.push(Effect::Send { to: to.clone(), lane, message });
    }

    /// Sends a message through the link's priority queue (the probe lane), so that it does not wait behind batches of
    /// changes.
    pub(crate) fn send_priority(&mut self, to: &Member, body: HubMessage) {
        let message = Packet(Message::Hub { hub: self.hub.clone(), body });
        self.fx.push(Effect::Send { to: to.clone(), lane: Lane::Probe, message });
    }

    pub(crate) fn emit_hook(&mut self, event: HookEvent) {
        self.fx.push(Effect::Hook { hub: self.hub.clone(), event });
    }

    /// Reports that a child's successor on `node` has not taken its state.
    pub(crate) fn report_state_refused(&mut self, key: &Key, node: &NodeId, reason: &str) {
        let reason = smol_str::format_smolstr!("its successor refused the state: {reason}");
        self.failed_handovers.push((key.clone(), node.clone(), reason));
    }

    /// Queues an `Effect::Start`. Near the end of the step, `Supervisor::announce_starts` (in `site/supervision/`)
    /// emits all queued starts behind one hook.
    pub(crate) fn queue_start(&mut self, start: Effect) {
        self.starting.push(start);
    }

    /// Whether a child waits for reconciliation.
    pub(crate) fn has_dirty(&self) -> bool {
        self.first_dirty.is_some()
    }

    /// Queues a child whose placement may have changed. Once the input is handled, `Hub::reconcile_dirty`
    /// (`coordinator/reconcile.rs`) starts, moves or stops the child. Acting at once would decide from half of an input.
    pub(crate) fn queue_reconcile(&mut self, key: &Key) {
        match self.more_dirty.back().or(self.first_dirty.as_ref()) {
            None => self.first_dirty = Some(key.clone()),
            Some(last) if last != key => self.more_dirty.push_back(key.clone()),
            Some(_) => {}
        }
    }

    pub(crate) fn reply(&mut self, caller: Caller, reply: Reply) {
        match caller {
            Caller::Driver(id) => self.fx.push(Effect::Reply { id, reply }),
            Caller::GetOrStart(number) => self.push_start_decision(number, reply.into()),
        }
    }

    pub(crate) fn push_start_decision(&mut self, number: u64, decision: Decision) {
        self.start_decisions.push((number, decision));
    }

    pub(crate) fn next_dirty(&mut self) -> Option<Key> {
        let second = self.more_dirty.pop_front();
        core::mem::replace(&mut self.first_dirty, second)
    }

    /// Answers an operator's request.
    pub(crate) fn answer_operator(&mut self, id: RequestId, answer: Result<Steered, SteerError>) {
        self.fx.push(Effect::Reply { id, reply: Reply::Steered(answer) });
    }
}

/// Truncates a child's error text, so that the message that carries it cannot exceed the frame size limit.
pub(crate) fn truncate_error(reason: SmolStr) -> SmolStr {
    if reason.len() <= MAX_ERROR_LEN {
        return reason;
    }
    let end = (0..=MAX_ERROR_LEN).rev().find(|&at| reason.is_char_boundary(at)).unwrap_or(0);
    SmolStr::new(&reason[..end])
}
