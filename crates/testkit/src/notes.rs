//! The current thread's run, and the notes that a test adds to the list of events (the story) in a failure report.

use std::cell::RefCell;
use std::fmt::Display;
use std::sync::{Arc, Weak};

use process_hub_typed::{ChildId, HubId};

use crate::log::Event;
use crate::process::Process;
use crate::story::LineKind;
use crate::world::World;

// The current run is kept in a thread-local. Each run has its own thread, so code such as a fake service can add notes
// without a handle to the run.
thread_local! {
    static WORLD: RefCell<Weak<World>> = const { RefCell::new(Weak::new()) };
    static PROCESS: RefCell<Option<Process>> = const { RefCell::new(None) };
    static OWNER: RefCell<Option<Owner>> = const { RefCell::new(None) };
}

/// The ordinary child for which a task works: the task of an instance, and all tasks that this task spawns.
pub(crate) type Owner = Arc<(HubId, ChildId)>;

/// Adds a line to the events in this run's failure report: `note(format_args!("stores {id}"))`. The scenario, a child
/// or a fake service may call this. If the caller is a task of a child, a node or a host, the line begins with that name.
///
/// The text is formatted only when a failed run is repeated for its report. Outside a `Simulation`
/// this does nothing, so ordinary tests can use the same fake services.
pub fn note(text: impl Display) {
    let Some(world) = world().filter(|world| world.keeps_events) else { return };
    match current_process().map(|process| process.machine) {
        Some(machine) => {
            world.log(machine, Event::Custom(LineKind::NodeNote, format!("{}: {text}", world.actor(machine))))
        }
        None => world.log(0, Event::Custom(LineKind::Scenario, text.to_string())),
    }
}

pub(crate) fn world() -> Option<Arc<World>> {
    WORLD.try_with(|world| world.borrow().upgrade()).ok()?
}

/// The process whose task is being polled.
pub(crate) fn current_process() -> Option<Process> {
    PROCESS.try_with(|process| process.borrow().clone()).ok()?
}

/// The owner of the task that is being polled.
pub(crate) fn current_owner() -> Option<Owner> {
    OWNER.try_with(|owner| owner.borrow().clone()).ok()?
}

/// Sets the owner of the task that is being polled, and returns the former one.
pub(crate) fn replace_owner(owner: Option<Owner>) -> Option<Owner> {
    OWNER.replace(owner)
}

/// Sends this thread's notes and marks to `world`.
pub(crate) fn attach_world(world: &Arc<World>) {
    WORLD.set(Arc::downgrade(world));
    process_hub_typed::__private::layer::watch_marks(crate::marks::on_mark_reached);
}

/// Discards this thread's further notes. A note needs the simulator's clock, which is about to become unavailable.
pub(crate) fn detach_world() {
    WORLD.set(Weak::new());
}

/// Calls `run`, and attributes its notes, marks and panics to `process`.
pub(crate) fn with_process<T>(process: &Process, run: impl FnOnce() -> T) -> T {
    let outer = PROCESS.replace(Some(process.clone()));
    let result = run();
    PROCESS.set(outer);
    result
}
