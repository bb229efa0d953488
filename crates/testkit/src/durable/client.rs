//! A scenario's calls to durable children, and the store faults that a scenario can inject itself.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use process_hub_durable::__private::simulation;
use process_hub_durable::{Durable, DurableError, DurableHub, DurableRef, ErrorKind, MessageTo, QueryTo};
use process_hub_typed::{ChildId, Runtime};
use rand::RngExt;

use crate::client::text_of;
use crate::cluster::Cluster;
use crate::failure::Promise;
use crate::gate::Cause;
use crate::log::Event;
use crate::platform::name;
use crate::transcript::Content;
use crate::world::{lock, rng_stream};

/// The timeout of a call's first attempt. It doubles with each further attempt.
const FIRST_ATTEMPT: Duration = Duration::from_millis(500);
const LONGEST_ATTEMPT: Duration = Duration::from_secs(64);

impl Cluster {
    /// Calls a durable child as a client would: with a new idempotency key, through a random node, and again through
    /// the next node until the call has an outcome. Failure reports show the message and the reply.
    ///
    /// # Errors
    /// When the call fails in a way that a retry cannot fix, for example because the child panicked.
    ///
    /// # Panics
    /// When there is no outcome two simulated minutes after the last fault.
    pub async fn call_durable<D: Durable<Message: Clone>>(
        &self,
        id: &str,
        message: D::Message,
    ) -> Result<D::Reply, DurableError> {
        let key = {
            let mut log = lock(&self.world.log);
            log.idempotency_key_count += 1;
            format!("simulated caller {}", log.idempotency_key_count)
        };
        self.request_durable::<D>(id, text_of(&message), async |child| child.call_once(&key, message.clone()).await)
            .await
    }

    /// Like [`Cluster::call_durable`], for a query.
    ///
    /// # Errors
    /// In the same cases as `Cluster::call_durable`.
    ///
    /// # Panics
    /// When the query has no outcome two simulated minutes after the last fault.
    pub async fn query_durable<D: Durable<Query: Clone>>(
        &self,
        id: &str,
        query: D::Query,
    ) -> Result<D::Reply, DurableError> {
        self.request_durable::<D>(id, format!("the query {}", text_of(&query)), async |child| {
            child.query(query.clone()).await
        })
        .await
    }

    /// [`Cluster::call_durable`] for a message with its own reply type. It fails and panics in the same cases.
    pub async fn ask_durable<D: Durable<Message: Clone>, M: MessageTo<D>>(
        &self,
        id: &str,
        message: M,
    ) -> Result<M::Reply, DurableError> {
        let reply = M::from_reply(self.call_durable::<D>(id, message.into_message()).await?);
        Ok(reply.unwrap_or_else(|| panic!("{id} has answered with the reply to another message")))
    }

    /// [`Cluster::query_durable`] for a query with its own reply type. It fails and panics in the same cases.
    pub async fn read_durable<D: Durable<Query: Clone>, Q: QueryTo<D>>(
        &self,
        id: &str,
        query: Q,
    ) -> Result<Q::Reply, DurableError> {
        let reply = Q::from_reply(self.query_durable::<D>(id, query.into_query()).await?);
        Ok(reply.unwrap_or_else(|| panic!("{id} has answered with the reply to another query")))
    }

    /// Sets each wall clock that is behind to the latest time that any writer has shown.
    pub(crate) fn advance_late_clocks(&self) {
        for (machine, process) in self.machines.iter().filter_map(|machine| Some((machine, machine.process()?))) {
            let behind_ms = self.world.store.latest_wall_ms().saturating_sub(process.wall_clock_ms());
            lock(&machine.clock).jump(behind_ms);
        }
    }

    async fn request_durable<D: Durable>(
        &self,
        id: &str,
        text: String,
        ask: impl AsyncFn(DurableRef<D>) -> Result<D::Reply, DurableError>,
    ) -> Result<D::Reply, DurableError> {
        let mut via = rng_stream(self.world.seed, &format!("call {id} {text}")).random_range(0..self.size());
        via += (self.plan.timing_seed % self.size() as u64) as usize;

        let mut timeout = FIRST_ATTEMPT;
        let mut deadline = self.world.now() + self.timeout();
        let began = self.world.now();
        let call_name = || format!("the call of {} \"{id}\" with {text}", D::KIND);
        let shown = if lock(&self.world.log).is_polling {
            Event::Detail
        } else {
            Event::Note
        };

        loop {
            let mut order = (1..=self.size()).map(|step| (via + step) % self.size());
            via = order
                .find(|index| self.machines[*index].running_node().is_some())
                .unwrap_or(via);

            let note = |text| {
                self.world
                    .log(via, if timeout == FIRST_ATTEMPT { shown(text) } else { Event::Detail(text) })
            };
            note(format!("A caller sends {text} to {} \"{id}\" through {}.", D::KIND, name(via)));

            // A node that is paused or killed cannot enforce the timeout, so the caller has a timer too.
            let mut expired = self.world.sleep(timeout);
            let mut call = pin!(ask(self.hub(via).durable_ref::<D>(id)?.with_timeout(timeout)));
            let outcome = poll_fn(|cx| match call.as_mut().poll(cx) {
                Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
                Poll::Pending => expired.as_mut().poll(cx).map(|()| None),
            })
            .await;
            let timed_out = outcome.is_none();

            let problem = match outcome {
                Some(Ok(_)) if self.reply_gate.is_closed() => "the reply is lost".to_owned(),
                Some(Ok(reply)) => {
                    self.world
                        .log(via, shown(format!("The caller of {text} receives {}.", text_of(&reply))));

                    let content = || Content::of_value(&reply);
                    self.world
                        .transcribe(format_args!("The caller of {text} to {id} receives"), content);
                    self.world.waited(began, call_name);
                    self.world.count_reply(&reply);
                    return Ok(reply);
                }
                Some(Err(error)) => match error.kind() {
                    ErrorKind::Timeout | ErrorKind::Store | ErrorKind::Overloaded | ErrorKind::Closed => {
                        error.to_string()
                    }
                    ErrorKind::Maintenance | ErrorKind::OtherStore if self.world.store_faults.has_move() => {
                        error.to_string()
                    }
                    kind => {
                        self.world
                            .log(via, Event::Note(format!("The caller of {text} receives an error: {error}.")));

                        // These two come from the child's own code.
                        if !matches!(kind, ErrorKind::Failed | ErrorKind::Full) {
                            self.world.noticed(format!("{} has failed: {error}", call_name()));
                        }
                        return Err(error);
                    }
                },
                None => "the call times out".to_owned(),
            };

            note(format!("{text} is not acknowledged: {problem}. The caller retries."));
            if self.has_faults() {
                deadline = self.world.now() + self.timeout();
            } else if self.world.now() > deadline {
                self.world.fail(
                    Promise::Progress,
                    format!("{id} has not answered {text} for two simulated minutes: {problem}"),
                );
            }

            if !timed_out {
                self.sleep(FIRST_ATTEMPT).await;
            }
            timeout = (timeout * 2).min(LONGEST_ATTEMPT);
        }
    }

    /// Cuts a machine off from the store of durable children, until [`Cluster::heal_store`].
    pub fn cut_store(&self, index: usize) {
        self.world.store_faults.cut[self.log_manual_fault(index, "cuts the store off from").index()]
            .set(Cause::Scenario, true);
    }

    /// Lets a machine reach the store again.
    pub fn heal_store(&self, index: usize) {
        self.world.store_faults.cut[self.log_manual_fault(index, "connects the store to").index()]
            .set(Cause::Scenario, false);
    }

    /// Makes the stored record of a durable child unreadable.
    ///
    /// # Panics
    /// When the child has no record.
    pub fn damage_record<D: Durable>(&self, id: &str) {
        let key = ChildId::new(id).map(|id| simulation::key(self.hub(0).id().as_str(), D::KIND, id));
        assert!(
            key.is_ok_and(|key| self.world.store.damage(&key)),
            "{} \"{id}\" has no record: call it first",
            D::KIND
        );

        *lock(&self.world.max_durable_wait) = None;
        self.world
            .log(0, Event::Fault(format!("The test damages the record of {} \"{id}\".", D::KIND)));
    }
}
