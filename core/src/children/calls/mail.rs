//! The parcels and flushes that this node has sent, and its record of the messages that may still be on a link.
//!
//! Both requests are numbered like calls. So `callers` drops their duplicates, `inquiry` repairs their losses, and
//! exactly one node has each cast.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::time::Duration;

use bytes::Bytes;

use super::Calls;
use super::call::{Call, wire_trace};
use super::queue::{MESSAGE_OVERHEAD, Queue};
use crate::config::limits;
use crate::driver::{DropCause, Queued};
use crate::id::{Kind, Member, NodeId};
use crate::registry::Key;
use crate::request::CallError;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{HubMessage, MailRequest, WireCast};

/// No further parcel leaves for a node while this many bytes are under way to it. A link queues at least 4 MiB.
const WINDOW_BYTES: usize = 1 << 20;

/// How long a cast counts as possibly under way.
const CAST_FLIGHT_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Mail {
    /// The open requests by number.
    open: BTreeMap<u64, OpenRequest>,
    windows: BTreeMap<NodeId, Window>,
    last_casts: BTreeMap<Key, LastCast>,
    bursts: BTreeMap<NodeId, Burst>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum OpenRequest {
    Flush,
    /// The sender keeps the casts until the reply, since the receiver may refuse them.
    Parcel(Parcel),
}

/// Casts on their way to the child's next node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Parcel {
    /// The kind that the casts are meant for.
    pub(super) kind: Kind,
    pub(super) casts: Queue,
}

/// The parcels that are under way to one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Window {
    bytes: usize,
    /// The children that wait for the window, with the size of each next parcel.
    waiting: BTreeMap<Key, usize>,
}

/// Where and when a child's last unconfirmed cast went.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LastCast {
    to: Member,
    sent_at: Time,
}

impl LastCast {
    fn may_be_under_way(&self, now: Time) -> bool {
        now < self.sent_at + CAST_FLIGHT_TIME
    }
}

/// The delayed messages to one node that no flush has followed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Burst {
    bytes: usize,
    last_number: u64,
}

impl Mail {
    pub(super) fn note_cast(&mut self, now: Time, key: Key, to: &Member) {
        self.last_casts.insert(key, LastCast { to: to.clone(), sent_at: now });
    }

    pub(super) fn has_cast_to(&self, key: &Key) -> bool {
        self.last_casts.contains_key(key)
    }

    /// Forgets a child's last cast if it went to another member than `next`. Returns that member if the cast may still
    /// be under way.
    pub(super) fn take_former_receiver(&mut self, now: Time, key: &Key, next: &Member) -> Option<Member> {
        if self.last_casts.get(key)?.to == *next {
            return None;
        }

        let last = self.last_casts.remove(key)?;
        last.may_be_under_way(now).then_some(last.to)
    }

    pub(super) fn note_delayed(&mut self, to: &NodeId, number: u64, payload: &Bytes) {
        let burst = self.bursts.entry(to.clone()).or_default();
        burst.bytes += payload.len() + MESSAGE_OVERHEAD;
        burst.last_number = number;
    }

    /// Whether further delayed messages must wait until the link has carried the last ones.
    pub(super) fn is_burst_full(&self, to: &NodeId) -> bool {
        self.bursts.get(to).is_some_and(|burst| burst.bytes >= WINDOW_BYTES)
    }

    pub(super) fn forget_old_casts(&mut self, now: Time) {
        self.bursts.clear();
        self.last_casts.retain(|_, last| last.may_be_under_way(now));
    }

    pub(super) fn is_window_full(&self, to: &NodeId) -> bool {
        self.windows.get(to).is_some_and(|window| window.bytes >= WINDOW_BYTES)
    }

    /// Lets a child wait for a full window, with a parcel of about `bytes`.
    pub(super) fn await_window(&mut self, to: &NodeId, key: &Key, bytes: usize) {
        if let Some(window) = self.windows.get_mut(to) {
            window.waiting.insert(key.clone(), bytes);
        }
    }

    /// Frees a parcel's share of a window, and queues about as many waiting children as now fit.
    fn free_window(&mut self, step: &mut Step<'_>, node: &NodeId, bytes: usize) {
        let Some(window) = self.windows.get_mut(node) else { return };
        window.bytes -= bytes;

        let mut planned = window.bytes;
        while planned < WINDOW_BYTES
            && let Some((key, bytes)) = window.waiting.pop_first()
        {
            planned += bytes;
            step.queue_reconcile(&key);
        }

        if planned == 0 {
            self.windows.remove(node);
        }
    }
}

impl Calls {
    pub(super) fn send_parcel(&mut self, step: &mut Step<'_>, key: &Key, to: &Member, parcel: Parcel) {
        self.mail.windows.entry(to.node.clone()).or_default().bytes += parcel.casts.bytes();
        self.send_mail_request(step, key, to, OpenRequest::Parcel(parcel));
    }

    pub(super) fn send_flush(&mut self, step: &mut Step<'_>, key: &Key, to: &Member) {
        self.send_mail_request(step, key, to, OpenRequest::Flush);
    }

    fn send_mail_request(&mut self, step: &mut Step<'_>, key: &Key, to: &Member, open: OpenRequest) {
        let request = match &open {
            OpenRequest::Flush => MailRequest::Flush,
            OpenRequest::Parcel(Parcel { kind, casts }) => {
                MailRequest::Parcel { kind: kind.clone(), casts: casts.iter().map(wire_cast).collect() }
            }
        };

        let call = Call::to_member(None, key.clone(), to, step.now, limits::BACKLOG_TIME);
        let number = self.insert(Box::new(call));
        self.mail.open.insert(number, open);

        // The other node takes the request in `Calls::receive`, which calls `keep_mail`.
        step.send(to, HubMessage::Mail { number, id: key.id.clone(), request });
        self.plan_inquiry(step.now);
    }

    /// Handles the end of a parcel or a flush. `NotFound` means that the link has lost the request.
    pub(super) fn mail_request_ended(
        &mut self,
        step: &mut Step<'_>,
        number: u64,
        call: &Call,
        error: Option<CallError>,
    ) {
        let Some(request) = self.mail.open.remove(&number) else { return };
        let Some(to) = call.host() else { return };
        let key = &call.key;

        // The backlog moves on later in this step, when the hub reviews it after reconciling the child.
        step.queue_reconcile(key);

        match request {
            OpenRequest::Flush if matches!(error, Some(CallError::NotFound(_))) => self.send_flush(step, key, to),
            OpenRequest::Flush => {
                self.with_backlog(key, |_, backlog| backlog.flush_ended(to));
                // The link has carried all messages with lower numbers.
                self.mail
                    .bursts
                    .retain(|node, burst| *node != to.node || burst.last_number > number);
            }
            OpenRequest::Parcel(parcel) => {
                self.mail.free_window(step, &to.node, parcel.casts.bytes());
                self.parcel_ended(step, key, parcel, error);
            }
        }
    }

    fn parcel_ended(&mut self, step: &mut Step<'_>, key: &Key, parcel: Parcel, error: Option<CallError>) {
        let Parcel { kind, casts } = parcel;

        self.with_backlog(key, |calls, backlog| {
            let cause = match error {
                None => return backlog.parcel_confirmed(),
                Some(CallError::NotFound(_) | CallError::Overloaded(_)) if backlog.kind() != Some(&kind) => {
                    DropCause::Ended
                }
                Some(CallError::NotFound(_)) => return backlog.parcel_missed(casts),
                Some(CallError::Overloaded(_)) => return backlog.parcel_refused(step.now, casts),
                // The receiver may have the casts, so sending them again could deliver them twice.
                Some(_) => DropCause::Unconfirmed,
            };

            backlog.parcel_dropped();
            calls.count_dropped(step, &key.id, cause, casts.len() as u64);
        });
    }

    /// Ends all parcels and flushes without a reply, because this node has left.
    pub(super) fn abandon_mail_requests(&mut self, step: &mut Step<'_>) {
        for (number, request) in core::mem::take(&mut self.mail).open {
            if let Some(call) = self.remove(number)
                && let OpenRequest::Parcel(parcel) = request
            {
                self.count_dropped(step, &call.key.id, DropCause::Unconfirmed, parcel.casts.len() as u64);
            }
        }
    }
}

pub(super) fn wire_cast(cast: &Queued) -> WireCast {
    WireCast { payload: cast.payload.clone(), trace: wire_trace(cast.trace.as_ref()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::Effects;
    use crate::id::{ChildId, HubId};

    #[test]
    fn freed_window_wakes_only_the_children_that_fit() {
        let node = NodeId::new("n2").unwrap();
        let half = WINDOW_BYTES / 2;
        let mut mail = Mail::default();
        mail.windows.entry(node.clone()).or_default().bytes = WINDOW_BYTES;
        for id in ["a", "b", "c"] {
            mail.await_window(&node, &Key::new(&ChildId::new(id).unwrap()), half);
        }

        let mut effects = Effects::new();
        let mut step = Step::new(HubId::new("hub").unwrap(), Time::ZERO, &mut effects);
        for expected in [1, 2] {
            mail.free_window(&mut step, &node, half);
            assert_eq!(core::iter::from_fn(|| step.next_dirty()).count(), expected);
        }
    }
}
