//! Delivers messages to children from any node, at most once. A message addresses a child id or a specific instance.
//!
//! | file | its job |
//! |---|---|
//! | `send` | the caller's side: choose a copy, wait for one, answer the caller |
//! | `deliver` | the child's side: hand a message to an instance, and return its reply |
//! | `keep`, `backlog` | keep the messages that cannot enter a mailbox yet |
//! | `parcels` | let kept casts follow their child |
//! | `services` | calls to a node instead of a child |
//! | `inquiry` | recover calls and replies that a link has lost |
//! | `callers` | drop duplicates, and keep recent replies |
//! | `shortcut` | the usual remote call, without a step |

mod backlog;
mod callers;
mod deliver;
mod inquiry;
mod keep;
mod parcels;
mod send;
mod services;
pub mod shortcut;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use bytes::Bytes;
use smallvec::{SmallVec, smallvec};

use crate::config::{HubConfig, limits};
use crate::driver::{CallKey, DropCause, Reply, SendOptions};
use crate::id::{Boot, ChildId, Member, Pid};
use crate::migration::Migrations;
use crate::protocol::HubMessage;
use crate::registry::Key;
use crate::request::CallError;
use crate::requests::Caller;
use crate::sabotage::InjectedDefect;
use crate::site::Site;
use crate::step::Step;
use crate::time::{Time, earlier};
use callers::Callers;
pub(crate) use send::local_receiver;

/// How long a leave waits for the answers to its own node's messages: the default timeout of a call.
const LEAVE_GRACE: Duration = Duration::from_secs(5);

/// The state of the hub that decides where a message goes.
pub(crate) struct Routes<'a> {
    pub(crate) site: &'a Site,
    /// The number of open requests that are not calls. Calls share one limit with them.
    pub(crate) other_request_count: usize,
    /// A handover freezes its instance.
    pub(crate) migrations: &'a Migrations,
}

/// A local caller's message that has no answer yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Call {
    /// The caller's request; `None` for this node's own parcels and flushes.
    caller: Option<Caller>,
    key: Key,
    /// If set, only this instance may receive the message.
    pid: Option<Pid>,
    payload: Bytes,
    options: SendOptions,
    /// Whether the message has waited for a copy, or a copy has returned it.
    is_delayed: bool,
    deadline: Time,
    /// The copies that the message was sent to, oldest first, with at most one for each member.
    sent_to: SmallVec<[Destination; 1]>,
    /// Whether the message has gone to another node under its present number.
    is_remote: bool,
}

/// A copy of a child that a message was sent to. The message is not sent there again unless the copy's fencing token
/// changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Destination {
    to: Member,
    sequence: u64,
    /// The counter of the copy's fencing token.
    token: u64,
}

impl Call {
    fn new(
        caller: Option<Caller>,
        key: Key,
        pid: Option<Pid>,
        payload: Bytes,
        options: SendOptions,
        now: Time,
    ) -> Self {
        let (deadline, sent_to) = (now + options.timeout, SmallVec::new());
        Self { caller, key, pid, payload, options, is_delayed: false, deadline, sent_to, is_remote: false }
    }

    /// A request that was sent to a member's hub, and is tracked like a call. The pid keeps it from other members.
    fn to_member(caller: Option<Caller>, key: Key, to: &Member, now: Time, timeout: Duration) -> Self {
        let pid = Some(Pid { node: to.node.clone(), boot: to.boot, sequence: 0 });
        let sent_to = smallvec![Destination { to: to.clone(), sequence: 0, token: 0 }];
        Self { sent_to, is_remote: true, ..Self::new(caller, key, pid, Bytes::new(), SendOptions::call(timeout), now) }
    }

    /// Whether the message was last sent to `member`, which therefore owes the answer.
    fn awaits_reply_from(&self, member: &Member) -> bool {
        self.sent_to.last().is_some_and(|sent| sent.to == *member)
    }

    /// The remote member that owes the answer; `None` if the message is not with another node.
    fn host(&self) -> Option<&Member> {
        self.sent_to.last().filter(|_| self.is_remote).map(|sent| &sent.to)
    }

    fn record_sent(&mut self, to: Destination, is_remote: bool) {
        invariant!(!self.is_remote, "[sent-once] a message to {} is sent twice under one number", self.key.id);
        self.is_remote = is_remote;
        self.sent_to.retain(|sent| sent.to != to.to);
        self.sent_to.push(to);
    }

    fn answer(&self, step: &mut Step<'_>, reply: Result<Bytes, CallError>) {
        let reply = if self.options.is_call { Reply::Call(reply) } else { Reply::Cast(reply.map(|_| ())) };
        if let Some(caller) = self.caller {
            step.reply(caller, reply);
        }
    }
}

/// All messages in flight on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Calls {
    /// The boot that this process began with. Call numbers continue when it raises its boot.
    first_boot: Boot,
    next_number: u64,
    /// The open calls by number. They are boxed because a B-tree moves its values whenever a neighbouring entry is
    /// inserted or removed.
    open: BTreeMap<u64, Box<Call>>,
    deadlines: BTreeSet<(Time, u64)>,
    /// The open calls that wait for a copy of their child to come up, oldest first.
    waiting_for_copy: BTreeMap<Key, BTreeSet<u64>>,
    /// The calls that local instances have yet to answer, by the instance's sequence number.
    delivered: BTreeSet<(u64, CallKey)>,
    /// The calls that this node's services have yet to answer, with the service's name.
    service_calls: BTreeMap<CallKey, ChildId>,
    /// When this node next asks about its unanswered calls, and the highest call number that it will ask about.
    next_inquiry: Option<(Time, u64)>,
    callers: Callers,
    backlogs: backlog::Backlogs,
    parcels: parcels::Parcels,
    /// The delivered or kept calls that are really casts to a pid, so that no caller learns of their loss.
    pinned_casts: BTreeSet<CallKey>,
    dropped: BTreeMap<DropCause, u64>,
    /// While this node leaves, the end of its wait for answers.
    leave_grace_end: Option<Time>,
    is_in_leave_grace: bool,
    /// See [`HubOptions::reports_room`](crate::config::HubOptions::reports_room).
    pub(crate) reports_room: bool,
    defect: InjectedDefect,
}

impl Calls {
    pub(crate) fn new(config: &HubConfig, first_boot: Boot) -> Self {
        Self { first_boot, defect: InjectedDefect::of(config), ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn set_leaving(&mut self, now: Time, is_leaving: bool) {
        self.leave_grace_end = is_leaving.then(|| self.leave_grace_end.unwrap_or(now + LEAVE_GRACE));
        self.is_in_leave_grace = Some(now) < self.leave_grace_end;
    }

    /// Whether the end of a leave would cut short a message by name that is older than the leave, or is due within the
    /// grace. Busy callers would make any other message hold up each leave.
    pub(crate) fn delays_leave(&self) -> bool {
        let Some(end) = self.leave_grace_end.filter(|_| self.is_in_leave_grace) else { return false };
        let is_awaited = |call: &Call| call.deadline <= end + call.options.timeout.saturating_sub(LEAVE_GRACE);
        self.open.values().any(|call| call.pid.is_none() && is_awaited(call))
    }

    /// The largest number of new messages that wait for any one child.
    pub(crate) fn longest_queue(&self) -> usize {
        let is_new = |number: &&u64| self.open.get(number).is_some_and(|call| !call.may_wait());
        self.waiting_for_copy.values().map(|waiting| waiting.iter().filter(is_new).count()).max().unwrap_or(0)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let grace_end = self.leave_grace_end.filter(|_| self.is_in_leave_grace);
        let call = self.deadlines.first().and_then(|(at, _)| earlier(Some(*at), grace_end));
        earlier(call, self.backlogs.next_due().map(|(at, _)| *at))
    }

    /// Handles a member's call, reply, inquiry, report or mail. Ignores any other message.
    pub(crate) fn receive(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, from: &Member, body: HubMessage) {
        match body {
            HubMessage::CallReply { number, reply } => self.reply_arrived(step, routes, from, number, reply),
            HubMessage::CallInquiry(inquiry) => self.inquiry_arrived(step, from, &inquiry),
            HubMessage::CallReport(report) => self.inquiry_report_arrived(step, routes, from, report),
            HubMessage::MailKept { id } => self.await_flush(step, routes, &Key::new(&id), from),
            HubMessage::Mail { number, id, request } => {
                if self.callers.record_if_new(from, number, true) {
                    self.mail_request_arrived(
                        step,
                        routes,
                        &Key::new(&id),
                        CallKey { caller: from.clone(), number },
                        request,
                    );
                }
            }
            body => {
                if let Some(call) = body.as_call()
                    && self.callers.record_if_new(from, call.number, call.terms.is_answered())
                    && !(call.number.is_multiple_of(7) && sabotaged!(self.defect, Deaf))
                {
                    self.call_arrived(step, routes, from, call);
                }
            }
        }
    }

    /// Handles a member that is down. It may or may not have handled the calls that it has not answered.
    pub(crate) fn member_down(&mut self, step: &mut Step<'_>, member: &Member) {
        self.callers.caller_down(step.now, member);
        self.fail_calls_to(step, member);
    }

    /// Times out up to `most` calls whose deadline is not after `now`.
    pub(crate) fn expire(&mut self, step: &mut Step<'_>, now: Time, most: usize) {
        self.is_in_leave_grace &= Some(now) < self.leave_grace_end;
        for _ in 0..most {
            let Some(&(_, number)) = self.deadlines.first().filter(|(at, _)| *at <= now) else { break };
            // A sender that waits for room learns for certain that its message was not handled.
            let patient = self.open.get(&number).filter(|call| call.options.waits_for_room);
            let is_unsent =
                patient.and_then(|call| self.waiting_for_copy.get(&call.key)).is_some_and(|it| it.contains(&number));
            self.fail(step, number, if is_unsent { CallError::Overloaded } else { CallError::Timeout });
        }
    }

    /// Drops the replies that have been kept long enough.
    pub(crate) fn prune_replies(&mut self, now: Time) {
        self.callers.expire_replies(now);
        self.parcels.forget_old_casts(now);
    }

    fn is_full(&self, routes: &Routes<'_>) -> bool {
        self.len() + routes.other_request_count >= limits::OPEN_REQUESTS
    }

    /// Opens a call under a fresh number, and returns the number.
    fn insert(&mut self, call: Box<Call>) -> u64 {
        self.next_number += 1;
        self.deadlines.insert((call.deadline, self.next_number));
        self.open.insert(self.next_number, call);
        self.next_number
    }

    fn remove(&mut self, number: u64) -> Option<Box<Call>> {
        let call = self.open.remove(&number)?;
        self.deadlines.remove(&(call.deadline, number));
        invariant!(self.deadlines.len() == self.open.len(), "each open call has one deadline");
        if let Some(waiting) = self.waiting_for_copy.get_mut(&call.key) {
            waiting.remove(&number);
            if waiting.is_empty() {
                self.waiting_for_copy.remove(&call.key);
            }
        }
        if self.open.is_empty() {
            invariant!(self.waiting_for_copy.is_empty(), "only open calls wait for a child");
            self.next_inquiry = None;
        }
        Some(call)
    }

    /// Ends a call, if it is still open, and answers its caller.
    fn answer(&mut self, step: &mut Step<'_>, number: u64, reply: Result<Bytes, CallError>) {
        match self.remove(number) {
            Some(call) if call.caller.is_none() => self.mail_request_ended(step, number, &call, reply.err()),
            Some(call) => call.answer(step, reply),
            None => {}
        }
    }

    fn fail(&mut self, step: &mut Step<'_>, number: u64, error: fn(ChildId) -> CallError) {
        if let Some(call) = self.open.get(&number) {
            self.answer(step, number, Err(error(call.key.id.clone())));
        }
    }
}
