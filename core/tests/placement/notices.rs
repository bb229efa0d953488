//! Moves that wait for the user's handlers. The world's driver never answers a `BeforeMove` by itself.

use std::time::Duration;

use process_hub_core::config::HubConfig;
use process_hub_core::driver::ChildEvent;
use process_hub_core::internals::HubInput;
use process_hub_core::steering::Steer;

use crate::world::World;
use crate::world::build::{config, steer};

/// Returns two nodes, of which `n1` has begun to drain with handlers that may take 10 s, and its number of children.
fn draining(config: HubConfig) -> (World, usize) {
    let mut world = World::with(&["n1", "n2"], config);
    world.start_ok("n1", 20);
    world.input("n1", HubInput::HandlerLimits { starts: Duration::ZERO, moves: Duration::from_secs(10) });
    let count = world.count("n1");
    assert!(count > 1);

    drain(&mut world);
    (world, count)
}

fn drain(world: &mut World) {
    world.request("n1", steer(Steer::Drain { deadline: Duration::from_secs(600) }));
}

#[test]
fn a_move_waits_for_its_answer_or_the_limit() {
    let (mut world, count) = draining(config(&[]));
    world.run_for(5_000);
    assert_eq!(world.count("n1"), count);

    let (_, &sequence) = world.live.iter().find(|((_, host), _)| host.as_str() == "n1").unwrap();
    world.input("n1", HubInput::Child { sequence, event: ChildEvent::MayMove });
    world.run_for(4_000);
    assert_eq!(world.count("n1"), count - 1);

    world.run_for(2_000);
    assert_eq!((world.count("n1"), world.count("n2")), (0, 20));
}

#[test]
fn an_answer_counts_only_for_its_own_move() {
    let (mut world, count) = draining(config(&[]));
    world.run_for(1_000);
    world.request("n1", steer(Steer::Undrain));
    world.run_for(20_000);
    for sequence in 0..100 {
        world.input("n1", HubInput::Child { sequence, event: ChildEvent::MayMove });
    }

    drain(&mut world);
    world.run_for(9_000);
    assert_eq!(world.count("n1"), count);
    world.run_for(2_000);
    assert_eq!(world.count("n1"), 0);
}
