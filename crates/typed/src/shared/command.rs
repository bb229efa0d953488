//! Commands from handles to the driver, and helpers that send them and await the answer.

use process_hub_core::__private::leave::Situation;
use process_hub_core::Time;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{ChildId, HubId, Pid};
use process_hub_core::monitor::{MonitorError, WatchFrom};
use tokio::sync::{mpsc, oneshot};

use crate::instance::current::CurrentInstance;
use crate::instance::direct::Ticket;
use crate::runtime::wait::unless;
use crate::shared::error::{CallError, Closed, SaveError, SelfWait};
use crate::shared::hooks::{Change, HookError};
use crate::shared::{Awaited, AwaitedEnd, Hub, OpenedWatch};

/// A command from a handle to the driver.
#[derive(Debug)]
pub(crate) enum Command {
    /// A request for the core.
    Request { request: Request, answer: oneshot::Sender<Reply> },
    /// A message to a child: a call, or a cast. `ticket` holds back the local direct path, and `hold` the remote one.
    Message {
        request: Request,
        sent_at: Time,
        ticket: Option<Ticket>,
        hold: Ticket,
        /// The instance whose callback awaits the answer.
        sender: Option<CurrentInstance>,
        /// An `Err` is final: the handle must not send the message again.
        answer: oneshot::Sender<Result<Reply, CallError>>,
    },
    /// Watch an instance.
    Monitor { hub: HubId, id: ChildId, pid: Pid, answer: oneshot::Sender<Result<AwaitedEnd, MonitorError>> },
    /// Opens a watch.
    Watch { hub: HubId, id: ChildId, from: WatchFrom, answer: oneshot::Sender<Result<OpenedWatch, MonitorError>> },
    /// Check whether the running callback of `waiter` holds up what it awaits.
    CheckWait { waiter: CurrentInstance, awaited: Awaited, answer: oneshot::Sender<Option<SelfWait>> },
    /// Save a hub now.
    Save { hub: HubId, answer: oneshot::Sender<Result<(), SaveError>> },
    /// Open a new hub on this node.
    Open { hub: Hub, answer: oneshot::Sender<Result<(), crate::shared::error::OpenHubError>> },
    /// Register or cancel hook handlers.
    Hooks { hub: HubId, change: Change, answer: oneshot::Sender<Result<(), HookError>> },
    /// Report the metrics now.
    #[cfg(feature = "metrics")]
    Measure { answer: oneshot::Sender<()> },
    /// Report whether the node could leave this hub, or all hubs.
    LeaveSituation { hub: Option<HubId>, answer: oneshot::Sender<Situation> },
    /// Report the condition of the node.
    Checkup { answer: oneshot::Sender<crate::Checkup> },
    /// Report the condition of an instance.
    Instance { hub: HubId, sequence: u64, answer: oneshot::Sender<Option<crate::observe::checkup::InstanceCheckup>> },
    /// Send a datagram to another node.
    #[cfg(feature = "streams")]
    Datagram { hub: HubId, to: process_hub_core::id::NodeId, payload: bytes::Bytes },
    /// Report that this node cannot run a child.
    CannotRun { hub: HubId, id: ChildId, reason: smol_str::SmolStr },
    /// Open or discard the account of a leave that a drain prepares.
    Account { hub: HubId, is_open: bool },
    /// A leave waits for the service of this process.
    ServiceOpen,
    /// That service has ended, and the leave has this much time left.
    ServiceEnded { time_left: std::time::Duration },
    /// Shut the node down at once.
    Shutdown,
}

/// Sends a request and waits for its reply. Once the request is sent, dropping the future does not cancel it.
pub(crate) async fn ask(commands: &mpsc::Sender<Command>, request: Request) -> Result<Reply, Closed> {
    let reply = submit(commands, request).await?;
    await_answer(commands, reply).await
}

/// Waits for a command's answer, or for the node to end. Waiting only for the answer could hang: a command that is sent
/// just as the node ends stays in the channel, and is never answered.
pub(crate) async fn await_answer<T>(
    commands: &mpsc::Sender<Command>,
    mut answer: oneshot::Receiver<T>,
) -> Result<T, Closed> {
    match unless(&mut answer, commands.closed()).await {
        Err(answer) => answer.map_err(|_| Closed),
        // The answer may have arrived between the polls of the two futures.
        Ok(()) => answer.try_recv().map_err(|_| Closed),
    }
}

/// Asks the core whether the node could leave `hub`, or all hubs.
pub(crate) async fn leave_situation(commands: &mpsc::Sender<Command>, hub: Option<HubId>) -> Result<Situation, Closed> {
    let (answer, situation) = oneshot::channel();
    commands
        .send(Command::LeaveSituation { hub, answer })
        .await
        .map_err(|_| Closed)?;
    await_answer(commands, situation).await
}

/// Sends a request, and returns the receiver for its reply.
pub(crate) async fn submit(
    commands: &mpsc::Sender<Command>,
    request: Request,
) -> Result<oneshot::Receiver<Reply>, Closed> {
    let (answer, reply) = oneshot::channel();
    commands.send(Command::Request { request, answer }).await.map_err(|_| Closed)?;
    Ok(reply)
}
