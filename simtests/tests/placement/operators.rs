//! Operators drain nodes and change their weights.

use process_hub_simtests::decisions::*;

/// Invariant USABLE in `simtests/README.md`: under the guided distribution, callers map each child to its nodes. The
/// hub's only remaining node was drained or given weight 0, and must still be able to run a child that is mapped to it
/// later.
#[test]
fn lone_drained_node_takes_mapped_children() {
    for empty in [Act::Drain { host: 0, deadline: 500_000 }, Act::Weight { host: 0, weight: 0 }] {
        let mut script = Script::new(169, 2);
        script.setup(|setup| {
            setup.steered = true;
            setup.brief = true;
        });
        script.set("distribution", "guided");
        script.at(0).boot("n1");
        script.at(1000).boot("n2");
        script.at(1_000_000).act(empty);

        // Children that are mapped to n1 may have to wait until n1 can take children again.
        let children = (0..4).map(|child| Declared { child, version: 1, restart: Restarts::Permanent, tagged: false });
        script.at(1_600_000).act(Act::Start {
            host: 0,
            children: children.collect(),
            wait: false,
            timeout: 100_000,
            check_existing: false,
            rollback: false,
            mapped: 1,
        });

        script.at(2_000_000).heal_without(&["n1"], &[], &["n2"]);
        script.assert_holds();
    }
}
