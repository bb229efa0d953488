use alloc::string::{String, ToString};
use alloc::{format, vec};

use super::*;
use crate::id::{Boot, HubId};
use crate::wire::protocol::{CallInquiry, HandoverStep};
use crate::wire::{PROTOCOL, v10};

const SMALL: usize = 64;
const LARGE: usize = 100_000;
const ROOM: usize = 64 << 10;

/// A link whose clock advances by `pace` with each batch of messages.
struct Link {
    lanes: Lanes,
    now: Time,
    pace: Duration,
}

impl Link {
    fn new(version: u16) -> Self {
        Self { lanes: Lanes::new(version), now: Time::ZERO, pace: Duration::ZERO }
    }

    fn push(&mut self, body: HubMessage) {
        let message = Message::Hub { hub: HubId::new("demo").unwrap(), body };
        let weight = message.weight();
        self.lanes.push(self.now, message.lane(), Packet(message), weight);
    }

    fn call_within(&mut self, child: &str, len: usize, timeout_ms: Option<u32>) {
        let call = WireCall::plain(self.lanes.pushed, ChildId::new(child).unwrap(), 1, vec![7; len].into());
        self.push(HubMessage::Call(WireCall { timeout_ms, ..call }));
    }

    fn call(&mut self, child: &str, len: usize) {
        self.call_within(child, len, None);
    }

    fn step(&mut self, step: HandoverStep) {
        self.push(HubMessage::Handover { id: ChildId::new("moving").unwrap(), source: 1, to: 1, attempt: 1, step });
    }

    fn chunk(&mut self, len: usize) {
        self.step(HandoverStep::Chunk { offset: 0, bytes: vec![7; len].into() });
    }

    /// A message of the hub's lane.
    fn digests(&mut self, len: usize) {
        self.push(HubMessage::Digests { round: 1, context: Default::default(), buckets: vec![7; len / 8] });
    }

    fn take(&mut self) -> Vec<Packet> {
        let mut messages = Vec::new();
        self.lanes.take(self.now, ROOM, &mut messages);
        self.now += self.pace;
        messages
    }

    fn drain(&mut self) -> Vec<Packet> {
        let mut messages = Vec::new();
        while self.lanes.bytes() > 0 {
            messages.extend(self.take());
        }
        assert!(self.lanes.mail_for.is_empty());
        messages
    }

    fn names(&mut self) -> Vec<String> {
        self.drain().iter().map(name).collect()
    }
}

/// A call's child and number, or else the sort of the message.
fn name(Packet(message): &Packet) -> String {
    match message {
        Message::Part { is_state, .. } => if *is_state { "state part" } else { "mail part" }.to_string(),
        Message::Hub { body: HubMessage::Call(call), .. } => format!("{}{}", call.id, call.number),
        Message::Hub { body: HubMessage::CallReply { .. }, .. } => "reply".to_string(),
        other => format!("{:?}", other.lane()).to_lowercase(),
    }
}

fn share_of(messages: &[Packet], lane: Lane) -> usize {
    let bytes = |of: Option<Lane>| -> usize {
        let messages = messages.iter().filter(|it| of.is_none_or(|lane| it.0.lane() == lane));
        messages.map(|it| it.0.weight()).sum()
    };
    100 * bytes(Some(lane)) / bytes(None)
}

#[test]
fn the_hub_and_states_overtake_all_mail() {
    let mut link = Link::new(PROTOCOL);
    link.call("a", LARGE);
    link.call("b", SMALL);
    link.chunk(SMALL);
    link.step(HandoverStep::Commit);
    assert_eq!(link.names(), ["hub", "state", "b1", "a0"]);
}

/// A restarted instance may call its watcher, which must know of the restart by then.
#[test]
fn no_message_overtakes_the_hub() {
    let mut link = Link::new(PROTOCOL);
    for _ in 0..20 {
        link.digests(32 << 10);
    }
    link.call("a", SMALL);
    link.chunk(SMALL);
    link.call("b", LARGE);
    assert_eq!(link.names()[20..], ["state", "a20", "b22"]);
}

#[test]
fn mail_gets_its_share_of_a_full_link() {
    for len in [SMALL, 4_000, LARGE] {
        let mut link = Link::new(PROTOCOL);
        for _ in 0..(4 << 20) / (len + 64) {
            link.call("a", len);
        }
        for _ in 0..128 {
            link.chunk(ROOM);
            link.digests(32 << 10);
            link.digests(32 << 10);
        }

        let first: Vec<_> = (0..100).flat_map(|_| link.take()).collect();
        assert!((11..=14).contains(&share_of(&first, Lane::Mail)), "{len}: {}", share_of(&first, Lane::Mail));
        assert!(share_of(&first, Lane::State) >= 40);
    }
}

#[test]
fn small_calls_overtake_states_and_the_mail_of_other_children() {
    let mut link = Link::new(PROTOCOL);
    for (child, len) in [("a", LARGE), ("b", LARGE), ("a", SMALL), ("c", SMALL), ("c", LARGE), ("c", SMALL)] {
        link.call(child, len);
    }
    assert_eq!(link.names(), ["c3", "a0", "b1", "a2", "c4", "c5"]);

    for _ in 0..3 {
        link.chunk(LARGE);
    }
    link.call("a", SMALL);
    assert_eq!(link.names(), ["state", "a9", "state", "state"]);
}

#[test]
fn goodbyes_and_ends_stay_behind_all_data() {
    let inquiry = CallInquiry { first_boot: Boot(1), numbers: vec![7], repeat: false };
    let flush = HubMessage::Mail { number: 7, id: ChildId::new("c").unwrap(), request: MailRequest::Flush };
    for last in [
        HubMessage::Bye,
        HubMessage::CallInquiry(inquiry),
        HubMessage::CallReport(Default::default()),
        HubMessage::Ended { boot: Boot(1), ends: Vec::new() },
        flush,
    ] {
        let mut link = Link::new(PROTOCOL);
        for _ in 0..40 {
            link.chunk(LARGE);
            link.call("a", MAX_SMALL_BYTES / 2);
            link.push(HubMessage::CallReply { number: 1, reply: Ok(vec![7; LARGE].into()) });
        }
        link.push(last.clone());
        assert!(matches!(link.drain().pop(), Some(Packet(Message::Hub { body, .. })) if body == last), "{last:?}");
    }
}

#[test]
fn a_link_of_protocol_10_keeps_its_order() {
    let mut link = Link::new(v10::VERSION);
    link.call("a", LARGE);
    link.chunk(LARGE);
    link.call("b", SMALL);
    link.step(HandoverStep::Commit);
    assert_eq!(link.names(), ["a0", "state", "b2", "hub"]);
}

#[test]
fn a_queued_call_is_dropped_at_its_deadline() {
    let mut link = Link::new(PROTOCOL);
    link.pace = Duration::from_millis(400);
    for timeout_ms in [Some(1_000), Some(1_000), Some(800), Some(1_000), Some(1_000), None] {
        link.call_within("a", LARGE, timeout_ms);
    }

    let describe = |Packet(message): &Packet| match message {
        Message::Hub { body: HubMessage::Call(call), .. } => (call.number, call.timeout_ms),
        other => panic!("{other:?}"),
    };
    let sent = link.drain();
    assert!(
        sent.iter()
            .map(describe)
            .eq([(0, Some(1_000)), (1, Some(600)), (3, Some(200)), (5, None)])
    );
}

#[test]
fn a_slow_link_sends_large_messages_in_parts() {
    let mut link = Link::new(PROTOCOL);
    link.pace = SLOW_WRITE;
    link.call("a", LARGE);
    link.call("b", 3 * ROOM);
    let mut sent = [link.take(), link.take()].concat();

    link.chunk(3 * ROOM);
    link.call("b", SMALL);
    link.call("c", SMALL);
    link.digests(SMALL);
    sent.extend(link.drain());

    let names: Vec<_> = sent.iter().map(name).collect();
    assert_eq!(names[..5], ["a0", "mail part", "hub", "state part", "c4"]);
    assert_eq!(names.last().unwrap(), "b3");

    for (lane, whole) in [(Lane::State, "state"), (Lane::Mail, "b1")] {
        let mut joined = Vec::new();
        for Packet(message) in sent.iter().filter(|part| part.0.lane() == lane) {
            if let Message::Part { offset, bytes, is_last, .. } = message {
                assert_eq!((*offset as usize, *is_last), (joined.len(), bytes.len() < ROOM));
                joined.extend_from_slice(bytes);
            }
        }
        assert_eq!(name(&Packet::decode(&joined).unwrap()), whole);
    }
}

#[test]
fn a_fast_link_sends_them_whole() {
    let mut link = Link::new(PROTOCOL);
    link.call("a", 3 * ROOM);
    link.call("b", 3 * ROOM);
    assert_eq!(link.names(), ["a0", "b1"]);
}

#[test]
fn overtaken_calls_stay_within_duplicate_window() {
    let mut link = Link::new(PROTOCOL);
    for _ in 0..80 {
        link.call("large", LARGE);
    }
    for _ in 0..20_000 {
        link.call("small", SMALL);
    }

    let numbers = link.drain().into_iter().filter_map(|Packet(message)| match message {
        Message::Hub { body: HubMessage::Call(call), .. } => Some(call.number),
        _ => None,
    });
    let late = (0_u64..).zip(numbers).map(|(at, number)| at.saturating_sub(number)).max();
    assert!(late.is_some_and(|late| (1_000..4_096).contains(&late)), "{late:?}");
}
