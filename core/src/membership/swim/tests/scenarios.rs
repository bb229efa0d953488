use alloc::vec::Vec;
use core::time::Duration;

use super::cluster::{Cluster, name};
use super::{seeds, size, std};
use crate::api::status::MemberState;
use crate::id::{Boot, Member};
use crate::membership::swim::{Fact, Route};

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The longest of the times that `run` takes over many seeds.
fn worst(run: impl Fn(u64) -> Duration) -> Duration {
    let mut times: Vec<Duration> = (0..seeds()).map(run).collect();
    times.sort_unstable();
    std::println!("of {}: median {:?}, worst {:?}", times.len(), times[times.len() / 2], times[times.len() - 1]);
    times[times.len() - 1]
}

#[test]
fn crash_is_detected_within_500_ms() {
    let worst = worst(|seed| {
        let mut cluster = Cluster::formed(10, seed);
        cluster.kill(seed as usize % 10);
        cluster.run_until(secs(5), "the death to be known", |cluster| cluster.agree())
    });
    assert!(worst <= millis(500), "{worst:?}");
}

#[test]
fn two_crashes_are_detected_within_500_ms() {
    let worst = worst(|seed| {
        let mut cluster = Cluster::formed(10, seed);
        cluster.kill(3);
        cluster.kill(7);
        cluster.run_until(secs(5), "the deaths to be known", |cluster| cluster.agree())
    });
    assert!(worst <= millis(500), "{worst:?}");
}

#[test]
fn sole_survivor_detects_a_crash_quickly() {
    let mut cluster = Cluster::formed(2, 1);
    cluster.kill(1);
    let took = cluster.run_until(secs(5), "the death to be known", |cluster| cluster.agree());
    assert!(took <= millis(500), "{took:?}");
}

#[test]
fn silence_is_detected_within_four_seconds() {
    let worst = worst(|seed| {
        let mut cluster = Cluster::formed(10, seed);
        cluster.silence(seed as usize % 10);
        cluster.run_until(secs(10), "the silence to be known", |cluster| cluster.agree())
    });
    // The bound: 3.5 keep-alive periods of silence, then the suspicion timeout.
    assert!(worst <= millis(3_800), "{worst:?}");
}

#[test]
fn partition_is_detected_and_heals_quickly() {
    for lost in [secs(5), secs(size(30, 60)), secs(size(60, 600))] {
        let worst = worst(|seed| {
            let mut cluster = Cluster::formed(10, seed);
            cluster.split(5);
            cluster.run(lost);

            for at in 0..10 {
                let side: Vec<usize> = if at < 5 { (0..5).collect() } else { (5..10).collect() };
                assert!(cluster.sees_exactly(at, &side), "{at}");
            }

            let before = cluster.deaths();
            cluster.heal();
            let took = cluster.run_until(secs(20), "the heal", |cluster| cluster.agree());
            cluster.run(secs(10));
            assert_eq!(cluster.deaths(), before, "healing declares no member down");

            took
        });
        assert!(worst <= secs(5), "after {lost:?}: {worst:?}");
    }
}

#[test]
fn two_nodes_alone_find_each_other_again() {
    for lost in [secs(1), secs(10), secs(3_600)] {
        let worst = worst(|seed| {
            let mut cluster = Cluster::formed(2, seed);
            cluster.split(1);
            cluster.run(lost);
            cluster.heal();
            cluster.run_until(secs(20), "the heal", |cluster| cluster.agree())
        });
        assert!(worst <= secs(5), "after {lost:?}: {worst:?}");
    }
}

#[test]
fn short_partition_causes_no_deaths() {
    for seed in 0..seeds() {
        let mut cluster = Cluster::formed(10, seed);
        cluster.split(4);
        cluster.run(millis(1_000));
        cluster.heal();
        cluster.run(secs(20));
        assert_eq!(cluster.deaths(), 0, "seed {seed}");
        assert!(cluster.agree(), "{}", cluster.report());
    }
}

#[test]
fn restart_supersedes_the_old_incarnation() {
    for (boot, raised) in [(5_000, 0), (1_003, 1), (7, 1)] {
        for wait in [millis(0), millis(20), secs(10)] {
            let mut cluster = Cluster::formed(10, boot);
            let old = cluster.member(3);
            cluster.kill(3);
            cluster.run(wait);
            cluster.restart(3, boot);

            let took = cluster.run_until(secs(10), "the new incarnation to be known", |cluster| cluster.agree());
            assert!(took <= secs(3), "{boot} after {wait:?}: {took:?}");

            cluster.run(secs(10));
            assert!(cluster.agree(), "{}", cluster.report());
            assert_eq!(cluster.machines[3].raised, raised, "{boot} after {wait:?}");
            let new = cluster.member(3);
            assert!(new.boot > old.boot);

            for at in cluster.running().filter(|at| *at != 3) {
                let about: Vec<Fact> = cluster.machines[at]
                    .history
                    .iter()
                    .map(|(_, fact)| fact.clone())
                    .filter(|fact| !matches!(fact, Fact::MemberUp(member) | Fact::MemberDown(member) if member.node != old.node))
                    .collect();
                assert_eq!(about.first(), Some(&Fact::MemberDown(old.clone())), "{about:?}");
                assert_eq!(about.last(), Some(&Fact::MemberUp(new.clone())), "{about:?}");
            }
        }
    }
}

#[test]
fn relay_bypasses_a_cut_link() {
    for seed in 0..seeds() {
        let mut cluster = Cluster::formed(5, seed);
        cluster.cut(1, 3);
        cluster.run(secs(60));
        assert_eq!(cluster.deaths(), 0, "seed {seed}");

        let route = |cluster: &Cluster, from: usize, to: usize| {
            let to = cluster.member(to);
            cluster.machines[from].detector.route(&to)
        };
        assert_eq!(route(&cluster, 1, 2), Route::Direct);

        let Route::Via(first) = route(&cluster, 1, 3) else { panic!("no relay") };
        let to = cluster.member(3);

        // Cut each relay's link instead of only reporting a failure, because a relay that is seen to reach the target
        // is used again.
        let index = |cluster: &Cluster, relay| (0..5).find(|index| cluster.member(*index) == relay).unwrap();
        cluster.cut(index(&cluster, first.clone()), 3);
        cluster.run(secs(5));
        cluster.machines[1].detector.relay_failed(cluster.now, &first, &to);

        let Route::Via(second) = route(&cluster, 1, 3) else { panic!("no second relay") };
        assert_ne!(first, second);

        cluster.run(secs(2));
        let Route::Via(second) = route(&cluster, 1, 3) else { panic!("no second relay") };
        assert_ne!(first, second, "a relay that failed is still avoided");

        cluster.cut(index(&cluster, second.clone()), 3);
        cluster.run(secs(5));
        cluster.machines[1].detector.relay_failed(cluster.now, &second, &to);
        cluster.run(secs(2));

        let is_third = matches!(route(&cluster, 1, 3), Route::Via(third) if third != first && third != second);
        assert!(is_third, "others are tried in turn");

        cluster.heal();
        cluster.run_until(secs(5), "the link", |cluster| route(cluster, 1, 3) == Route::Direct);
        assert_eq!(cluster.deaths(), 0, "seed {seed}");
    }
}

#[test]
fn the_only_working_relay_is_found_after_one_failure() {
    for seed in 0..seeds() {
        let mut cluster = Cluster::formed(7, seed);
        for other in 2..7 {
            cluster.cut(0, other);
        }
        cluster.run(secs(10));

        let now = cluster.now;
        let dead_end = cluster.member(5);
        let relay = cluster.member(1);
        let to = cluster.member(0);
        cluster.machines[6].detector.relay_failed(now, &dead_end, &to);
        cluster.run_until(secs(10), "the relay", |cluster| {
            cluster.machines[6].detector.route(&to) == Route::Via(relay.clone())
        });
    }
}

#[test]
fn one_way_cut_is_relayed_both_ways() {
    for seed in 0..seeds() {
        let mut cluster = Cluster::formed(5, seed);
        cluster.cut_one_way(1, 3);
        cluster.run(secs(5));

        let one = cluster.member(1);
        let three = cluster.member(3);
        assert!(matches!(cluster.machines[1].detector.route(&three), Route::Via(_)));
        assert!(matches!(cluster.machines[3].detector.route(&one), Route::Via(_)));

        cluster.run(secs(60));
        assert_eq!(cluster.deaths(), 0, "seed {seed}");
    }
}

#[test]
fn partial_refusals_cause_no_deaths() {
    for seed in 0..seeds() {
        let mut cluster = Cluster::formed(5, seed);
        cluster.refuse(1, 3);
        cluster.run(secs(20));
        cluster.refuse(2, 3);
        cluster.refuse(4, 3);
        cluster.run(secs(60));
        assert_eq!(cluster.deaths(), 0, "seed {seed}");

        cluster.kill(3);
        cluster.run_until(secs(3), "the death to be known", |cluster| cluster.agree());
    }
}

#[test]
fn refuted_suspicions_cause_no_deaths() {
    // With so few links, most nodes reach each other only by indirect probes, and many of those are lost.
    for seed in 0..size(1, 3) {
        let mut cluster = Cluster::formed(8, seed);
        for one in 2..8 {
            for other in one + 1..8 {
                cluster.cut(one, other);
            }
        }

        cluster.loss = 50;
        cluster.run(secs(size(60, 300)));
        assert_eq!(cluster.deaths(), 0, "seed {seed}");
    }
}

#[test]
fn bridge_node_keeps_both_sides_up() {
    for seed in 0..seeds() {
        let mut cluster = Cluster::formed(5, seed);
        for one in 0..2 {
            for other in 3..5 {
                cluster.cut(one, other);
            }
        }

        cluster.run(secs(60));
        assert_eq!(cluster.deaths(), 0, "seed {seed}");
    }
}

#[test]
fn a_mute_member_is_declared_down_and_rejoins() {
    for seed in 0..seeds() {
        let mut cluster = Cluster::formed(6, seed);
        for other in 0..5 {
            cluster.cut_one_way(5, other);
        }

        cluster.run_until(secs(5), "its death to be known", |cluster| (0..5).all(|at| !cluster.sees(at, 5)));
        cluster.run(secs(30));
        cluster.heal();
        let took = cluster.run_until(secs(20), "the heal", |cluster| cluster.agree());
        assert!(took <= secs(5), "{took:?}");
    }
}

#[test]
fn goodbye_is_reported_promptly_as_left() {
    for seed in 0..seeds() {
        let mut cluster = Cluster::formed(10, seed);
        // Node 6 learns of the leave only by gossip.
        cluster.cut(4, 6);
        cluster.run(secs(5));
        cluster.leave(4);

        let gone = |cluster: &Cluster| (0..10).filter(|at| *at != 4).all(|at| !cluster.sees(at, 4));
        let took = cluster.run_until(secs(5), "the goodbye to be known", gone);
        assert!(took <= secs(1), "{took:?}");

        cluster.kill(4);
        cluster.run(secs(30));
        assert_eq!(cluster.deaths(), 0);

        let left = Fact::MemberLeft(Member { node: name(4), boot: Boot(1_004) });
        for at in cluster.running() {
            assert_eq!(cluster.machines[at].history.last().map(|(_, fact)| fact), Some(&left));
            let members = cluster.machines[at].detector.members();
            assert_eq!(members[4].state, MemberState::Left);
        }

        // The node can rejoin even if it restarts with the same boot that it had when it left.
        cluster.restart(4, 1_004);
        cluster.run_until(secs(5), "the return", |cluster| cluster.agree());
    }
}

#[test]
#[ignore = "long"]
fn fifty_simultaneous_joiners_converge() {
    let mut cluster = Cluster::joining(50, 1);
    let took = cluster.run_until(secs(20), "fifty to know each other", |cluster| cluster.agree());
    assert!(took <= secs(5), "{took:?}");

    cluster.run(secs(20));
    assert_eq!(cluster.deaths(), 0);

    let unlinked = (0..50)
        .flat_map(|at| (0..50).map(move |other| (at, other)))
        .filter(|(at, other)| {
            at != other && cluster.machines[*at].detector.route(&cluster.member(*other)) != Route::Direct
        });
    assert_eq!(unlinked.count(), 0);
}

#[test]
fn stalled_node_declares_no_peer_down() {
    for seed in 0..seeds() {
        let mut cluster = Cluster::formed(5, seed);
        cluster.pause(2, secs(10));
        cluster.run(secs(10));
        assert!((0..5).filter(|at| *at != 2).all(|at| !cluster.sees(at, 2)));
        let took = cluster.run_until(secs(20), "its return", |cluster| cluster.agree());
        assert!(took <= secs(5), "{took:?}");

        let downs = cluster.machines[2]
            .history
            .iter()
            .filter(|(_, fact)| matches!(fact, Fact::MemberDown(_)));
        assert_eq!(downs.count(), 0, "seed {seed}: {:?}", cluster.machines[2].history);
    }
}

#[test]
fn a_seed_that_comes_late_is_found() {
    let mut cluster = Cluster::joining(3, 5);
    cluster.kill(0);
    cluster.run(secs(100));
    cluster.restart(0, 4_000);
    let took = cluster.run_until(secs(20), "the seed", |cluster| cluster.agree());
    assert!(took <= secs(5), "{took:?}");
}

/// A seed that is replaced in a rolling restart dials no node itself, so the others must dial it.
#[test]
fn departed_seed_is_found_after_restart() {
    let mut cluster = Cluster::formed(3, 6);
    cluster.leave(0);
    cluster.run(secs(1));
    cluster.kill(0);
    cluster.run(secs(30));
    cluster.restart(0, 40_000);

    let took = cluster.run_until(secs(20), "the seed", |cluster| cluster.agree());
    assert!(took <= secs(5), "{took:?}");
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let run = |seed| {
        let mut cluster = Cluster::joining(7, seed);
        for machine in &mut cluster.machines {
            machine.trace = Some(0);
        }

        cluster.loss = 100;
        cluster.run(secs(10));
        cluster.split(3);
        cluster.run(secs(10));
        cluster.heal();
        cluster.kill(2);
        cluster.run(secs(5));
        cluster.restart(2, 9_000);
        cluster.run(secs(10));
        cluster.machines.iter().map(|machine| machine.trace).collect::<Vec<_>>()
    };
    assert_eq!(run(1), run(1));
    assert_ne!(run(1), run(2));
}

#[test]
fn lost_datagrams_cause_no_deaths() {
    for seed in 0..seeds().div_ceil(4) {
        let mut cluster = Cluster::formed(10, seed);
        cluster.loss = 50;
        cluster.run(secs(size(60, 600)));
        assert_eq!(cluster.deaths(), 0, "seed {seed}");
    }
}

/// Runs ten nodes for a minute (five with `SIM_LONG=1`, a day with `MEMBERSHIP_HOURS=24`) at 5 % loss: first of
/// datagrams only, then of all messages.
#[test]
fn sustained_loss_rarely_causes_false_deaths() {
    let hours = std::env::var("MEMBERSHIP_HOURS")
        .ok()
        .and_then(|hours| hours.parse().ok())
        .unwrap_or(0);
    for lose_all in [false, true] {
        let mut cluster = Cluster::formed(10, 24);
        cluster.loss = 50;
        cluster.lose_all = lose_all;

        let mut deaths = 0;
        for _ in 0..(hours * 60).max(size(1, 5)) {
            cluster.run(secs(60));
            deaths += cluster.deaths();
            cluster.forget_history();
        }

        std::println!("{hours} h, all lost: {lose_all}: {deaths} false deaths");
        assert!(deaths <= 9, "one false death is nine facts: {deaths}");
    }
}

/// Deployments may use new names and addresses each time, so old addresses must not accumulate.
#[test]
fn addresses_of_departed_members_are_forgotten() {
    let mut cluster = Cluster::formed(3, 1);
    let last = (0..4).map(|_| {
        let new = cluster.join();
        cluster.run_until(secs(20), "another to join", Cluster::agree);
        cluster.run(secs(2));
        cluster.leave(new);
        cluster.run(secs(1));
        cluster.kill(new);
        cluster.run(secs(30));
        new
    });

    for gone in last.collect::<Vec<_>>() {
        let dialled = |at: &usize| {
            let dials = alloc::format!("{:?}", cluster.machines[*at].detector.dials);
            dials.contains(&alloc::format!("host{gone}:"))
        };
        assert_eq!((0..3).filter(dialled).collect::<Vec<_>>(), [0; 0], "of host{gone}");
    }
}
