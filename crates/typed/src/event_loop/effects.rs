//! Applies the core's effects.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, RwLockWriteGuard};
use std::time::Duration;

use process_hub_core::__private::{HubExt, NodeExt};
use process_hub_core::Time;
use process_hub_core::driver::{
    Belongings, ChildEvent, DropCause, Effect, Effects, Input, Lane, LinkEvent, LoadSample, Packet, Reply, StopReason,
    Trace,
};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{ChildId, HubId, Member, Pid, RequestId, Token};
use process_hub_core::links::Pushed;
use process_hub_core::spec::{ChildSpec, Role};
use process_hub_core::status::{NotReady, Phase};
use process_hub_core::steering::Steered;
use smol_str::SmolStr;

use crate::event_loop::children::{NewInstance, StopOrder, unfit};
use crate::event_loop::reporting::refusals;
use crate::event_loop::{Caller, Driver};
use crate::instance::awake::Awake;
use crate::instance::mailbox::{AcceptState, Envelope, Freeze};
use crate::instance::overload::CallWindow;
use crate::layer::Layer;
use crate::shared::error::OpenHubError;
use crate::shared::hub_event::HubEvent;
use crate::shared::view::{ReadView, RowChange};
use crate::shared::{HubShared, HubSlot};

/// The fewest effects in a step for which `prefetch` is worth its cost.
const MIN_PREFETCH_EFFECTS: usize = 32;

/// The data of an effect that belongs to the next effect.
#[derive(Default)]
struct Prefix {
    trace: Option<Trace>,
    belongings: Option<Box<Belongings>>,
}

impl Driver {
    pub(super) fn apply_effects(&mut self, now: Time, effects: &mut Effects) {
        self.prefetch(effects);
        let mut prefix = Prefix::default();
        for effect in effects.drain() {
            self.apply_effect(now, effect, &mut prefix);
        }
    }

    fn apply_effect(&mut self, now: Time, effect: Effect, prefix: &mut Prefix) {
        match effect {
            Effect::Trace(trace) => prefix.trace = Some(trace),
            Effect::Belongings(belongings) => prefix.belongings = Some(belongings),
            Effect::AwaitRoom { hub, sequence, is_half } => self.children.await_room(hub, sequence, is_half),
            Effect::Dropped { hub, id, cause, count } => {
                self.shared.stats.casts_dropped.add(count);
                self.children.note_dropped(&hub, id, cause);
            }
            Effect::Abandon { hub } => self.abandon(now, hub),
            Effect::PeerLoss { hub, node, account } => self.report_peer_loss(now, &hub, &node, &account),
            Effect::Send { to, lane, message } => self.send(now, to, lane, message),
            Effect::Dial { addr } => self.dialler.dial(addr),
            Effect::Hangup { member, reason } => {
                if self.links.hang_up(&member) {
                    self.link_down(member, &reason);
                }
            }
            Effect::TakeState { hub, sequence, attempt, deadline, .. } => {
                self.journal.record_handover_pause(now, &hub, sequence);
                self.freeze(now, hub, sequence, attempt, deadline);
            }
            Effect::GiveState { hub, sequence, state, why, deadline, .. } => {
                self.journal.record_state_received(&hub, sequence, state.len(), &why);
                let take = AcceptState { state, belongings: prefix.belongings.take(), why, until: now + deadline };
                self.children.deliver_state(&hub, sequence, take);
            }
            Effect::BeginServing { hub, sequence, token, .. } => self.children.begin_serving(&hub, sequence, token),
            Effect::Serve { hub, id, sequence, .. } => {
                if !self.has_last_served_here(&hub, &id) {
                    self.journal.record_serving(now, &hub, sequence);
                }
                self.journal.record_pause_end(now, &self.children, &hub, sequence);
                self.children.serve(&hub, sequence);
            }
            Effect::Start { hub, spec, pid, token, role, standby } => {
                // The driver must see whether the new instance calls its predecessor.
                if let Some(hub) = self.children.hub(&hub) {
                    hub.shared().remote.close_route(&spec.id);
                }
                self.hold_calls_behind_restart(&hub);
                self.start_instance(hub, spec, pid, token, role, standby)
            }
            Effect::Stop { hub, id, sequence, why, deadline } => {
                self.stop_instance(now, hub, id, sequence, why, deadline)
            }
            Effect::SetRole { hub, sequence, role, token, .. } => self.children.set_role(&hub, sequence, role, token),
            Effect::Deliver { hub, id, sequence, call, payload } => {
                let deadline = call
                    .as_ref()
                    .and_then(|call| self.node.hub(&hub)?.call_deadline(sequence, call));
                let window = deadline.map(|deadline| CallWindow { since: now, deadline });
                let envelope = Envelope { payload, call, window, trace: prefix.trace.take(), shortcut: None };
                self.deliver(hub, &id, sequence, envelope)
            }
            Effect::Reply { id, reply } => {
                if matches!(reply, Reply::Steered(Ok(Steered::Done))) {
                    self.refresh_settings(now);
                }
                self.reply(id, reply);
            }
            Effect::Alter { hub, pid, spec } => self.before_start(&hub, pid.sequence, spec),
            Effect::BeforeMove { hub, cause, node, instances } => self.before_move(&hub, cause, node, instances),
            Effect::Hook { hub, event } => {
                if let HookEvent::MigrationDeferred { id, .. } = &event {
                    self.children.announce_move(&self.node, &hub, id);
                }
                self.log_hook(now, &hub, &event);
                self.hook(&hub, event);
            }
            Effect::RegistryChanged { hub, id } => self.mirror_child(now, &hub, &id),
            Effect::SampleLoad { hub } => self.sample_load(hub),
            Effect::HubClosed { hub } => {
                self.shortcuts.close_all();
                self.journal.close(&hub);
                self.close_hub(&hub);
            }
            Effect::ViewChanged { hub: None } => {
                self.shortcuts.close_all();
                self.shared.members.send_replace(self.node.members().into());
                self.shared.handshake_members.send_replace(self.node.handshake_members().into());
            }
            Effect::ViewChanged { hub: Some(hub) } => self.install_view(now, &hub),
            Effect::Persist { number, state } => {
                if let Some(persister) = &mut self.persister {
                    persister.write(now, number, state);
                }
            }
            #[cfg(feature = "streams")]
            Effect::Datagram { hub, from, payload } => {
                if let Some(hub) = self.children.hub(&hub) {
                    crate::streams::receive(hub, from, &payload);
                }
            }
            #[cfg(not(feature = "streams"))]
            Effect::Datagram { .. } => {}
            other => {
                crate::log::error!(effect = ?other, "the driver does not know this effect of the core")
            }
        }
    }

    /// Sends a new instance's calls through the core, which keeps them behind the news of the restart.
    fn hold_calls_behind_restart(&mut self, id: &HubId) {
        if self.node.hub(id).is_some_and(HubExt::has_unsent_restart)
            && let Some(hub) = self.children.hub(id)
        {
            self.restart_holds.insert(id.clone(), hub.shared().remote.hold_all_calls());
        }
    }

    pub(super) fn release_restart_holds(&mut self) {
        self.restart_holds
            .retain(|id, _| self.node.hub(id).is_some_and(HubExt::has_unsent_restart));
    }

    fn start_instance(&mut self, hub: HubId, spec: Arc<ChildSpec>, pid: Pid, token: Token, role: Role, standby: bool) {
        let cause = self.start_cause(&hub, &spec.id, standby);
        let awaits = self.awaited_node(&hub, &spec, cause);
        let new = NewInstance { spec, pid: &pid, token, role, standby, cause, awaits };

        if let Err(reason) = self.children.start(&hub, new) {
            self.follow_ups.push_back(Input::Child {
                hub,
                sequence: pid.sequence,
                event: ChildEvent::StartFailed { reason },
            });
        }
    }

    fn freeze(&mut self, now: Time, hub: HubId, sequence: u64, attempt: u32, timeout: Duration) {
        // Only some children move at once, so each wave of moves gets its share of a leave's time.
        let waves =
            |core: &process_hub_core::Hub| core.local_len().div_ceil(core.config().concurrent_moves.max(1) as usize);
        let share = |deadline: Time| {
            let waves = self.node.hub(&hub).map_or(1, waves).max(1);
            now + deadline.since(now) / u32::try_from(waves).unwrap_or(u32::MAX)
        };
        let leave_by = self.node.leave_deadline(&hub).map(share);
        let work_by = self.work_deadline(&hub, sequence);
        self.children
            .freeze(&hub, sequence, Freeze { attempt, until: now + timeout, timeout, leave_by, work_by });
        self.hurry_instance(&hub, sequence);

        // The last snapshot of a locked hub gets no more time, so a report would only mislead the task.
        if self.node.hub(&hub).is_some_and(|core| !core.is_locked()) {
            self.children.watch_snapshot(now, hub, sequence, timeout);
        }
    }

    fn work_deadline(&self, hub: &HubId, sequence: u64) -> Time {
        self.node.hub(hub).map_or(Time::ZERO, |core| core.work_deadline(sequence))
    }

    fn stop_instance(
        &mut self,
        now: Time,
        hub: HubId,
        id: ChildId,
        sequence: u64,
        why: StopReason,
        deadline: Duration,
    ) {
        self.journal.record_pause_end(now, &self.children, &hub, sequence);
        if why == StopReason::Leaving && !self.is_stateless(&hub, &id) {
            self.hubs_with_unplaced.insert(hub.clone());
        }

        if let Some(core) = self.node.hub(&hub)
            && let Some(counter) = self.children.token_counter(&hub, sequence)
            && !self.is_stateless(&hub, &id)
        {
            let loses_state =
                why == StopReason::Moved && self.children.moves_without_its_state(core.config(), sequence);
            self.journal.record_stop(core, &id, why, counter, loses_state);
        }

        // The other half of the time is for the child's `stop`.
        let work_by = self.work_deadline(&hub, sequence).min(now + deadline / 2);
        self.children
            .stop(&hub, id, sequence, StopOrder { why, within: deadline, work_by }, now);
        self.hurry_instance(&hub, sequence);
    }

    fn deliver(&mut self, hub: HubId, id: &ChildId, sequence: u64, envelope: Envelope) {
        if sequence == Pid::SERVICES {
            if let Some(hub) = self.children.hub(&hub)
                && let Some(call) = envelope.call
            {
                Layer::of(hub).service_called(id, call, envelope.payload, envelope.trace);
            }
        } else if let Err(call) = self.children.deliver(&hub, id, sequence, envelope) {
            self.follow_ups.push_back(match call {
                Some(call) => Input::Child { hub, sequence, event: ChildEvent::Refused { call } },
                None => Input::Dropped { hub, id: id.clone(), cause: DropCause::MailboxFull, count: 1 },
            });
        } else if self.recorder.is_none() {
            // Direct routes open only without a recorder, because direct messages would not be recorded.
            self.delivered_to.push((hub, sequence));
        }
    }

    fn sample_load(&mut self, hub: HubId) {
        let children = u32::try_from(self.children.instance_count()).unwrap_or(u32::MAX);
        let sample = LoadSample { children, ..self.shared.runtime.load() };
        self.follow_ups.push_back(Input::Load { hub, sample });
    }

    fn log_hook(&mut self, now: Time, hub: &HubId, event: &HookEvent) {
        if let HookEvent::HandoverDelivered { children, .. } = event
            && let Some(hub) = self.children.hub(hub)
        {
            self.journal.log_missing_handovers(hub.shared(), children);
        }

        let has_no_state = matches!(event, HookEvent::MigrationFailed { id, .. } if self.has_no_state(hub, id));
        match self.node.hub(hub) {
            Some(core) if has_no_state => self.journal.skip_stateless_loss(core),
            None if has_no_state => {}
            Some(core) => self.journal.record_hook(now, core, event),
            None => self.journal.record_uncounted_loss(hub, event),
        }
    }

    /// Whether an instance that begins to serve continues one on this node, as after an aborted move.
    fn has_last_served_here(&self, hub: &HubId, id: &ChildId) -> bool {
        let predecessor = self.children.hub(hub).and_then(|hub| hub.shared().view.predecessor(id));
        predecessor.is_some_and(|member| member == self.shared.member)
    }

    fn has_no_state(&self, hub: &HubId, id: &ChildId) -> bool {
        let Some(hub) = self.children.hub(hub).map(|hub| hub.shared()) else { return false };
        let Some((spec, _)) = hub.view.declared(id) else { return false };
        hub.is_stateless(&spec) || hub.kinds.get(&spec.kind).is_some_and(|kind| kind.lacks_handover())
    }

    /// Whether a child belongs to an extension. It may run twice, and has no state to lose.
    fn is_stateless(&self, hub: &HubId, id: &ChildId) -> bool {
        let Some(hub) = self.children.hub(hub) else { return false };
        let hub = hub.shared();
        !hub.stateless_kinds.is_empty() && hub.view.declared(id).is_some_and(|(spec, _)| hub.is_stateless(&spec))
    }

    /// If a step has many effects, loads the changed children's entries in the read view into the CPU cache before they
    /// are updated.
    fn prefetch(&self, effects: &Effects) {
        if effects.len() < MIN_PREFETCH_EFFECTS {
            return;
        }

        let changes = effects.iter().filter_map(|effect| match effect {
            Effect::RegistryChanged { hub, id } => Some((hub, id)),
            _ => None,
        });
        let mut changes = changes.peekable();
        if let Some(hub) = changes.peek().and_then(|(hub, _)| self.children.hub(hub)) {
            hub.shared().view.prefetch(changes.map(|(_, id)| id));
        }
    }

    /// Copies a child's registry entry into the read view, the copy of the registry that handles read.
    fn mirror_child(&mut self, now: Time, id: &HubId, child: &ChildId) {
        let core = self.node.hub(id);
        if let Some(core) = core {
            self.children.follow_hold(core, child);
        }

        let Some((hub, core)) = self.children.close_route_to(id, child).zip(core) else { return };
        hub.shared().remote.close_route(child);

        let view = &hub.shared().view;
        if core.is_locked() {
            view.set_locked(true);
        }

        let (lookup, is_running) = core.lookup_running(child).unzip();
        if lookup.is_none() {
            self.journal.forget_child(id, child);
        }
        self.unseen_children.update(hub, child, lookup.as_ref());

        let spec = lookup.as_ref().and_then(|lookup| lookup.spec.as_ref());
        self.declared_specs.mirror(core, view, child, spec);

        let is_stateless = spec.is_some_and(|spec| hub.shared().is_stateless(spec));
        let RowChange { came_from, new_spec } = view.apply(child, lookup, is_running.unwrap_or(false));
        if let Some(from) = came_from {
            self.journal.record_move_in(now, id, from);
        }

        if is_stateless {
            hub.shared().placement_changed.send_replace(());
        }
        #[cfg(feature = "streams")]
        hub.shared().streams.registry_changed(Some(child));

        if let Some(spec) = new_spec
            && let Some(unfit) = unfit::check(hub, &spec)
        {
            self.cannot_run(now, id, &spec, unfit);
        }
    }

    fn send(&mut self, now: Time, to: Member, lane: Lane, message: Packet) {
        self.shortcuts.record_send(&to, &message);
        let loss = message.loss_report();
        match self.links.send(now, &to, lane, message) {
            Some(Pushed::Queued) => return,
            Some(Pushed::Overflowed) => {
                self.shared.stats.messages_dropped.increment();
                self.journal.log_congested(now, &to);
                self.follow_ups.push_back(Input::Link(LinkEvent::Congested { member: to }));
            }
            Some(Pushed::Dropped) => self.shared.stats.messages_dropped.increment(),
            None => self.shared.stats.messages_unsent.increment(),
        }
        self.follow_ups.extend(loss);
    }

    fn install_view(&mut self, now: Time, id: &HubId) {
        self.shortcuts.close_all();
        self.mirror_quorum(id);
        let Some(core) = self.node.hub(id) else { return };
        let members = core.view();
        self.children.install_view(now, id, &members);
        self.children.announce_leave(&self.node, id);

        if let Some(hub) = self.children.hub(id) {
            self.journal.record_view(now, core, hub.shared());
            self.publish_serving(core, hub.shared());
            let shown: Vec<_> = core.registry().shown().collect();
            let view = &hub.shared().view;
            if core.is_locked() {
                view.set_locked(true);
            }

            view.install_members(members.clone(), &shown);
            view.set_wanted_copies(core.copies());
            view.set_locked(core.is_locked());
            view.set_steering(core.steering());
            mirror_protocols(id, view, core);
            view.set_settings(core.settings());
            view.set_eligible_owners(core.owning_nodes());
            hub.shared().placement_changed.send_replace(());

            #[cfg(feature = "streams")]
            hub.shared().streams.registry_changed(None);

            hub.shared().phase.send_if_modified(|phase| {
                let changed = *phase != Some(core.phase());
                *phase = Some(core.phase());
                changed
            });

            if core.phase() == Phase::Leaving {
                for (child, count) in hub.shared().owed.close() {
                    self.follow_ups
                        .push_back(Input::CastsOwed { hub: id.clone(), id: child, count });
                }
            }
        }

        self.check_peers(now);
        self.emit(id, || HubEvent::View(members));
    }

    /// Publishes each hub's readiness to waiting callers, and sets the time until which its direct routes may be used:
    /// the end of this node's lease.
    pub(super) fn publish_readiness(&mut self) {
        self.children.follow_waking(&self.node);
        for core in self.node.hubs() {
            if let Some(hub) = self.children.hub(&core.config().id) {
                // Programs wait for `Locked`, also with a store that saves only the children.
                let as_lock = |why| if why == NotReady::NoDisk { NotReady::Locked } else { why };
                refusals::report(core, hub);
                hub.shared().publish_readiness(core.readiness().map_err(as_lock));
                self.publish_serving(core, hub.shared());
            }
        }
    }

    /// Publishes until when the hub's children may act without the loop, and whether they must report changes.
    fn publish_serving(&self, core: &process_hub_core::Hub, hub: &HubShared) {
        let awake_until = match self.journal.stalls.ran_at {
            Some(ran_at) if core.may_be_taken_over() => Awake::deadline_after(ran_at),
            _ => Time(u64::MAX),
        };
        hub.awake.set_deadline(awake_until);

        let lease_end = serves_until(core);
        hub.lease_end.store(lease_end.0, Ordering::Release);
        hub.routes.serve_until(lease_end.min(awake_until));

        // Every instance reads this cache line.
        if hub.change_round.load(Ordering::Relaxed) != core.change_round() {
            hub.change_round.store(core.change_round(), Ordering::Relaxed);
        }
    }

    /// Cleans up a hub that this node has left. Its handles report from then on that it is closed.
    fn close_hub(&mut self, id: &HubId) {
        self.warn_if_last(id);
        self.children.close(id);
        self.unseen_children.close(id);
        self.declared_specs.close(id);

        let Some(hub) = self.hubs_mut().remove(id) else { return };
        hub.shared().view.close();
        hub.shared().end();
    }

    fn emit(&self, hub: &HubId, event: impl FnOnce() -> HubEvent) {
        if let Some(hub) = self.children.hub(hub) {
            hub.shared().emit(event);
        }
    }

    fn hook(&mut self, hub: &HubId, event: HookEvent) {
        if let HookEvent::ChildUnregistered { id, pid } = &event
            && let Some(hub) = self.children.hub(hub)
        {
            hub.shared().view.record_predecessor(id, pid);
        }

        if matches!(event, HookEvent::ConfigMismatch { .. }) {
            self.mismatches.check_now();
        }
        self.children.emit_hook(hub, event);
    }

    /// Ends all hubs at shutdown. Emits `CoordinatorShutdown` for those that have not emitted it by leaving.
    pub(super) fn announce_shutdown(&mut self) {
        let hubs: Vec<HubId> = self.hubs_mut().values().map(|hub| hub.id().clone()).collect();
        for hub in hubs {
            self.warn_if_last(&hub);
            let leaving = self.node.hub(&hub).is_some_and(|hub| hub.phase() == Phase::Leaving);
            if !leaving {
                self.hook(&hub, HookEvent::CoordinatorShutdown { reason: SmolStr::new_static("shutdown") });
            }

            if let Some(hub) = self.children.hub(&hub) {
                hub.shared().end();
            }
        }
    }

    fn reply(&mut self, id: RequestId, reply: Reply) {
        // Stop the driver once the node has left the cluster, even if the caller of the leave no longer waits.
        if matches!(reply, Reply::Left(_))
            && let Some(account) = self.node.leave_account()
        {
            self.stopping = true;
            self.shared.leave_account.get_or_init(|| account);
        }

        match (self.callers.remove(&id), reply) {
            // It is no error if the caller has stopped waiting, so failed sends are ignored.
            (Some(Caller::Message(answer)), reply) => self.answer_message(id, answer, reply),
            (Some(Caller::Handle(answer)), reply @ (Reply::Call(_) | Reply::Cast(_))) => {
                self.children.wakeups.reply(answer, reply);
            }
            (Some(Caller::Handle(answer) | Caller::GetOrStart(_, answer)), reply) => drop(answer.send(reply)),
            (Some(Caller::Explain(hub, answer)), Reply::Explained(why)) => {
                drop(answer.send(Reply::Explained(self.children.explain(&hub, why))));
            }
            (Some(Caller::Open(hub, answer)), Reply::Opened(Ok(()))) => {
                // Publish the lock state here: a hub that has no quorum yet is locked (runs no children) from its first
                // step, and no change of members reports that.
                let is_locked = self.node.hub(hub.id()).is_some_and(process_hub_core::Hub::is_locked);
                hub.shared().view.set_locked(is_locked);
                self.mirror_quorum(hub.id());
                self.publish_readiness();
                drop(answer.send(Ok(())));
            }
            (Some(Caller::Open(hub, answer)), Reply::Opened(Err(error))) => {
                self.hubs_mut().remove(hub.id());
                self.children.forget(hub.id());
                let _ = answer.send(Err(OpenHubError::Config(error)));
            }
            (Some(Caller::Restore(_)), Reply::Restored(Ok(()))) => {}
            (Some(Caller::Restore(hub)), Reply::Restored(Err(error))) => self.restore_failed(hub, &error),
            (Some(Caller::Open(..) | Caller::Explain(..) | Caller::Restore(_)), _) | (None, _) => {
                crate::log::error!(request = id.0, "a reply matches no open request")
            }
        }
    }

    pub(super) fn hubs_mut(&self) -> RwLockWriteGuard<'_, HubSlot> {
        self.shared.hubs.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Copies the members' protocol versions into the read view, and logs when the version that the hub uses changes.
fn mirror_protocols(hub: &HubId, view: &ReadView, core: &process_hub_core::Hub) {
    let protocols = core.protocols();
    let protocol = core.protocol();
    if view.protocols().values().min() != Some(&protocol) {
        let older = protocols.iter().filter(|(_, version)| **version < core.max_protocol());
        let names = older.map(|(node, _)| node.as_str()).collect::<Vec<_>>().join(" ");
        let held_by = (!names.is_empty()).then_some(names);
        crate::log::info!(%hub, protocol, held_by, "the hub uses the highest protocol version that all its members speak");
    }
    view.set_protocols(protocols);
}

/// Until when the core would deliver messages if it received no further input.
fn serves_until(core: &process_hub_core::Hub) -> Time {
    if core.is_locked() {
        Time::ZERO
    } else if core.config().partition.is_leased() {
        core.leased_until().unwrap_or(Time::ZERO)
    } else {
        Time(u64::MAX)
    }
}
