//! Tests of a single `FailureDetector`, input by input, for details that the cluster tests do not check.

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use foca::{Codec as _, Header, Message, State};

use super::cluster::name;
use super::hostile::{id, linked};
use crate::api::status::MemberState;
use crate::config::{MembershipConfig, NodeConfig, limits};
use crate::driver::{DialFailure, LinkEvent};
use crate::id::{Addr, Boot, Member};
use crate::membership::swim::datagram::{self, Codec, Datagram, MAX_DATAGRAM_LEN};
use crate::membership::swim::dials::Dials;
use crate::membership::swim::identity::Id;
use crate::membership::swim::queue::TimerQueue;
use crate::membership::swim::{Due, Fact, FailureDetector, Route};
use crate::time::Time;

pub(super) fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

/// Delivers gossip from the linked member `n002` that `about` is in `state`, and returns the facts.
pub(super) fn gossip_from_peer(detector: &mut FailureDetector, about: Id, incarnation: u16, state: State) -> Vec<Fact> {
    let update = foca::Member::new(about, incarnation, state);
    let me = Id::new(detector.me(), &Addr::new("host:1"));
    let bytes = datagram::encode_datagram(&id("n002", 5, 0), &me, Message::Gossip, Some(update));
    let mut facts = Vec::new();
    detector.receive_datagram(Time::ZERO, &Member { node: name(2), boot: Boot(5) }, &bytes, &mut facts);
    facts
}

/// The membership of node `n001`, with a link to `n002`.
pub(super) fn linked_to_n002() -> FailureDetector {
    let mut detector = FailureDetector::new(&NodeConfig::new(name(1), "host1:7400"), Boot(1), 1);
    detector.link(Time::ZERO, link_knowing_boot(2, 5, "host2:7400", None), &mut Vec::new());
    detector
}

/// The event for a new link to a member. `known` is the boot that the member knows for this node's name.
pub(super) fn link_knowing_boot(node: usize, boot: u64, addr: &str, known: Option<u64>) -> LinkEvent {
    let member = Member { node: name(node), boot: Boot(boot) };
    LinkEvent::Up { member, addr: Addr::new(addr), dialled: None, known: known.map(Boot) }
}

/// Fires all timers up to `end` milliseconds, and returns the facts with their times.
fn run_timers(detector: &mut FailureDetector, end: u64) -> Vec<(Time, Fact)> {
    let mut reported = Vec::new();
    while let Some(now) = detector.next_timeout().filter(|now| *now <= at(end)) {
        let mut facts = Vec::new();
        detector.tick(now, &mut facts);
        reported.extend(facts.into_iter().map(|fact| (now, fact)));
    }

    reported
}

fn raised(facts: &[Fact]) -> Option<Boot> {
    facts
        .iter()
        .find_map(|fact| if let Fact::BootRaised(boot) = fact { Some(*boot) } else { None })
}

#[test]
fn member_list_reflects_gossiped_states() {
    use MemberState::{Down, Left, Suspect, Up};

    let mut detector = linked_to_n002();
    let states = |detector: &FailureDetector| detector.members().iter().map(|of| of.state).collect::<Vec<_>>();
    assert!(gossip_from_peer(&mut detector, id("n003", 1, 0), 0, State::Suspect).contains(&Fact::MembersChanged));
    assert_eq!(states(&detector), [Up, Up, Suspect]);

    gossip_from_peer(&mut detector, id("n004", 1, 0), 0, State::Down);
    gossip_from_peer(&mut detector, id("n005", 1, u32::MAX), 0, State::Down);
    gossip_from_peer(&mut detector, id("n000", 1, 0), 0, State::Alive);
    assert_eq!(states(&detector), [Up, Up, Up, Suspect, Down, Left]);
    assert!(gossip_from_peer(&mut detector, id("n003", 1, 0), 1, State::Alive).contains(&Fact::MembersChanged));
    assert_eq!(states(&detector), [Up, Up, Up, Up, Down, Left]);

    let me = detector.me().clone();
    assert!(detector.is_up(&me) && !detector.is_up(&Member { node: name(9), boot: Boot(1) }));

    detector.leave(Time::ZERO, &mut Vec::new());
    assert!(!detector.is_up(&me) && states(&detector)[1] == Left && detector.next_timeout().is_none());
    assert!(
        gossip_from_peer(&mut detector, id("n006", 1, 0), 0, State::Alive).is_empty(),
        "input is ignored after leaving"
    );
}

#[test]
fn datagrams_without_a_link_are_ignored() {
    let (mut detector, _) = linked();
    assert!(gossip_from_peer(&mut detector, id("n003", 1, 0), 0, State::Alive).is_empty());
    assert_eq!((detector.members().len(), detector.refused_datagrams()), (2, 0));
}

#[test]
fn smaller_name_dials_first() {
    let mut detector = linked_to_n002();
    for (node, addr) in [("n000", "host0:7400"), ("n003", "host3:7400")] {
        gossip_from_peer(&mut detector, Id { addr: Addr::new(addr), ..id(node, 1, 0) }, 0, State::Alive);
    }

    let dials = run_timers(&mut detector, 400).into_iter().filter_map(|(now, fact)| match fact {
        Fact::Dial { addr } => Some((now, addr)),
        _ => None,
    });
    assert_eq!(dials.collect::<Vec<_>>(), [(at(0), Addr::new("host3:7400")), (at(300), Addr::new("host0:7400"))]);
}

#[test]
fn links_require_valid_name_boot_and_address() {
    let max = Boot::MAX.0;
    let long = |len| "x".repeat(len);
    let cases = [
        (link_knowing_boot(0, 1, "a:1", None), 1, false),
        (link_knowing_boot(1, max, "a:1", None), 1, true),
        (link_knowing_boot(1, max + 1, "a:1", None), 1, false),
        (link_knowing_boot(1, 1, "a:1", Some(max)), 1, false),
        (link_knowing_boot(1, 1, "a:1", Some(max)), max, true),
        (link_knowing_boot(1, 1, "a:1", Some(max + 1)), max, false),
        (link_knowing_boot(1, 1, "", None), 1, false),
        (link_knowing_boot(1, 1, &long(256), None), 1, true),
        (link_knowing_boot(1, 1, &long(257), None), 1, false),
        (link_knowing_boot(1, 1, &long(258), None), 1, false),
        (link_knowing_boot(1, 1, "a\n:1", None), 1, false),
    ];

    for (event, boot, welcome) in cases {
        let mut detector = FailureDetector::new(&NodeConfig::new(name(0), "host0:7400"), Boot(boot), 1);
        let mut facts = Vec::new();
        detector.link(Time::ZERO, event.clone(), &mut facts);
        assert_eq!(facts.iter().any(|fact| matches!(fact, Fact::LinkUp(_))), welcome, "{event:?}");
    }
}

#[test]
fn only_latest_incarnation_links_and_sets_address() {
    for (boot, latest) in [(8, false), (9, true), (10, true)] {
        let mut detector = linked_to_n002();
        gossip_from_peer(&mut detector, id("n003", 9, 0), 0, State::Alive);
        let mut facts = Vec::new();
        detector.link(Time::ZERO, link_knowing_boot(3, boot, "elsewhere:1", None), &mut facts);
        assert_eq!(facts.iter().any(|fact| matches!(fact, Fact::LinkUp(_))), latest);
        assert_eq!(detector.members()[2].addr == Addr::new("elsewhere:1"), latest);
    }
}

#[test]
fn dead_later_incarnation_is_never_up() {
    let mut detector = linked_to_n002();
    gossip_from_peer(&mut detector, id("n003", 1, 0), 0, State::Alive);
    let mut facts = gossip_from_peer(&mut detector, id("n003", 2, 0), 0, State::Down);
    facts.retain(|fact| matches!(fact, Fact::MemberUp(_) | Fact::MemberDown(_)));
    assert_eq!(facts, [Fact::MemberDown(Member { node: name(3), boot: Boot(1) })]);
}

#[test]
fn node_outranks_its_gossiped_generation() {
    for (boot, gossiped, goes_on) in [(1, 3, 4), (2, 3, 0), (1, 0, 0)] {
        let mut detector = linked_to_n002();
        gossip_from_peer(&mut detector, id("n001", boot, gossiped), 0, State::Alive);
        let me = detector.swim.id();
        assert_eq!((me.generation, &me.addr), (goes_on, &Addr::new("host1:7400")));
    }
}

#[test]
fn full_table_keeps_live_members() {
    let mut detector = linked_to_n002();
    gossip_from_peer(&mut detector, id("n003", 1, 0), 0, State::Alive);
    for number in 0..limits::MEMBERS {
        gossip_from_peer(&mut detector, id(&alloc::format!("phantom{number}"), 1, 0), 0, State::Down);
    }

    assert_eq!(detector.members().len(), limits::MEMBERS);
    assert!(
        [(2, 5), (3, 1)]
            .into_iter()
            .all(|(at, boot)| detector.is_up(&Member { node: name(at), boot: Boot(boot) }))
    );
}

#[test]
fn failed_relay_is_avoided_for_a_second() {
    let mut detector = linked_to_n002();
    gossip_from_peer(&mut detector, id("n003", 1, 0), 0, State::Alive);

    let reported = run_timers(&mut detector, 400);
    assert!(
        !reported
            .iter()
            .any(|(_, fact)| matches!(fact, Fact::Send { to, .. } if to.node == name(3)))
    );

    let [relay, target] = [(2, 5), (3, 1)].map(|(at, boot)| Member { node: name(at), boot: Boot(boot) });
    assert_eq!(detector.route(&target), Route::Via(relay.clone()));

    detector.relay_failed(at(400), &relay, &target);
    for (now, route) in [(1_399, Route::Nowhere), (1_400, Route::Via(relay.clone()))] {
        detector.now = at(now);
        assert_eq!(detector.route(&target), route);
    }
}

/// A stall of the process postpones all timers by its length.
#[test]
fn stall_postpones_pending_timers() {
    let mut detector = linked_to_n002();
    detector.tick(Time::ZERO, &mut Vec::new());
    gossip_from_peer(&mut detector, id("n000", 1, 0), 0, State::Alive);

    let mut facts = Vec::new();
    detector.tick(at(10_000), &mut facts);
    assert!(!facts.iter().any(|fact| matches!(fact, Fact::Dial { .. })));

    facts.extend(run_timers(&mut detector, 10_400).into_iter().map(|(_, fact)| fact));
    assert!(facts.iter().any(|fact| matches!(fact, Fact::Dial { .. })));
    assert!(!facts.iter().any(|fact| matches!(fact, Fact::Hangup { .. })), "a stall does not count as silence");
}

#[test]
fn linked_and_departed_members_are_not_dialled() {
    let mut config = NodeConfig::new(name(1), "host1:7400");
    config.join = ["host1:7400", "host2:7400", "host5:7400"].map(Addr::new).to_vec();
    let mut detector = FailureDetector::new(&config, Boot(1), 1);
    detector.link(Time::ZERO, link_knowing_boot(2, 5, "host2:7400", None), &mut Vec::new());

    let listens = |node: &str, generation| Id {
        addr: Addr::new(["host", &node[3..], ":7400"].concat()),
        ..id(node, 1, generation)
    };
    gossip_from_peer(&mut detector, listens("n003", 0), 0, State::Alive);
    gossip_from_peer(&mut detector, listens("n004", 0), 0, State::Alive);
    gossip_from_peer(&mut detector, listens("n004", u32::MAX), 0, State::Down);

    let mut dialled = |host: usize| {
        let mut facts = Vec::new();
        detector.dial(&Addr::new(alloc::format!("host{host}:7400")), &mut facts);
        !facts.is_empty()
    };
    assert_eq!([1, 2, 3, 4, 5].map(&mut dialled), [false, false, true, false, true]);
}

#[test]
fn own_address_is_not_redialled() {
    for (reason, again) in [(DialFailure::Myself, false), (DialFailure::Rejected, true)] {
        let mut detector = linked_to_n002();
        let addr = Addr::new("host3:7400");
        gossip_from_peer(&mut detector, Id { addr: addr.clone(), ..id("n003", 1, 0) }, 0, State::Alive);

        let dial = Fact::Dial { addr: addr.clone() };
        let dialled = |reported: Vec<(Time, Fact)>| reported.iter().any(|(_, fact)| *fact == dial);
        assert!(dialled(run_timers(&mut detector, 0)));

        detector.link(Time::ZERO, LinkEvent::Failed { addr, reason, node: None }, &mut Vec::new());
        assert_eq!(dialled(run_timers(&mut detector, 10_000)), again);
    }
}

/// A dead member's address passes to a node that is linked already. The address must then be dialled only rarely.
#[test]
fn reassigned_address_is_dialled_rarely() {
    let mut detector = linked_to_n002();
    let addr = Addr::new("host3:7400");
    let member = Member { node: name(3), boot: Boot(1) };
    detector.link(Time::ZERO, link_knowing_boot(3, 1, "host3:7400", None), &mut Vec::new());
    detector.link(Time::ZERO, LinkEvent::Down { member }, &mut Vec::new());

    let mut dials = 0;
    while let Some(now) = detector.next_timeout().filter(|now| *now <= at(300_000)) {
        let mut facts = Vec::new();
        detector.frame_received(
            now,
            &Member { node: name(2), boot: Boot(5) },
            &crate::wire::protocol::Message::Keepalive,
        );
        detector.tick(now, &mut facts);

        for _ in facts.iter().filter(|fact| **fact == Fact::Dial { addr: addr.clone() }) {
            dials += 1;
            let addr = addr.clone();
            detector.link(
                now,
                LinkEvent::Failed { addr, reason: DialFailure::Duplicate, node: Some(name(2)) },
                &mut Vec::new(),
            );
        }
    }
    assert!(dials <= 12, "{dials}");
}

#[test]
fn unreachable_host_makes_only_its_member_suspect() {
    let mut detector = linked_to_n002();
    for node in [3, 4] {
        let addr = alloc::format!("host{node}:7400");
        detector.link(Time::ZERO, link_knowing_boot(node, 1, &addr, None), &mut Vec::new());
        let member = Member { node: name(node), boot: Boot(1) };
        detector.link(Time::ZERO, LinkEvent::Down { member }, &mut Vec::new());
    }

    let addr = Addr::new("host3:7400");
    detector.link(
        Time::ZERO,
        LinkEvent::Failed { addr, reason: DialFailure::Unreachable, node: None },
        &mut Vec::new(),
    );

    let states: Vec<MemberState> = detector.members().iter().map(|of| of.state).collect();
    assert_eq!(states, [MemberState::Up, MemberState::Up, MemberState::Suspect, MemberState::Up]);
}

#[test]
fn silent_link_closes_after_three_periods() {
    let closed = run_timers(&mut linked_to_n002(), 5_000)
        .into_iter()
        .find(|(_, fact)| matches!(fact, Fact::Hangup { .. }));
    assert_eq!(closed.map(|(now, _)| now), Some(at(1_500)));
}

/// On a busy machine timers fire late repeatedly. That is not a stall, which would shift the deadlines. It only
/// stretches the timeouts, here fourfold, so a silent link is still closed.
#[test]
fn silent_link_closes_despite_late_timers() {
    let mut detector = linked_to_n002();
    let mut facts = Vec::new();
    while !facts.iter().any(|fact| matches!(fact, Fact::Hangup { .. })) {
        let now = detector.next_timeout().unwrap() + Duration::from_millis(400);
        assert!(now < at(4 * 1_500 + 1_000), "{facts:?}");
        detector.tick(now, &mut facts);
    }
}

#[test]
fn boot_is_raised_above_known_incarnations() {
    let alone = || FailureDetector::new(&NodeConfig::new(name(0), "host0:7400"), Boot(1), 1);
    let above = |detector: &FailureDetector, known: u64| Some(Boot(known + 1 + detector.boot_stride));
    for (known, rises) in [(None, false), (Some(0), false), (Some(2), true), (Some(7), true)] {
        let mut detector = alone();
        let mut facts = Vec::new();
        detector.link(Time::ZERO, link_knowing_boot(1, 1, "a:1", known), &mut facts);
        assert_eq!(raised(&facts), known.filter(|_| rises).and_then(|known| above(&detector, known)));
        let later: Vec<Fact> = run_timers(&mut detector, 200).into_iter().map(|(_, fact)| fact).collect();
        assert_eq!(raised(&later), None, "{known:?} needs no boot check");
    }

    for (known, rises) in [(0, false), (1, true), (2, true)] {
        let mut detector = alone();
        let mut facts = Vec::new();
        detector.on_superseded(Time::ZERO, Boot(known), &mut facts);
        assert_eq!(raised(&facts), rises.then_some(known).and_then(|known| above(&detector, known)));

        detector.leave(Time::ZERO, &mut Vec::new());
        facts.clear();
        detector.on_superseded(Time::ZERO, Boot(1 << 40), &mut facts);
        assert_eq!(facts, []);
    }
}

/// A peer already knows this node's boot. Gossip can explain that only if the node has linked to another peer.
/// Otherwise an earlier incarnation used the boot, and the node must raise it.
#[test]
fn reused_boot_is_detected_and_raised() {
    for (others, rises) in [(false, true), (true, false)] {
        let mut detector = FailureDetector::new(&NodeConfig::new(name(0), "host0:7400"), Boot(1), 1);
        detector.link(Time::ZERO, link_knowing_boot(1, 1, "a:1", Some(1)), &mut Vec::new());
        let early = run_timers(&mut detector, 99);
        assert!(!early.iter().any(|(_, fact)| matches!(fact, Fact::BootRaised(_))));

        if others {
            detector.link(at(99), link_knowing_boot(2, 1, "b:1", None), &mut Vec::new());
        }

        let facts: Vec<Fact> = run_timers(&mut detector, 100).into_iter().map(|(_, fact)| fact).collect();
        assert_eq!(raised(&facts), rises.then_some(Boot(2 + detector.boot_stride)));
    }
}

#[test]
fn unanimous_recent_refusals_declare_a_member_down() {
    for (later, down) in [(999, true), (1_000, false)] {
        let mut detector = linked_to_n002();
        detector.link(Time::ZERO, link_knowing_boot(3, 1, "host3:7400", None), &mut Vec::new());
        gossip_from_peer(&mut detector, id("n004", 1, 0), 0, State::Alive);

        let gone = Member { node: name(4), boot: Boot(1) };
        let mut reported = |now, from: (usize, u64), member: &Member| {
            let mut facts = Vec::new();
            let from = Member { node: name(from.0), boot: Boot(from.1) };
            detector.on_refusal_report(at(now), &from, member, &mut facts);
            facts.contains(&Fact::MemberDown(gone.clone()))
        };

        assert!(!reported(0, (2, 5), &gone), "only one of two witnesses");
        assert!(!reported(0, (3, 9), &gone), "the reporter's incarnation is not up");
        assert!(!reported(0, (3, 1), &Member { boot: Boot(9), ..gone.clone() }), "about another incarnation");
        assert_eq!(reported(later, (3, 1), &gone), down);
    }
}

/// The addresses that are to be dialled, and when.
fn due(mut queue: TimerQueue<Due>) -> Vec<(Time, String)> {
    let next = || {
        let now = queue.next_deadline()?;
        let Some(Due::Dial(addr)) = queue.pop(now) else { return None };
        Some((now, String::from(addr.as_str())))
    };
    core::iter::from_fn(next).collect()
}

#[test]
fn earliest_scheduled_dial_wins() {
    let mut queue = TimerQueue::new();
    let mut dials = Dials::new(&MembershipConfig::default(), 1);
    let [often, myself, busy] = ["often", "myself", "busy"].map(Addr::new);
    for wanted in [20, 30, 10, 15] {
        dials.schedule_at(&often, at(wanted), &mut queue);
    }

    dials.schedule_at(&myself, at(5), &mut queue);
    dials.record_own_address(&myself, &mut queue);
    dials.schedule_at(&myself, at(5), &mut queue);
    dials.schedule_at(&busy, at(0), &mut queue);
    queue.pop(at(0));
    assert!(dials.on_timer(&busy, true, at(0), &mut queue));

    dials.schedule_at(&busy, at(1), &mut queue);
    assert_eq!(due(queue), [(at(10), "often".into()), (at(15_000), "busy".into())]);
}

#[test]
fn repeated_short_links_back_off() {
    let mut queue = TimerQueue::new();
    let mut dials = Dials::new(&MembershipConfig::default(), 1);
    let addr = Addr::new("a");
    let mut again = |lifetime| {
        dials.record_link_down(&addr, Duration::from_millis(lifetime), at(0), &mut queue);
        let wait = queue.next_deadline().map(|next| next.since(at(0)));
        dials.record_link_up(&addr, &mut queue);
        wait.unwrap()
    };

    assert_eq!((again(1_999), again(1_999) >= Duration::from_millis(50)), (Duration::ZERO, true));
    assert_eq!((again(2_000), again(0)), (Duration::ZERO, Duration::ZERO));
}

#[test]
fn a_dial_that_a_dying_process_resets_is_repeated_at_once() {
    let mut detector = linked_to_n002();
    let addr = Addr::new("host2:7400");
    let mut dials_after = |event| {
        detector.link(Time::ZERO, event, &mut Vec::new());
        run_timers(&mut detector, 0).contains(&(Time::ZERO, Fact::Dial { addr: addr.clone() }))
    };

    assert!(dials_after(LinkEvent::Down { member: Member { node: name(2), boot: Boot(5) } }));
    let resets = [(); 2].map(|()| dials_after(LinkEvent::Unanswered { addr: addr.clone() }));
    assert_eq!(resets, [true, false]);
}

#[test]
fn dial_backoff_doubles_with_bounded_jitter() {
    let mut queue = TimerQueue::new();
    let mut dials = Dials::new(&MembershipConfig::default(), 1);
    for most in [50, 100, 200, 400, 800, 1_600, 2_000, 2_000] {
        dials.record_failed_dial(&Addr::new("a"), None, at(0), &mut queue);
        let wait = queue.next_deadline().unwrap();
        assert!(at(most / 2) <= wait && wait <= at(most), "{wait} of {most} ms");
    }
}

#[test]
fn losing_all_links_redials_seeds_soon() {
    let mut queue = TimerQueue::new();
    let mut dials = Dials::new(&MembershipConfig::default(), 1);
    let [resting, late, soon, busy, myself, other] =
        ["resting", "late", "soon", "busy", "myself", "other"].map(Addr::new);

    for seed in [&resting, &late, &soon, &busy, &myself] {
        dials.add_seed(seed, &mut queue);
        queue.pop(at(0));
        assert_eq!(dials.on_timer(seed, *seed == busy, at(0), &mut queue), *seed == busy);
    }

    dials.record_own_address(&myself, &mut queue);
    dials.schedule_at(&late, at(30_000), &mut queue);
    dials.schedule_at(&soon, at(1_000), &mut queue);
    dials.schedule_at(&other, at(60_000), &mut queue);
    assert!(dials.is_seed(&resting) && !dials.is_seed(&other));

    dials.hurry_seeds(at(0), &mut queue);
    let wanted = [(1_000, "soon"), (2_000, "late"), (2_000, "resting"), (15_000, "busy"), (60_000, "other")];
    assert_eq!(due(queue), wanted.map(|(millis, addr)| (at(millis), String::from(addr))));
}

#[test]
fn only_idle_departed_addresses_are_forgotten() {
    let mut queue = TimerQueue::new();
    let mut dials = Dials::new(&MembershipConfig::default(), 1);
    let [idle, wanted, myself] = ["idle", "wanted", "myself"].map(Addr::new);
    for addr in [&idle, &wanted, &myself] {
        dials.record_failed_dial(addr, Some(Duration::from_secs(1)), at(0), &mut queue);
    }

    dials.record_link_up(&idle, &mut queue);
    dials.record_own_address(&myself, &mut queue);
    for addr in [&idle, &wanted, &myself] {
        dials.stop_dialling(addr, at(0), &mut queue);
    }
    assert_eq!([&idle, &wanted].map(|addr| dials.failures(addr)), [0, 1]);

    dials.schedule_at(&myself, at(5), &mut queue);
    assert_eq!(due(queue), [(at(1_000), "wanted".into())]);
}

#[test]
fn other_addresses_of_a_member_are_known() {
    let mut queue = TimerQueue::new();
    let mut dials = Dials::new(&MembershipConfig::default(), 1);
    for (addr, node) in [("a", 1), ("b", 2), ("c", 1)] {
        dials.schedule_at(&Addr::new(addr), at(0), &mut queue);
        dials.record_alias(&Addr::new(addr), &name(node));
    }
    assert_eq!(dials.aliases_of(&name(1)), ["a", "c"].map(Addr::new));
    assert_eq!(dials.last_answerer(&Addr::new("b")), Some(&name(2)));
}

#[test]
fn codec_round_trips_and_checks_space() {
    let third = id("third", 3, 4);
    let probe_number = 7;
    for message in [
        Message::Ping(7),
        Message::Ack(8),
        Message::PingReq { target: third.clone(), probe_number },
        Message::IndirectPing { origin: third.clone(), probe_number },
        Message::IndirectAck { target: third.clone(), probe_number },
        Message::ForwardedAck { origin: third.clone(), probe_number },
        Message::Announce,
        Message::Feed,
        Message::Gossip,
        Message::Broadcast,
        Message::TurnUndead,
    ] {
        let header = Header { src: id("a", 1, 0), src_incarnation: 5, dst: id("bb", 2, 0), message };
        let mut bytes = Vec::new();
        Codec.encode_header(&header, &mut bytes).unwrap();
        assert_eq!(Codec.decode_header(&bytes[..]), Ok(header.clone()));

        let fits = |room: usize| Codec.encode_header(&header, &mut vec![0; room][..]).is_ok();
        assert!((0..bytes.len()).all(|room| !fits(room)) && fits(bytes.len() + 1));
        assert!(fits(bytes.len()) || !matches!(header.message, Message::Ping(_)));
    }

    for state in [State::Alive, State::Suspect, State::Down] {
        let member = foca::Member::new(id("a", 1, 2), 3, state);
        let mut bytes = Vec::new();
        Codec.encode_member(&member, &mut bytes).unwrap();
        assert_eq!(Codec.decode_member(&bytes[..]), Ok(member.clone()));
        let fits = |room: usize| Codec.encode_member(&member, &mut vec![0; room][..]).is_ok();
        assert!((0..bytes.len()).all(|room| !fits(room)) && fits(bytes.len()));
    }
}

/// A gossip datagram of exactly `len` bytes.
fn datagram_of_len(len: usize) -> Vec<u8> {
    let mut bytes = datagram::encode_datagram(&id("a", 1, 0), &id("b", 2, 0), Message::Gossip, None);
    let body = bytes.len();
    let mut count = 0_u16;
    bytes.extend([0, 0]);

    while bytes.len() < len {
        // An update of this member takes 19 bytes plus its address, which has up to 256.
        let size = match len - bytes.len() {
            left @ ..=275 => left,
            ..=295 => 100,
            _ => 275,
        };
        let addr = Addr::new("x".repeat(size - 19));
        let member = foca::Member::new(Id { addr, ..id("c", 1, 0) }, 0, State::Alive);
        Codec.encode_member(&member, &mut bytes).unwrap();
        count += 1;
    }

    bytes[body..body + 2].copy_from_slice(&count.to_be_bytes());
    bytes
}

#[test]
fn datagram_sizes_and_boots_are_bounded() {
    for (len, fits) in [(MAX_DATAGRAM_LEN, true), (MAX_DATAGRAM_LEN + 1, false), (MAX_DATAGRAM_LEN + 2, false)] {
        assert_eq!(Datagram::parse(&datagram_of_len(len)).is_ok(), fits, "{len}");
    }

    for (addr, boot, fits) in [
        (1, 1, true),
        (0, 1, false),
        (256, 1, true),
        (257, 1, false),
        (258, 1, false),
        (1, Boot::MAX.0, true),
        (1, Boot::MAX.0 + 1, false),
    ] {
        let sender = Id { addr: Addr::new("x".repeat(addr)), ..id("a", boot, 0) };
        let bytes = datagram::encode_datagram(&sender, &id("b", 2, 0), Message::Announce, None);
        assert_eq!(Datagram::parse(&bytes).is_ok(), fits, "{addr} {boot}");
    }
}
