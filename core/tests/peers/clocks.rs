//! A node that returns with a clock that was set back (the condition of guarantee 8 in `docs/reference/guarantees.md`).

use std::fmt::{Debug, Write};
use std::sync::{Arc, Mutex};

use process_hub_core::steering::Steer;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::world::build::steer;
use crate::world::{World, id, node};

/// Collects the fields of all warnings.
#[derive(Default)]
struct Warnings(Mutex<String>);

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            write!(self.0.lock().unwrap(), "{field}={value:?} ").unwrap();
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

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
    let warnings = Arc::new(Warnings::default());
    tracing::subscriber::with_default(warnings.clone(), || {
        world.heal();
        world.run_for(1_000);
    });
    let text = warnings.0.lock().unwrap().clone();
    (world.hubs["n2"].registry().lookup(&id("new0")).is_some(), text)
}

#[test]
fn start_that_is_lost_to_a_clock_set_back_is_logged() {
    assert_eq!(return_with(20), (true, String::new()));
    let (survives, warnings) = return_with(5);
    assert!(!survives);
    assert!(warnings.contains("child=new0 declared_by=n1") && warnings.contains("clock was set back"), "{warnings}");
}
