//! Tests changes of the cluster-wide settings while nodes fail.

use process_hub_simtests::decisions::{Act, Declared, Restarts, Script};

/// The action that starts these children by a request to the node with index `host`.
fn start(host: usize, children: impl IntoIterator<Item = usize>) -> Act {
    let declared = |child| Declared { child, version: child as u64 + 1, restart: Restarts::Permanent, tagged: false };
    let children = children.into_iter().map(declared).collect();
    Act::Start {
        host,
        children,
        wait: true,
        timeout: 1_000_000,
        check_existing: true,
        rollback: false,
        mapped: 0,
    }
}

/// n3 and n4 share a view, but the custom partition rule locks only n3. A switch to the load balancer must then lose no
/// child.
#[test]
fn locked_leader_keeps_existing_children() {
    let mut script = Script::new(648, 4);
    script.set("partition", "more-than-lost");
    script.at(0).boot("n1").boot("n2").boot("n3");
    script.at(3_000_000).pause("n2", 12_000_000).pause("n1", 11_400_000);
    script.at(4_158_738).boot("n4");
    script.at(4_725_081).act(start(3, [19]));
    script.at(5_641_343).order("n4", "distribution", "load-balancer");
    script.until(5_700_000);
    script.assert_holds();
}

/// A partition separates the nodes while a new lease time spreads among them.
#[test]
fn lease_change_during_partition_is_safe() {
    for (before, after) in [("8s", "1s"), ("1s", "8s")] {
        for late in [0, 300, 700, 1_500] {
            let mut script = Script::new(1, 3);
            script
                .set("partition", "majority:3")
                .set("lease", before)
                .set("stop_timeout", "100ms");
            script.at(0).boot("n1").boot("n2").boot("n3");
            script.at(2_000_000).act(start(0, 0..12));
            script.at(3_000_000).order("n2", "lease", after);

            script
                .at(3_000_000 + late)
                .cut("n1", "n2")
                .cut("n2", "n1")
                .cut("n1", "n3")
                .cut("n3", "n1");
            script.until(20_000_000);
            script.assert_holds();
        }
    }
}

/// n4 adopts the settings of n2, then those of n6, whose quorum does not admit n2 as a member. n4 must then stop
/// listing the children that run on n2.
#[test]
fn children_of_displaced_member_are_hidden() {
    let mut script = Script::new(5167, 6);
    script.setup(|setup| {
        setup.delay = 8_836;
        setup.jitter = 0;
        setup.prompt = true;
        setup.clocks_jump = true;
    });

    script.set("partition", "majority");
    script
        .at(0)
        .boot("n6")
        .wish("n2", "partition", "divergence")
        .boot("n2")
        .pause("n2", 8_204_375);

    script
        .at(3_000_000)
        .act(start(1, [10]))
        .heal_without(&["n2", "n4", "n6"], &[], &[]);
    script.assert_holds();
}
