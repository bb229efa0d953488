//! Catches the panics that fail a run, and silences those that occur during shrinking.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::pin::Pin;
use std::sync::Once;
use std::task::{Context, Poll};

use crate::failure::{Promise, Violation};

pub(crate) type Payload = Box<dyn Any + Send>;

thread_local! {
    static SILENT: Cell<bool> = const { Cell::new(false) };
    /// Whether [`poll`] is running. It catches panics and returns them to its caller, so they are not counted in
    /// `STRAYS`.
    static POLLING: Cell<bool> = const { Cell::new(false) };
    static STRAYS: Cell<u64> = const { Cell::new(0) };
    /// The message and the source location of this thread's last panic.
    static LAST: RefCell<(String, Option<String>)> = const { RefCell::new((String::new(), None)) };
}

/// Records this thread's panics and, unless `silent`, forwards them to the previous panic hook. Panics of other threads
/// are always forwarded.
pub(crate) fn watch(silent: bool) {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let former = take_hook();
        set_hook(Box::new(move |panic| {
            let noted = (text(panic.payload()), panic.location().map(ToString::to_string));
            // Ignore the result: `try_with` fails only while the thread is exiting.
            let _ = LAST.try_with(|last| last.replace(noted));
            STRAYS.set(STRAYS.get() + u64::from(!POLLING.get()));
            if !SILENT.get() {
                former(panic);
            }
        }));
    });
    SILENT.set(silent);
}

pub(crate) fn last() -> (String, Option<String>) {
    LAST.with_borrow(Clone::clone)
}

/// How often tasks that were spawned directly on the simulator have panicked on this thread. tokio swallows those panics.
pub(crate) fn strays() -> u64 {
    STRAYS.get()
}

pub(crate) fn violation(promise: Promise, panic: &Payload) -> Violation {
    Violation { promise, text: text(&**panic), place: last().1 }
}

pub(crate) fn poll<F: Future>(future: Pin<&mut F>, cx: &mut Context<'_>) -> Poll<Result<F::Output, Payload>> {
    let outer = POLLING.replace(true);
    let polled = catch_unwind(AssertUnwindSafe(|| future.poll(cx)));
    POLLING.set(outer);
    polled?.map(Ok)
}

fn text(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<String>().map(String::as_str).or_else(|| payload.downcast_ref().copied());
    text.unwrap_or("a panic without a message").to_owned()
}
