//! One step of a hub: it handles an input, processes a bounded part of the work backlog, and emits the effects of both.
//!
//! The methods of [`Hub`] that handle inputs route them to the parts. These update their tables and
//! record which children are affected. `reconcile.rs` then decides how to act on each of those children.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use smol_str::SmolStr;

use crate::coordinator::{Hub, HubInput};
use crate::disk::Sections;
use crate::driver::{CallKey, Effect, Effects, Lane, Packet, Reply, Request};
use crate::hook::{HookEvent, TopologyChange};
use crate::id::{ChildId, HubId, Member, NodeId, RequestId};
use crate::migration::Header;
use crate::peers::peer::Peer;
use crate::protocol::{Decision, HubMessage, Message, Phase};
use crate::registry::Key;
use crate::requests::Caller;
use crate::steering::{SteerError, Steered};
use crate::supervision::announce_moves;
use crate::sync::compare::{Listing, answer_pull, compares_metadata};
use crate::sync::receive_rumor;
use crate::time::Time;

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
    /// Children that this step stops for a move. `moving_at` holds the index among the effects at which their hooks are
    /// inserted, and the topology change that those hooks report.
    pub(crate) moving: Vec<(NodeId, ChildId)>,
    pub(crate) moving_at: (usize, Option<TopologyChange>),
    /// Children whose state has been handed over to a copy on another node.
    pub(crate) handed_over: Vec<(NodeId, ChildId)>,
    /// Children whose handover has failed, each with the node that was to get the state, and the reason.
    pub(crate) failed_handovers: Vec<(Key, NodeId, SmolStr)>,
    /// Children that were due to start here but got another owner before they were up.
    pub(crate) forwarded: Vec<(NodeId, ChildId)>,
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
            moving: Vec::new(),
            moving_at: (0, None),
            handed_over: Vec::new(),
            failed_handovers: Vec::new(),
            forwarded: Vec::new(),
            has_new_view: false,
            last_member_up: None,
            start_decisions: Vec::new(),
            awaited_changes: Vec::new(),
            first_dirty: None,
            more_dirty: VecDeque::new(),
        }
    }

    pub(crate) fn send(&mut self, to: &Member, body: HubMessage) {
        let message = Packet(Message::Hub { hub: self.hub.clone(), body });
        self.fx.push(Effect::Send { to: to.clone(), lane: Lane::Bulk, message });
    }

    /// Sends a message through the link's priority queue (the probe lane), so that it does not wait behind batches of
    /// changes.
    pub(crate) fn send_priority(&mut self, to: &Member, body: HubMessage) {
        let message = Packet(Message::Hub { hub: self.hub.clone(), body });
        self.fx.push(Effect::Send { to: to.clone(), lane: Lane::Probe, message });
    }

    pub(crate) fn hook(&mut self, event: HookEvent) {
        self.fx.push(Effect::Hook { hub: self.hub.clone(), event });
    }

    /// Reports that a child's successor on `node` has not taken its state.
    pub(crate) fn state_refused(&mut self, key: &Key, node: &NodeId, reason: &str) {
        let reason = smol_str::format_smolstr!("its successor refused the state: {reason}");
        self.failed_handovers.push((key.clone(), node.clone(), reason));
    }

    /// Queues a child for reconciliation later in this step.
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
        core::mem::replace(&mut self.first_dirty, self.more_dirty.pop_front())
    }

    /// Answers an operator's request.
    pub(crate) fn answer_operator(&mut self, id: RequestId, answer: Result<Steered, SteerError>) {
        self.fx.push(Effect::Reply { id, reply: Reply::Steered(answer) });
    }
}

impl Hub {
    /// Handles one input and appends its effects. Any input is valid in any state. The feature `internals` exports the
    /// input's type.
    #[cfg_attr(not(feature = "internals"), doc(hidden))]
    pub fn step(&mut self, now: Time, input: HubInput, effects: &mut Effects) {
        self.step_all(now, [input], effects);
    }

    /// Handles several inputs in one step. If two members go down together, this keeps the hub from reacting to the
    /// first loss with a start that the second loss forbids.
    #[cfg_attr(not(feature = "internals"), doc(hidden))]
    pub fn step_all(&mut self, now: Time, inputs: impl IntoIterator<Item = HubInput>, effects: &mut Effects) {
        self.run_step(now, inputs, effects);
    }

    /// Like [`Hub::step_all`]. Returns true if the step only forwarded calls or replies, and so changed nothing else.
    pub(crate) fn run_step(
        &mut self,
        now: Time,
        inputs: impl IntoIterator<Item = HubInput>,
        effects: &mut Effects,
    ) -> bool {
        let step = &mut Step::new(self.config.id.clone(), now, effects);
        let effects_before = step.fx.len();
        self.review_quorum(step);
        let (mut tick, mut only, mut only_calls) = (false, true, self.is_steady() && step.fx.len() == effects_before);
        let mut is_urgent = false;
        for input in inputs {
            is_urgent |= matches!(&input, HubInput::Message { body, .. } | HubInput::Relayed { body, .. } if body.is_about_quorum());
            only_calls &= input.is_call();
            tick |= matches!(input, HubInput::Tick);
            only &= matches!(input, HubInput::Tick);
            match input {
                HubInput::Tick => self.tick(step),
                HubInput::MemberUp(member) => self.member_up(step, member),
                HubInput::MemberDown(member) => self.member_down(step, &member),
                HubInput::MemberLeft(member) => self.member_left(step, &member),
                HubInput::Reachable(member) => self.peer_reachable(step, &member),
                HubInput::Raised(me) => self.boot_raised(step, me),
                HubInput::Message { from, body } => self.handle_message(step, from, body, Delivery::Direct),
                HubInput::Relayed { origin, body } => self.handle_message(step, origin, body, Delivery::Relayed),
                HubInput::Request { id, request } => self.handle_request(step, id, request),
                HubInput::Child { sequence, event } => self.child(step, sequence, event),
                HubInput::Load(sample) => self.placement.broadcast_load(step, site!(self), sample),
                HubInput::Leave => self.leave(step),
                HubInput::WishToLeave(ticket) => {
                    self.presence.wish_to_leave(step, topology!(self), &self.quorum, ticket)
                }
                HubInput::Close => {
                    self.close(step);
                    return false;
                }
                HubInput::Congested(member) => self.link_congested(&member),
                HubInput::Drained(member) => self.link_drained(step, &member),
                HubInput::Altering { wanted } => self.supervisor.set_altering(wanted),
                HubInput::HandlerLimits { starts, moves } => {
                    self.supervisor.extend_alter_timeout(starts);
                    self.placement.set_notice_timeout(moves);
                }
                HubInput::Unreadable { id, reason } => {
                    self.placement.report_unreadable(step, site!(self), &mut self.outbox, &id, reason)
                }
                HubInput::CannotRun { id, reason } => {
                    self.placement.cannot_run(step, site!(self), &mut self.outbox, &Key::new(&id), reason)
                }
                HubInput::DeferMove { sequence, limit } => {
                    self.placement.set_deferral(step, &self.supervisor, sequence, limit)
                }
                HubInput::Cancel(id) => {
                    self.get_or_starts.cancel(step, id);
                    self.monitors.cancel(step, id);
                }
                HubInput::Persisted(number) => self.confirm_write(step, number),
                HubInput::Datagram { to, payload } => topology!(self).send_datagram(step, &to, payload),
            }
            only_calls &= step.first_dirty.is_none();
            self.reconcile_dirty(step);
        }
        // Skip `finish` if the step only handled calls: in a steady hub a call unblocks no other work, and the checks
        // in `finish` would cost more than the call itself.
        only_calls &= step.start_decisions.is_empty() && step.awaited_changes.is_empty();
        if !only_calls {
            self.finish(step, tick, only, is_urgent);
        }
        only_calls
    }

    /// Whether this node is ready, all members have confirmed the current view, and no child is moving.
    fn is_steady(&self) -> bool {
        self.phase == Phase::Ready && self.view.is_complete() && self.migrations.is_empty()
    }

    fn handle_request(&mut self, step: &mut Step<'_>, id: RequestId, request: Request) {
        match request {
            Request::Start { children, options, .. } => {
                self.requests.start(step, cluster!(self), Caller::Driver(id), children, options)
            }
            Request::GetOrStart { spec, timeout, .. } => {
                if let Some(number) = self.get_or_starts.open(step, id, spec, timeout) {
                    self.ask_starter(step, number);
                }
            }
            Request::Stop { ids, options, .. } => self.requests.stop(step, cluster!(self), id, ids, options),
            Request::Call { .. } | Request::Cast { .. } | Request::TracedCall { .. } | Request::TracedCast { .. } => {
                self.calls.request(step, routes!(self), id, request);
            }
            Request::Monitor { id: child, pid, .. } => self.monitors.open(step, &self.registry, id, &child, pid),
            Request::ResetClusterSize { size, .. } => self.reset_cluster_size(step, id, size),
            Request::ChangeMetadata { id: child, change, timeout, .. } => {
                self.metadata.open(step, id, &child, change, timeout)
            }
            Request::Steer { act, .. } => self.steer(step, id, act),
            Request::Explain { id: child, .. } => {
                step.fx.push(Effect::Reply { id, reply: Reply::Explained(self.explain(&child)) });
            }
            Request::Plan { change, .. } => {
                step.fx.push(Effect::Reply { id, reply: Reply::Planned(self.plan(&change)) });
            }
            Request::Restore { part, .. } => {
                self.disk.note_restore(&part, &self.me);
                let restored = self.restore(step, *part);
                step.fx.push(Effect::Reply { id, reply: Reply::Restored(restored) });
            }
            // `Node` handles these requests itself and never forwards them to a hub.
            Request::OpenHub(..) | Request::LeaveHub { .. } | Request::Leave { .. } | Request::TryLeave { .. } => {}
        }
    }

    /// Ends a step: processes a slice of the backlog, and all work that this step has unblocked.
    ///
    /// Changes are broadcast only on a tick. So if a driver handles many inputs before it ticks, all their changes go
    /// out in one batch.
    fn finish(&mut self, step: &mut Step<'_>, tick: bool, only_ticks: bool, is_urgent: bool) {
        self.stop_locked_instances(step);
        self.join(step);
        if self.presence.may_resume_leave(&self.peers, &self.quorum, &self.outbox) {
            self.leave(step);
        }
        // Do this before new work. The other members wait for this node to mark the view, and remove the node from it
        // if that takes too long.
        self.continue_claiming(step);
        self.tabulate_ring();
        // Lease messages overtake the backlog. If each did a slice of it, they would hold each other up.
        if !is_urgent {
            self.request_slice(step);
            self.advance_metadata(step);
            self.work_slice(step);
        }
        self.reconcile_dirty(step);
        self.complete_view(step);
        self.report_history(step);
        self.migrations.advance_recovery(step, site!(self), &mut self.work);
        self.presence.note_acting(step.now, &self.config, topology!(self));
        self.presence.note_readiness(topology!(self), &self.quorum);
        if self.view.is_complete() {
            let switch =
                self.settings.follow_wishes(&self.config, topology!(self), &self.quorum, self.readiness().is_ok());
            self.switch_settings(step, switch, None);
        }
        if self.disk.is_outdated() {
            self.persist(step);
        }
        self.reconcile_throttled(step);
        self.release_lease(step, Self::has_ended);
        self.answer_requests(step);
        self.advance_moves(step, only_ticks);
        // Repeat until no child is queued. Answering requests can roll back a failed start, and the reply to that
        // request may then wait only for the affected children to be reconciled.
        while step.first_dirty.is_some() {
            self.reconcile_dirty(step);
            self.answer_requests(step);
        }
        self.advance_get_or_starts(step);
        self.supervisor.announce_starts(step, &self.config);
        self.supervisor.note_failed_handovers(step);
        announce_moves(step);
        self.placement.emit_notices(step);
        if tick {
            self.sync.flush(step, own!(self), &mut self.peers, &mut self.outbox);
            self.announce_forgotten(step);
        }
        // Check whether the goodbye is due only after `flush` has sent the changes: a node without peers gets no
        // acknowledgement that would trigger another step.
        self.send_goodbye();
        self.begin_comparisons(step);
        self.migrations.reindex_sources();
    }

    /// Whether the backlog has work that the next step can do right away.
    pub(super) fn has_work(&self) -> bool {
        if sabotaged!(self, NeverRest) {
            return true;
        }
        let waiting = !self.work.is_empty()
            || self.requests.can_proceed(cluster!(self))
            || self.migrations.has_moves_to_begin(&self.config);
        (self.sync.owes_acks() && self.outbox.is_empty())
            || self.work.lock_cursor.is_some()
            || self.presence.incarnations().has_newly_forgotten()
            || self.has_claims_to_publish()
            || self.has_metadata_work()
            || self.placement.moves().pending.has_unchecked_moves()
            || (waiting && !self.is_congested())
    }

    fn handle_message(&mut self, step: &mut Step<'_>, from: Member, body: HubMessage, delivery: Delivery) {
        if sabotaged!(self, AcceptOldBoot) && self.applies_old_batches(step, &from, &body) {
            return;
        }
        if sabotaged!(self, Hoard) {
            self.defects.hoard.push(body.clone());
        }
        // Drop messages of other incarnations, and of members that are not up.
        if self.peers.of(&from).is_none() {
            // A leaver's goodbye takes another lane than its release, and may overtake it.
            if let HubMessage::LeaseRelease { round } = body {
                self.lease_released(step, &from, round);
            }
            return;
        }
        if self.presence.incarnations().is_past(&from) {
            reached!(PastIncarnationRejected);
            return self.reject_past_incarnation(step, &from, &body);
        }
        if self.view.is_progress(&body)
            && let Some(peer) = self.peers.get_mut(&from.node)
        {
            peer.channel.note_progress(step.now);
        }
        match body {
            HubMessage::Hello(_) if self.sync.is_restoring() => (),
            HubMessage::Hello(hello) => {
                self.receive_hello(step, &from.node, *hello, delivery);
                // Ask the member about unanswered calls: it may have considered this node down, and dropped them
                // meanwhile.
                self.calls.inquire(step, topology!(self), &from);
            }
            HubMessage::Bye => self.member_left(step, &from),
            // Calls are handled even if the sender's hello has not been accepted, so they keep working while two
            // members resynchronize.
            HubMessage::Call { .. }
            | HubMessage::TracedCall { .. }
            | HubMessage::CallReply { .. }
            | HubMessage::CallInquiry(_)
            | HubMessage::CallReport(_) => self.calls.receive(step, routes!(self), &from, body),
            HubMessage::StartOnce { number, spec, timeout } => {
                self.receive_forwarded_start(step, CallKey { caller: from, number }, spec, timeout);
            }
            HubMessage::Finishing { instances } => self.finishing_arrived(step, &from, &instances),
            HubMessage::Watch { boot, sequences } => self.ends.watch_arrived(site!(self), &from.node, boot, &sequences),
            HubMessage::Ended { boot, ends } => self.receive_end_reasons(step.now, &from.node, boot, ends),
            HubMessage::Datagram { payload } => {
                step.fx.push(Effect::Datagram { hub: step.hub.clone(), from: from.node, payload });
            }
            _ if !self.peers.get(&from.node).is_some_and(Peer::is_accepted) => (),
            _ if body.is_about_quorum()
                && !self.peers.get(&from.node).is_some_and(|peer| self.settings.has_my_quorum_rule(peer)) => {}
            HubMessage::Batch { epoch, number, batch } => self.receive_batch(step, &from.node, epoch, number, &batch),
            HubMessage::BatchAck { epoch, number, told: position } => {
                self.receive_batch_ack(step, &from.node, (epoch, number), position)
            }
            HubMessage::Resync { epoch } => self.begin_stream(step, &from.node, epoch),
            HubMessage::Pull { round, root, lives: incarnations } => {
                self.presence.ask_to_back_off(step, topology!(self), &self.quorum, &from);
                self.quorum.send_leavers(step, topology!(self), &from);
                let with_metadata = compares_metadata(own!(self), &self.peers, &from.node);
                answer_pull(step, &self.presence, &self.registry, &from, round, (root, incarnations), with_metadata)
            }
            HubMessage::Same { round, context } => self.receive_pull_same(step, &from, round, &context),
            HubMessage::Digests { round, context, buckets } => {
                self.receive_pull_digests(step, &from, round, &context, &buckets);
            }
            HubMessage::PullRange { round, from: first, to, context } => {
                self.answer_pull_range(step, &from, round, (first, to), &context);
            }
            HubMessage::Listing { round, from: first, to, context, origins, dots, entries, assigns } => {
                let listing = Listing { range: (first, to), context, origins, dots, entries, assigns };
                self.receive_pull_listing(step, &from, round, listing);
            }
            HubMessage::Rumor { origin, view, told: sent_to, batch } => {
                // Drop the batch of a node that is not admitted. No member applies it, so it would look new each time
                // and circulate for ever.
                if self.quorum.has_room_for(topology!(self), &origin.node, 0)
                    && let Some((epoch, number)) =
                        receive_rumor(step, own!(self), &self.peers, &from, &origin, (view, &sent_to), &batch)
                {
                    self.receive_batch(step, &origin.node, epoch, number, &batch);
                }
            }
            HubMessage::LeaseAsk { round, ballot, known } => {
                self.lease_asked(step, &from, round, ballot, known);
                self.migrations.note_confirming(step.now, site!(self), &from, ballot);
            }
            HubMessage::LeaseGrant { round, granted, mark, standing, known } => {
                let answer = crate::quorum::LeaseAnswer { round, granted, marked_epoch: mark, standing, known };
                self.lease_answered(step, &from, answer);
            }
            HubMessage::LeaseRelease { round } => self.lease_released(step, &from, round),
            HubMessage::Memory(memory) => self.merge_quorum_memory(step, &from.node, &memory),
            HubMessage::Reset(memory) => {
                self.merge_quorum_memory(step, &from.node, &memory);
                self.quorum.note_reset(memory.known.epoch);
            }
            HubMessage::Departure { ticket, clock, answer } => {
                self.presence.receive_departure(step, topology!(self), &from, (ticket, clock), answer);
            }
            HubMessage::Retire { epoch, node } => self.quorum.receive_retire(topology!(self), epoch, &node),
            HubMessage::Leavers { members, epoch, size } => {
                self.quorum.merge_leavers(&members, epoch, size);
                self.review_leavers(step);
            }
            HubMessage::BackOff { span } => self.presence.back_off(step.now, self.phase, &self.quorum, span),
            HubMessage::HistoryAsk { view, since } => self.migrations.history_asked(&from.node, view, since),
            HubMessage::History { view, history } => {
                self.migrations.history_reported(site!(self), &from.node, view, history)
            }
            HubMessage::Load(sample) => self.placement.record_load(step, site!(self), &from.node, &sample),
            HubMessage::Handover { id, source, to, attempt, step: handover } => {
                let header = Header { from: &from, source, to, attempt };
                let sequence = header.local_instance(&handover);
                let next = self.migrations.receive(step, site!(self), &id, header, handover);
                self.apply_handover_step(step, sequence, next);
            }
        }
    }

    /// Writes the state that this node keeps on its disk, if it has changed. Returns the number of the write that has
    /// it.
    pub(super) fn persist(&mut self, step: &mut Step<'_>) -> u64 {
        let sections = Sections {
            pause: self.placement.pause().clone(),
            settings: self.settings.saved(),
            quorum: self.quorum.promises(),
            leavers: self.quorum.leavers(),
            ..self.disk.sections_of(&self.attributes)
        };
        self.disk.write(step, &self.me, sections)
    }

    pub(super) fn emit_registry_changed(&self, step: &mut Step<'_>, id: &ChildId) {
        step.fx.push(Effect::RegistryChanged { hub: self.config.id.clone(), id: id.clone() });
        if self.get_or_starts.has_waiter(id) {
            step.awaited_changes.push(id.clone());
        }
    }

    /// Whether anything waits to be sent to other members: changes, or the rest of a full listing of this node's
    /// instances.
    pub(super) fn has_changes_to_send(&self) -> bool {
        !self.outbox.is_empty() || self.sync.has_rows_to_list(&self.peers)
    }
}

/// Truncates a child's error text, so that the message that carries it cannot exceed the frame size limit.
pub(crate) fn truncate_error(reason: SmolStr) -> SmolStr {
    const MAX_ERROR_LEN: usize = 1_024;
    if reason.len() <= MAX_ERROR_LEN {
        return reason;
    }
    let end = (0..=MAX_ERROR_LEN).rev().find(|&at| reason.is_char_boundary(at)).unwrap_or(0);
    SmolStr::new(&reason[..end])
}
