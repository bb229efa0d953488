//! Failure detection on a busy machine: a node whose inputs are late stretches its timeouts, but still detects
//! failures.

use alloc::vec::Vec;
use core::time::Duration;

use foca::Message;

use super::cluster::{Cluster, name};
use super::hostile::id;
use super::seeds;
use super::steps::{at, link_knowing_boot};
use crate::config::NodeConfig;
use crate::driver::{DialFailure, LinkEvent};
use crate::id::{Boot, Member};
use crate::membership::swim::datagram::{self, Datagram};
use crate::membership::swim::{Fact, FailureDetector};
use crate::testing::fuzzing::Power;
use crate::wire::protocol;

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// A cluster of five nodes that have each stalled repeatedly for a minute.
fn starved(seed: u64) -> Cluster {
    let mut cluster = Cluster::formed(5, seed);
    for at in 0..5 {
        cluster.starve(at, Some(Duration::from_millis(1_500)));
    }
    cluster.run(secs(60));
    cluster
}

#[test]
fn busy_machine_causes_no_false_deaths() {
    for seed in 0..seeds() {
        let cluster = starved(seed);
        assert_eq!(cluster.deaths(), 0, "seed {seed}");
        assert!(cluster.machines.iter().any(|machine| machine.detector.timeout_factor() > 1));
    }
}

#[test]
fn busy_nodes_still_detect_failures() {
    for seed in 0..seeds() {
        let mut cluster = starved(seed);
        cluster.silence(3);
        cluster
            .run_until(secs(40), "the silence to be known", |cluster| cluster.running().all(|at| !cluster.sees(at, 3)));
    }
}

#[test]
fn detection_speed_recovers_after_overload() {
    for seed in 0..seeds() {
        let mut cluster = starved(seed);
        for at in 0..5 {
            cluster.starve(at, None);
        }
        cluster.run(secs(10));
        assert!(cluster.machines.iter().all(|machine| machine.detector.timeout_factor() == 1), "seed {seed}");

        cluster.silence(3);
        let took = cluster.run_until(secs(10), "the silence to be known", Cluster::agree);
        assert!(took <= Duration::from_millis(3_800), "seed {seed}: {took:?}");
        assert_eq!(cluster.power(3), Power::Silent);
    }
}

fn member(node: usize) -> Member {
    Member { node: name(node), boot: Boot(1) }
}

fn alone_with(node: usize) -> FailureDetector {
    let mut detector = FailureDetector::new(&NodeConfig::new(name(1), "host1:7400"), Boot(1), 1);
    detector.link(at(0), link_knowing_boot(node, 1, &alloc::format!("host{node}:7400"), None), &mut Vec::new());
    detector
}

/// Fires all timers on time up to `end` milliseconds, and returns the facts.
fn run_timers(detector: &mut FailureDetector, end: u64) -> Vec<Fact> {
    let mut facts = Vec::new();
    while let Some(now) = detector.next_timeout().filter(|now| *now <= at(end)) {
        detector.tick(now, &mut facts);
    }
    facts
}

#[test]
fn late_answers_stretch_the_timeouts() {
    for (late, factor) in [(1, 1), (119, 1), (130, 2), (250, 3)] {
        let mut detector = alone_with(2);
        let mut now = 0;
        let mut probe = None;
        while probe.is_none() {
            now = detector.next_timeout().unwrap().0 / 1_000;
            let facts = run_timers(&mut detector, now);
            probe = facts.iter().find_map(|fact| match fact {
                Fact::Send { message: protocol::Message::Swim(bytes), .. } => {
                    Datagram::parse(bytes).unwrap().ping_number()
                }
                _ => None,
            });
        }

        run_timers(&mut detector, now + late);
        let answer =
            datagram::encode_datagram(&id("n002", 1, 0), &id("n001", 1, 0), Message::Ack(probe.unwrap()), None);
        detector.receive_datagram(at(now + late), &member(2), &answer, &mut Vec::new());
        assert_eq!(detector.timeout_factor(), factor, "{late} ms");
    }
}

/// A refused dial proves that a member is dead only if the member's side closed the link before: Linux reports a
/// firewall's rejection in the same way as a closed port.
#[test]
fn refusal_proves_death_only_after_remote_close() {
    for (closed, at_once) in [(true, true), (false, false)] {
        let mut detector = alone_with(2);
        let mut facts = Vec::new();
        if closed {
            detector.link(at(0), LinkEvent::Down { member: member(2) }, &mut facts);
        } else {
            facts = run_timers(&mut detector, 1_750);
            assert!(facts.iter().any(|fact| matches!(fact, Fact::Hangup { .. })), "{facts:?}");
        }

        let now = detector.now;
        let addr = crate::id::Addr::new("host2:7400");
        detector.link(now, LinkEvent::Failed { addr, reason: DialFailure::Refused, node: None }, &mut facts);
        assert_eq!(facts.contains(&Fact::MemberDown(member(2))), at_once);
        let later = run_timers(&mut detector, 5_000);
        assert!(at_once || later.contains(&Fact::MemberDown(member(2))), "an unreachable member ends up down");
    }
}
