//! Which hub settings may differ between nodes, and which all nodes must share.

use std::collections::BTreeSet;
use std::time::Duration;

use process_hub_core::config::HubConfig;
use process_hub_core::hook::HookKind;
use process_hub_core::internals::HubInput;

use crate::world::World;
use crate::world::build::config;

/// Joins a node configured with `other` to a hub configured with `one`. Returns the names of the joiner's settings that
/// are pending instead of in effect.
fn waiting(one: &[(&str, &str)], other: &[(&str, &str)]) -> BTreeSet<String> {
    let mut world = World::with(&["n1", "n2"], HubConfig { first_start: true, ..config(one) });
    world.config = config(other);
    world.join("n3", 1, false);
    world.run_for(30_000);
    assert_eq!(world.hooks_of(HookKind::ConfigMismatch), []);
    let settings = world.hubs["n1"].settings();
    assert_eq!(settings.effective, config(one).shared_fields());

    for hub in world.hubs.values() {
        assert_eq!((hub.view().len(), hub.readiness()), (3, Ok(())));
        assert_eq!(
            (hub.settings().effective, hub.settings().waiting),
            (settings.effective.clone(), settings.waiting.clone())
        );
    }
    assert!(settings.waiting.keys().all(|node| node.as_str() == "n3"));

    settings
        .waiting
        .into_values()
        .flatten()
        .map(|(name, ..)| name.to_string())
        .collect()
}

#[test]
fn local_settings_may_differ() {
    for (ours, theirs) in [
        (("max_restarts", "100"), ("max_restarts", "5")),
        (("restart_window", "4s"), ("restart_window", "9s")),
        (("restart_backoff", "10ms"), ("restart_backoff", "1s")),
        (("concurrent_moves", "1"), ("concurrent_moves", "9")),
        (("barrier_timeout", "5s"), ("barrier_timeout", "9s")),
        (("stop_timeout", "5s"), ("stop_timeout", "50s")),
        (("lease", "3s"), ("lease", "1s")),
        (("pause_bound", "1s"), ("pause_bound", "2s")),
        (("clock_drift_ppm", "1000"), ("clock_drift_ppm", "1")),
        (("recovery_grace", "10s"), ("recovery_grace", "1s")),
        (("synchronization", "pubsub"), ("synchronization", "pubsub:sync_interval=1s")),
        (("synchronization", "gossip"), ("synchronization", "gossip:sync_interval=1s:recipients=1")),
        (("migration", "cold:handover"), ("migration", "cold:handover:state_ttl=1s:state_query_timeout=9s")),
        (
            ("migration", "hot:handover=false"),
            ("migration", "hot:handover=false:child_migration_timeout=1s:retention=1s:state_query_timeout=9s"),
        ),
        (("redundancy", "replication:2"), ("redundancy", "replication:2:signal=all")),
        (
            ("distribution", "load-balancer"),
            ("distribution", "load-balancer:push_interval=1s:max_history_size=3"),
        ),
        (("partition", "dynamic:50"), ("partition", "dynamic:50:threshold_time=1s")),
    ] {
        assert_eq!(waiting(&[ours], &[theirs]), BTreeSet::new(), "{theirs:?}");
    }
}

#[test]
fn joiner_follows_hub_and_reports_pending_settings() {
    for (ours, theirs) in [
        (("distribution", "consistent-hashing"), ("distribution", "load-balancer")),
        (("redundancy", "singularity"), ("redundancy", "replication:2")),
        (("redundancy", "replication:2"), ("redundancy", "replication:2:active-passive")),
        (("migration", "cold:handover=false"), ("migration", "hot:handover=false")),
        (("migration", "cold:handover=false"), ("migration", "cold:handover")),
        (("synchronization", "pubsub"), ("synchronization", "gossip")),
        (("partition", "divergence"), ("partition", "dynamic:50")),
        (("partition", "dynamic:50"), ("partition", "dynamic:60")),
        (("partition", "divergence"), ("partition", "majority:7")),
        (("partition", "majority:3"), ("partition", "majority:7")),
        (("partition", "majority:3"), ("partition", "divergence")),
    ] {
        assert_eq!(waiting(&[ours], &[theirs]), BTreeSet::from([ours.0.to_owned()]), "{theirs:?}");
    }
}

/// A node that takes over waits for the lost node's lease to expire, so both must use the same lease timings.
#[test]
fn under_leases_the_times_are_shared_too() {
    let quorum = ("partition", "static:2:startup_confirm=false");
    for span in [("lease", "1500ms"), ("stop_timeout", "50s"), ("pause_bound", "2s"), ("clock_drift_ppm", "1")] {
        assert_eq!(waiting(&[quorum], &[quorum, span]), BTreeSet::from([span.0.to_owned()]));
    }
    assert_eq!(waiting(&[quorum], &[quorum, ("max_restarts", "1"), ("barrier_timeout", "9s")]), BTreeSet::new());
}

/// During a rolling change of local settings, children move between old and new nodes as usual, with their states.
#[test]
fn rolling_local_change_loses_no_child() {
    for way in ["cold:handover=false", "hot:handover=false", "cold:handover", "hot:handover"] {
        let mut world = World::with(&["n1", "n2", "n3"], config(&[("migration", way)]));
        world.states = Some(Default::default());
        world.start_ok("n1", 50);
        world.config = config(&[("migration", way), ("max_restarts", "5"), ("stop_timeout", "1s")]);
        world.config.barrier_timeout = Duration::from_secs(1);

        for name in ["n1", "n2", "n3"] {
            world.input(name, HubInput::Leave);
            world.run_for(2_000);
            assert!(world.hubs[name].has_left(), "{name} {way}");
            world.crash(name);
            world.join(name, 2, false);
            world.run_for(5_000);
        }
        world.assert_converged(50);
    }
}
