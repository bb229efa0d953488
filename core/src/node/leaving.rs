//! How a node leaves the cluster, or leaves one of its hubs.

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use super::Node;
use super::attempts::{self, LeaveAttempt};
use crate::coordinator::{Hub, HubInput};
use crate::driver::{DropCause, Effect, Effects, Lane, Packet, Reply, Request};
use crate::id::{HubId, Member, RequestId};
use crate::time::Time;
use crate::wire::protocol::{HubMessage, Message};

/// The longest time for which a node with the last copy of a registry looks for a member that is still starting.
const MAX_LEAVE_DELAY: Duration = Duration::from_secs(3);

/// A leave that is in progress or finished.
#[derive(Debug)]
pub(super) struct Leaving {
    callers: Vec<RequestId>,
    pub(super) deadline: Time,
    pub(super) is_finished: bool,
}

impl Node {
    /// When this node's leave from a hub ends at the latest, if that leave has begun.
    #[must_use]
    pub(crate) fn leave_deadline(&self, hub: &HubId) -> Option<Time> {
        let leaves = self.leaving.iter().chain(self.closing_hubs.get(hub));
        leaves.map(|leaving| leaving.deadline).min()
    }

    pub(super) fn leave(&mut self, id: RequestId, deadline: Time, effects: &mut Effects) {
        if self.leaving.is_none() && self.hubs.values().any(Hub::would_lose_registry) {
            // A restarted member may be running although it has not found this node yet.
            self.leave_delayed_until = Some(self.now + MAX_LEAVE_DELAY);
            self.detector.dial_absent(self.now);
        }

        // Leave most of the time to the children.
        self.leave_delayed_until = self.leave_delayed_until.min(Some(self.now + deadline.since(self.now) / 3));

        let leaving = self
            .leaving
            .get_or_insert(Leaving { callers: Vec::new(), deadline, is_finished: false });
        leaving.callers.push(id);
        leaving.deadline = leaving.deadline.min(deadline);

        for hub in self.hubs.values_mut() {
            hub.keep_losses();
            hub.plan_leave(self.now, deadline);
        }
        self.update_lingering(effects);
        self.begin_leaves(effects);
    }

    /// Begins to leave each hub, unless this node has the last copy of its registry and may yet find a member for it.
    /// Once that member has said hello, the hub itself waits for it.
    fn begin_leaves(&mut self, effects: &mut Effects) {
        let until = self.leave_delayed_until.take().filter(|until| *until > self.now);
        let dials = self.detector.is_dialling_absent();
        for hub in self.hubs.values_mut().filter(|hub| !hub.presence().is_leaving(hub.phase())) {
            if until.is_some() && hub.would_lose_registry() && (dials || hub.awaits_former_member()) {
                self.leave_delayed_until = until;
            } else {
                hub.step(self.now, HubInput::Leave, effects);
            }
        }
    }

    pub(super) fn leave_hub(&mut self, caller: RequestId, hub: HubId, deadline: Time, effects: &mut Effects) {
        let none = Leaving { callers: Vec::new(), deadline, is_finished: false };
        let closing = self.closing_hubs.entry(hub.clone()).or_insert(none);
        closing.callers.push(caller);
        closing.deadline = closing.deadline.min(deadline);

        if let Some(hub) = self.hubs.get_mut(&hub) {
            hub.keep_losses();
            hub.plan_leave(self.now, deadline);
        }
        self.update_lingering(effects);
        self.hub_input(&hub, HubInput::Leave, effects);
    }

    /// Handles the waiting requests to leave: begins those whose turn has come, and rejects those that have timed out.
    pub(super) fn check_leave_attempts(&mut self, effects: &mut Effects) {
        while !self.leave_attempts.is_empty() {
            self.announce_leave_tickets(effects);
            let mut attempts = self.leave_attempts.iter().enumerate();
            let decided = attempts.find_map(|(at, attempt)| Some((at, attempt.outcome(self, self.now)?)));
            let Some((at, outcome)) = decided else { return };
            let LeaveAttempt { id, hub, deadline, guards_last_copies, .. } = self.leave_attempts.remove(at);

            // A leave that has begun has its own deadline, or was forced, so it must not wait for takers again.
            let guards = guards_last_copies && outcome.is_ok() && self.leaving.is_none();
            let is_guarded = |id: &&HubId| {
                guards && hub.as_ref().is_none_or(|hub| hub == *id) && !self.closing_hubs.contains_key(*id)
            };
            let guarded: Vec<HubId> = self.hubs.keys().filter(is_guarded).cloned().collect();
            match (outcome, hub) {
                (Err(why), _) => effects.push(Effect::Reply { id, reply: Reply::Stayed(why) }),
                (Ok(()), None) => self.leave(id, deadline, effects),
                (Ok(()), Some(hub)) => {
                    self.request(id, Request::LeaveHub { hub, deadline: deadline.since(self.now) }, effects);
                }
            }

            for id in guarded {
                if let Some(hub) = self.hubs.get_mut(&id) {
                    hub.guard_leave();
                }
            }
            self.announce_leave_tickets(effects);
        }
    }

    fn announce_leave_tickets(&mut self, effects: &mut Effects) {
        for (hub, ticket) in attempts::ticket_changes(self, &self.leave_attempts) {
            self.hub_input(&hub, HubInput::WishToLeave(ticket), effects);
        }
    }

    /// Closes each hub that this node is leaving, once the hub has finished leaving or its deadline has passed.
    pub(super) fn close_left_hubs(&mut self, effects: &mut Effects) {
        for hub in self.hubs_due_to_close() {
            if !self.prepare_account(&hub, effects) {
                continue;
            }

            let account = self.settle_account(&hub, effects);
            self.accounts.remove(&hub);
            let (Some(closing), Some(mut closed)) = (self.closing_hubs.remove(&hub), self.hubs.remove(&hub)) else {
                continue;
            };

            closed.step(self.now, HubInput::Close, effects);
            effects.push(Effect::HubClosed { hub: hub.clone() });

            for id in closing.callers {
                effects.push(Effect::Reply { id, reply: Reply::HubLeft(Ok(account.children())) });
            }
            self.closed_hubs.insert(hub);
        }
    }

    fn hubs_due_to_close(&self) -> Vec<HubId> {
        let over = |(hub, closing): &(&HubId, &Leaving)| {
            closing.deadline <= self.now || self.hubs.get(*hub).is_none_or(Hub::has_left)
        };
        self.closing_hubs.iter().filter(over).map(|(hub, _)| hub.clone()).collect()
    }

    /// Replies with `Bye` to a member that sends a message to a hub that this node has left.
    pub(super) fn send_bye_if_closed(&self, hub: HubId, from: Member, body: &HubMessage, effects: &mut Effects) {
        if self.closed_hubs.contains(&hub) && *body != HubMessage::Bye {
            let message = Message::Hub { hub, body: HubMessage::Bye };
            effects.push(Effect::Send { to: from, lane: message.lane(), message: Packet(message) });
        }
    }

    /// The loss of a plain cast that was on its way when the leave ended. No other node would take or count that cast.
    pub(super) fn loss_after_leave(&self, input: &HubInput) -> Option<HubInput> {
        self.leaving.as_ref().filter(|leaving| leaving.is_finished)?;
        let (HubInput::Message { body, .. } | HubInput::Relayed { body, .. }) = input else { return None };
        let cast = body.as_call().filter(|call| !call.terms.is_answered())?;
        Some(HubInput::Dropped(cast.id.clone(), DropCause::Left, 1))
    }

    /// Finishes a leave once all hubs have left or the deadline has passed: answers the callers and sends the goodbye.
    pub(super) fn finish_leave_if_due(&mut self, effects: &mut Effects) {
        if self.leave_delayed_until.is_some() {
            self.begin_leaves(effects);
        }

        let Some(leaving) = self.leaving.as_ref().filter(|_| !self.has_open_service) else { return };
        if leaving.is_finished && leaving.callers.is_empty() {
            return;
        }

        let in_time = self.hubs.values().all(Hub::has_left);
        if !(leaving.is_finished || leaving.deadline <= self.now || in_time) {
            return;
        }

        let hubs: Vec<HubId> = self.hubs.keys().cloned().collect();
        let mut is_prepared = true;
        for hub in &hubs {
            is_prepared &= self.prepare_account(hub, effects);
        }
        if !is_prepared {
            return;
        }

        let mut children = 0;
        for id in &hubs {
            if let Some(hub) = self.hubs.get_mut(id) {
                hub.end_monitors(self.now, effects);
            }
            children += self.settle_account(id, effects).children();
        }

        let Some(leaving) = &mut self.leaving else { return };
        for id in mem::take(&mut leaving.callers) {
            effects.push(Effect::Reply { id, reply: Reply::Left(children) });
        }

        if !leaving.is_finished {
            leaving.is_finished = true;
            self.part(in_time, effects);
        }
    }

    /// Closes the hubs whose members still wait for this node, and sends the goodbye.
    fn part(&mut self, in_time: bool, effects: &mut Effects) {
        let mut has_closed = false;
        for hub in self.hubs.values_mut().filter(|hub| !in_time || hub.is_leaving_locked_hub()) {
            hub.step(self.now, HubInput::Close, effects);
            has_closed = true;
        }

        let begin = effects.len();
        self.with_detector(effects, |detector, now, facts| detector.leave(now, facts));

        // In the last lane, the goodbye overtakes none of the messages that the hubs sent as they closed.
        if has_closed {
            for effect in effects.iter_mut_from(begin) {
                if let Effect::Send { lane, .. } = effect {
                    *lane = Lane::Mail;
                }
            }
        }
    }
}
