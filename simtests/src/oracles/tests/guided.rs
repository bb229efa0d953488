//! Tests of the oracles that check that children stay on the nodes to which their callers mapped them.

use std::collections::BTreeMap;

use process_hub_core::request::ChildMapping;
use process_hub_core::spec::Labels;
use process_hub_core::steering::{NodeSteering, Steer};

use super::*;

/// The caller of a start maps its child to the node of host 0.
fn mapped() -> Bench {
    let mut bench = Bench::settled(3);
    let mapping: ChildMapping = BTreeMap::from([(child(), vec![member(0).node])]);
    let options = StartOptions { child_mapping: Some(mapping), ..StartOptions::default() };
    let request = Request::Start { hub: hub_id(), children: vec![spec(10)], options };
    bench.input(0, &Input::Request { id: RequestId(1), request });
    bench
}

#[test]
fn guided_a_child_runs_off_its_nodes() {
    let mut bench = mapped();
    bench.run(0, 1, 10);
    bench.assert_quiet();
    let mut bench = mapped();
    bench.run(1, 1, 10);
    bench.assert_fired("GUIDED");
}

/// Each mapped node must run a copy, unless it is absent or cordoned.
#[test]
fn guided_a_copy_is_missing_at_rest() {
    for (away, spared, fires) in [(false, false, true), (true, false, false), (false, true, false)] {
        let mut bench = Bench::settled(2);
        bench.watch.truth.bounds.guided = true;
        bench.watch.truth.bounds.copies = 2;

        let mapping: ChildMapping = BTreeMap::from([(child(), vec![member(0).node, member(1).node])]);
        let options = StartOptions { child_mapping: Some(mapping), ..StartOptions::default() };
        let request = Request::Start { hub: hub_id(), children: vec![spec(10)], options };
        bench.input(0, &Input::Request { id: RequestId(1), request });
        bench.run(0, 1, 10);

        let mut held = census(&[(10, pid(0, 1))], 0, &[1]);
        held.wanted_copies = 2;
        for host in (0..2).filter(|host| *host == 0 || !away) {
            let node_steering = NodeSteering {
                weight: 1,
                labels: Labels::default(),
                cordoned: spared && host == 1,
                draining: false,
            };
            held.steering.nodes.insert(name(host), node_steering);
        }

        bench.converged(&[held.clone(), Census { local_instances: Vec::new(), ..held }]);
        assert_eq!(bench.fired().contains(&"GUIDED"), fires, "{:?}", bench.watch.violations);
    }
}

/// Operator actions that only restore defaults do not turn off OWNERS, the check that all nodes compute the same
/// owners.
#[test]
fn owners_applies_after_noop_steering() {
    let acts = [
        (vec![Steer::Undrain, Steer::Uncordon, Steer::Weight(1), Steer::Resume], true),
        (vec![Steer::Weight(2), Steer::Weight(1)], false),
    ];
    for (acts, nothing) in acts {
        let mut bench = Bench::settled(3);
        for act in acts {
            bench.input(0, &Input::Request { id: RequestId(2), request: Request::Steer { hub: hub_id(), act } });
        }

        bench.show(0, Some(&row(10, &[])), 0);
        bench.show(1, Some(&row(10, &[])), 0);
        bench.assert_quiet();
        bench.show(2, Some(&row(10, &[])), 1);
        assert_eq!(bench.fired().contains(&"OWNERS"), nothing);
    }
}

#[test]
fn guided_lets_an_operator_move_it() {
    let mut bench = mapped();
    let act = Steer::Migrate { id: child(), to: member(1).node, timeout: Duration::from_secs(10) };
    bench.input(0, &Input::Request { id: RequestId(2), request: Request::Steer { hub: hub_id(), act } });
    bench.run(1, 1, 10);
    assert!(!bench.fired().contains(&"GUIDED"));
}
