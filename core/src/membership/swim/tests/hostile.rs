use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use foca::{Codec as _, Message, State};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::cluster::{Cluster, name};
use crate::api::status::MemberState;
use crate::config::{NodeConfig, limits};
use crate::driver::{DialFailure, LinkEvent};
use crate::id::{Addr, Boot, Member, NodeId};
use crate::membership::swim::datagram::{self, Codec, Datagram};
use crate::membership::swim::identity::Id;
use crate::membership::swim::{Fact, FailureDetector, Route};
use crate::time::Time;

pub(super) fn id(node: &str, boot: u64, generation: u32) -> Id {
    Id {
        node: NodeId::new(node).unwrap(),
        boot: Boot(boot),
        generation,
        addr: Addr::new("host:1"),
    }
}

pub(super) fn linked() -> (FailureDetector, Member) {
    let mut detector = FailureDetector::new(&NodeConfig::new(name(0), "host0:7400"), Boot(1), 1);
    let member = Member { node: name(1), boot: Boot(5) };
    detector.link(Time::ZERO, up(&member), &mut Vec::new());
    (detector, member)
}

fn up(member: &Member) -> LinkEvent {
    LinkEvent::Up {
        member: member.clone(),
        addr: Addr::new("host1:7400"),
        dialled: None,
        known: None,
    }
}

#[test]
fn damaged_datagrams_are_refused_or_harmless() {
    let (mut detector, from) = linked();
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut now = Time::ZERO;
    let update = foca::Member::new(id("other", 3, 0), 1, State::Suspect);
    let third = Message::PingReq { target: id("third", 1, 2), probe_number: 7 };
    for message in [third, Message::Ping(3), Message::Feed, Message::TurnUndead, Message::Announce] {
        let bytes = datagram::encode_datagram(&id("n001", 5, 0), &id("n000", 1, 0), message, Some(update.clone()));
        for round in 0..2_000 {
            let mut bytes = bytes.clone();
            match round % 3 {
                0 => bytes.truncate(rng.random_range(0..bytes.len())),
                1 => {
                    let at = rng.random_range(0..bytes.len());
                    bytes[at] ^= 1 << rng.random_range(0..8);
                }
                _ => bytes.extend((0..rng.random_range(0..40)).map(|_| rng.random::<u8>())),
            }

            now += Duration::from_millis(1);
            let mut facts = Vec::new();
            if detector.route(&from) != Route::Direct {
                // A corrupted datagram raised a boot, which closed the link. Reopen it.
                detector.link(now, up(&from), &mut facts);
            }

            detector.frame_received(now, &from, &crate::wire::protocol::Message::Keepalive);
            detector.receive_datagram(now, &from, &bytes, &mut facts);
            detector.tick(now, &mut facts);
        }
    }
    assert!(detector.refused_datagrams() > 1_000);
    assert!(detector.members().len() <= limits::MEMBERS);
}

#[test]
fn datagram_sender_must_match_the_link() {
    let (mut detector, from) = linked();
    let update = foca::Member::new(id("other", 3, 0), 0, State::Alive);
    for sender in [id("n002", 5, 0), id("n001", 4, 0)] {
        let bytes = datagram::encode_datagram(&sender, &id("n000", 1, 0), Message::Gossip, Some(update.clone()));
        detector.receive_datagram(Time::ZERO, &from, &bytes, &mut Vec::new());
    }
    assert_eq!(detector.refused_datagrams(), 2);
    assert_eq!(detector.members().len(), 2);

    // A sender with the peer's name and a higher boot is plausible: the peer raised its boot while the link was being
    // opened. So the node closes the link.
    let bytes = datagram::encode_datagram(&id("n001", 6, 0), &id("n000", 1, 0), Message::Announce, None);
    let mut facts = Vec::new();
    detector.receive_datagram(Time::ZERO, &from, &bytes, &mut facts);
    assert!(matches!(&facts[0], Fact::Hangup { member, .. } if *member == from), "{facts:?}");
}

/// A forged boot near 2⁶⁴ must not keep a node out of the cluster for good.
#[test]
fn out_of_range_boots_are_rejected() {
    let config = NodeConfig::new(name(0), "host0:7400");
    let refused = crate::Node::new(config.clone(), Boot(Boot::MAX.0 + 1), 1).unwrap_err();
    assert_eq!(refused.field, "boot");
    assert!(crate::Node::new(config, Boot::MAX, 1).is_ok());

    let (mut detector, from) = linked();
    let [above, highest] = [Boot(Boot::MAX.0 + 1), Boot::MAX];
    for (boot, known) in
        [(above, None), (Boot(u64::MAX), None), (Boot(7), Some(above)), (Boot(7), Some(Boot(u64::MAX)))]
    {
        let member = Member { node: name(2), boot };
        let addr = Addr::new("host2:7400");
        let mut facts = Vec::new();
        detector.link(Time::ZERO, LinkEvent::Up { member: member.clone(), addr, dialled: None, known }, &mut facts);
        assert!(matches!(&facts[..], [Fact::Hangup { member: whose, .. }] if *whose == member), "{facts:?}");
    }
    // Datagrams with an out-of-range boot are rejected too, whether the boot is in an update or in the header.
    let me = id("n000", 1, 0);
    let other = id("n001", 5, 0);
    for of in ["n000", "n002"] {
        let update = foca::Member::new(id(of, above.0, 0), 0, State::Alive);
        let bytes = datagram::encode_datagram(&other, &me, Message::Gossip, Some(update));
        detector.receive_datagram(Time::ZERO, &from, &bytes, &mut Vec::new());
    }
    let bytes = datagram::encode_datagram(&other, &id("n000", u64::MAX, 0), Message::Announce, None);
    detector.receive_datagram(Time::ZERO, &from, &bytes, &mut Vec::new());
    assert_eq!(detector.refused_datagrams(), 3);
    assert_eq!((detector.members().len(), detector.me().boot), (2, Boot(1)), "nothing was learned of them");

    // The highest boot is valid. The node cannot raise its own boot above it, so it does not try.
    let mut facts = Vec::new();
    detector.on_superseded(Time::ZERO, highest, &mut facts);
    assert_eq!((detector.me().boot, facts), (Boot(1), Vec::new()));
}

/// A dial that reaches an unacceptable peer counts as failed, so the node neither waits for its timeout nor redials in
/// a tight loop. Here the peer has the node's own name, or knows a boot that the node cannot exceed.
#[test]
fn rejected_address_is_redialled_with_backoff() {
    for (member, known) in [(0, None), (9, Some(Boot::MAX))] {
        refused_each_time(&Member { node: name(member), boot: Boot(9) }, known);
    }
}

fn refused_each_time(member: &Member, known: Option<Boot>) {
    let mut config = NodeConfig::new(name(0), "host0:7400");
    config.join.push("seed:1".into());

    let longest = config.membership.redial_max;
    let mut dialled = 0;
    let mut detector = FailureDetector::new(&config, Boot(1), 1);
    let mut now = Time::ZERO;
    while now < Time::ZERO + longest * 4 {
        let mut facts = Vec::new();
        detector.tick(now, &mut facts);
        for _ in facts.iter().filter(|fact| matches!(fact, Fact::Dial { .. })) {
            dialled += 1;
            let member = member.clone();
            let addr = Addr::new("seed:1");
            let dialled = Some(Addr::new("seed:1"));
            detector.link(now, LinkEvent::Up { member, addr, dialled, known }, &mut Vec::new());
        }
        now += Duration::from_millis(50);
    }
    assert!((4..20).contains(&dialled), "{dialled} dials in four of the longest waits");
}

/// A burst of changes must not leave a backlog of announcements.
#[test]
fn burst_of_rejoins_is_announced_once() {
    let (mut detector, from) = linked();
    for generation in 0..1_000 {
        let bytes = datagram::encode_datagram(&id("n001", 5, 0), &id("n000", 1, generation), Message::TurnUndead, None);
        detector.receive_datagram(Time::ZERO, &from, &bytes, &mut Vec::new());
    }

    let mut facts = Vec::new();
    for round in 1..100 {
        detector.tick(Time::from_millis(round * 10), &mut facts);
    }

    let announces = |fact: &&Fact| match fact {
        Fact::Send { message: crate::wire::protocol::Message::Swim(bytes), .. } => {
            Datagram::parse(bytes).is_ok_and(|datagram| datagram.sender.generation == 1_000 && bytes.ends_with(&[6]))
        }
        _ => false,
    };
    assert_eq!(facts.iter().filter(announces).count(), 1, "{facts:?}");
}

/// A node restarts with a lower boot than before, and its peer learns of the higher boot only after they link. The peer
/// must close the link.
#[test]
fn superseded_incarnation_must_reconnect() {
    let (mut detector, from) = linked();
    let other = Member { node: name(2), boot: Boot(1) };
    detector.link(Time::ZERO, up(&other), &mut Vec::new());

    let later = foca::Member::new(id("n001", 9, 0), 0, State::Alive);
    let bytes = datagram::encode_datagram(&id("n002", 1, 0), &id("n000", 1, 0), Message::Gossip, Some(later));
    detector.receive_datagram(Time::ZERO, &other, &bytes, &mut Vec::new());

    let bytes = datagram::encode_datagram(&id("n001", 5, 0), &id("n000", 1, 0), Message::Gossip, None);
    let mut facts = Vec::new();
    detector.receive_datagram(Time::ZERO, &from, &bytes, &mut facts);
    assert!(matches!(&facts[0], Fact::Hangup { member, .. } if *member == from), "{facts:?}");
    assert!(!facts.iter().any(|fact| matches!(fact, Fact::Send { .. })), "{facts:?}");
    assert_eq!(detector.known_boot(&name(1)), Some(Boot(9)), "the next handshake reports this boot");
}
/// A suspicion is reported as one change of the members.
#[test]
fn suspicion_reports_one_change() {
    let (mut detector, member) = linked();
    let changes = |detector: &mut FailureDetector, event| {
        let mut facts = Vec::new();
        detector.link(Time::from_millis(1), event, &mut facts);
        facts.iter().filter(|fact| matches!(fact, Fact::MembersChanged)).count()
    };
    changes(&mut detector, LinkEvent::Down { member });

    let unreachable =
        || LinkEvent::Failed { addr: Addr::new("host1:7400"), reason: DialFailure::Unreachable, node: None };
    assert_eq!(changes(&mut detector, unreachable()), 1);
    assert_eq!(changes(&mut detector, unreachable()), 0);
}

#[test]
fn local_stall_does_not_close_links() {
    let hung_up = |facts: &[Fact]| facts.iter().any(|fact| matches!(fact, Fact::Hangup { .. }));
    for (step, silent) in [(100, true), (10_000, false)] {
        let (mut detector, _) = linked();
        let mut facts = Vec::new();
        detector.tick(Time::ZERO, &mut facts);

        for round in 1..=10_000 / step {
            detector.tick(Time::from_millis(round * step), &mut facts);
        }
        assert_eq!(hung_up(&facts), silent, "{facts:?}");
    }
}

/// The times and addresses of all dials in the first ten minutes. `answer` returns each dial's failure, or `None` if
/// the dial never completes.
fn dials(join: &[&str], answer: impl Fn(&str) -> Option<DialFailure>) -> Vec<(Time, Addr)> {
    let mut config = NodeConfig::new(name(0), "host0:7400");
    config.join = join.iter().map(Addr::new).collect();

    let mut detector = FailureDetector::new(&config, Boot(1), 1);
    let mut dialled = Vec::new();
    let mut facts = Vec::new();
    while let Some(now) = detector.next_timeout().filter(|now| *now < Time::from_millis(600_000)) {
        detector.tick(now, &mut facts);
        for fact in core::mem::take(&mut facts) {
            let Fact::Dial { addr } = fact else { continue };
            dialled.push((now, addr.clone()));
            if let Some(reason) = answer(&addr) {
                detector.link(now, LinkEvent::Failed { addr, reason, node: None }, &mut facts);
            }
        }
    }

    dialled
}

#[test]
fn seeds_are_redialled_at_a_bounded_rate() {
    let refused = dials(&["a:1"], |_| Some(DialFailure::Refused));
    assert!((300..700).contains(&refused.len()), "{}", refused.len());
    assert!(refused[1].0.since(refused[0].0) <= Duration::from_millis(50));
    // A dial that never completes is not repeated at once.
    assert_eq!(dials(&["a:1"], |_| None).len(), 40);

    // A seed that is a second address of an already linked member is dialled only rarely.
    assert_eq!(dials(&["a:1"], |_| Some(DialFailure::Duplicate)).len(), 20);
    // The node never dials its own address. It retries an alias of itself, which may resolve to other nodes too.
    assert_eq!(dials(&["host0:7400"], |_| Some(DialFailure::Myself)).len(), 0);

    let alias = dials(&["a:1"], |_| Some(DialFailure::Myself));
    assert!((20..40).contains(&alias.len()), "{}", alias.len());
    assert!(alias[4].0 < Time::from_millis(3_000), "retried before the node assumes it is alone");
}

#[test]
fn alias_is_redialled_only_after_link_loss() {
    for by_dialling in [true, false] {
        let mut config = NodeConfig::new(name(0), "host0:7400");
        config.join.push(Addr::new("alias:1"));

        let mut detector = FailureDetector::new(&config, Boot(1), 1);
        let member = Member { node: name(1), boot: Boot(5) };
        let mut facts = Vec::new();
        let mut dialled = Vec::new();
        let mut lost = false;
        while let Some(now) = detector.next_timeout().filter(|now| *now < Time::from_millis(300_000)) {
            if now >= Time::from_millis(200_000) && !core::mem::replace(&mut lost, true) {
                let before = dialled.iter().filter(|addr| **addr == Addr::new("alias:1")).count();
                assert!(before <= 2, "{before} dials of another name for a member with a link");
                detector.link(now, LinkEvent::Down { member: member.clone() }, &mut facts);
                dialled.clear();
            }

            detector.frame_received(now, &member, &crate::wire::protocol::Message::Keepalive);
            detector.tick(now, &mut facts);
            for fact in core::mem::take(&mut facts) {
                let Fact::Dial { addr } = fact else { continue };
                dialled.push(addr.clone());

                let alias = by_dialling.then(|| addr.clone());
                let up = LinkEvent::Up {
                    member: member.clone(),
                    addr: Addr::new("host1:7400"),
                    dialled: alias,
                    known: None,
                };

                if dialled.len() == 1 && !lost {
                    detector.link(now, up, &mut facts);
                }
                if !by_dialling || lost {
                    let node = (!lost).then(|| name(1));
                    detector.link(now, LinkEvent::Failed { addr, reason: DialFailure::Duplicate, node }, &mut facts);
                }
            }
        }
        assert!(dialled.contains(&Addr::new("alias:1")), "the alias may lead to the lost member");
    }
}

#[test]
#[ignore = "long"]
fn forged_names_are_bounded_and_evicted() {
    let (mut detector, from) = linked();
    let mut facts = Vec::new();
    for number in 0..5_000_u64 {
        let invented = foca::Member::new(id(&format!("phantom{number}"), number, 0), 0, State::Down);
        let bytes = datagram::encode_datagram(&id("n001", 5, 0), &id("n000", 1, 0), Message::Gossip, Some(invented));
        detector.receive_datagram(Time::from_millis(number), &from, &bytes, &mut facts);
        facts.clear();
    }
    assert_eq!(detector.members().len(), limits::MEMBERS);

    let real = Member { node: name(7), boot: Boot(1) };
    let up = LinkEvent::Up { member: real.clone(), addr: Addr::new("host7:7400"), dialled: None, known: None };
    detector.link(Time::from_millis(6_000), up, &mut facts);
    assert!(detector.is_up(&real));
    assert_eq!(detector.members().len(), limits::MEMBERS);
}

/// In a full table the second new member of a datagram must not evict the first.
#[test]
fn full_table_admits_several_new_members() {
    let (mut detector, from) = linked();
    let mut facts = Vec::new();
    let mut others = Vec::new();
    let mut receive_gossip = |detector: &mut FailureDetector, millis: u64, all: &[(String, State)]| {
        let mut bytes = datagram::encode_datagram(&id("n001", 5, 0), &id("n000", 1, 0), Message::Gossip, None);
        bytes.extend(u16::try_from(all.len()).unwrap().to_be_bytes());
        for (name, state) in all {
            Codec
                .encode_member(&foca::Member::new(id(name, 1, 0), 0, *state), &mut bytes)
                .unwrap();
        }
        detector.receive_datagram(Time::from_millis(millis), &from, &bytes, &mut facts);
    };

    // This member is up, though its link is lost for the moment, so it must not be evicted.
    let early = Member { node: name(2), boot: Boot(1) };
    detector.link(Time::ZERO, up(&early), &mut others);
    detector.link(Time::ZERO, LinkEvent::Down { member: early.clone() }, &mut others);

    // Fill the table with nodes that once had a link and are now down.
    for number in 0..1_100 {
        let now = Time::from_millis(number);
        let node = format!("phantom{number}");
        let member = Member { node: NodeId::new(&node).unwrap(), boot: Boot(1) };
        detector.link(now, up(&member), &mut others);
        detector.link(now, LinkEvent::Down { member }, &mut others);
        receive_gossip(&mut detector, number, &[(node, State::Down)]);
    }

    let new: Vec<(String, State)> = (0..5).map(|number| (format!("new{number}"), State::Alive)).collect();
    receive_gossip(&mut detector, 2_000, &new);

    let up = detector
        .members()
        .into_iter()
        .filter(|info| info.member.node.as_str().starts_with("new"));
    assert!(up.filter(|info| info.state == MemberState::Up).count() == 5);
    assert!(detector.is_up(&early));
    assert_eq!(detector.members().len(), limits::MEMBERS);
}

/// An update that reports a member as alive in the generation that means "has left" is forged. If foca applied it, it
/// would keep the name even after the table of names has evicted it.
#[test]
fn alive_update_after_goodbye_is_ignored() {
    let (mut detector, from) = linked();
    let invented = foca::Member::new(id("phantom", 1, u32::MAX), 0, State::Alive);
    let bytes = datagram::encode_datagram(&id("n001", 5, 0), &id("n000", 1, 0), Message::Gossip, Some(invented));
    detector.receive_datagram(Time::from_millis(1), &from, &bytes, &mut Vec::new());
    assert_eq!(detector.members().len(), 2);
    assert!(detector.swim.active_member(&NodeId::new("phantom").unwrap()).is_none());
}

/// Forged updates with very high generations must do no lasting harm. `u32::MAX` marks an incarnation that has left.
#[test]
fn cluster_survives_forged_generations() {
    let ahead = [u32::MAX - 2, u32::MAX - 1, u32::MAX].map(|generation| (generation, State::Alive));
    let highest = (1 << 31) - 1;
    let believed = [
        (1 << 30, State::Down),
        (highest, State::Down),
        (highest, State::Alive),
        (highest - 1, State::Alive),
        (highest - 1, State::Down),
        (highest / 2 - 1, State::Alive),
    ];

    for (generation, state) in believed.into_iter().chain([(u32::MAX, State::Down)]).chain(ahead) {
        let mut cluster = Cluster::formed(4, 1);
        let liar = cluster.member(1);
        let victim = cluster.member(2);
        let wild = foca::Member::new(Id { generation, ..Id::new(&victim, &Addr::new("host2:7400")) }, 9, state);
        for at in [0, 3] {
            let to = Id::new(&cluster.member(at), &Addr::new("host:1"));
            let from = Id::new(&liar, &Addr::new("host1:7400"));
            let bytes = datagram::encode_datagram(&from, &to, Message::Gossip, Some(wild.clone()));
            let from = liar.clone();
            cluster.input(at, |detector, now, facts| detector.receive_datagram(now, &from, &bytes, facts));
        }

        cluster.run(Duration::from_secs(10));
        assert!(cluster.agree(), "{generation}: {}", cluster.report());

        // The forged generation must not keep the victim from rejoining after a partition either.
        for other in &[0, 1, 3] {
            cluster.cut(2, *other);
        }

        cluster.run(Duration::from_secs(10));
        cluster.heal();
        cluster.run(Duration::from_secs(30));
        assert!(cluster.agree(), "{generation}, after a cut: {}", cluster.report());
    }
}

#[test]
fn updates_can_be_removed_from_datagrams() {
    let mut bytes = datagram::encode_datagram(
        &id("a", 1, 0),
        &id("b", 2, 0),
        Message::Ack(9),
        Some(foca::Member::new(id("c", 1, 1), 1, State::Alive)),
    );
    let whole = bytes.clone();

    let second = {
        let other = datagram::encode_datagram(
            &id("a", 1, 0),
            &id("b", 2, 0),
            Message::Ack(9),
            Some(foca::Member::new(id("d", 4, 1), 2, State::Down)),
        );

        let parsed = Datagram::parse(&other).unwrap();
        let (range, _) = parsed.updates().next().unwrap();
        other[range].to_vec()
    };

    bytes.extend_from_slice(&second);
    let count = whole.len() - Datagram::parse(&whole).unwrap().updates().next().unwrap().0.len() - 2;
    bytes[count + 1] = 2;

    let parsed = Datagram::parse(&bytes).unwrap();
    let updates: Vec<_> = parsed.updates().collect();
    assert_eq!(updates.len(), 2);
    assert_eq!((updates[1].1.id.node, updates[1].1.state), ("d", State::Down));
    assert_eq!(parsed.without_updates(&[updates[1].0.clone()]), whole);
    let neither = parsed.without_updates(&[updates[0].0.clone(), updates[1].0.clone()]);
    assert_eq!(Datagram::parse(&neither).unwrap().updates().count(), 0);
}
