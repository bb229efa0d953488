//! The traffic between idle hubs.

use crate::world::World;

/// Failure 1 in `simtests/CONFORMANCE.md`: idle hubs compare digests, not lists. So a hundred times as many children
/// cause about the same traffic.
#[test]
#[ignore = "long"]
fn f1_idle_traffic_ignores_child_count() {
    let bytes = |children: usize| {
        let mut world = World::new(&["n1", "n2", "n3"]);
        world.start_ok("n1", children);
        world.run_for(20_000);

        let before = world.bytes;
        world.run_for(60_000);
        world.assert_converged(children);
        (world.bytes - before) / 60
    };

    let few = bytes(200);
    let many = bytes(20_000);
    println!("{few} bytes a second with 200 children, {many} with 20,000");
    assert!(few > 0 && many <= few * 2 && many < 1_000, "{few} bytes a second, then {many}");
}
