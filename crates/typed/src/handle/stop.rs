//! Stopping children.

use std::future::IntoFuture;
use std::time::Duration;

use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::ChildId;
use process_hub_core::request::{StopError as Refusal, StopOptions, StopOutcome, StopResult};

use crate::handle::Pending;
use crate::handle::save::{SaveWait, submit_durably};
use crate::runtime::BoxFuture;
use crate::shared::error::{Closed, SaveError, StopError};
use crate::shared::{Awaited, Hub, ask};

/// A request to stop children. Await it to get the outcome, call [`StopChildren::submit`] to await the outcome later,
/// or call [`StopChildren::initiate`] to return without waiting until the children have ended. The request does nothing
/// until it is used in one of these ways.
#[derive(Debug)]
#[must_use = "nothing is stopped until this is awaited, submitted or initiated"]
pub struct StopChildren {
    hub: Hub,
    ids: Vec<ChildId>,
    options: StopOptions,
    wait_for_save: bool,
}

impl StopChildren {
    pub(crate) fn new(hub: Hub, ids: Vec<ChildId>) -> Self {
        Self { hub, ids, options: StopOptions::default(), wait_for_save: false }
    }

    /// One deadline for the whole stop. Default 10 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout;
        self
    }

    /// If `true`, answers only after this node's store has saved the stop, so that the stop survives a crash of all
    /// nodes: see [`Hub::save`]. Saving has its own timeout, of the same length as the stop's. If that expires, the
    /// error is [`StopError::NotSaved`]. A node without a store refuses such a stop. Default: `false`.
    pub fn wait_for_save(mut self, wait: bool) -> Self {
        self.wait_for_save = wait;
        self
    }

    /// Removes the children from the set of children that should run, and returns without waiting until they have
    /// ended.
    ///
    /// # Errors
    /// When the whole stop is rejected and nothing is stopped, or the deadline passed before all children were removed.
    pub async fn initiate(mut self) -> Result<(), StopError> {
        self.options.wait = false;
        let save_wait = self.save_wait()?;
        let (hub, request) = self.build_request();
        match ask(hub.commands(), request).await? {
            Reply::Stop(outcome) => match outcome? {
                StopOutcome::Initiated => Ok(save_wait.wait(&hub).await?),
                StopOutcome::Done(_) => Err(Refusal::TimedOut.into()),
            },
            _ => Err(Closed.into()),
        }
    }

    /// Submits the stop and returns at once. The returned future yields the outcome, including a rejection.
    ///
    /// # Errors
    /// When the node was shut down.
    pub async fn submit(self) -> Result<Pending<StopResult, StopError>, Closed> {
        let save_wait = self.save_wait();
        let awaited = Awaited::Children(self.hub.id().clone(), self.ids.clone());
        let (hub, request) = self.build_request();
        submit_durably(hub, request, awaited, save_wait, outcome).await
    }

    fn save_wait(&self) -> Result<SaveWait, SaveError> {
        SaveWait::new(&self.hub, self.wait_for_save, self.options.timeout)
    }

    fn build_request(self) -> (Hub, Request) {
        let Self { hub, ids, options, .. } = self;
        let id = hub.id().clone();
        (hub, Request::Stop { hub: id, ids, options })
    }
}

fn outcome(reply: Reply) -> Result<StopResult, StopError> {
    match reply {
        Reply::Stop(Ok(StopOutcome::Done(result))) => Ok(result),
        Reply::Stop(Err(error)) => Err(error.into()),
        _ => Err(Closed.into()),
    }
}

impl IntoFuture for StopChildren {
    type Output = Result<StopResult, StopError>;
    type IntoFuture = BoxFuture<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.submit().await?.await })
    }
}
