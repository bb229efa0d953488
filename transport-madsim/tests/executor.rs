//! Ordinary Rust and tokio code on madsim: the system's clock, panics, threads, and the real tokio.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use process_hub_madsim::{Cluster, Promise, Simulation};

fn one_node() -> Simulation {
    Simulation::of(|hub| hub).nodes(1).seeds(0..2)
}

#[test]
fn the_system_time_is_the_wall_clock_of_the_run() {
    one_node().run(async |cluster| {
        assert!(SystemTime::now().duration_since(cluster.wall_clock()).unwrap() < Duration::from_millis(1));
    });
}

#[test]
fn a_spawned_task_panics_only_if_it_may() {
    let scenario = async |_: Arc<Cluster>| assert!(tokio::spawn(async { panic!("in the background") }).await.is_err());
    let failure = one_node().try_run(scenario).unwrap_err();
    assert!(failure.promise == Promise::NoPanic && failure.message.contains("in the background"), "{failure}");
    one_node().may_panic().run(scenario);
}

#[test]
fn work_outside_the_simulator_gets_advice() {
    let cases: [(fn(), _); 4] = [
        (|| drop(std::thread::spawn(|| {})), "cannot simulate a thread"),
        (|| drop(real_tokio::task::spawn_blocking(|| {})), "behind a resource"),
        (|| drop(real_tokio::spawn(async {})), "`madsim-tokio`"),
        (|| drop(real_tokio::time::sleep(Duration::ZERO)), "`madsim-tokio`"),
    ];

    for (escape, advice) in cases {
        let failure = one_node().may_panic().try_run(move |_| async move { escape() }).unwrap_err();
        assert!(failure.message.contains(advice), "{failure}");
    }
}

#[test]
fn a_task_that_a_destructor_spawns_does_not_outlive_a_crash() {
    struct SpawnsOnDrop(Arc<AtomicBool>);

    impl Drop for SpawnsOnDrop {
        fn drop(&mut self) {
            let has_run = self.0.clone();
            tokio::spawn(async move { has_run.store(true, Ordering::Relaxed) });
        }
    }

    let simulation = one_node().resources(|hub, machine| {
        let guard = SpawnsOnDrop(machine.shared());
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_secs(5)).await;
            drop(guard);
        });
        hub
    });
    simulation.run(async |cluster| {
        cluster.pause(0);
        cluster.sleep(Duration::from_secs(6)).await;
        cluster.restart(0);
        cluster.sleep(Duration::from_secs(1)).await;
        assert!(!cluster.shared::<AtomicBool>().load(Ordering::Relaxed));
    });
}
