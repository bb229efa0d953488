//! Tracks messages to children: those that local callers have sent, and those delivered to local instances.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::config::limits;
use crate::driver::{CallKey, Trace};
use crate::id::{Boot, Member, NodeId, Pid};
use crate::registry::Key;
use crate::requests::Caller;
use crate::time::Time;

/// A local caller's message that has no answer yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Call {
    /// The caller's request; `None` for a cast (a message without a reply) that a local instance did not handle, and
    /// that this node forwards.
    pub(super) caller: Option<Caller>,
    pub(crate) key: Key,
    /// If set, only this instance may receive the message.
    pub(super) pid: Option<Pid>,
    pub(super) payload: Bytes,
    pub(super) trace: Option<Trace>,
    /// True for a call. False for a cast, which expects no reply: its caller is answered as soon as it is sent.
    pub(super) reply: bool,
    pub(super) deadline: Time,
    /// The copies that the message was sent to, oldest first, with at most one for each member.
    pub(super) sent: SmallVec<[Sent; 1]>,
    /// Whether the message has gone to another node under its present number.
    pub(super) is_remote: bool,
}

/// A copy of a child that a message was sent to. The message is not sent there again unless the copy's fencing token
/// changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Sent {
    pub(super) to: Member,
    pub(super) sequence: u64,
    /// The counter of the copy's fencing token.
    pub(super) token: u64,
}

impl Call {
    /// Whether the message was last sent to `member`, which therefore owes the answer.
    pub(crate) fn asks(&self, member: &Member) -> bool {
        self.sent.last().is_some_and(|sent| sent.to == *member)
    }

    /// The remote member that owes the answer; `None` if the message is not with another node.
    pub(super) fn host(&self) -> Option<&Member> {
        self.sent.last().filter(|_| self.is_remote).map(|sent| &sent.to)
    }

    pub(crate) fn send(&mut self, to: Sent, is_remote: bool) {
        self.is_remote = is_remote;
        self.sent.retain(|sent| sent.to != to.to);
        self.sent.push(to);
    }
}

/// The interval at which a node asks about its calls that have no answer.
const INQUIRY: Duration = Duration::from_millis(500);

/// All messages in flight on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Calls {
    next: u64,
    /// The open calls by number. They are boxed because a B-tree moves its values whenever a neighbouring entry is
    /// inserted or removed.
    open: BTreeMap<u64, Box<Call>>,
    deadlines: BTreeSet<(Time, u64)>,
    waiting: BTreeMap<Key, VecDeque<u64>>,
    delivered: BTreeSet<(u64, CallKey)>,
    /// When this node next asks about its unanswered calls, and the highest call number that it will ask about.
    inquiry: Option<(Time, u64)>,
}

impl Calls {
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    pub(crate) fn insert(&mut self, number: u64, call: Call) {
        self.deadlines.insert((call.deadline, number));
        self.open.insert(number, Box::new(call));
    }

    /// Opens a call for a start that `get_or_start` forwards to `starter`, and returns the call's number.
    pub(super) fn await_decision(&mut self, getter: u64, key: Key, starter: &Member, deadline: Time) -> u64 {
        // Set a pid, so that the call is never sent again to another member.
        let pid = Some(Pid { node: starter.node.clone(), boot: starter.boot, sequence: 0 });
        let sent = smallvec::smallvec![Sent { to: starter.clone(), sequence: 0, token: 0 }];
        let (caller, number) = (Some(Caller::GetOrStart(getter)), self.number());
        let (payload, trace) = (Bytes::new(), None);
        self.insert(number, Call { caller, key, pid, payload, trace, reply: true, deadline, sent, is_remote: true });
        number
    }

    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut Call> {
        self.open.get_mut(&number).map(Box::as_mut)
    }

    pub(crate) fn get(&self, number: u64) -> Option<&Call> {
        self.open.get(&number).map(Box::as_ref)
    }

    pub(crate) fn remove(&mut self, number: u64) -> Option<Box<Call>> {
        let call = self.open.remove(&number)?;
        self.deadlines.remove(&(call.deadline, number));
        if self.open.is_empty() {
            self.inquiry = None;
        }
        if let Some(waiting) = self.waiting.get_mut(&call.key) {
            waiting.retain(|waiter| *waiter != number);
            if waiting.is_empty() {
                self.waiting.remove(&call.key);
            }
        }
        Some(call)
    }

    /// Gives a message a fresh number, and returns it.
    pub(crate) fn renumber(&mut self, number: u64) -> Option<u64> {
        let call = self.remove(number)?;
        let number = self.number();
        self.insert(number, Call { is_remote: false, ..*call });
        Some(number)
    }

    /// Queues a message for the child's next instance. Returns false if the queue is full.
    pub(crate) fn wait(&mut self, key: &Key, number: u64) -> bool {
        let waiting = self.waiting.entry(key.clone()).or_default();
        if waiting.len() >= limits::WAITING_MESSAGES {
            return false;
        }
        waiting.push_back(number);
        true
    }

    /// The children for which messages wait.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = &Key> {
        self.waiting.keys()
    }

    /// The largest number of messages that wait for any one child.
    pub(crate) fn most_waiting(&self) -> usize {
        self.waiting.values().map(VecDeque::len).max().unwrap_or(0)
    }

    /// Takes all messages that wait for a child, oldest first.
    pub(crate) fn take_waiting(&mut self, key: &Key) -> VecDeque<u64> {
        if self.waiting.is_empty() { VecDeque::new() } else { self.waiting.remove(key).unwrap_or_default() }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    pub(crate) fn next_expired(&self, now: Time) -> Option<u64> {
        self.deadlines.first().filter(|(at, _)| *at <= now).map(|(_, number)| *number)
    }

    /// The calls that were sent to another member and have no answer.
    pub(crate) fn sent_to(&self, member: &Member) -> Vec<u64> {
        self.open.iter().filter(|(_, call)| call.host() == Some(member)).map(|(number, _)| *number).collect()
    }

    /// The calls up to number `upto` that may have been lost, each with the member that it was sent to. Calls to a
    /// node's driver (the code that runs its core) are left out: the core does not see them, so it cannot answer an
    /// inquiry about them.
    pub(super) fn in_doubt(&self, upto: u64) -> impl Iterator<Item = (u64, &Member)> {
        let calls = self.open.range(..=upto).filter(|(_, call)| call.pid.as_ref().and_then(Pid::driver).is_none());
        calls.filter_map(|(number, call)| Some((*number, call.host()?)))
    }

    /// Schedules an inquiry about unanswered calls, unless one is already scheduled.
    pub(super) fn plan_inquiry(&mut self, now: Time) {
        self.inquiry.get_or_insert((now + INQUIRY, self.next));
    }

    pub(crate) fn inquiry_at(&self) -> Option<Time> {
        self.inquiry.map(|(at, _)| at)
    }

    /// Takes the inquiry that is due, and returns the highest call number that it covers. Plans the next one if needed.
    pub(super) fn next_inquiry(&mut self, now: Time) -> u64 {
        let upto = self.inquiry.take().map_or(0, |(_, upto)| upto);
        if self.in_doubt(u64::MAX).next().is_some() {
            self.plan_inquiry(now);
        }
        upto
    }

    /// Records that a call was delivered to a local instance.
    pub(crate) fn delivered(&mut self, sequence: u64, call: CallKey) {
        self.delivered.insert((sequence, call));
    }

    /// Records that an instance has answered a call. Returns false if the call was not open.
    pub(crate) fn answered(&mut self, sequence: u64, call: &CallKey) -> bool {
        self.delivered.remove(&(sequence, call.clone()))
    }

    /// The caller of each call that an instance has not answered.
    pub(super) fn callers_of(&self, sequence: u64) -> impl Iterator<Item = &Member> {
        let first = (sequence, CallKey { caller: lowest(), number: 0 });
        self.delivered.range(first..).take_while(move |(of, _)| *of == sequence).map(|(_, call)| &call.caller)
    }

    /// Takes one of the calls that an ended instance left unanswered.
    pub(crate) fn orphan(&mut self, sequence: u64) -> Option<CallKey> {
        let first = (sequence, CallKey { caller: lowest(), number: 0 });
        let found = self.delivered.range(first..).next().filter(|(of, _)| *of == sequence).cloned()?;
        self.delivered.remove(&found);
        Some(found.1)
    }
}

/// The smallest possible member, as the lower bound of a range.
fn lowest() -> Member {
    #[expect(clippy::expect_used, reason = "a constant that passes the check")]
    let node = NodeId::new(" ").expect("a valid name");
    Member { node, boot: Boot(0) }
}
