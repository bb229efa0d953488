//! The guard against a callback that awaits something which needs the callback's own end.
//!
//! A handle names what it awaits, and the loop decides in `event_loop/children/self_waits.rs`. A message takes the same
//! question along in its own command, because a refused message must not be sent.

use std::future::{Future, pending, poll_fn};
use std::task::Poll;

use process_hub_core::id::{ChildId, HubId, Pid};
use tokio::sync::{mpsc, oneshot};

use crate::instance::current::CurrentInstance;
use crate::runtime::wait::unless;
use crate::shared::error::{Closed, SelfWait};
use crate::shared::{Command, NodeShared, await_answer};

/// The instances that must finish their running callbacks before a wait can end.
#[derive(Clone, Debug)]
pub(crate) enum Awaited {
    /// The start or the end of these children.
    Children(HubId, Vec<ChildId>),
    Move(HubId, ChildId),
    /// The end of one instance.
    Instance(HubId, Pid),
    /// The end of all instances of a hub on this node.
    Hub(HubId),
    /// The end of all instances on this node.
    Node,
}

impl Awaited {
    /// Awaits `outcome`, unless a callback does so that holds the outcome up. Such a callback gets the error, and
    /// `outcome` is dropped. An outcome that is ready first wins, as a refusal of the request does.
    pub(crate) async fn guard<T>(
        self,
        commands: &mpsc::Sender<Command>,
        outcome: impl Future<Output = T>,
    ) -> Result<T, SelfWait> {
        match unless(outcome, self.self_wait(commands)).await {
            Ok(self_wait) => Err(self_wait),
            Err(outcome) => Ok(outcome),
        }
    }

    /// Like [`Awaited::guard`], for an operation of several steps. If a callback begins it, all steps still happen.
    pub(crate) async fn guard_steps<T: Send + 'static>(
        self,
        node: &NodeShared,
        steps: impl Future<Output = Result<T, Closed>> + Send + 'static,
    ) -> Result<Result<T, Closed>, SelfWait> {
        if CurrentInstance::get().is_none() {
            return Ok(steps.await);
        }

        let (answer, outcome) = oneshot::channel();
        node.runtime.spawn(Box::pin(async move { drop(answer.send(steps.await)) }));
        self.guard(&node.commands, async { outcome.await.unwrap_or(Err(Closed)) }).await
    }

    /// For a wait whose result cannot be an error: lets the loop log its warning, if a callback polls the wait. Returns
    /// whether the loop was asked.
    pub(crate) fn warn_in_callback(commands: &mpsc::Sender<Command>, awaited: impl FnOnce() -> Self) -> bool {
        let Some(waiter) = CurrentInstance::get() else { return false };
        let (answer, _) = oneshot::channel();
        commands
            .try_send(Command::CheckWait { waiter, awaited: awaited(), answer })
            .is_ok()
    }

    /// Completes only if a callback polls it, and holds up what is awaited.
    async fn self_wait(self, commands: &mpsc::Sender<Command>) -> SelfWait {
        // A future may pass from a task to a callback, and the outcome's waker then causes the next poll.
        let waiter = poll_fn(|_| CurrentInstance::get().map_or(Poll::Pending, Poll::Ready)).await;

        let (answer, verdict) = oneshot::channel();
        let is_asked = commands
            .send(Command::CheckWait { waiter, awaited: self, answer })
            .await
            .is_ok();
        if is_asked
            && let Ok(Some(self_wait)) = await_answer(commands, verdict).await
            // The callback may have passed the future on to a task meanwhile.
            && CurrentInstance::get() == Some(waiter)
        {
            return self_wait;
        }

        pending().await
    }
}
