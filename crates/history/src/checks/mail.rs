//! The things that move with one child beside its state: `COUNTED`, `MAILBOX`, `ORDERED` and `WHOLE`.

use std::collections::BTreeMap;

use process_hub_core::__private::WatchList;
use process_hub_core::driver::Belongings;
use process_hub_core::id::{NodeId, Pid};
use process_hub_core::monitor::WatchFrom;

use crate::checks::calls::Calls;
use crate::checks::check::{Check, Verdict};
use crate::checks::event::Event;
use crate::checks::starts::Starts;

/// All times are numbers of the child's events.
#[derive(Debug, Default)]
pub(crate) struct Mail {
    now: u64,
    messages: BTreeMap<u64, Message>,
    /// The dropped messages that nodes have counted since the last crash.
    dropped: u64,
    /// When each instance first served. A driver may report an overflow after the instance's end in the same step.
    serving_since: BTreeMap<Pid, u64>,
    /// The newest awaited message of each node that was handled: when it was sent, and its operation.
    newest_handled: BTreeMap<NodeId, (u64, u64)>,
    packed: BTreeMap<u64, Belongings>,
}

#[derive(Debug, Default)]
struct Message {
    sent_at: u64,
    span: u64,
    awaited_on: Option<NodeId>,
    accepted_at: Option<u64>,
    is_delivered: bool,
    /// Whether a crash or a broken link can have taken the message.
    is_at_risk: bool,
}

impl Mail {
    /// `may_lose_frames` is whether a node has crashed or a link has broken, which a sender may not know yet.
    pub(crate) fn record(
        &mut self,
        event: Event<'_>,
        may_lose_frames: bool,
        has_taker: impl Fn(u64) -> bool,
        verdict: &mut Verdict,
    ) {
        self.now += 1;
        let now = self.now;
        match event {
            Event::Send { operation, .. } => {
                *self.message(operation) = Message {
                    sent_at: now,
                    span: verdict.span,
                    is_at_risk: may_lose_frames,
                    ..Message::default()
                };
            }
            Event::Awaited { node, operation } => self.message(operation).awaited_on = Some(node.clone()),
            Event::Accepted { operation } => self.message(operation).accepted_at = Some(now),
            Event::Delivered { operation } => {
                let message = self.message(operation);
                message.is_delivered = true;
                message.is_at_risk = false;
            }
            Event::Overflowed { instance, operation } => {
                let since = self.serving_since.get(instance).copied().unwrap_or(now);
                let message = self.message(operation);
                let text = || format!("message {operation} has waited for {instance}, and overflows its mailbox");
                let is_fresh = !message.is_delivered && message.sent_at > since;
                verdict.check_message(Check::Mailbox, message.span, is_fresh, text);
            }
            Event::Dropped { count } => self.dropped = self.dropped.saturating_add(count),
            Event::Serves { instance, .. } => _ = self.serving_since.entry(instance.clone()).or_insert(now),
            Event::Handled { instance, operation } if has_taker(operation) => {
                self.handled(instance, operation, verdict)
            }
            Event::Packed { snapshot, belongings } => _ = self.packed.insert(snapshot, belongings.clone()),
            Event::Unpacked { snapshot, belongings } => {
                let packed = self.packed.get(&snapshot);
                let text = || format!("a state arrives with {belongings:?}, and was packed with {packed:?}");
                let is_same = packed.is_some_and(|it| {
                    it.timers == belongings.timers
                        && it.events == belongings.events
                        && are_same_watches(&it.watches, &belongings.watches)
                });
                verdict.check(Check::Whole, is_same, text);
            }
            _ => {}
        }
    }

    fn message(&mut self, operation: u64) -> &mut Message {
        self.messages.entry(operation).or_default()
    }

    fn handled(&mut self, instance: &Pid, operation: u64, verdict: &mut Verdict) {
        let Some(Message { sent_at, span, awaited_on: Some(node), accepted_at, .. }) = self.messages.get(&operation)
        else {
            return;
        };
        let newest = self.newest_handled.entry(node.clone()).or_default();
        if let Some(confirmed_at) = *accepted_at {
            let (newest_sent_at, later) = *newest;
            let text = || format!("{instance} handles the confirmed cast {operation} after the later {later}");
            verdict.check_message(Check::Ordered, *span, newest_sent_at < confirmed_at, text);
        }
        *newest = (*newest).max((*sent_at, operation));
    }

    /// A history does not show which node keeps a message, so a crash can have taken any.
    pub(crate) fn node_crashed(&mut self) {
        for message in self.messages.values_mut() {
            message.is_at_risk = true;
        }
        self.dropped = 0;
    }

    /// From its first mailbox on, a cast travels only with confirmation.
    pub(crate) fn link_broke(&mut self) {
        for message in self.messages.values_mut() {
            message.is_at_risk |= !message.is_delivered;
        }
    }

    pub(crate) fn check_at_rest(&self, calls: &Calls, starts: &Starts, verdict: &mut Verdict) {
        let mut unhandled = 0;
        let dropped = self.dropped;
        let confirmed = self
            .messages
            .iter()
            .filter(|(_, it)| it.accepted_at.is_some() && !it.is_at_risk);
        for (&operation, cast) in confirmed {
            let is_handled = calls.was_handled(operation);
            if cast.is_delivered && calls.has_taker(operation, starts) {
                let text = || format!("cast {operation} has reached a mailbox, and is never handled");
                verdict.check_message(Check::Mailbox, cast.span, is_handled, text);
            }
            if !verdict.judges(Check::Counted, cast.span) {
                continue;
            }

            unhandled += u64::from(!is_handled);
            let text = || format!("{unhandled} casts up to {operation} are never handled, and {dropped} are counted");
            verdict.check(Check::Counted, unhandled <= dropped, text);
        }
    }
}

/// The old node advances the marks of packed watches to the instances that run at the snapshot, and gives one to a
/// watch that has none yet. Nothing else may differ.
fn are_same_watches(packed: &[u8], arrived: &[u8]) -> bool {
    let (Ok(before), Ok(after)) = (WatchList::<()>::unpack(packed), WatchList::<()>::unpack(arrived)) else {
        return packed == arrived;
    };

    before.len() == after.len()
        && before.iter().zip(&after).all(|pair| match pair {
            (
                (name, Some(WatchFrom::Mark(old) | WatchFrom::CurrentMark(old))),
                (same, Some(WatchFrom::Mark(new) | WatchFrom::CurrentMark(new))),
            ) => name == same && old <= new,
            ((name, Some(WatchFrom::Now)), (same, Some(WatchFrom::Mark(_)))) => name == same,
            (old, new) => old == new,
        })
}

#[cfg(test)]
mod tests {
    use super::are_same_watches;

    /// A packed watch of the hub `test`, whose mark has this token.
    fn watch(child: &str, token: u8) -> Vec<u8> {
        [b"\x04test\x03", child.as_bytes(), b"\x01\x02\x01", &[token]].concat()
    }

    #[test]
    fn a_move_may_only_advance_the_marks_of_watches() {
        assert!(are_same_watches(&watch("ann", 1), &watch("ann", 2)));
        assert!(!are_same_watches(&watch("ann", 2), &watch("ann", 1)));
        assert!(!are_same_watches(&watch("ann", 1), &watch("bob", 1)));
        assert!(!are_same_watches(&watch("ann", 1), b""));
        assert!(!are_same_watches(b"one form", b"another form"));
    }
}
