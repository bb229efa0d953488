//! Callers outside the cluster: a workload of operations that can be shrunk, and calls that retry.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::core::id::ChildId;
use process_hub_typed::core::request;
use process_hub_typed::{CallError, Child, ChildRef, ChildSpec, GetOrStartError, Hub, SpecExt};
use rand::RngExt;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::failure::{Promise, Violation};
use crate::faults::DrawnEvent;
use crate::log::{Event, format_value};
use crate::platform::name;
use crate::story::LineKind;
use crate::transcript::Content;
use crate::world::{World, lock, rng_stream};

/// How long the first attempt of a call may take. The timeout doubles with each further attempt, up to the hub's
/// default call timeout.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(250);
const MAX_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const TIMED_OUT: &str = "the call times out";

impl Cluster {
    /// Runs `count` operations concurrently, at random times in the window set by
    /// [`Faults::between`](crate::Faults::between). Returns their results in order.
    ///
    /// Each operation gets a number that is unique in the run. Shrinking leaves operations out, so base your assertions
    /// on the results, not on `count`.
    pub async fn workload<T>(&self, count: u64, operation: impl AsyncFn(u64) -> T) -> Vec<T> {
        let first = lock(&self.world.log).operation_count;
        lock(&self.world.log).operation_count += count;
        let mut rng = rng_stream(self.world.seed, &format!("workload {first}"));
        let mut times: Vec<_> = (0..count).map(|_| self.plan.operation_time(&mut rng)).collect();
        times.sort();

        // If the time window for operations has already opened, shift it so that it opens now.
        let origin = self.began_at().max(self.world.now().saturating_sub(self.plan.window.start));
        let kept = (first..)
            .zip(times)
            .filter(|(number, _)| self.plan.keeps_event(DrawnEvent::Operation(*number)));
        let operation = &operation;
        run_staggered(
            &self.world,
            kept.map(|(number, at)| (origin + at, async move { operation(number).await }))
                .collect(),
        )
        .await
    }

    /// Picks a random item. The choice depends only on the seed and `key`, so shrinking does not change it.
    ///
    /// # Panics
    /// When there are no items.
    pub fn pick<T: Clone>(&self, key: impl Debug, items: &[T]) -> T {
        assert!(!items.is_empty(), "cannot pick from an empty list: give at least one item");
        items[rng_stream(self.world.seed, &format!("pick {key:?}")).random_range(0..items.len())].clone()
    }

    /// Calls a child as a client would: through a random node, and again through the next one until a reply arrives.
    /// The child may therefore receive the message more than once. Failure reports show the message and the reply.
    ///
    /// # Panics
    /// When `child` is not a valid id, or no reply has arrived two simulated minutes after the last fault.
    pub async fn call<C: Child<Message: Clone>>(&self, child: &str, message: C::Message) -> C::Reply {
        let id = ChildId::new(child).unwrap_or_else(|error| panic!("cannot call \"{child}\": {error}"));
        self.call_until_answered(id, None, Some(text_of(&message)), move |child| send::<C>(child, message.clone()))
            .await
    }

    /// Like [`Cluster::call`], but makes each attempt through a typed method:
    /// `cluster.ask("aida", async |show: ChildRef<Show>| show.book(7).await)`.
    ///
    /// # Panics
    /// In the same cases as `Cluster::call`.
    pub async fn ask<C: Child, T: Serialize>(
        &self,
        child: &str,
        attempt: impl AsyncFn(ChildRef<C>) -> Result<T, CallError>,
    ) -> T {
        let id = ChildId::new(child).unwrap_or_else(|error| panic!("cannot call \"{child}\": {error}"));
        self.call_until_answered(id, None, None, |child| attempt(child)).await
    }

    /// The hub on a machine that lists this child, or else the first that has its kind.
    fn hub_of_child<C: Child>(&self, index: usize, id: &ChildId) -> Option<Hub> {
        let hubs = self.latest_incarnation(index).hubs;
        let suitable = hubs.iter().filter(|hub| hub.kinds().any(|kind| kind.as_str() == C::KIND));
        suitable.min_by_key(|hub| hub.child(id).lookup().is_none()).cloned()
    }

    /// Like [`Cluster::call`], but each attempt first starts the child if it does not exist. So the call also works if
    /// the child has stopped itself, or was lost when all nodes crashed.
    ///
    /// # Panics
    /// In the same cases as `Cluster::call`, and when `args` cannot be encoded or a child of another kind has this
    /// name.
    pub async fn call_or_start<C: Child<Message: Clone>>(
        &self,
        child: &str,
        args: C::Args,
        message: C::Message,
    ) -> C::Reply {
        let spec = ChildSpec::of::<C>(child, args).unwrap_or_else(|error| panic!("cannot start \"{child}\": {error}"));
        let id = spec.id.clone();
        let text = text_of(&message);
        self.call_until_answered(id, Some(spec), Some(text), move |child| send::<C>(child, message.clone()))
            .await
    }

    /// `text` is the message, unless a closure hides that.
    async fn call_until_answered<C: Child, T: Serialize, F>(
        &self,
        id: ChildId,
        on_demand: Option<ChildSpec>,
        text: Option<String>,
        attempt: impl Fn(ChildRef<C>) -> F,
    ) -> T
    where
        F: Future<Output = Result<T, CallError>>,
    {
        let child = id.as_str();
        // The time tells hidden messages apart, and shrinking hardly changes it.
        let key = text
            .clone()
            .unwrap_or_else(|| format!("Call@{:.2}", self.world.now().as_secs_f64()));
        let mut via = rng_stream(self.world.seed, &format!("call {child} {key}")).random_range(0..self.size());
        via += (self.plan.timing_seed % self.size() as u64) as usize;

        let mut timeout = FIRST_ATTEMPT_TIMEOUT;
        let mut deadline = self.world.now() + self.timeout();
        let mut tried = Vec::new();
        let mut payload = None;
        let describe = |payload: &Option<Bytes>| {
            let sent = || payload.as_ref().map(|payload| Content::of_bytes(payload).text);
            text.clone().or_else(sent).unwrap_or_else(|| "a call".to_owned())
        };
        loop {
            let mut order = (1..=self.size()).map(|step| (via + step) % self.size());
            via = order
                .find(|index| self.machines[*index].running_node().is_some())
                .unwrap_or(via);

            let hub = self.hub_of_child::<C>(via, &id).unwrap_or_else(|| self.hub(via));
            let first = tried.is_empty();
            tried.push(via);

            let mut expired = self.world.sleep(timeout);
            let target = hub.child(&id).typed::<C>().with_timeout(timeout);
            let spec = on_demand.clone();
            let attempt = attempt(target);
            let started_on = &hub;
            let mut call = pin!(async move {
                if let Some(spec) = spec {
                    match started_on.get_or_start_spec::<C>(spec, timeout).await {
                        Ok(_) => {}
                        Err(error @ (GetOrStartError::Spec(_) | GetOrStartError::OtherKind { .. })) => {
                            panic!("cannot call \"{child}\": {error}")
                        }
                        Err(error) => return Err(error.to_string()),
                    }
                }

                attempt.await.map_err(|error| match error {
                    CallError::Refused(request::CallError::Timeout(_)) => TIMED_OUT.to_owned(),
                    error => error.to_string(),
                })
            });

            // The first poll sends the message, and so reveals it.
            lock(&self.world.log).last_sent = None;
            let at_once = poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx))).await;
            payload = payload.or(lock(&self.world.log).last_sent.take());

            // The failure report lists only the first and the last attempt.
            let echo = self.machines[via].software.echo();
            let note = |kind, line: &dyn Fn(String) -> String| {
                if self.world.keeps_events {
                    let line = line(describe(&payload));
                    self.world
                        .log(via, if first { Event::Custom(kind, line) } else { Event::Detail(line) });
                }
            };
            note(echo, &|text| format!("A caller sends {text} to {child} through {}.", name(via)));

            // A paused node cannot enforce the timeout, so the caller has a timer too.
            let outcome = match at_once {
                Poll::Ready(outcome) => Some(outcome),
                Poll::Pending => {
                    poll_fn(|cx| match call.as_mut().poll(cx) {
                        Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
                        Poll::Pending => expired.as_mut().poll(cx).map(|()| None),
                    })
                    .await
                }
            };
            let timed_out = outcome.is_none();

            let problem = match outcome {
                Some(Ok(_)) if self.reply_gate.is_closed() => "the reply is lost".to_owned(),
                Some(Ok(reply)) => {
                    if self.world.keeps_events {
                        let (kind, when) = if first {
                            (echo, String::new())
                        } else {
                            let nodes = Vec::from_iter(tried.into_iter().map(name)).join(", ");
                            (LineKind::Step, format!(" after attempts through {nodes}"))
                        };
                        let text = describe(&payload);
                        let line = format!(
                            "{text} is acknowledged by {child}{when}: the caller receives {}.",
                            text_of(&reply)
                        );
                        self.world.log(via, Event::Custom(kind, line));
                    }

                    self.world.count_reply(&reply);
                    return reply;
                }
                Some(Err(_)) if !hub.is_alive() => format!("{} is down", name(via)),
                Some(Err(problem)) => problem,
                None => TIMED_OUT.to_owned(),
            };

            note(LineKind::Step, &|text| {
                format!("{text} is not acknowledged by {child}: {problem}. The caller retries.")
            });
            if self.has_faults() {
                deadline = self.world.now() + self.timeout();
            } else if self.world.now() > deadline {
                self.world.fail(
                    Promise::Progress,
                    format!("{child} has not answered {} for two simulated minutes: {problem}", describe(&payload)),
                );
            }

            if !timed_out {
                expired.await;
            }
            timeout = (timeout * 2).min(MAX_ATTEMPT_TIMEOUT);
        }
    }

    /// Checks that each acknowledged call took effect exactly once. `applied` lists the calls whose effects your
    /// children's state or database shows, by the same ids as in `acknowledged`. It may also list an unacknowledged
    /// call, but only once.
    ///
    /// # Panics
    /// When a call was lost or applied twice.
    #[track_caller]
    pub fn assert_applied_once<T: Ord + Debug>(
        &self,
        acknowledged: impl IntoIterator<Item = T>,
        applied: impl IntoIterator<Item = T>,
    ) {
        let mut counts: BTreeMap<T, u64> = acknowledged.into_iter().map(|id| (id, 0)).collect();
        for id in applied {
            *counts.entry(id).or_default() += 1;
        }

        let (promise, text) = match counts.iter().find(|(_, count)| **count != 1) {
            Some((id, 0)) => (Promise::NoCallLost, format!("call {id:?} was acknowledged, but its effect is lost")),
            Some((id, count)) => (Promise::AppliedOnce, format!("call {id:?} took effect {count} times")),
            None => return,
        };
        let place = Some(std::panic::Location::caller().to_string());
        lock(&self.world.log).record_violation(Violation { promise, text: text.clone(), source_location: place });
        panic!("{text}");
    }
}

async fn send<C: Child>(child: ChildRef<C>, message: C::Message) -> Result<C::Reply, CallError> {
    child.call(message).await
}

pub(crate) fn text_of<T: Serialize>(value: &T) -> String {
    serde_json::to_value(value)
        .map_or_else(|_| format!("a `{}`", std::any::type_name::<T>()), |value| format_value(&value))
}

/// Starts each future at its time and returns all outputs. The times must ascend. The futures are always polled in the
/// same order, because the order of their wake-ups can depend on a hash map.
pub(crate) async fn run_staggered<F: Future>(world: &World, futures: Vec<(Duration, F)>) -> Vec<F::Output> {
    let mut waiting = futures
        .into_iter()
        .enumerate()
        .map(|(number, (at, future))| (world.platform.sleep_until(at), at, number, future))
        .peekable();
    let mut started = Vec::new();
    let mut outputs = BTreeMap::new();
    poll_fn(|cx| {
        while waiting
            .peek_mut()
            .is_some_and(|(due, at, ..)| *at <= world.now() || due.as_mut().poll(cx).is_ready())
        {
            started.extend(waiting.next().map(|(.., number, future)| (number, Box::pin(future))));
        }

        started.retain_mut(|(number, future)| {
            future
                .as_mut()
                .poll(cx)
                .map(|output| outputs.insert(*number, output))
                .is_pending()
        });

        if started.is_empty() && waiting.peek().is_none() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;

    outputs.into_values().collect()
}
