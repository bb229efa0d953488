//! Monitors: awaiting the end of an instance on any node.

use std::pin::Pin;
use std::task::{self, Poll};
use std::time::Duration;

use process_hub_core::id::{ChildId, Pid};
use process_hub_core::monitor::{EndReason, MonitorError};
use tokio::sync::oneshot;

use crate::observe::witness::{Narrator, Topic};
use crate::runtime::wait::unless;
use crate::shared::{Awaited, AwaitedEnd, Command, Hub, await_answer};
use crate::{Child, ChildRef, Context, TaskKey};

/// A future for the end of one instance, from [`Hub::monitor`]. Dropping the monitor ends the watch.
///
/// When the future completes, this node's lookups no longer show the instance. If this node shuts down or leaves the
/// hub first, the reason is [`EndReason::Lost`].
#[derive(Debug)]
#[must_use = "dropping a monitor ends the watch"]
pub struct Monitor {
    pub(crate) pid: Pid,
    pub(crate) end: AwaitedEnd,
}

impl Monitor {
    /// The watched instance.
    #[must_use]
    pub fn pid(&self) -> &Pid {
        &self.pid
    }
}

impl Future for Monitor {
    type Output = EndReason;

    fn poll(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<EndReason> {
        let Self { pid, end } = &mut *self;
        end.poll(cx, |hub| Awaited::Instance(hub, pid.clone()))
    }
}

impl Hub {
    /// Waits for a child's next serving instance. Fails if the child ends first, or does not exist.
    async fn next_pid(&self, id: &ChildId) -> Result<Pid, MonitorError> {
        let serving = async {
            let mut pause = Duration::from_millis(5);
            loop {
                if let Some(pid) = self.child(id).pid() {
                    return pid;
                }
                self.runtime().sleep_until(self.runtime().now() + pause).await;
                pause = (pause * 2).min(Duration::from_secs(1));
            }
        };
        let ended = self.watch(id).await?;
        unless(ended, serving).await.map_err(|_| MonitorError::NotRunning(id.clone()))
    }

    /// Watches the instance that serves a child now. A restart or a move ends that instance, and so the monitor.
    ///
    /// # Errors
    /// When the child has no serving instance, and as [`Hub::monitor_pid`].
    pub async fn monitor(&self, id: &ChildId) -> Result<Monitor, MonitorError> {
        self.monitor_pid(id, self.child(id).pid().ok_or_else(|| MonitorError::NotRunning(id.clone()))?)
            .await
    }

    /// Watches one instance of a child. The instance may have ended already, or may still be starting.
    ///
    /// # Errors
    /// When this node has left the hub, or has too many monitors.
    pub async fn monitor_pid(&self, id: &ChildId, pid: Pid) -> Result<Monitor, MonitorError> {
        let closed = || MonitorError::UnknownHub(self.id().clone());
        let (answer, monitor) = oneshot::channel();
        let command = Command::Monitor { hub: self.id().clone(), id: id.clone(), pid: pid.clone(), answer };
        self.commands().send(command).await.map_err(|_| closed())?;
        let end = await_answer(self.commands(), monitor).await.map_err(|_| closed())??;
        Ok(Monitor { pid, end })
    }
}

/// # Monitors
impl<C: Child> Context<C> {
    /// Watches the instance that `other` addresses now, and runs `then` on this child once that instance has ended.
    /// If no instance serves, waits for the next one. To pass over moves, use [`Context::watch`].
    ///
    /// `then` also gets the errors of [`Hub::monitor`]. The watch ends with this instance, or with
    /// [`Context::cancel_task`].
    pub fn monitor<D: Child>(
        &mut self,
        other: &ChildRef<D>,
        then: impl FnOnce(&mut C, Result<EndReason, MonitorError>, &mut Self) + Send + 'static,
    ) -> TaskKey {
        let hub = other.hub.clone();
        let id = other.id().clone();
        let pid = other.pid.as_deref().cloned().or_else(|| other.pid());
        let narrator = Narrator::of(self);
        narrator.note_on(Topic::Watch(other.hub.id(), other.id()), format_args!("watches {id}"));

        let ended = async move {
            let ended = async {
                let pid = match pid {
                    Some(pid) => pid,
                    None => Box::pin(hub.next_pid(&id)).await?,
                };
                Ok::<_, MonitorError>(hub.monitor_pid(&id, pid).await?.await)
            };

            let ended = ended.await;
            narrator.note_on(Topic::Loss, format_args!("ends its watch of {id} with {ended:?}"));
            ended
        };

        self.spawn_helper(ended, then)
    }
}
