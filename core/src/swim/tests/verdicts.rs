//! Tests of when a node declares a member down or believes a report of that, input by input.

use alloc::vec;
use alloc::vec::Vec;

use foca::{Codec as _, Message, State};

use super::cluster::name;
use super::hostile::id;
use super::steps::{at, knows, says, second};
use crate::config::NodeConfig;
use crate::driver::{DialFailure, LinkEvent};
use crate::id::{Addr, Boot, Member};
use crate::node::MemberState;
use crate::protocol;
use crate::swim::datagram::{self, Codec, Datagram};
use crate::swim::identity::Id;
use crate::swim::{Fact, Membership};
use crate::time::Time;

fn member(node: usize, boot: u64) -> Member {
    Member { node: name(node), boot: Boot(boot) }
}

fn link(membership: &mut Membership, event: LinkEvent) -> Vec<Fact> {
    let mut facts = Vec::new();
    membership.link(Time::ZERO, event, &mut facts);
    facts
}

/// The event for a new link to a member with boot 1.
fn up(node: usize) -> LinkEvent {
    knows(node, 1, &alloc::format!("host{node}:7400"), None)
}

fn failed(node: usize, reason: DialFailure) -> LinkEvent {
    LinkEvent::Failed { addr: Addr::new(alloc::format!("host{node}:7400")), reason, node: None }
}

/// Opens and loses a link to a member, and fails the redial as unreachable.
fn lose(membership: &mut Membership, node: usize) {
    for event in [up(node), LinkEvent::Down { member: member(node, 1) }, failed(node, DialFailure::Unreachable)] {
        link(membership, event);
    }
}

/// Fires all timers up to `end` milliseconds while frames keep arriving on all links. Returns the facts with their
/// times.
fn pass(membership: &mut Membership, end: u64) -> Vec<(Time, Fact)> {
    let mut told = Vec::new();
    while let Some(now) = membership.next_timeout().filter(|now| *now <= at(end)) {
        let linked = membership.names.linked().map(|(_, name)| name.id.member());
        for member in linked.collect::<Vec<_>>() {
            membership.frame_received(now, &member);
        }
        let mut facts = Vec::new();
        membership.tick(now, &mut facts);
        told.extend(facts.into_iter().map(|fact| (now, fact)));
    }
    told
}

/// The receiver, message and bytes of a SWIM datagram, if `fact` sends one.
fn sent(fact: &Fact) -> Option<(&Member, Message<Id>, &[u8])> {
    let Fact::Send { to, message: protocol::Message::Swim(bytes) } = fact else { return None };
    Some((to, Codec.decode_header(&bytes[..]).unwrap().message, bytes))
}

/// The times and receivers of the requests for final indirect probes of a suspect.
fn asked(told: &[(Time, Fact)]) -> Vec<(Time, Member)> {
    let asks = |(now, fact): &(Time, Fact)| match sent(fact)? {
        (to, Message::PingReq { probe_number: 0, .. }, _) => Some((*now, to.clone())),
        _ => None,
    };
    told.iter().filter_map(asks).collect()
}

fn died(told: &[(Time, Fact)]) -> Vec<Time> {
    told.iter().filter(|(_, fact)| matches!(fact, Fact::Down(_))).map(|(now, _)| *now).collect()
}

/// Whether the facts notify `whose` that others have declared it down.
fn is_contested(facts: &[Fact], whose: &Member) -> bool {
    facts.iter().filter_map(sent).any(|(to, message, _)| to == whose && message == Message::TurnUndead)
}

/// Whether the facts gossip to `n002` that `n003` is down.
fn is_denied(facts: &[Fact]) -> bool {
    let says = |bytes| {
        Datagram::parse(bytes).unwrap().updates().any(|(_, of)| (of.id.node, of.state) == ("n003", State::Down))
    };
    facts.iter().filter_map(sent).any(|(to, _, bytes)| *to == member(2, 5) && says(bytes))
}

#[test]
fn a_frame_within_two_periods_overrides_a_report_of_death() {
    for (heard, now, alive) in [(0, 1, false), (1, 1_000, true), (1, 1_001, false)] {
        let mut membership = second();
        link(&mut membership, up(3));
        membership.frame_received(at(heard), &member(3, 1));
        membership.now = at(now);
        let facts = says(&mut membership, id("n003", 1, 0), 0, State::Down);
        assert_eq!((is_contested(&facts, &member(3, 1)), membership.is_up(&member(3, 1))), (alive, alive));
    }
}

#[test]
fn only_the_death_of_the_present_generation_is_contested() {
    use State::{Down, Suspect};
    for (generation, state, contested, up) in [
        (0, Down, false, true),
        (1, Down, true, true),
        (2, Down, true, true),
        (1, Suspect, false, true),
        (u32::MAX, Down, false, false),
    ] {
        let mut membership = second();
        link(&mut membership, self::up(3));
        says(&mut membership, id("n003", 1, 1), 0, State::Alive);
        membership.frame_received(at(1), &member(3, 1));
        let facts = says(&mut membership, id("n003", 1, generation), 0, state);
        assert_eq!((is_contested(&facts, &member(3, 1)), membership.is_up(&member(3, 1))), (contested, up));
    }
}

#[test]
fn a_death_is_contested_once_a_period() {
    let mut membership = second();
    link(&mut membership, up(3));
    let contested = [1, 500, 501].map(|now| {
        membership.frame_received(at(now), &member(3, 1));
        is_contested(&says(&mut membership, id("n003", 1, 0), 0, State::Down), &member(3, 1))
    });
    assert_eq!(contested, [true, false, true]);
}

#[test]
fn a_relay_for_a_down_member_is_notified_once_a_period() {
    let gone = |state| {
        let mut membership = second();
        says(&mut membership, id("n003", 1, 0), 0, state);
        membership
    };
    let told = |membership: &mut Membership, now, boot| {
        let mut facts = Vec::new();
        membership.relayed_from_down(at(now), &member(2, 5), &member(3, boot), &mut facts);
        is_denied(&facts)
    };
    let mut down = gone(State::Down);
    assert_eq!([1, 500, 501].map(|now| told(&mut down, now, 1)), [true, false, true]);
    assert!(!told(&mut down, 2_000, 9), "from another incarnation");
    says(&mut down, id("n003", 1, u32::MAX), 0, State::Down);
    assert!(!told(&mut down, 3_000, 1), "the member has left");
    assert!(!told(&mut gone(State::Alive), 1, 1), "it is up");
    let mut left = gone(State::Down);
    left.leave(Time::ZERO, &mut Vec::new());
    assert!(!told(&mut left, 1, 1), "a node that has left sends nothing");
}

#[test]
fn gossip_that_a_past_incarnation_is_up_is_denied() {
    let cases = [(1, 2, 1, true), (1, 2, 0, true), (1, 1, 9, true), (1, 2, 2, false), (1, 3, 0, false)];
    for (ended, boot, generation, denied) in cases.into_iter().chain([(u32::MAX, 2, 1, false)]) {
        let mut membership = second();
        says(&mut membership, id("n003", 2, ended), 0, State::Down);
        let facts = says(&mut membership, id("n003", boot, generation), 0, State::Alive);
        assert_eq!(is_denied(&facts), denied, "{ended} {boot} {generation}");
    }
}

#[test]
fn others_are_asked_four_times_before_one_whose_link_is_lost_is_down() {
    let mut membership = second();
    lose(&mut membership, 3);
    let told = pass(&mut membership, 3_000);
    assert_eq!(asked(&told), [0, 250, 500, 750].map(|now| (at(now), member(2, 5))));
    assert_eq!(died(&told), [at(1_000)]);
}

#[test]
fn each_time_others_are_asked_about_a_suspect() {
    let mut membership = second();
    for node in 3..34 {
        link(&mut membership, up(node));
    }
    lose(&mut membership, 40);
    let mut asked: Vec<Member> = asked(&pass(&mut membership, 999)).into_iter().map(|(_, helper)| helper).collect();
    asked.sort();
    asked.dedup();
    assert_eq!(asked.len(), 32);
}

#[test]
fn a_suspect_of_whom_a_helper_has_heard_is_given_the_usual_time() {
    for (boot, hurried) in [(1, false), (9, true)] {
        let mut membership = second();
        lose(&mut membership, 3);
        pass(&mut membership, 100);
        let heard = Message::ForwardedAck { origin: id("n003", boot, 0), probe_number: 0 };
        let bytes = datagram::make(&id("n002", 5, 0), &id("n001", 1, 0), heard, None);
        membership.swim(at(100), &member(2, 5), &bytes, &mut Vec::new());
        let died = died(&pass(&mut membership, 5_000));
        assert_eq!((died.len(), died[0] <= at(1_000), died[0] < at(2_000)), (1, hurried, hurried));
    }
}

/// The indirect probes begun for the first suspicion must not end the second one early.
#[test]
fn a_refuted_suspicion_does_not_shorten_the_next() {
    let mut membership = second();
    lose(&mut membership, 3);
    pass(&mut membership, 100);
    says(&mut membership, id("n003", 1, 0), 1, State::Alive);
    says(&mut membership, id("n003", 1, 0), 1, State::Suspect);
    let died = died(&pass(&mut membership, 5_000));
    assert!(died.len() == 1 && (at(2_100)..at(3_500)).contains(&died[0]), "{died:?}");
}

#[test]
fn a_lost_link_is_a_reason_for_suspicion_once() {
    let mut membership = second();
    lose(&mut membership, 3);
    says(&mut membership, id("n003", 1, 0), 1, State::Alive);
    link(&mut membership, failed(3, DialFailure::Unreachable));
    assert_eq!(membership.members()[2].state, MemberState::Up);
}

#[test]
fn a_suspect_that_is_heard_is_told_so_and_stays() {
    let mut membership = second();
    link(&mut membership, up(3));
    says(&mut membership, id("n003", 1, 0), 0, State::Suspect);
    let told = pass(&mut membership, 5_000);
    let reminded = |bytes| {
        Datagram::parse(bytes).unwrap().updates().any(|(_, of)| (of.id.node, of.state) == ("n003", State::Suspect))
    };
    let sent = told.iter().filter_map(|(_, fact)| sent(fact));
    assert!(sent.into_iter().any(|(to, _, bytes)| *to == member(3, 1) && reminded(bytes)));
    assert_eq!(died(&told), []);
}

#[test]
fn a_member_that_another_may_still_reach_is_not_down() {
    let mut membership = second();
    let listens = |node: &str, addr| Id { addr: Addr::new(addr), ..id(node, 1, 0) };
    says(&mut membership, listens("n003", "host3:7400"), 0, State::Alive);
    says(&mut membership, listens("n004", "host4:7400"), 0, State::Alive);
    let refuses = |membership: &mut Membership| {
        let mut facts = Vec::new();
        membership.refused(Time::ZERO, &member(2, 5), &member(3, 1), &mut facts);
        facts.contains(&Fact::Down(member(3, 1)))
    };
    link(&mut membership, failed(3, DialFailure::Refused));
    assert!(!refuses(&mut membership), "the other was not refused");
    link(&mut membership, failed(4, DialFailure::Refused));
    assert!(refuses(&mut membership), "the other is gone, too");
}

#[test]
fn nobody_is_down_by_its_own_word() {
    let mut membership = Membership::new(&NodeConfig::new(name(1), "host1:7400"), Boot(1), 1);
    link(&mut membership, up(3));
    link(&mut membership, LinkEvent::Down { member: member(3, 1) });
    membership.refused(Time::ZERO, &member(3, 1), &member(3, 1), &mut vec![]);
    assert!(membership.is_up(&member(3, 1)));
}

#[test]
fn nothing_for_a_later_life_is_sent_to_an_earlier_one() {
    let mut membership = second();
    link(&mut membership, up(3));
    says(&mut membership, id("n003", 2, 0), 0, State::Alive);
    let told = pass(&mut membership, 1_000);
    assert!(!told.iter().filter_map(|(_, fact)| sent(fact)).any(|(to, ..)| *to == member(3, 2)));
}
