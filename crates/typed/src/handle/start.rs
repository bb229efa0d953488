//! Starting children.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::time::Duration;

use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::monitor::{MonitorError, WatchFrom};
use process_hub_core::request::{
    ChildFailure, Failure, OnFailure, StartError as Refusal, StartOptions, StartOutcome, StartResult,
};
use process_hub_core::spec::{ChildSpec, Metadata};

use crate::handle::save::{SaveWait, submit_durably};
use crate::handle::{ChildWatch, Pending};
use crate::runtime::BoxFuture;
use crate::shared::error::{Closed, SaveError, StartError};
use crate::shared::{Awaited, Hub, ask};

/// A request to start children. Await it to get the outcome, call [`StartChildren::submit`] to await the outcome later,
/// or call [`StartChildren::initiate`] to return without waiting until the children run. The request does nothing until
/// it is used in one of these ways.
#[cfg_attr(not(doctest), doc = include_str!("../examples/start_options.md"))]
#[derive(Clone, Debug)]
#[must_use = "nothing is started until this is awaited, submitted or initiated"]
pub struct StartChildren {
    hub: Hub,
    children: Vec<ChildSpec>,
    options: StartOptions,
    wait_for_save: bool,
    silent: bool,
    wait_for_quorum: bool,
}

/// How often a start that waits for a quorum checks again.
const QUORUM_POLL_PERIOD: Duration = Duration::from_millis(100);

impl StartChildren {
    pub(crate) fn new(hub: Hub, children: Vec<ChildSpec>) -> Self {
        Self {
            hub,
            children,
            options: StartOptions::default(),
            wait_for_save: false,
            silent: false,
            wait_for_quorum: false,
        }
    }

    /// Attaches this metadata to every child of the batch that has no metadata yet.
    pub fn metadata(mut self, metadata: Metadata) -> Self {
        for child in self.children.iter_mut().filter(|child| child.metadata.is_empty()) {
            child.metadata = metadata.clone();
        }
        self
    }

    /// Attaches this metadata to one child of the batch, in place of any other.
    pub fn child_metadata(mut self, id: &ChildId, metadata: Metadata) -> Self {
        if let Some(child) = self.children.iter_mut().find(|child| child.id == *id) {
            child.metadata = metadata;
        }
        self
    }

    /// Sets how one child's failure affects the rest of the batch. Default: [`OnFailure::Continue`].
    pub fn on_failure(mut self, on_failure: OnFailure) -> Self {
        self.options.on_failure = on_failure;
        self
    }

    /// Whether to refuse the whole batch if any of its ids is already declared (registered as a child that should run).
    /// Default: yes.
    pub fn check_existing(mut self, check: bool) -> Self {
        self.options.check_existing = check;
        self
    }

    /// Chooses the nodes of each child under [`Guided`](process_hub_core::config::Distribution::Guided) distribution:
    /// one node for each copy, with the first owner listed first. The mapping must name every child of the batch;
    /// entries for other children are ignored. If a node is absent, its children wait for it. Default: no mapping,
    /// which is required under all other distributions.
    ///
    /// If the mapping is missing or invalid, the whole batch is refused with `MissingChildMapping`,
    /// `InvalidChildMapping`, `ChildMappingMismatch` or `ChildReplicationMismatch`, wrapped in [`StartError::Refused`].
    pub fn child_mapping<N>(mut self, mapping: impl IntoIterator<Item = (ChildId, N)>) -> Self
    where
        N: IntoIterator<Item = NodeId>,
    {
        let nodes = |(id, nodes): (ChildId, N)| (id, nodes.into_iter().collect());
        self.options.child_mapping = Some(mapping.into_iter().map(nodes).collect());
        self
    }

    /// One deadline for the whole start. Default 10 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout;
        self
    }

    /// If `true`, answers only after this node's store has saved the start, so that the start survives a crash of all
    /// nodes: see [`Hub::save`]. Saving has its own timeout, of the same length as the start's. If that expires, the
    /// error is [`StartError::NotSaved`]. A node without a store refuses such a start. Default: `false`.
    pub fn wait_for_save(mut self, wait: bool) -> Self {
        self.wait_for_save = wait;
        self
    }

    /// Makes an awaited start wait while the hub has no quorum or too many open requests. The deadline counts from when
    /// the hub accepts the start. Default: the start is rejected at once.
    pub fn wait_for_quorum(mut self, wait: bool) -> Self {
        self.wait_for_quorum = wait;
        self
    }

    /// Does not log children that fail to start; hook events and the result still report them. Default: an awaited
    /// start logs them.
    pub fn disable_logging(mut self, disable: bool) -> Self {
        self.silent = disable;
        self
    }

    /// Declares the children (registers that they should run), and returns without waiting until they run.
    ///
    /// # Errors
    /// When the whole batch is rejected and nothing is started, or the deadline passed before all children were
    /// declared.
    pub async fn initiate(mut self) -> Result<(), StartError> {
        self.options.wait = false;
        let save_wait = self.save_wait()?;
        self.check().await?;

        let (hub, request) = self.request();
        match ask(hub.commands(), request).await? {
            Reply::Start(outcome) => match outcome? {
                StartOutcome::Initiated => Ok(save_wait.wait(&hub).await?),
                StartOutcome::Done(_) => Err(Refusal::TimedOut.into()),
            },
            _ => Err(Closed.into()),
        }
    }

    /// Submits the start and returns at once, or once the hub's [`Distributor`](crate::Distributor) has checked it. The
    /// returned future yields the outcome, including a rejection.
    ///
    /// # Errors
    /// When the node was shut down.
    pub async fn submit(mut self) -> Result<Pending<StartResult, StartError>, Closed> {
        let save_wait = self.save_wait();
        if let Err(refusal) = self.check().await {
            return Ok(Pending::new(async { Err(refusal) }));
        }

        let awaited = self.awaited();
        let (hub, request) = self.request();
        submit_durably(hub, request, awaited, save_wait, outcome).await
    }

    /// Awaits the start, and returns a [watch](Hub::watch) for each child in [`StartResult::started`], in that order.
    /// The watches begin before the children do, so even the shortest job reports its reason.
    ///
    /// # Errors
    /// As an awaited start. A node with too many watches refuses the batch as overloaded.
    pub async fn watched(self) -> Result<(StartResult, Vec<ChildWatch>), StartError> {
        let mut watches = BTreeMap::new();
        for child in &self.children {
            match self.hub.watch_from(&child.id, WatchFrom::Start).await {
                Ok(watch) => _ = watches.insert(child.id.clone(), watch),
                Err(MonitorError::TooMany(count)) => return Err(Refusal::Overloaded(count).into()),
                Err(_) => return Err(Closed.into()),
            }
        }

        let result = self.await?;
        let started = result.started.iter().filter_map(|(id, _)| watches.remove(id)).collect();
        Ok((result, started))
    }

    async fn check(&mut self) -> Result<(), StartError> {
        self.options.timeout = self.hub.check_start(&self.children, self.options.timeout).await?;
        Ok(())
    }

    fn awaited(&self) -> Awaited {
        let ids = self.children.iter().map(|child| child.id.clone());
        Awaited::Children(self.hub.id().clone(), ids.collect())
    }

    fn save_wait(&self) -> Result<SaveWait, SaveError> {
        SaveWait::new(&self.hub, self.wait_for_save, self.options.timeout)
    }

    fn request(self) -> (Hub, Request) {
        let Self { hub, children, options, .. } = self;
        let id = hub.id().clone();
        (hub, Request::Start { hub: id, children, options })
    }

    /// Sends the start to the driver. With `wait_for_quorum`, retries while the hub has no quorum or is overloaded.
    async fn ask(self) -> Result<Reply, Closed> {
        let hub = self.hub.clone();
        if !self.wait_for_quorum {
            return ask(hub.commands(), self.request().1).await;
        }

        loop {
            // A hub that has ended may stay locked. Ask it anyway, so that the wait ends with its error.
            let awaits_quorum = hub.is_locked() && hub.is_alive();
            if !awaits_quorum {
                match ask(hub.commands(), self.clone().request().1).await? {
                    Reply::Start(Err(Refusal::Locked(_) | Refusal::Overloaded(_))) => {}
                    reply => return Ok(reply),
                }
            }

            let runtime = hub.runtime();
            runtime.sleep_until(runtime.now() + QUORUM_POLL_PERIOD).await;
        }
    }
}

fn outcome(reply: Reply) -> Result<StartResult, StartError> {
    match reply {
        Reply::Start(Ok(StartOutcome::Done(result))) => Ok(result),
        Reply::Start(Err(error)) => Err(error.into()),
        _ => Err(Closed.into()),
    }
}

/// Logs a start that has not succeeded. Its child may run all the same, unless the batch was rolled back.
pub(super) fn log_failure(hub: &Hub, failure: &Failure, rollback: bool) {
    let text = match failure.reason {
        ChildFailure::Timeout if !rollback => {
            "a start was not confirmed in time: the child stays declared, and may run"
        }
        ChildFailure::Superseded if !rollback => "a concurrent start of the child has won",
        _ => "a child was not started",
    };
    crate::log::warn!(hub = %hub.id(), id = %failure.id, reason = failure.reason.to_string(), "{text}");
}

impl IntoFuture for StartChildren {
    type Output = Result<StartResult, StartError>;
    type IntoFuture = BoxFuture<Self::Output>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            let hub = self.hub.clone();
            let silent = self.silent;
            let save_wait = self.save_wait()?;
            self.check().await?;

            let awaited = self.awaited();
            let result = outcome(awaited.guard(hub.commands(), self.ask()).await??)?;
            if !silent {
                for failure in &result.errors {
                    log_failure(&hub, failure, result.rollback);
                }
            }

            save_wait.wait(&hub).await?;
            Ok(result)
        })
    }
}
