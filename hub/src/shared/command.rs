//! Commands from handles to the driver, and helpers that send them and await the answer.

use process_hub_core::LastCopies;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::HubId;
use tokio::sync::{mpsc, oneshot};

use crate::direct::Ticket;
use crate::error::{Closed, SaveError};
use crate::hooks::{Change, HookError};
use crate::shared::Hub;
use crate::wait::unless;

/// What a handle asks of the driver.
#[derive(Debug)]
pub(crate) enum Command {
    /// Something for the core.
    Request { request: Request, answer: oneshot::Sender<Reply> },
    /// A call or a cast.
    Message { request: Request, ticket: Option<Ticket>, answer: oneshot::Sender<Reply> },
    /// Save a hub now.
    Save { hub: HubId, answer: oneshot::Sender<Result<(), SaveError>> },
    /// A new hub on this node.
    Open { hub: Hub, answer: oneshot::Sender<Result<(), crate::error::OpenHubError>> },
    /// Other handlers of hook events.
    Hooks { hub: HubId, change: Change, answer: oneshot::Sender<Result<(), HookError>> },
    /// Tell the recorder of metrics how things are.
    #[cfg(feature = "metrics")]
    Measure { answer: oneshot::Sender<()> },
    /// What would end if this node left all its hubs, or this one.
    LastCopies { hub: Option<HubId>, answer: oneshot::Sender<Vec<LastCopies>> },
    /// End everything at once.
    Shutdown,
}

/// Sends a request and waits for its one answer. Once sent, dropping the future changes nothing for the operation.
pub(crate) async fn ask(commands: &mpsc::Sender<Command>, request: Request) -> Result<Reply, Closed> {
    answered(commands, submit(commands, request).await?).await
}

/// What comes of a command. One that was sent at the very moment at which the node ended lies there unread, and is never answered.
pub(crate) async fn answered<T>(
    commands: &mpsc::Sender<Command>,
    mut answer: oneshot::Receiver<T>,
) -> Result<T, Closed> {
    match unless(&mut answer, commands.closed()).await {
        Err(answer) => answer.map_err(|_| Closed),
        // It may have come between the two looks.
        Ok(()) => answer.try_recv().map_err(|_| Closed),
    }
}

/// What would end, run nowhere and not come back if this node left all its hubs, or this one, though other nodes stay.
pub(crate) async fn last_copies(
    commands: &mpsc::Sender<Command>,
    hub: Option<HubId>,
) -> Result<Vec<LastCopies>, Closed> {
    let (answer, last) = oneshot::channel();
    commands.send(Command::LastCopies { hub, answer }).await.map_err(|_| Closed)?;
    answered(commands, last).await
}

/// Sends a request; its one answer comes through what is returned.
pub(crate) async fn submit(
    commands: &mpsc::Sender<Command>,
    request: Request,
) -> Result<oneshot::Receiver<Reply>, Closed> {
    let (answer, reply) = oneshot::channel();
    commands.send(Command::Request { request, answer }).await.map_err(|_| Closed)?;
    Ok(reply)
}
