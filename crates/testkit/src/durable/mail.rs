//! The check on messages from an application's transactions: each committed one takes effect once and in order, and no
//! other does. It follows commits and stored turns, and does not rely on the numbers that a write takes from the inbox.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use process_hub_durable::__private::simulation::{Applied, CallName, Cause, InboxTable};
use process_hub_durable::store::Key;

use super::oracle::named;
use crate::failure::Promise;
use crate::invariants::Verdict;
use crate::log::format_encoded;

#[derive(Default)]
pub(super) struct Mail {
    /// Counts sends and commits.
    clock: u64,
    /// The committed messages that have not taken effect, by the time of their send, which is also their number.
    waiting: BTreeMap<u64, Sent>,
    /// The calls that callers have begun, and the keys that have taken effect.
    calls: BTreeSet<(Key, CallName)>,
    used_keys: BTreeSet<(Key, CallName)>,
}

struct Sent {
    to: Key,
    key: Option<CallName>,
    bytes: Bytes,
    committed: u64,
    was_parked: bool,
}

/// A hash map or hash set is encoded in another order each time.
fn sorted(bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes.sort_unstable();
    bytes
}

impl Mail {
    pub(super) fn is_used(&self) -> bool {
        self.clock > 0
    }

    pub(super) fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    pub(super) fn committed(&mut self, number: u64, to: Key, key: Option<&str>, bytes: Bytes) {
        let key = key.map(|key| CallName::Named(key.into()));
        let committed = self.tick();
        self.waiting
            .insert(number, Sent { to, key, bytes, committed, was_parked: false });
    }

    pub(super) fn called(&mut self, child: &Key, name: &CallName) {
        self.calls.insert((child.clone(), name.clone()));
    }

    pub(super) fn parked(&mut self, number: u64) {
        self.waiting.entry(number).and_modify(|sent| sent.was_parked = true);
    }

    /// Returns the message's receiver.
    pub(super) fn dropped(&mut self, number: u64) -> Option<Key> {
        self.waiting.remove(&number).map(|sent| sent.to)
    }

    fn is_repeat(&self, sent: &Sent) -> bool {
        sent.key
            .clone()
            .is_some_and(|key| self.used_keys.contains(&(sent.to.clone(), key)))
    }

    /// A message that was committed before this one was sent, and must take effect first.
    fn before(&self, number: u64, sent: &Sent) -> Option<&Sent> {
        let mut earlier = self.waiting.values().filter(|it| it.to == sent.to && it.committed < number);
        earlier.find(|it| !it.was_parked && !sent.was_parked && !self.is_repeat(it))
    }

    pub(super) fn stored(&mut self, child: &Key, turn: &Applied) -> Verdict {
        let Cause::Call(name, bytes) = &turn.cause else { return Ok(()) };
        let call = (child.clone(), name.clone());
        let key = matches!(name, CallName::Named(_)).then_some(name);
        if self.is_used() && !self.calls.contains(&call) {
            let own = self.waiting.iter().filter(|(_, it)| it.to == *child && it.key.as_ref() == key);
            let alike = own.filter(|(_, it)| sorted(&it.bytes) == sorted(bytes));
            // Among equal messages, the one that is next in order counts.
            let next = alike.min_by_key(|(number, it)| {
                (it.bytes != *bytes, self.before(**number, it).is_some(), it.was_parked, it.committed)
            });
            let message = format_encoded(bytes);
            let who = named(child);
            let Some((&number, sent)) = next else {
                return Err((
                    Promise::AppliedOnce,
                    format!("{message} has reached {who} more often than it was committed"),
                ));
            };

            if let Some(earlier) = self.before(number, sent) {
                let text = format!("{message} has reached {who} before the earlier {}", format_encoded(&earlier.bytes));
                return Err((Promise::InboxInOrder, text));
            }

            self.waiting.remove(&number);
        }

        self.used_keys.extend(key.map(|_| call));
        Ok(())
    }

    /// At rest a message is parked, waits behind one that fails, or has taken effect.
    pub(super) fn at_rest(&self, inbox: &InboxTable) -> Verdict {
        for (number, sent) in self.waiting.iter().filter(|(_, sent)| !self.is_repeat(sent)) {
            let message = format_encoded(&sent.bytes);
            let who = named(&sent.to);
            let Some(row) = inbox.of_child(&sent.to).find(|row| row.number == *number) else {
                return Err((Promise::NoCallLost, format!("{message} was committed for {who}, and is lost")));
            };
            if !row.parked && !inbox.of_child(&sent.to).any(|row| !row.parked && row.attempts > 0) {
                return Err((Promise::Progress, format!("{who} has not taken {message} from the inbox")));
            }
        }

        Ok(())
    }
}
