//! The driver's input channels: commands from handles, reports from children, events from links, and results from
//! the store.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use process_hub_core::Time;
use tokio::sync::mpsc;

use crate::runtime::{AnyRuntime, BoxFuture};
use crate::saved::WriteResult;
use crate::session::SessionEvent;
use crate::shared::{ChildReport, Command};

/// The most inputs taken from a channel at once. The links are flushed after each batch.
const BATCH: usize = 512;

/// The receivers of the driver's channels, and the batches taken from them.
pub(crate) struct Inbox {
    from_handles: mpsc::Receiver<Command>,
    from_children: mpsc::UnboundedReceiver<ChildReport>,
    from_links: mpsc::Receiver<SessionEvent>,
    from_store: mpsc::UnboundedReceiver<WriteResult>,
    written: Vec<WriteResult>,
    pub(crate) commands: Vec<Command>,
    pub(crate) reports: Vec<ChildReport>,
    pub(crate) news: Vec<SessionEvent>,
    sleep: Option<(Time, BoxFuture<()>)>,
}

/// Why a wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Woken {
    /// Inputs were received.
    Inputs,
    /// The timer expired.
    Time,
    /// The timeout was already due and no input arrived. The driver should yield to other tasks first.
    Busy,
}

impl Inbox {
    pub(crate) fn new(
        from_handles: mpsc::Receiver<Command>,
        from_children: mpsc::UnboundedReceiver<ChildReport>,
        from_links: mpsc::Receiver<SessionEvent>,
        from_store: mpsc::UnboundedReceiver<WriteResult>,
    ) -> Self {
        let (commands, reports, news) = (Vec::new(), Vec::new(), Vec::new());
        Self {
            from_handles,
            from_children,
            from_links,
            from_store,
            written: Vec::new(),
            commands,
            reports,
            news,
            sleep: None,
        }
    }

    /// Takes the results of all state writes that have finished.
    pub(crate) fn take_written(&mut self) -> Vec<WriteResult> {
        self.written.extend(std::iter::from_fn(|| self.from_store.try_recv().ok()));
        std::mem::take(&mut self.written)
    }

    /// Waits for an input, or until the time `wake`. `now` may be slightly out of date.
    pub(crate) async fn wait(&mut self, runtime: &AnyRuntime, now: Time, wake: Option<Time>) -> Woken {
        let due = wake.is_some_and(|at| at <= now);
        // Keep an existing timer that ends too early: most timers never expire, and creating one costs more than a
        // spurious wake-up.
        let ends = self.sleep.as_ref().map(|(at, _)| *at);
        if let Some(wake) = wake.filter(|wake| !due && ends.is_none_or(|at| at > *wake)) {
            self.sleep = Some((wake, runtime.sleep_until(wake)));
        }
        poll_fn(|cx| {
            let mut any = false;
            // The driver holds a sender of each, so no channel ever ends.
            any |= matches!(self.from_handles.poll_recv_many(cx, &mut self.commands, BATCH), Poll::Ready(1..));
            // Take all reports. Their number is bounded by the messages delivered to children, which can exceed a
            // batch.
            let reports = self.from_children.len().max(1);
            any |= matches!(self.from_children.poll_recv_many(cx, &mut self.reports, reports), Poll::Ready(1..));
            any |= matches!(self.from_links.poll_recv_many(cx, &mut self.news, BATCH), Poll::Ready(1..));
            // This channel has ended if the node keeps no states.
            any |= matches!(self.from_store.poll_recv_many(cx, &mut self.written, BATCH), Poll::Ready(1..));
            if any {
                return Poll::Ready(Woken::Inputs);
            }
            if due {
                return Poll::Ready(Woken::Busy);
            }
            match &mut self.sleep {
                Some((_, sleep)) => {
                    let woken = Pin::new(sleep).poll(cx).map(|()| Woken::Time);
                    if woken.is_ready() {
                        self.sleep = None;
                    }
                    woken
                }
                None => Poll::Pending,
            }
        })
        .await
    }
}
