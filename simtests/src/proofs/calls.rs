//! "Requests and messages": when a call is sent again, and who owes its reply. The rules hold alike on a shortcut.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{CallKey, ChildEvent, Effect, Input, Request};
use process_hub_core::id::{Member, RequestId};
use process_hub_core::internals::{CallReport, HubMessage, WireCall};
use process_hub_core::request::CallError;

use super::{CheckContext, Event};
use crate::base::SECOND;
use crate::oracles::payload::operation_of;

/// A host keeps a small reply for at least this long.
const REPLY_RETENTION: u64 = 20 * SECOND;

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<(Caller, Host)>,
}

#[derive(Debug, Default)]
struct Caller {
    /// The operation of each open call, and the member and number under which that call may be handled.
    open: BTreeMap<RequestId, (u64, Option<(Member, u64)>)>,
    numbers: BTreeSet<u64>,
    /// The highest number that each host has been sent. Each shortcut numbers its calls from a block of its own.
    highest: BTreeMap<Member, u64>,
    /// Whether this step handles a new call.
    is_new_call: bool,
    /// The call whose reply has arrived in this step.
    answered_call: Option<(RequestId, Member)>,
}

#[derive(Debug, Default)]
struct Host {
    /// When each call was first delivered; `None` for a call that was reported as missed.
    first_delivered_at: BTreeMap<CallKey, Option<u64>>,
    /// The calls that the node has delivered or returned, also of callers outside the view.
    delivered: BTreeSet<CallKey>,
    /// The call among these whose frame arrives again in this step.
    repeated: Option<CallKey>,
    /// The instance that has each unanswered call.
    unanswered: BTreeMap<CallKey, u64>,
    /// The calls that this step must answer.
    calls_to_answer: Vec<CallKey>,
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let (caller, host) = at.node_entry(&mut self.nodes);
        caller.see(at, event);
        host.see(at, event);
    }
}

impl Caller {
    fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        match event {
            Event::Input(Input::Request {
                id,
                request: Request::Call { payload, .. } | Request::Send { payload, .. },
            }) => {
                self.open.insert(*id, (operation_of(payload), None));
                self.is_new_call = true;
            }
            Event::Effect(Effect::Reply { id, .. }) => drop(self.open.remove(id)),
            // RESEND: no number is used twice, and a call is sent again only after "not here" or "missed". A
            // message that has waited gets a new highest number, since the host may count all lower ones as seen.
            Event::Sent(to, HubMessage::Call(WireCall { number, payload, .. })) => {
                let call = self
                    .open
                    .values_mut()
                    .find(|(operation, _)| *operation == operation_of(payload));
                let before = call.and_then(|(_, sent)| sent.replace((to.clone(), *number)));
                let highest = self.highest.entry(to.clone()).or_default();
                *highest = (*highest).max(*number);
                let is_new = self.numbers.insert(*number) && (self.is_new_call || *highest == *number);
                at.check("RESEND", is_new, || format!("the node sends the old number {number} to {to}"));
                at.check("RESEND", before.is_none(), || {
                    format!("the node sends number {number} to {to}, and that call is still with {before:?}")
                });
            }
            Event::Received(from, HubMessage::CallReply { number, reply }) => {
                let is_final = !matches!(reply, Err(CallError::NotFound(_)));
                self.answered_call = self.returned(from, *number).filter(|_| is_final).map(|id| (id, from.clone()));
            }
            Event::Received(from, HubMessage::CallReport(report)) => {
                for number in &report.missed {
                    _ = self.returned(from, *number);
                }
            }
            // REPLY: a member's reply reaches its caller in the same step.
            Event::StepEnded => {
                self.is_new_call = false;
                if let Some((id, from)) = self.answered_call.take().filter(|(_, from)| at.has_member(from)) {
                    at.check("REPLY", !self.open.contains_key(&id), || format!("the node drops a reply of {from}"));
                }
            }
            _ => {}
        }
    }

    fn returned(&mut self, from: &Member, number: u64) -> Option<RequestId> {
        let mut open = self.open.iter_mut();
        open.find_map(|(id, (_, sent))| sent.take_if(|sent| sent.1 == number && sent.0 == *from).map(|_| *id))
    }
}

impl Host {
    /// REPEAT: the frame of a delivered call has no effect when it arrives again, even after its caller was down.
    fn see_repeats(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let call = match event {
            Event::Received(from, &HubMessage::Call(WireCall { number, .. })) => {
                self.repeated = self.delivered.get(&CallKey { caller: from.clone(), number }).cloned();
                return self.repeated.iter().for_each(|_| at.check("REPEAT", true, String::new));
            }
            Event::StepEnded => return self.repeated = None,
            Event::Effect(Effect::Deliver { call: Some(call), .. }) => call.clone(),
            // The caller would take "not here" as a reason to send the call to another instance.
            Event::Sent(to, &HubMessage::CallReply { number, reply: Err(CallError::NotFound(_)) }) => {
                CallKey { caller: to.clone(), number }
            }
            _ => return,
        };

        if self.repeated.as_ref() == Some(&call) {
            at.check("REPEAT", false, || format!("the node takes the repeated frame of {call:?} for a new call"));
        }
        self.delivered.insert(call);
    }

    fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        self.see_repeats(at, event);
        match event {
            Event::Effect(Effect::Deliver { sequence, call: Some(call), .. }) if at.has_member(&call.caller) => {
                let is_missed = self
                    .first_delivered_at
                    .entry(call.clone())
                    .or_insert(Some(at.truth.now))
                    .is_none();
                at.check("MISSED", !is_missed, || format!("the node delivers {call:?} after reporting it as missed"));
                self.unanswered.insert(call.clone(), *sequence);
            }
            Event::Sent(to, HubMessage::CallReport(report)) => self.check_missed_report(at, to, report),
            Event::Sent(to, &HubMessage::CallReply { number, .. }) => {
                self.unanswered.remove(&CallKey { caller: to.clone(), number });
            }
            // The handover takes over the mailbox.
            Event::Effect(Effect::TakeState { sequence, .. }) => self.unanswered.retain(|_, of| of != sequence),
            Event::Input(Input::Child { event: ChildEvent::Replied { call, .. }, .. }) => {
                self.calls_to_answer.push(call.clone())
            }
            Event::Input(Input::Child { sequence, event: ChildEvent::Exited { .. }, .. }) => {
                self.calls_to_answer.extend(
                    self.unanswered
                        .iter()
                        .filter(|(_, of)| *of == sequence)
                        .map(|(call, _)| call.clone()),
                );
            }
            Event::Input(Input::Child {
                event: ChildEvent::Refused { call } | ChildEvent::Expired { call }, ..
            }) => self.calls_to_answer.push(call.clone()),
            Event::Input(Input::Child { event: ChildEvent::Unhandled { queued }, .. }) => {
                self.calls_to_answer
                    .extend(queued.iter().filter_map(|message| message.call.clone()));
            }
            // REPLY: a host answers a member's call in the step in which the instance replies, returns the call or
            // ends.
            Event::StepEnded => {
                while let Some(call) = self.calls_to_answer.pop() {
                    let is_owed = self.unanswered.remove(&call).is_some() && at.has_member(&call.caller);
                    at.check("REPLY", !is_owed, || format!("the node leaves {call:?} unanswered"));
                }
            }
            _ => {}
        }
    }

    /// MISSED: no call is both delivered and reported as missed, and a host knows the outcome of its recent calls.
    fn check_missed_report(&mut self, at: &CheckContext<'_>, to: &Member, report: &CallReport) {
        let key = |number: &u64| CallKey { caller: to.clone(), number: *number };
        for call in report.missed.iter().map(key) {
            let is_missed = self.first_delivered_at.entry(call.clone()).or_default().is_none();
            at.check("MISSED", is_missed, || format!("the node reports {call:?} as missed after delivering it"));
        }

        for call in report.unknown.iter().map(key) {
            let is_old = self
                .first_delivered_at
                .get(&call)
                .copied()
                .flatten()
                .is_none_or(|since| since + REPLY_RETENTION < at.truth.now);
            at.check("MISSED", is_old, || format!("the node has already forgotten {call:?}"));
        }
    }
}
