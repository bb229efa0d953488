//! Notes that a test adds to the list of events (the story) in a failure report.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::sync::{Arc, Weak};

use crate::excerpt::Sort;
use crate::log::Event;
use crate::platform::name;
use crate::world::{World, lock};

// The current run is kept in a thread-local. Each run has its own thread, so code such as a fake service can add notes
// without a handle to the run.
thread_local! {
    static WORLD: RefCell<Weak<World>> = const { RefCell::new(Weak::new()) };
    /// The machine whose task is being polled.
    static MACHINE: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Adds a line to the events in this run's failure report: `note(format_args!("stores {id}"))`. The scenario, a child
/// or a fake service may call this. If the caller is one of a node's tasks, the line begins with the node's name.
///
/// The text is formatted only when a failed run is repeated for its report. Outside a [`Simulation`](crate::Simulation)
/// this does nothing, so ordinary tests can use the same fake services.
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

/// Discards this thread's further notes. A note needs the simulator's clock, which is about to become unavailable.
pub(crate) fn close() {
    WORLD.set(Weak::new());
}

/// Calls `run`, and attributes the notes that it adds to `machine`.
pub(crate) fn on<T>(machine: usize, run: impl FnOnce() -> T) -> T {
    let outer = MACHINE.replace(Some(machine));
    let result = run();
    MACHINE.set(outer);
    result
}
