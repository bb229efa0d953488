//! Waiting until starts and stops are on the disk.

use std::future::poll_fn;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use process_hub_core::driver::{Reply, Request};
use tokio::sync::oneshot;

use crate::handle::Pending;
use crate::runtime::wait::unless;
use crate::shared::error::{Closed, SaveError, SelfWait};
use crate::shared::{Awaited, Command, Hub, await_answer, submit};

impl Hub {
    /// Saves the hub now, and waits until this node's store has written every start and stop that this node knew of
    /// when `save` was called. After that they survive a crash of all nodes. Each save writes the whole hub, so
    /// concurrent callers share a single save.
    ///
    /// # Errors
    /// See [`SaveError`]. The starts and stops stay in effect even if the save fails.
    pub async fn save(&self, timeout: Duration) -> Result<(), SaveError> {
        let (answer, saved) = oneshot::channel();
        // The mutex only makes this future `Sync`, as `Pending` requires.
        let mut sleep = Mutex::new(self.runtime().sleep_until(self.runtime().now() + timeout));
        let deadline = poll_fn(move |cx| sleep.get_mut().unwrap_or_else(PoisonError::into_inner).as_mut().poll(cx));
        self.commands()
            .send(Command::Save { hub: self.id().clone(), answer })
            .await
            .map_err(|_| Closed)?;

        unless(deadline, await_answer(self.commands(), saved))
            .await
            .map_err(|()| SaveError::Timeout(self.id().clone()))??
    }
}

/// Whether a start or a stop waits for the disk, and for how long.
#[derive(Clone, Copy, Debug)]
pub(super) struct SaveWait(Option<Duration>);

impl SaveWait {
    /// Fails if `wait_for_save` is set but the node has no store, so that the request changes nothing.
    pub(super) fn new(hub: &Hub, wait_for_save: bool, timeout: Duration) -> Result<Self, SaveError> {
        if wait_for_save && !hub.0.node.has_store {
            return Err(SaveError::NoStore(hub.id().clone()));
        }
        Ok(Self(wait_for_save.then_some(timeout)))
    }

    pub(super) async fn wait(self, hub: &Hub) -> Result<(), SaveError> {
        match self.0 {
            Some(timeout) => hub.save(timeout).await,
            None => Ok(()),
        }
    }
}

/// Submits a start or a stop. If it must be saved, the returned future also waits for that.
pub(super) async fn submit_durably<T, E>(
    hub: Hub,
    request: Request,
    awaited: Awaited,
    save_wait: Result<SaveWait, SaveError>,
    outcome: fn(Reply) -> Result<T, E>,
) -> Result<Pending<T, E>, Closed>
where
    T: Send + Sync + 'static,
    E: From<SaveError> + From<Closed> + From<SelfWait> + 'static,
{
    let save_wait = match save_wait {
        Ok(save_wait) => save_wait,
        Err(error) => return Ok(Pending::new(async { Err(error.into()) })),
    };
    let reply = submit(hub.commands(), request).await?;
    Ok(Pending::new(async move {
        let reply = awaited.guard(hub.commands(), await_answer(hub.commands(), reply)).await??;
        let result = outcome(reply)?;
        save_wait.wait(&hub).await?;
        Ok(result)
    }))
}
