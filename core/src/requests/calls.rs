//! Tracks messages to children: those that local callers have sent, and those delivered to local instances.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use smallvec::SmallVec;

use crate::config::limits;
use crate::driver::CallKey;
use crate::id::{Boot, Member, NodeId, Pid};
use crate::registry::Key;
use crate::requests::Caller;
use crate::time::Time;

/// A local caller's message that has no answer yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Call {
    /// The caller's request; `None` for a bounced cast that this node forwards.
    pub(super) caller: Option<Caller>,
    pub(crate) key: Key,
    /// If set, only this instance may receive the message.
    pub(super) pid: Option<Pid>,
    pub(super) payload: Bytes,
    /// True for a call. False for a cast, which is answered as soon as it is sent.
    pub(super) reply: bool,
    pub(super) deadline: Time,
    /// The copies that the message was sent to, at most one for each member, the latest last.
    pub(super) sent: SmallVec<[Sent; 1]>,
}

/// A copy that a message was sent to. The message is not sent there again unless the copy's token changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Sent {
    pub(super) to: Member,
    pub(super) sequence: u64,
    /// The counter of the copy's token.
    pub(super) token: u64,
}

impl Call {
    /// Whether the message was last sent to `member`, which therefore owes the answer.
    pub(crate) fn asks(&self, member: &Member) -> bool {
        self.sent.last().is_some_and(|sent| sent.to == *member)
    }

    pub(crate) fn send(&mut self, to: Sent) {
        self.sent.retain(|sent| sent.to != to.to);
        self.sent.push(to);
    }
}

/// The numbers of a caller's recent messages, used to drop duplicates.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Recent {
    boot: Boot,
    floor: u64,
    numbers: BTreeSet<u64>,
}

impl Recent {
    fn new(boot: Boot) -> Self {
        Self { boot, floor: 0, numbers: BTreeSet::new() }
    }
}

/// How many message numbers are remembered for each caller. A message that arrives after more than this many later ones
/// is treated as a duplicate.
const REMEMBERED: usize = 4_096;

/// All messages in flight on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Calls {
    next: u64,
    open: BTreeMap<u64, Call>,
    deadlines: BTreeSet<(Time, u64)>,
    waiting: BTreeMap<Key, VecDeque<u64>>,
    delivered: BTreeSet<(u64, CallKey)>,
    /// Recent message numbers by calling node, for its latest incarnation that has called.
    recent: BTreeMap<NodeId, Recent>,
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
        self.open.insert(number, call);
    }

    /// Opens a call for a start that `get_or_start` forwards to `starter`, and returns the call's number.
    pub(super) fn await_decision(&mut self, getter: u64, key: Key, starter: &Member, deadline: Time) -> u64 {
        // With a pid the call is never sent again to another member.
        let pid = Some(Pid { node: starter.node.clone(), boot: starter.boot, sequence: 0 });
        let sent = smallvec::smallvec![Sent { to: starter.clone(), sequence: 0, token: 0 }];
        let (caller, number) = (Some(Caller::GetOrStart(getter)), self.number());
        self.insert(number, Call { caller, key, pid, payload: Bytes::new(), reply: true, deadline, sent });
        number
    }

    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut Call> {
        self.open.get_mut(&number)
    }

    pub(crate) fn get(&self, number: u64) -> Option<&Call> {
        self.open.get(&number)
    }

    pub(crate) fn remove(&mut self, number: u64) -> Option<Call> {
        let call = self.open.remove(&number)?;
        self.deadlines.remove(&(call.deadline, number));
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
        self.insert(number, call);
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

    /// The length of the longest queue.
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

    /// The calls that were sent to a member and have no answer.
    pub(crate) fn sent_to(&self, member: &Member) -> alloc::vec::Vec<u64> {
        let sent = |call: &Call| call.asks(member);
        self.open
            .iter()
            .filter(|(number, call)| sent(call) && !self.is_waiting(&call.key, **number))
            .map(|(number, _)| *number)
            .collect()
    }

    fn is_waiting(&self, key: &Key, number: u64) -> bool {
        self.waiting.get(key).is_some_and(|waiting| waiting.contains(&number))
    }

    /// Records a caller's message number. Returns false if the message is a duplicate.
    pub(crate) fn is_first(&mut self, caller: &Member, number: u64) -> bool {
        if self.recent.get(&caller.node).is_none_or(|recent| recent.boot != caller.boot) {
            self.recent.insert(caller.node.clone(), Recent::new(caller.boot));
        }
        let Some(recent) = self.recent.get_mut(&caller.node) else { return false };
        if number <= recent.floor || !recent.numbers.insert(number) {
            return false;
        }
        if recent.numbers.len() > REMEMBERED {
            recent.floor = recent.numbers.pop_first().unwrap_or(recent.floor);
        }
        true
    }

    /// Compacts the record of a caller that is down: all numbers up to its highest now count as seen. The record stays,
    /// since the caller may come back and a relay may repeat its frames.
    pub(crate) fn caller_is_gone(&mut self, caller: &Member) {
        if self.recent.len() > REMEMBERED {
            // Evict the callers that went down earlier.
            self.recent.retain(|_, recent| !recent.numbers.is_empty());
        }
        let Some(recent) = self.recent.get_mut(&caller.node).filter(|recent| recent.boot == caller.boot) else {
            return;
        };
        if let Some(highest) = recent.numbers.pop_last() {
            recent.floor = highest;
            recent.numbers.clear();
        }
    }

    /// Records that a call was delivered to a local instance.
    pub(crate) fn delivered(&mut self, sequence: u64, call: CallKey) {
        self.delivered.insert((sequence, call));
    }

    /// Records that an instance has answered a call. Returns false if the call was not open.
    pub(crate) fn answered(&mut self, sequence: u64, call: &CallKey) -> bool {
        self.delivered.remove(&(sequence, call.clone()))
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
