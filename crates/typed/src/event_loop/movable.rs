//! Moves the driver to a new task when its task does not get to run.
//!
//! tokio keeps the task that was woken last on the waking thread, where no other thread can steal it. So a callback
//! that wakes the driver and then blocks would stall the node, although other threads are free.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use crate::runtime::{BoxFuture, Runtime};

/// A future that only the newest of its tasks polls.
pub(super) struct Movable(Mutex<State>);

struct State {
    future: Option<BoxFuture<()>>,
    newest_task: u64,
    /// Wakes the newest task, so that it ends when it is replaced.
    waker: Option<Waker>,
}

impl Movable {
    pub(super) fn new(future: BoxFuture<()>) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State { future: Some(future), newest_task: 0, waker: None })))
    }

    /// Continues the future in a new task, unless it is running at this moment or has panicked.
    pub(super) fn spawn(self: Arc<Self>, runtime: &impl Runtime) {
        let (task, replaced) = {
            let Ok(mut state) = self.0.try_lock() else { return };
            state.newest_task += 1;
            (state.newest_task, state.waker.take())
        };
        if let Some(waker) = replaced {
            waker.wake();
        }

        runtime.spawn(poll_fn(move |cx| {
            let Some(mut state) = self.0.lock().ok().filter(|state| state.newest_task == task) else {
                return Poll::Ready(());
            };
            state.waker.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
            let polled = state.future.as_mut().map_or(Poll::Ready(()), |future| future.as_mut().poll(cx));
            polled.map(|()| state.future = None)
        }));
    }
}
