//! A node that returns with a clock that was set back (the condition of guarantee 8 in `docs/internals/guarantees.md`).

use process_hub_core::steering::Steer;

use crate::world::build::steer;
use crate::world::log::warnings_during;
use crate::world::{World, id, node};

/// n3 forgets n1, and closes its boot 10. While n3 is away, n1 returns with `boot`, declares a child that n2
/// acknowledges, and crashes. Returns whether that child survives the return of n3, and the warnings.
fn return_with(boot: u64) -> (bool, String) {
    let mut world = World::new(&["n3"]);
    for (boot, prefix) in [(10, "older"), (11, "old")] {
        world.join("n1", boot, false);
        world.start_ok_named("n1", prefix, 1);
        world.crash("n1");
    }

    world.request("n3", steer(Steer::Forget { node: node("n1") }));
    let away = world.hubs.remove("n3").unwrap();
    world.join("n1", boot, true);
    world.join("n2", 1, false);
    world.start_ok_named("n1", "new", 1);
    world.crash("n1");
    world.hubs.insert(node("n3"), away);

    let text = warnings_during(|| {
        world.heal();
        world.run_for(1_000);
    });
    (world.hubs["n2"].registry().lookup(&id("new0")).is_some(), text)
}

#[test]
fn start_that_is_lost_to_a_clock_set_back_is_logged() {
    assert_eq!(return_with(20), (true, String::new()));
    let (survives, warnings) = return_with(5);
    assert!(!survives);
    assert!(
        warnings.contains("child=new0 declared_by=n1") && warnings.contains("clock was set back"),
        "{warnings}"
    );
}
