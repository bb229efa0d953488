use alloc::vec::Vec;

use super::*;
use crate::children::calls::callers::Callers;
use crate::driver::{CallKey, ChildEvent, ExitReason, Input};
use crate::id::{NodeId, Pid};
use crate::wire::protocol::CallInquiry;

const NOW: Time = Time::ZERO;
const COPY: RemoteCopy = RemoteCopy { boot: Boot(1), sequence: 7, token: 0 };
const REPLY: Bytes = Bytes::from_static(b"reply");

fn member(name: &str) -> Member {
    Member { node: NodeId::new(name).unwrap(), boot: Boot(1) }
}

fn child() -> ChildId {
    ChildId::new("c").unwrap()
}

/// A shortcut with the numbers 10 to 12, whose core has seen the peer's number 5.
fn lent_shortcut() -> (Shortcut<char>, Callers) {
    let peer = member("n2");
    let mut callers = Callers::default();
    assert!(callers.record_if_new(&peer, 5, false));

    let mut shortcut = Shortcut::new(HubId::new("demo").unwrap(), peer.clone());
    shortcut.lent_numbers = 10..13;
    shortcut.max_sent = 2;
    shortcut.caller_history = callers.continuation(&peer);
    (shortcut, callers)
}

/// The number under which the shortcut sends a call.
fn call(shortcut: &mut Shortcut<char>, to: &Target, timeout: Duration) -> Option<u64> {
    let call = Outgoing { to, payload: &Bytes::new(), options: &SendOptions::call(timeout) };
    let mut sent = None;
    let send = |Packet(message)| {
        let Message::Hub { body: HubMessage::Call(WireCall { number, to: Callee::Instance(7), .. }), .. } = message
        else {
            return false;
        };
        sent = Some(number);
        true
    };
    assert_eq!(shortcut.call(NOW, COPY, call, 'a', send).is_ok(), sent.is_some());

    sent
}

fn call_child(shortcut: &mut Shortcut<char>) -> Option<u64> {
    call(shortcut, &Target::Child(child()), 2 * PERIOD)
}

fn answer(shortcut: &mut Shortcut<char>, number: u64, reply: Result<Bytes, CallError>) -> Option<Taken<char>> {
    let packet = shortcut.packet(HubMessage::CallReply { number, reply });
    shortcut.receive(Time::ZERO, &packet, |_| unreachable!("a reply reaches no mailbox"))
}

/// Whether the shortcut takes the peer's call to the instance 7, whose mailbox may be full.
fn accepts_call(shortcut: &mut Shortcut<char>, number: u64, has_room: bool) -> bool {
    let body = HubMessage::Call(WireCall::plain(number, child(), 7, Bytes::new()));
    let packet = shortcut.packet(body);
    shortcut.receive(Time::ZERO, &packet, |_| has_room.then_some(0)).is_some()
}

#[test]
fn calls_need_a_number_and_room() {
    let (mut shortcut, _) = lent_shortcut();
    assert_eq!([(); 3].map(|()| call_child(&mut shortcut)), [Some(10), Some(11), None]);

    for number in [10, 11] {
        assert_eq!(answer(&mut shortcut, number, Ok(REPLY)), Some(Taken::Answered('a', Reply::Call(Ok(REPLY)))));
        assert_eq!(answer(&mut shortcut, number, Ok(REPLY)), None);
    }
    assert_eq!([(); 2].map(|()| call_child(&mut shortcut)), [Some(12), None]);
}

#[test]
fn short_timeouts_and_other_instances_are_declined() {
    let (mut shortcut, _) = lent_shortcut();
    let pid = |boot, sequence| Target::Pid(child(), Pid { node: member("n2").node, boot: Boot(boot), sequence });
    assert_eq!(call(&mut shortcut, &Target::Child(child()), PERIOD), None);
    let numbers = [pid(1, 8), pid(2, 7), pid(1, 7)].map(|to| call(&mut shortcut, &to, 2 * PERIOD));
    assert_eq!(numbers, [None, None, Some(10)]);
}

#[test]
fn numbers_lapse_before_the_peer_would_drop_them() {
    let (mut shortcut, _) = lent_shortcut();
    for _ in 1..MAX_OVERTAKING_CORE_CALLS {
        shortcut.overtake();
    }
    assert_eq!(call_child(&mut shortcut), Some(10));

    shortcut.overtake();
    assert_eq!(call_child(&mut shortcut), None);
}

#[test]
fn an_unhandled_call_stays_for_the_core() {
    let (mut shortcut, _) = lent_shortcut();
    assert_eq!(call_child(&mut shortcut), Some(10));
    assert_eq!(answer(&mut shortcut, 10, Err(CallError::NotFound(child()))), None);
    shortcut.close();
    assert!(call_child(&mut shortcut).is_none() && !accepts_call(&mut shortcut, 6, true));
    assert_eq!(shortcut.abandon().collect::<Vec<_>>(), [('a', Reply::Call(Err(CallError::Gone(child()))))]);
}

#[test]
fn the_core_continues_the_record_of_a_shortcut() {
    // The second count exceeds the numbers that a record remembers.
    for last in [20, 6_000] {
        let (mut shortcut, mut callers) = lent_shortcut();
        let peer = member("n2");
        assert!(!accepts_call(&mut shortcut, 5, true));
        for number in 6..=last {
            assert!(accepts_call(&mut shortcut, number, true) && !accepts_call(&mut shortcut, number, true));
        }
        assert!(!accepts_call(&mut shortcut, last + 1, false));
        assert!(!shortcut.reply(NOW, 7, last, &REPLY, |_| false) && !shortcut.reply(NOW, 8, last, &REPLY, |_| true));
        assert!(shortcut.reply(NOW, 7, last, &REPLY, |_| true) && !shortcut.reply(NOW, 7, last, &REPLY, |_| true));

        callers.merge(
            &peer,
            shortcut.caller_history.take().unwrap(),
            shortcut.delivered.keys().map(|(_, number)| *number),
        );
        assert!((5..=last).all(|number| !callers.record_if_new(&peer, number, false)));
        let fates = callers.outcomes(NOW, &peer, Boot(1), &[6, last, last + 1]);
        assert_eq!(fates, [(last, CallOutcome::Answered(Ok(REPLY))), (last + 1, CallOutcome::Missed)]);
    }
}

#[test]
fn only_inputs_that_need_its_calls_concern_a_shortcut() {
    let (mut shortcut, _) = lent_shortcut();
    assert!(call_child(&mut shortcut) == Some(10) && accepts_call(&mut shortcut, 6, true));

    let hub = || shortcut.hub.clone();
    let inquiry = || HubMessage::CallInquiry(CallInquiry { first_boot: Boot(1), numbers: Vec::new(), repeat: false });
    let reply = |number| HubMessage::CallReply { number, reply: Ok(REPLY) };
    let direct = |from: &str, body| Input::Message { from: member(from), message: shortcut.packet(body) };
    let through = |message| Input::Message { from: member("n3"), message: Packet(message) };
    let event = |sequence, event| Input::Child { hub: hub(), sequence, event };
    let replied = |number| ChildEvent::Replied { call: CallKey { caller: member("n2"), number }, reply: Ok(REPLY) };
    let exited = || ChildEvent::Exited { reason: ExitReason::Killed };
    for (input, concerns) in [
        (direct("n2", inquiry()), true),
        (direct("n3", inquiry()), false),
        (through(Message::Relayed { origin: member("n2"), hub: hub(), body: inquiry() }), true),
        (through(Message::Part { is_state: false, offset: 0, bytes: Bytes::new(), is_last: true }), true),
        (direct("n2", reply(10)), true),
        (direct("n2", reply(9)), false),
        (event(7, replied(6)), true),
        (event(7, replied(5)), false),
        (event(7, exited()), true),
        (event(8, exited()), false),
        (Input::Tick, false),
    ] {
        assert_eq!(Concern::of(&input).is_some_and(|concern| shortcut.has(&concern)), concerns, "{input:?}");
    }
}
