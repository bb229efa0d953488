use core::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::cluster::Cluster;
use super::std;
use crate::membership::swim::Route;
use crate::testing::fuzzing::Power;

/// Injects random faults and then heals them. The running nodes must soon agree on the members, keep agreeing, and have
/// direct links. Returns the time until they agree.
fn chaos(seed: u64) -> Duration {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let count = rng.random_range(2..8);
    let mut cluster = Cluster::joining(count, seed);
    if rng.random_bool(0.5) {
        cluster.loss = rng.random_range(0..300);
        cluster.lose_all = rng.random_bool(0.3);
    }

    let mut boot = 2_000;
    for _ in 0..rng.random_range(1..25) {
        cluster.run(Duration::from_millis(rng.random_range(0..4_000)));
        let one = rng.random_range(0..count);
        let other = (one + rng.random_range(1..count)) % count;
        match rng.random_range(0..10) {
            0 => cluster.kill(one),
            1 => cluster.silence(one),
            2 | 3 => {
                boot += 1;
                cluster.restart(one, if rng.random_bool(0.8) { boot } else { rng.random_range(1..boot) });
            }
            4 => cluster.cut(one, other),
            5 => cluster.cut_one_way(one, other),
            6 => cluster.split(one),
            7 => cluster.pause(one, Duration::from_millis(rng.random_range(0..6_000))),
            8 => cluster.heal(),
            _ => cluster.flap(one, other),
        }
    }

    cluster.heal();
    cluster.loss = 0;

    // Make sure that the seed node runs, so that the others can find each other.
    if cluster.running().count() == 0 {
        cluster.restart(0, boot + 1);
    }

    let seed_is_there = cluster.power(0) == Power::Running;
    if !seed_is_there {
        cluster.restart(0, boot + 2);
    }
    cluster.run(Duration::from_secs(6));

    let took = cluster.run_until(Duration::from_secs(20), "agreement", |cluster| cluster.agree());
    cluster.run(Duration::from_secs(2));
    cluster.forget_history();
    cluster.run(Duration::from_secs(30));
    assert!(cluster.agree(), "{}", cluster.report());

    for at in cluster.running() {
        assert_eq!(cluster.machines[at].history, []);
        for other in cluster.running().filter(|other| *other != at) {
            assert_eq!(cluster.machines[at].detector.route(&cluster.member(other)), Route::Direct);
        }
    }

    took
}

/// Runs 5 seeds, 100 with `SIM_LONG=1`, or as many as `MEMBERSHIP_SEEDS` specifies.
#[test]
fn membership_converges_after_random_faults() {
    let seeds = std::env::var("MEMBERSHIP_SEEDS")
        .ok()
        .and_then(|seeds| seeds.parse().ok())
        .unwrap_or(5 * super::seeds());
    for seed in 0..seeds {
        let outcome = std::panic::catch_unwind(|| chaos(seed));
        assert!(outcome.is_ok(), "seed {seed}");
    }
}
