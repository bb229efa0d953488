//! Delivers messages to children from any node, at most once. A message addresses a child id or a specific instance.
//!
//! | file | its job |
//! |---|---|
//! | `send` | the caller's side: choose a copy, wait for one, answer the caller |
//! | `deliver` | the child's side: hand a message to an instance, and return its reply |
//! | `services` | calls to a node instead of a child |
//! | `inquiry` | recover calls and replies that a link has lost |
//! | `callers` | drop duplicates, and keep recent replies |
//! | `shortcut` | the usual remote call, without a step |

mod callers;
mod deliver;
mod inquiry;
mod send;
mod services;
pub mod shortcut;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use smallvec::SmallVec;

use crate::config::{HubConfig, limits};
use crate::driver::{CallKey, QueuedMessage, Reply, Trace, TraceContext};
use crate::id::{Boot, ChildId, Member, Pid};
use crate::migration::Buffers;
use crate::protocol::HubMessage;
use crate::registry::Key;
use crate::request::CallError;
use crate::requests::Caller;
use crate::sabotage::InjectedDefect;
use crate::site::Site;
use crate::step::Step;
use crate::time::Time;
use callers::Callers;
pub(crate) use send::local_receiver;

/// The state of the hub that decides where a message goes.
pub(crate) struct Routes<'a> {
    pub(crate) site: &'a Site,
    /// The number of open requests that are not calls. Calls share one limit with them.
    pub(crate) other_request_count: usize,
    /// The only state of another part that calls change: a handover decides how long an instance's messages wait.
    pub(crate) buffers: Buffers<'a>,
}

/// A local caller's message that has no answer yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Call {
    /// The caller's request; `None` for a cast that a local instance did not handle, and that this node forwards.
    caller: Option<Caller>,
    key: Key,
    /// If set, only this instance may receive the message.
    pid: Option<Pid>,
    payload: Bytes,
    trace: Option<Trace>,
    /// True for a call. False for a cast, which expects no reply: its caller is answered as soon as it is sent.
    expects_reply: bool,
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
        let reply = if self.expects_reply { Reply::Call(reply) } else { Reply::Cast(reply.map(|_| ())) };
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
    waiting_for_copy: BTreeMap<Key, VecDeque<u64>>,
    /// The calls that local instances have yet to answer, by the instance's sequence number.
    delivered: BTreeSet<(u64, CallKey)>,
    /// The calls that this node's services have yet to answer, with the service's name.
    service_calls: BTreeMap<CallKey, ChildId>,
    /// When this node next asks about its unanswered calls, and the highest call number that it will ask about.
    next_inquiry: Option<(Time, u64)>,
    callers: Callers,
    defect: InjectedDefect,
}

impl Calls {
    pub(crate) fn new(config: &HubConfig, first_boot: Boot) -> Self {
        Self { first_boot, defect: InjectedDefect::of(config), ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    /// The largest number of messages that wait for any one child.
    pub(crate) fn longest_queue(&self) -> usize {
        self.waiting_for_copy.values().map(VecDeque::len).max().unwrap_or(0)
    }

    /// Whether a cast that a local instance has left waits here for its child's next copy.
    pub(crate) fn has_queued_casts(&self) -> bool {
        self.waiting_for_copy
            .values()
            .flatten()
            .any(|number| self.open.get(number).is_some_and(|call| call.caller.is_none()))
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Handles a member's call, reply, inquiry or report. Ignores any other message.
    pub(crate) fn receive(&mut self, step: &mut Step<'_>, routes: &mut Routes<'_>, from: &Member, body: HubMessage) {
        let (number, id, sequence, reply, payload, trace) = match body {
            HubMessage::Call { number, id, sequence, reply, payload } => (number, id, sequence, reply, payload, None),
            HubMessage::TracedCall { number, id, sequence, reply, payload, trace } => {
                (number, id, sequence, reply, payload, TraceContext::from_wire(trace).map(Into::into))
            }
            HubMessage::CallReply { number, reply } => return self.reply_arrived(step, routes, from, number, reply),
            HubMessage::CallInquiry(inquiry) => return self.inquiry_arrived(step, from, &inquiry),
            HubMessage::CallReport(report) => return self.inquiry_report_arrived(step, routes, from, report),
            _ => return,
        };
        let is_first = self.callers.record_if_new(from, number, reply);
        if is_first && !(number.is_multiple_of(7) && sabotaged!(self.defect, Deaf)) {
            let call = reply.then(|| CallKey { caller: from.clone(), number });
            let message = QueuedMessage { call, payload, trace };
            match sequence {
                Pid::SERVICES => self.deliver_to_service(step, routes.site, id, message),
                _ => self.call_arrived(step, routes, &id, sequence, message),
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
        for _ in 0..most {
            let Some(&(_, number)) = self.deadlines.first().filter(|(at, _)| *at <= now) else { break };
            self.fail(step, number, CallError::Timeout);
        }
    }

    /// Drops the replies that have been kept long enough.
    pub(crate) fn prune_replies(&mut self, now: Time) {
        self.callers.expire_replies(now);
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
            waiting.retain(|waiter| *waiter != number);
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
        if let Some(call) = self.remove(number) {
            call.answer(step, reply);
        }
    }

    fn fail(&mut self, step: &mut Step<'_>, number: u64, error: fn(ChildId) -> CallError) {
        if let Some(call) = self.remove(number) {
            call.answer(step, Err(error(call.key.id.clone())));
        }
    }
}
