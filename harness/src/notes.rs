//! Lines that a test adds to the story of a failed run.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::sync::{Arc, Weak};

use crate::excerpt::Sort;
use crate::log::Event;
use crate::platform::name;
use crate::world::{World, lock};

// Each run has its own thread, so fakes need no handle to find their run.
thread_local! {
    static WORLD: RefCell<Weak<World>> = const { RefCell::new(Weak::new()) };
    /// The machine whose task is being polled.
    static MACHINE: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Adds a line to the story of this run, from the scenario, a child or a fake: `note(format_args!("stores {id}"))`. The
/// line begins with the node's name if one of the node's tasks calls this.
///
/// The text is formatted only in the run that explains a failure. Outside a [`Simulation`](crate::Simulation) this does
/// nothing, so ordinary tests can use the same fakes.
pub fn note(text: impl Display) {
    let Ok(Some(world)) = WORLD.try_with(|world| world.borrow().upgrade()) else { return };
    match MACHINE.get() {
        Some(machine) => world.log(machine, Event::Custom(Sort::Fake, format!("{}: {text}", name(machine)))),
        None => world.log(0, Event::Custom(Sort::Scenario, text.to_string())),
    }
}

/// Sends this thread's notes to the log of `world`, if that log keeps events.
pub(crate) fn open(world: &Arc<World>) {
    if lock(&world.log).detailed {
        WORLD.set(Arc::downgrade(world));
    }
}

/// Drops further notes: the simulator's clock is about to end.
pub(crate) fn close() {
    WORLD.set(Weak::new());
}

/// Attributes the notes of `run` to a machine.
pub(crate) fn on<T>(machine: usize, run: impl FnOnce() -> T) -> T {
    let outer = MACHINE.replace(Some(machine));
    let result = run();
    MACHINE.set(outer);
    result
}
