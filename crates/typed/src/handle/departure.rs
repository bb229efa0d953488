//! Lets extensions finish their work before the core begins a leave. The core cannot wait for that work, and a node
//! that has left can no longer reach the others.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use process_hub_core::__private::leave::time_to_wait;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::status::Stayed;
use tokio::sync::oneshot;

use crate::layer::Layer;
use crate::shared::error::Closed;
use crate::shared::{Hub, NodeShared, ask, await_answer, leave_situation};

/// Gives the extensions of `hubs` up to two thirds of `deadline`, and then sends the request to leave with the time
/// that remains. A leave that guards last copies and would lose some is refused before the extensions begin.
pub(super) async fn depart(
    node: &Arc<NodeShared>,
    hubs: Vec<Hub>,
    deadline: Duration,
    request: impl Fn(Duration) -> Request + Send + 'static,
) -> Result<Reply, Closed> {
    let began = node.runtime.now();
    let mut tasks = Vec::new();
    let mut busy = Vec::new();
    for hub in &hubs {
        for extension in &hub.shared().extensions {
            if let Some(task) = extension.clone().before_leave(Layer::of(hub), began + time_to_wait(deadline)) {
                tasks.push(task);
                busy.push((extension.clone(), Layer::of(hub)));
            }
        }
    }

    if tasks.is_empty() {
        return ask(&node.commands, request(deadline)).await;
    }

    let shared = node.clone();
    let (answer, reply) = oneshot::channel();
    // In a task, because the leave goes on even if the caller drops its future.
    node.runtime.spawn(Box::pin(async move {
        let guards_last_copies = matches!(request(deadline), Request::TryLeave { guards_last_copies: true, .. });
        if guards_last_copies {
            let Ok(situation) = leave_situation(&shared.commands, None).await else { return };
            let mut last = situation.last_copies;
            last.retain(|last| hubs.iter().any(|hub| *hub.id() == last.hub));
            if !last.is_empty() {
                let _ = answer.send(Reply::Stayed(Stayed::LastCopies(last)));
                return;
            }
        }

        let mut poll_tasks = move |cx: &mut Context<'_>| {
            tasks.retain_mut(|task| task.as_mut().poll(cx).is_pending());
            if tasks.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        };

        // Programs take `NotReady::Leaving` as final, so a leave that may yet be refused does not report it.
        let is_forced = !matches!(request(deadline), Request::TryLeave { .. });
        let must_wait = is_forced && poll_fn(|cx| Poll::Ready(poll_tasks(cx).is_pending())).await;
        if must_wait {
            for hub in &hubs {
                hub.shared().update_readiness(|obstacles| obstacles.forced_leaves += 1);
            }
            poll_fn(poll_tasks).await;

            for hub in &hubs {
                hub.shared().update_readiness(|obstacles| obstacles.forced_leaves -= 1);
            }
        } else {
            poll_fn(poll_tasks).await;
        }

        let remaining = deadline.saturating_sub(shared.runtime.now().since(began));
        let Ok(reply) = ask(&shared.commands, request(remaining)).await else { return };
        if matches!(reply, Reply::Stayed(_)) {
            for (extension, layer) in busy {
                extension.stay(layer);
            }
        }

        let _ = answer.send(reply);
    }));

    await_answer(&node.commands, reply).await
}
