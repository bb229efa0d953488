//! Catches the panics that fail a run, and silences those that occur during shrinking.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::pin::Pin;
use std::sync::Once;
use std::task::{Context, Poll};

use crate::failure::{Promise, Violation};
use crate::log::{Event, Log};
use crate::notes;
use crate::progress::print;
use crate::seeds::Case;
use crate::story::LineKind;
use crate::world::{World, lock};

pub(crate) type Payload = Box<dyn Any + Send>;

/// Parts of tokio's panics about a missing driver, on turmoil and on madsim.
const NO_DRIVER_MESSAGES: [&str; 3] = ["but timers are disabled", "but IO is disabled", "there is no reactor running"];
const REAL_IO_HINT: &str = "a real socket or another part of the real tokio is used in a simulation: on madsim, depend on \
                       `madsim-tokio` under the name `tokio`; on turmoil, take sockets from `process_hub::turmoil::net`. \
                       Run the other end with `Simulation::host`. Files and processes are never simulated: put them behind a resource";
const THREAD_HINT: &str = "madsim cannot simulate a thread, which `tokio::fs` needs too: use a task, or put the work behind \
                           a resource and give the simulation a fake";
/// Part of tokio's own panic after that of a spawned task, on turmoil with `--cfg tokio_unstable`.
const SHUTDOWN_MESSAGE: &str = "configured to shut down on unhandled panic";
/// The standard library's last panic before it aborts the process.
const ABORT_MESSAGE: &str = "panic in a destructor during cleanup";
/// The beginnings of the panics at `platform::LONGEST`, on madsim and on turmoil.
const ENDLESS_MESSAGES: [&str; 2] = ["time limit exceeded: ", "the simulation cannot continue: Ran for duration"];
const ENDLESS_HINT: &str = "the scenario still runs after a simulated day: look for a wait without a limit";

thread_local! {
    /// The panics that the story lacks, each with its machine. The hook cannot log them, because the log may be locked.
    static UNLOGGED: RefCell<Vec<(Option<usize>, Violation)>> = const { RefCell::new(Vec::new()) };
    static CASE: RefCell<Option<Case>> = const { RefCell::new(None) };
    static SILENT: Cell<bool> = const { Cell::new(false) };
    /// Whether [`poll_catching_panic`] is running. It returns panics to its caller, so they are not counted in
    /// `STRAYS`.
    static POLLING: Cell<bool> = const { Cell::new(false) };
    static STRAYS: Cell<u64> = const { Cell::new(0) };
    /// The run's first panic, with the name of its child. Later panics are often its consequences.
    static FIRST: RefCell<Option<Violation>> = const { RefCell::new(None) };
    /// The message and the source location of this thread's last panic.
    static LAST: RefCell<(String, Option<String>)> = const { RefCell::new((String::new(), None)) };
}

/// Records this thread's panics and, unless `silent`, forwards them to the previous panic hook. Panics of other threads
/// are always forwarded.
pub(crate) fn install_hook(case: &Case, silent: bool) {
    static HOOK: Once = Once::new();

    HOOK.call_once(|| {
        let former = take_hook();
        set_hook(Box::new(move |panic| {
            let mut message = text(panic.payload());
            let location = panic.location().map(ToString::to_string);
            if message.contains(SHUTDOWN_MESSAGE) && notes::world().is_some() {
                return;
            }

            if message == ABORT_MESSAGE {
                announce_abort();
            }

            // madsim refuses a thread through an error code, on which the standard library asserts.
            if message.contains("left: -1")
                && location
                    .as_ref()
                    .is_some_and(|at| at.contains("std/src/sys/") && at.contains("thread"))
            {
                message = THREAD_HINT.to_owned();
            }

            let is_real_io = message == REAL_IO_HINT && notes::world().is_some();
            if notes::world().is_some() {
                let violation = Violation {
                    promise: Promise::NoPanic,
                    text: message.clone(),
                    source_location: location.clone(),
                };
                let who = notes::current_owner().map_or_else(|| "a task".to_owned(), |owner| owner.1.to_string());
                let first = Violation { text: format!("{who} panicked: {message}"), ..violation.clone() };
                let _ = FIRST.try_with(|slot| _ = slot.borrow_mut().get_or_insert(first));
                let _ = UNLOGGED.try_with(|all| {
                    all.borrow_mut()
                        .push((notes::current_process().map(|it| it.machine), violation))
                });
            }

            // Ignore the result: `try_with` fails only while the thread is exiting.
            let _ = LAST.try_with(|last| last.replace((message, location)));
            STRAYS.set(STRAYS.get() + u64::from(!POLLING.get()));
            if !SILENT.get() && !is_real_io {
                former(panic);
            }
        }));
    });
    SILENT.set(silent);
    CASE.set(Some(case.clone()));
}

/// An abort leaves no report, and loses all output that the test runner has captured.
fn announce_abort() {
    let Ok(Some(case)) = CASE.try_with(|case| case.borrow().clone()) else { return };
    let Violation { text, source_location, .. } = first();
    let place = source_location.unwrap_or_default();
    print(format_args!(
        "{text} ({place}), and so did a destructor. The process aborts. To repeat it: SIM_CASE={case}"
    ));
}

/// Adds the latest panics to the story. A real socket or thread ends the run at once, even if children may panic.
pub(crate) fn log(world: &World) {
    if UNLOGGED.with_borrow(Vec::is_empty) {
        return;
    }

    for (machine, panic) in UNLOGGED.take() {
        let on = machine
            .map(|machine| format!(" on {}", world.name(machine)))
            .unwrap_or_default();
        let at = panic
            .source_location
            .as_ref()
            .map(|place| format!(" at {place}"))
            .unwrap_or_default();
        let does = if panic.text == REAL_IO_HINT {
            format!("uses the real tokio{at}")
        } else {
            format!("panics{at}: {}", panic.text)
        };
        world.log(machine.unwrap_or(0), Event::Custom(LineKind::Failure, format!("A task{on} {does}.")));

        if [REAL_IO_HINT, THREAD_HINT].contains(&panic.text.as_str()) {
            lock(&world.log).record_violation(panic);
        }
    }
}

/// Adds a panic that has ended the simulator to the story, at the time of the last event.
pub(crate) fn log_fatal(log: &mut Log) {
    for (_, Violation { text, source_location: place, .. }) in
        UNLOGGED.take().into_iter().filter(|(_, it)| it.text != REAL_IO_HINT)
    {
        let line = format!("A task panics at {}: {text}.", place.unwrap_or_default());
        log.push(log.end, 0, Event::Custom(LineKind::Failure, line));
    }
}

pub(crate) fn has_any() -> bool {
    LAST.with_borrow(|(_, location)| location.is_some())
}

/// The user's code has caught all panics so far, so none of them can be the run's failure.
pub(crate) fn forget_caught() {
    FIRST.set(None);
}

/// The run's first panic.
pub(crate) fn first() -> Violation {
    FIRST.with_borrow(Clone::clone).unwrap_or_else(|| {
        let (message, source_location) = last();
        Violation {
            promise: Promise::NoPanic,
            text: format!("a task panicked: {message}"),
            source_location,
        }
    })
}

pub(crate) fn last() -> (String, Option<String>) {
    LAST.with_borrow(Clone::clone)
}

/// How often tasks that were spawned directly on the simulator have panicked on this thread. tokio swallows those panics.
pub(crate) fn spawned_task_panics() -> u64 {
    STRAYS.get()
}

pub(crate) fn violation(promise: Promise, panic: &Payload) -> Violation {
    let text = text(&**panic);
    let (last, source_location) = last();
    if text.contains(SHUTDOWN_MESSAGE) {
        let text = format!(
            "a task of `tokio::spawn` panicked with \"{last}\", which ends a run on turmoil: if the task may panic, \
                            use `ctx.spawn` and `may_panic()`"
        );
        return Violation { promise: Promise::NoPanic, text, source_location };
    }

    if ENDLESS_MESSAGES.iter().any(|start| text.starts_with(start)) {
        return Violation { promise, text: ENDLESS_HINT.to_owned(), source_location: None };
    }

    Violation { promise, text: if last == THREAD_HINT { last } else { text }, source_location }
}

pub(crate) fn poll_catching_panic<F: Future>(
    future: Pin<&mut F>,
    cx: &mut Context<'_>,
) -> Poll<Result<F::Output, Payload>> {
    let outer = POLLING.replace(true);
    let polled = catch_unwind(AssertUnwindSafe(|| future.poll(cx)));
    POLLING.set(outer);
    polled?.map(Ok)
}

fn text(payload: &(dyn Any + Send)) -> String {
    let text = payload
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| payload.downcast_ref().copied());
    let text = text.unwrap_or("a panic without a message");
    if NO_DRIVER_MESSAGES.iter().any(|part| text.contains(part)) {
        REAL_IO_HINT
    } else {
        text
    }
    .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_limit_of_a_simulator_becomes_advice() {
        let panic: Payload = Box::new("time limit exceeded: 58508867s");
        assert_eq!(violation(Promise::Assertion, &panic).text, ENDLESS_HINT);
    }
}
