//! Tests of when a node declares a member down or believes a report of that, input by input.

use alloc::vec;
use alloc::vec::Vec;

use foca::{Codec as _, Message, State};

use super::cluster::name;
use super::hostile::id;
use super::steps::{at, gossip_from_peer, link_knowing_boot, linked_to_n002};
use crate::api::status::MemberState;
use crate::config::NodeConfig;
use crate::driver::{DialFailure, LinkEvent};
use crate::id::{Addr, Boot, Member};
use crate::membership::swim::datagram::{self, Codec, Datagram};
use crate::membership::swim::identity::Id;
use crate::membership::swim::{Fact, FailureDetector};
use crate::time::Time;
use crate::wire::protocol;

fn member(node: usize, boot: u64) -> Member {
    Member { node: name(node), boot: Boot(boot) }
}

fn link(detector: &mut FailureDetector, event: LinkEvent) -> Vec<Fact> {
    let mut facts = Vec::new();
    detector.link(Time::ZERO, event, &mut facts);
    facts
}

/// The event for a new link to a member with boot 1.
fn up(node: usize) -> LinkEvent {
    link_knowing_boot(node, 1, &alloc::format!("host{node}:7400"), None)
}

fn failed(node: usize, reason: DialFailure) -> LinkEvent {
    LinkEvent::Failed { addr: Addr::new(alloc::format!("host{node}:7400")), reason, node: None }
}

/// Opens and loses a link to a member, and fails the redial as unreachable.
fn lose(detector: &mut FailureDetector, node: usize) {
    for event in [up(node), LinkEvent::Down { member: member(node, 1) }, failed(node, DialFailure::Unreachable)] {
        link(detector, event);
    }
}

/// Fires all timers up to `end` milliseconds while frames keep arriving on all links. Returns the facts with their
/// times.
fn run_timers(detector: &mut FailureDetector, end: u64) -> Vec<(Time, Fact)> {
    let mut reported = Vec::new();
    while let Some(now) = detector.next_timeout().filter(|now| *now <= at(end)) {
        let linked = detector.names.linked().map(|(_, name)| name.id.member());
        for member in linked.collect::<Vec<_>>() {
            detector.frame_received(now, &member, &crate::wire::protocol::Message::Keepalive);
        }

        let mut facts = Vec::new();
        detector.tick(now, &mut facts);
        reported.extend(facts.into_iter().map(|fact| (now, fact)));
    }

    reported
}

/// The receiver, message and bytes of a SWIM datagram, if `fact` sends one.
fn sent(fact: &Fact) -> Option<(&Member, Message<Id>, &[u8])> {
    let Fact::Send { to, message: protocol::Message::Swim(bytes) } = fact else { return None };
    Some((to, Codec.decode_header(&bytes[..]).unwrap().message, bytes))
}

/// The times and receivers of the requests for final indirect probes of a suspect.
fn probe_requests(reported: &[(Time, Fact)]) -> Vec<(Time, Member)> {
    let asks = |(now, fact): &(Time, Fact)| match sent(fact)? {
        (to, Message::PingReq { probe_number: 0, .. }, _) => Some((*now, to.clone())),
        _ => None,
    };
    reported.iter().filter_map(asks).collect()
}

fn died(reported: &[(Time, Fact)]) -> Vec<Time> {
    reported
        .iter()
        .filter(|(_, fact)| matches!(fact, Fact::MemberDown(_)))
        .map(|(now, _)| *now)
        .collect()
}

/// Whether `facts` send the member `whose` a notice that other members have declared it down.
fn is_contested(facts: &[Fact], whose: &Member) -> bool {
    facts
        .iter()
        .filter_map(sent)
        .any(|(to, message, _)| to == whose && message == Message::TurnUndead)
}

/// Whether the facts gossip to `n002` that `n003` is down.
fn is_denied(facts: &[Fact]) -> bool {
    let gossip_from_peer = |bytes| {
        Datagram::parse(bytes)
            .unwrap()
            .updates()
            .any(|(_, of)| (of.id.node, of.state) == ("n003", State::Down))
    };

    facts
        .iter()
        .filter_map(sent)
        .any(|(to, _, bytes)| *to == member(2, 5) && gossip_from_peer(bytes))
}

#[test]
fn recent_frame_overrides_a_death_report() {
    for (received_at, now, alive) in [(0, 1, false), (1, 1_000, true), (1, 1_001, false)] {
        let mut detector = linked_to_n002();
        link(&mut detector, up(3));
        detector.frame_received(at(received_at), &member(3, 1), &crate::wire::protocol::Message::Keepalive);
        detector.now = at(now);
        let facts = gossip_from_peer(&mut detector, id("n003", 1, 0), 0, State::Down);
        assert_eq!((is_contested(&facts, &member(3, 1)), detector.is_up(&member(3, 1))), (alive, alive));
    }
}

#[test]
fn stale_death_reports_are_not_contested() {
    use State::{Down, Suspect};

    for (generation, state, contested, up) in [
        (0, Down, false, true),
        (1, Down, true, true),
        (2, Down, true, true),
        (1, Suspect, false, true),
        (u32::MAX, Down, false, false),
    ] {
        let mut detector = linked_to_n002();
        link(&mut detector, self::up(3));
        gossip_from_peer(&mut detector, id("n003", 1, 1), 0, State::Alive);
        detector.frame_received(at(1), &member(3, 1), &crate::wire::protocol::Message::Keepalive);
        let facts = gossip_from_peer(&mut detector, id("n003", 1, generation), 0, state);
        assert_eq!((is_contested(&facts, &member(3, 1)), detector.is_up(&member(3, 1))), (contested, up));
    }
}

#[test]
fn a_death_is_contested_once_a_period() {
    let mut detector = linked_to_n002();
    link(&mut detector, up(3));

    let contested = [1, 500, 501].map(|now| {
        detector.frame_received(at(now), &member(3, 1), &crate::wire::protocol::Message::Keepalive);
        is_contested(&gossip_from_peer(&mut detector, id("n003", 1, 0), 0, State::Down), &member(3, 1))
    });
    assert_eq!(contested, [true, false, true]);
}

#[test]
fn down_notices_to_relays_are_rate_limited() {
    let gone = |state| {
        let mut detector = linked_to_n002();
        gossip_from_peer(&mut detector, id("n003", 1, 0), 0, state);
        detector
    };

    let reported = |detector: &mut FailureDetector, now, boot| {
        let mut facts = Vec::new();
        detector.relayed_from_down(at(now), &member(2, 5), &member(3, boot), &mut facts);
        is_denied(&facts)
    };

    let mut down = gone(State::Down);
    assert_eq!([1, 500, 501].map(|now| reported(&mut down, now, 1)), [true, false, true]);
    assert!(!reported(&mut down, 2_000, 9), "from another incarnation");

    gossip_from_peer(&mut down, id("n003", 1, u32::MAX), 0, State::Down);
    assert!(!reported(&mut down, 3_000, 1), "the member has left");
    assert!(!reported(&mut gone(State::Alive), 1, 1), "it is up");

    let mut left = gone(State::Down);
    left.leave(Time::ZERO, &mut Vec::new());
    assert!(!reported(&mut left, 1, 1), "a node that has left sends nothing");
}

#[test]
fn a_relayed_message_of_a_later_incarnation_makes_the_node_ask_the_relay() {
    let mut detector = linked_to_n002();
    gossip_from_peer(&mut detector, id("n003", 5, 0), 0, State::Down);

    let asks = [(1, 4), (1, 9), (500, 9), (501, 9)].map(|(now, boot)| {
        let mut facts = Vec::new();
        detector.relayed_from_down(at(now), &member(2, 5), &member(3, boot), &mut facts);
        facts
            .iter()
            .any(|fact| matches!(fact, Fact::Send { to, .. } if *to == member(2, 5)))
    });
    assert_eq!(asks, [false, true, false, true]);
}

#[test]
fn gossip_reviving_past_incarnations_is_denied() {
    let cases = [(1, 2, 1, true), (1, 2, 0, true), (1, 1, 9, true), (1, 2, 2, false), (1, 3, 0, false)];
    for (ended, boot, generation, denied) in cases.into_iter().chain([(u32::MAX, 2, 1, false)]) {
        let mut detector = linked_to_n002();
        gossip_from_peer(&mut detector, id("n003", 2, ended), 0, State::Down);
        let facts = gossip_from_peer(&mut detector, id("n003", boot, generation), 0, State::Alive);
        assert_eq!(is_denied(&facts), denied, "{ended} {boot} {generation}");
    }
}

#[test]
fn lost_link_gets_four_indirect_probe_rounds() {
    let mut detector = linked_to_n002();
    lose(&mut detector, 3);
    let reported = run_timers(&mut detector, 3_000);
    assert_eq!(probe_requests(&reported), [0, 250, 500, 750].map(|now| (at(now), member(2, 5))));
    assert_eq!(died(&reported), [at(1_000)]);
}

#[test]
fn indirect_probe_rounds_rotate_helpers() {
    let mut detector = linked_to_n002();
    for node in 3..34 {
        link(&mut detector, up(node));
    }
    lose(&mut detector, 40);

    let mut asked: Vec<Member> = probe_requests(&run_timers(&mut detector, 999))
        .into_iter()
        .map(|(_, helper)| helper)
        .collect();
    asked.sort();
    asked.dedup();
    assert_eq!(asked.len(), 32);
}

#[test]
fn vouched_suspect_gets_the_full_timeout() {
    for (boot, hurried) in [(1, false), (9, true)] {
        let mut detector = linked_to_n002();
        lose(&mut detector, 3);
        run_timers(&mut detector, 100);

        let ack = Message::ForwardedAck { origin: id("n003", boot, 0), probe_number: 0 };
        let bytes = datagram::encode_datagram(&id("n002", 5, 0), &id("n001", 1, 0), ack, None);
        detector.receive_datagram(at(100), &member(2, 5), &bytes, &mut Vec::new());
        let died = died(&run_timers(&mut detector, 5_000));
        assert_eq!((died.len(), died[0] <= at(1_000), died[0] < at(2_000)), (1, hurried, hurried));
    }
}

/// The indirect probes begun for the first suspicion must not end the second one early.
#[test]
fn a_refuted_suspicion_does_not_shorten_the_next() {
    let mut detector = linked_to_n002();
    lose(&mut detector, 3);
    run_timers(&mut detector, 100);
    gossip_from_peer(&mut detector, id("n003", 1, 0), 1, State::Alive);
    gossip_from_peer(&mut detector, id("n003", 1, 0), 1, State::Suspect);

    let died = died(&run_timers(&mut detector, 5_000));
    assert!(died.len() == 1 && (at(2_100)..at(3_500)).contains(&died[0]), "{died:?}");
}

#[test]
fn lost_link_causes_only_one_suspicion() {
    let mut detector = linked_to_n002();
    lose(&mut detector, 3);
    gossip_from_peer(&mut detector, id("n003", 1, 0), 1, State::Alive);
    link(&mut detector, failed(3, DialFailure::Unreachable));
    assert_eq!(detector.members()[2].state, MemberState::Up);
}

#[test]
fn live_suspect_is_reminded_and_stays_up() {
    let mut detector = linked_to_n002();
    link(&mut detector, up(3));
    gossip_from_peer(&mut detector, id("n003", 1, 0), 0, State::Suspect);

    let reported = run_timers(&mut detector, 5_000);
    let reminded = |bytes| {
        Datagram::parse(bytes)
            .unwrap()
            .updates()
            .any(|(_, of)| (of.id.node, of.state) == ("n003", State::Suspect))
    };
    let sent = reported.iter().filter_map(|(_, fact)| sent(fact));
    assert!(sent.into_iter().any(|(to, _, bytes)| *to == member(3, 1) && reminded(bytes)));
    assert_eq!(died(&reported), []);
}

#[test]
fn possibly_reachable_member_stays_up() {
    let mut detector = linked_to_n002();
    let listens = |node: &str, addr| Id { addr: Addr::new(addr), ..id(node, 1, 0) };
    gossip_from_peer(&mut detector, listens("n003", "host3:7400"), 0, State::Alive);
    gossip_from_peer(&mut detector, listens("n004", "host4:7400"), 0, State::Alive);

    let refuses = |detector: &mut FailureDetector| {
        let mut facts = Vec::new();
        detector.on_refusal_report(Time::ZERO, &member(2, 5), &member(3, 1), &mut facts);
        facts.contains(&Fact::MemberDown(member(3, 1)))
    };

    link(&mut detector, failed(3, DialFailure::Refused));
    assert!(!refuses(&mut detector), "the other was not refused");
    link(&mut detector, failed(4, DialFailure::Refused));
    assert!(refuses(&mut detector), "the other is gone, too");
}

#[test]
fn refusal_report_about_its_sender_is_ignored() {
    let mut detector = FailureDetector::new(&NodeConfig::new(name(1), "host1:7400"), Boot(1), 1);
    link(&mut detector, up(3));
    link(&mut detector, LinkEvent::Down { member: member(3, 1) });
    detector.on_refusal_report(Time::ZERO, &member(3, 1), &member(3, 1), &mut vec![]);
    assert!(detector.is_up(&member(3, 1)));
}

#[test]
fn later_incarnation_does_not_use_old_link() {
    let mut detector = linked_to_n002();
    link(&mut detector, up(3));
    gossip_from_peer(&mut detector, id("n003", 2, 0), 0, State::Alive);

    let reported = run_timers(&mut detector, 1_000);
    assert!(
        !reported
            .iter()
            .filter_map(|(_, fact)| sent(fact))
            .any(|(to, ..)| *to == member(3, 2))
    );
}
