//! Connects a running callback to its child's rows, and drops the callback if a read cannot be answered.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Mutex;
use std::task::Poll;
use std::time::Duration;

use process_hub_typed::Runtime;
use process_hub_typed::core::Time;

use super::{DurableLayer, lock};
use crate::machine::{Address, Page, Ran};
use crate::store::Select;

/// The most reads of one callback. Its timeout pauses during reads, so this ends a callback that reads for ever.
const MOST_READS: u32 = 10_000;

pub(crate) struct Reader {
    node: DurableLayer,
    address: Address,
    state: Mutex<Reads>,
}

#[derive(Default)]
struct Reads {
    count: u32,
    /// How many reads are under way, and since when there has been one.
    pending: Option<(u32, Time)>,
    /// How long the callback has waited for its earlier reads.
    waited: Duration,
    /// The result of a callback that must be dropped.
    end: Option<Ran>,
}

/// Pauses the callback's timeout while it exists.
struct Pause<'a>(&'a Reader);

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        let mut reads = lock(&self.0.state);
        match reads.pending.take() {
            Some((1, since)) => reads.waited += self.0.node.layer.now().since(since),
            pending => reads.pending = pending.map(|(count, since)| (count - 1, since)),
        }
    }
}

impl Reader {
    pub(super) fn new(node: DurableLayer, address: Address) -> Self {
        Self { node, address, state: Mutex::default() }
    }

    /// The first rows that `select` asks for by their names, as the child has them before this callback.
    pub(crate) async fn read(&self, select: Select, limit: usize) -> Page {
        let (count, _pause) = {
            let mut reads = lock(&self.state);
            reads.pending.get_or_insert((0, self.node.layer.now())).0 += 1;
            reads.count += 1;
            (reads.count, Pause(self))
        };

        if count > MOST_READS {
            let text = format!("it has read rows {MOST_READS} times in one turn: read pages, or go on in an alarm");
            return self.end(Ran::Failed(text)).await;
        }

        match self.node.look_up(self.address.clone(), select, limit).await {
            Some(page) => page,
            None => self.end(Ran::Dropped).await,
        }
    }

    /// Ends the callback with this result.
    pub(crate) async fn end<T>(&self, ran: Ran) -> T {
        lock(&self.state).end.get_or_insert(ran);
        pending().await
    }

    /// Runs a callback for at most `limit`, not counting its reads. Rule 26: an outage must not become its outcome.
    pub(super) async fn supervise(&self, limit: Duration, callback: impl Future<Output = Ran>) -> Ran {
        let layer = &self.node.layer;
        let mut callback = pin!(callback);
        let mut timer = None;
        let began = layer.now();
        poll_fn(|cx| {
            let polled = callback.as_mut().poll(cx);
            let mut reads = lock(&self.state);
            if let Some(end) = reads.end.take() {
                return Poll::Ready(end);
            }
            if polled.is_ready() || reads.pending.is_some() {
                return polled;
            }

            let deadline = began + limit + reads.waited;
            timer.take_if(|(at, _)| *at != deadline);

            let (_, sleep) = timer.get_or_insert_with(|| (deadline, Box::pin(layer.sleep_until(deadline))));
            sleep
                .as_mut()
                .poll(cx)
                .map(|()| Ran::Failed(format!("it took more than {limit:?}")))
        })
        .await
    }
}
