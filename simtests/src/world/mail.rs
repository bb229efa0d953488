//! The simulated driver's bounded mailboxes and belongings, and the senders that fill those mailboxes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::driver::{
    Belongings, ChildEvent, DropCause, Effect, Input, Packet, Queued, Reply, Request, SendOptions,
};
use process_hub_core::hashing::stable_hash;
use process_hub_core::id::{ChildId, RequestId};
use process_hub_core::internals::{HubMessage, MailRequest, Message};
use process_hub_core::request::Target;
use process_hub_history::checks::Event;
use serde::{Deserialize, Serialize};

use super::World;
use super::child::Unhandled;
use super::host::Arrival;
use crate::base::HostId;
use crate::base::names::{child_id, hub_id, node_name};
use crate::oracles::payload::operation_of;
use crate::oracles::seen::Violation;

/// How a run's drivers treat mailboxes. The default is a driver that reports the least.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MailSetup {
    /// Whether the drivers report the room in their mailboxes.
    pub reports_room: bool,
    /// Whether states travel with belongings.
    pub has_belongings: bool,
    /// Whether the drivers report slow snapshots, killed callbacks, and the mailboxes that a leave abandons.
    pub reports_work: bool,
    /// Whether messages carry traces.
    pub has_traces: bool,
    /// Whether large messages arrive in parts.
    pub has_parts: bool,
    /// The most casts in a drawn burst; 0 for no bursts.
    pub burst: u64,
    /// Whether a sender that waits omits the call at the end of its burst, and so may leave casts in the mailbox.
    pub omits_last_call: bool,
    /// The least time that a child takes for a message of a burst, in microseconds.
    pub handling: u64,
    /// A deliberate defect, of which the checks are not told.
    pub defect: Option<MailDefect>,
}

/// A way in which a move loses or reorders things. The simulated driver brings each about in an unchanged core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MailDefect {
    /// A node pours a mailbox into the link, which drops and counts the casts.
    PourIntoLink,
    /// A node pours its backlog into the mailbox.
    PourIntoMailbox,
    /// A successor does not learn of its predecessor's casts, and so waits for no flush.
    SkipFlush,
    /// A full mailbox drops casts without a count.
    DropSilently,
    /// A state arrives without its belongings.
    LoseBelongings,
}

/// The messages of one sender to one child.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Burst {
    /// The number of the first operation. The others follow.
    pub first: u64,
    /// The number of messages.
    pub count: u64,
    /// The size of each message.
    pub bytes: usize,
    /// Whether the sender awaits room for one cast after the other, and ends with a call. Otherwise it casts all at once.
    pub waits: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Mail {
    pub(crate) setup: MailSetup,
    /// Whether callers have given a message a cause to fail.
    pub(super) may_fail: bool,
    /// The child and the remaining messages of each sender, by the request that the sender awaits.
    senders: BTreeMap<RequestId, (usize, Burst)>,
    /// The belongings of the state in the next effect.
    arriving: Belongings,
}

impl Mail {
    pub(super) fn has(&self, defect: MailDefect) -> bool {
        self.setup.defect == Some(defect)
    }
}

impl World {
    fn record_mail(&mut self, host: HostId, id: &ChildId, event: Event<'_>) {
        if let Err(found) = self.observer.history.checker.record(id, event) {
            self.observer.report(Violation::of_check(found, self.now, Some(host)));
        }
    }

    /// Carries out an effect's part in the mail. Returns the effect if more is to be done.
    pub(super) fn apply_to_mail(&mut self, host: HostId, effect: Effect) -> Option<Effect> {
        match effect {
            Effect::Deliver { id, sequence, call, payload, .. } => {
                self.deliver(host, id, sequence, Queued::new(call, payload, None))
            }
            Effect::AwaitRoom { sequence, is_half, .. } => {
                self.hosts[host].children.await_room(sequence, is_half);
                self.check_room(host, sequence);
            }
            Effect::Dropped { id, count, cause, .. } => {
                if cause == DropCause::Link {
                    self.note_message_may_fail();
                }
                self.count("casts_dropped");
                self.record_mail(host, &id, Event::Dropped { count });
            }
            Effect::Abandon { .. } => self.abandon_instances(host),
            Effect::Trace(_) => self.count("trace_delivered"),
            Effect::Belongings(_) if self.mail.has(MailDefect::LoseBelongings) => {}
            Effect::Belongings(belongings) => self.mail.arriving = *belongings,
            Effect::Send { message: Packet(Message::Hub { body: HubMessage::MailKept { .. }, .. }), .. }
                if self.mail.has(MailDefect::SkipFlush) => {}
            mut send @ Effect::Send { .. } if self.mail.has(MailDefect::PourIntoLink) => {
                self.drop_parcel_casts(host, &mut send);
                return Some(send);
            }
            Effect::GiveState { ref id, ref state, .. } => {
                let belongings = &std::mem::take(&mut self.mail.arriving);
                if self.mail.setup.has_belongings {
                    self.record_mail(host, id, Event::Unpacked { snapshot: stable_hash(state), belongings });
                }
                return Some(effect);
            }
            // A driver that is not asked for its mailboxes loses them as in a crash.
            Effect::Reply { reply: Reply::Left(1..) | Reply::HubLeft(Ok(1..)), .. }
                if !self.mail.setup.reports_work =>
            {
                self.observer.history.checker.process_ended(&node_name(host), true);
                return Some(effect);
            }
            Effect::Reply { id, ref reply } => {
                if let (Some((child, rest)), Reply::Cast(Ok(()))) = (self.mail.senders.remove(&id), reply)
                    && self.has_random_faults()
                {
                    self.defer_arrival(host, Arrival::Sender { child, rest });
                }
                return Some(effect);
            }
            other => return Some(other),
        }

        None
    }

    /// Empties a parcel, and counts its casts as dropped.
    fn drop_parcel_casts(&mut self, host: HostId, effect: &mut Effect) {
        if let Effect::Send { message: Packet(Message::Hub { body, .. }), .. } = effect
            && let HubMessage::Mail { id, request: MailRequest::Parcel { casts, .. }, .. } = body
        {
            let count = std::mem::take(casts).len() as u64;
            self.record_mail(host, id, Event::Dropped { count });
        }
    }

    /// Queues a message in an instance's mailbox, unless the instance is not up or the mailbox is full.
    fn deliver(&mut self, host: HostId, id: ChildId, sequence: u64, message: Queued) {
        let call = message.call.clone();
        let operation = operation_of(&message.payload);
        let Err(cause) = self.hosts[host].children.deliver(sequence, message, self.mailbox_capacity) else {
            self.record_mail(host, &id, Event::Delivered { operation });
            return self.begin_next_message(host, sequence);
        };
        if cause == DropCause::MailboxFull {
            self.count("mailbox_full");
            if let Some(instance) = &self.observer.truth.instance(host, sequence).map(|it| it.pid.clone()) {
                self.record_mail(host, &id, Event::Overflowed { instance, operation });
            }
            self.note_message_may_fail();
        }

        let event = match call {
            Some(call) if cause == DropCause::MailboxFull => ChildEvent::Refused { call },
            Some(call) => ChildEvent::Replied { call, reply: Err("no such instance runs".into()) },
            None if self.mail.has(MailDefect::DropSilently) => return,
            None => return self.defer_arrival(host, Arrival::Dropped { id, cause }),
        };
        self.defer_arrival(host, Arrival::Child { hub: hub_id(), sequence, event });
    }

    /// Returns the mailboxes of the instances that still run at the deadline of a leave.
    fn abandon_instances(&mut self, host: HostId) {
        for (sequence, unhandled) in self.hosts[host].children.abandon() {
            self.return_mailbox(host, sequence, unhandled);
        }
        self.defer_arrival(host, Arrival::Input(Input::Abandoned { hub: hub_id() }));
    }

    /// Gives a node the messages that an instance will never handle.
    pub(super) fn return_mailbox(&mut self, host: HostId, sequence: u64, unhandled: Unhandled) {
        let Unhandled { id, cut_off, queued } = unhandled;
        if let Some(message) = cut_off {
            // The handler has begun, so a cast counts as a killed callback.
            self.record_mail(host, &id, Event::Dropped { count: message.call.is_none().into() });
            if self.mail.setup.reports_work {
                self.defer_arrival(host, Arrival::Input(Input::CutOff { hub: hub_id(), id, callbacks: 1, tasks: 0 }));
            }
        }

        if !queued.is_empty() {
            self.send_child_event(host, sequence, ChildEvent::Unhandled { queued });
        }
    }

    /// Measures a mailbox after this step, if the node awaits room there.
    pub(super) fn check_room(&mut self, host: HostId, sequence: u64) {
        if self.hosts[host].children.is_room_awaited(sequence) {
            self.defer_arrival(host, Arrival::Room { sequence });
        }
    }

    pub(super) fn report_room(&mut self, host: HostId, sequence: u64) {
        if let Some(event) = self.hosts[host].children.report_room(sequence, self.mailbox_capacity) {
            self.step(host, Input::Child { hub: hub_id(), sequence, event });
        }
    }

    /// Makes belongings that differ from state to state. Each field is empty for a third of the states.
    pub(super) fn pack_belongings(&mut self, host: HostId, id: &ChildId, state: &[u8]) -> Option<Box<Belongings>> {
        let (snapshot, mut packed) = self
            .mail
            .setup
            .has_belongings
            .then(|| (stable_hash(state), Belongings::default()))?;

        let field = |word: u64| Bytes::from(word.to_le_bytes().repeat((word % 3) as usize));
        packed.timers = field(snapshot);
        packed.watches = field(snapshot >> 8);
        packed.events = field(snapshot >> 16);
        self.record_mail(host, id, Event::Packed { snapshot, belongings: &packed });
        Some(Box::new(packed))
    }

    /// Sends a burst's messages, up to the first one that the sender awaits. A sender gives up on an unready node.
    pub(super) fn send_burst(&mut self, host: HostId, child: usize, mut burst: Burst) {
        while burst.count > 0 && self.takes_requests(host) {
            let mut payload = vec![0; burst.bytes.max(2 * size_of::<u64>())];
            payload[..size_of::<u64>()].copy_from_slice(&burst.first.to_le_bytes());
            burst.first += 1;
            burst.count -= 1;

            let mut options = SendOptions::call(Duration::from_secs(5));
            options.is_call = burst.waits && burst.count == 0 && !self.mail.setup.omits_last_call;
            options.waits_for_room = burst.waits;

            let id = self.next_request_id();
            let to = Target::Child(child_id(child));
            self.mail.senders.extend(burst.waits.then_some((id, (child, burst))));
            self.count("burst_message");

            let request = Request::Send { hub: hub_id(), to, payload: payload.into(), options };
            self.arrive(host, Arrival::Request { id, request });
            if burst.waits {
                return;
            }
        }
    }
}
