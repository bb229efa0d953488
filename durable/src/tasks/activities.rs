//! Runs the attempts of activities, and takes their results to the children.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use driver::Runtime;
use driver::layer::{self, Callback, Scope};
use futures_util::future::{Either, select};

use super::DurableLayer;
use crate::env::Env;
use crate::error::{DurableError, ErrorKind};
use crate::machine::{Address, Input, Launch, Mark, Mishap, Note, Permit, Retried};
use crate::record::{Outcome, millis};
use crate::requests::{ActivityError, AnyActivity, Attempt, Limits};
use crate::wire::{Answer, Attempted, Op, Request};

/// For how long a node offers a result to a child that cannot take it. The attempt keeps its permit meanwhile, which
/// limits the results in memory.
const OFFER_FOR: Duration = Duration::from_secs(3_600);
const ONE_OFFER: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_secs(1);
/// A referral holds a permit, and only saves the child a wait, so it is given up soon.
const REFER_FOR: Duration = Duration::from_secs(2);

impl DurableLayer {
    pub(super) async fn run_activity(&self, address: Address, launch: Launch) -> Input {
        let name = launch.permit.name();
        let note = |mishap, text| self.note(&address, &Note::Request(name.into(), mishap, text));
        let observe = |result: Option<&_>| {
            let (observer, key) = (self.state.observer.iter(), self.state.config.key(&address));
            observer.for_each(|it| it.attempted(&key, name, &launch.key, launch.number, result));
        };
        observe(None);
        let began = self.layer.now();
        let (mut result, is_interrupted) =
            match select(pin!(self.run_attempt(&address, &launch)), pin!(self.interrupted())).await {
                Either::Left((result, _)) => (result, false),
                Either::Right(_) => {
                    note(Mishap::CutShort, format!("its key is `{}`", launch.key));
                    self.state.observer.iter().for_each(|it| it.interrupted(&self.state.config.key(&address), name));
                    (Err(ActivityError::unknown("its node has left before it ended")), true)
                }
            };
        observe(Some(&result));
        self.measure_attempt(name, self.layer.now().since(began), result.is_ok());
        // A rejection is an answer of the other side, and no trouble.
        let trouble = result.as_ref().err().filter(|error| error.perhaps || error.end.is_none());
        self.count_attempt(&address, name, began, trouble);
        if let Some(error) = trouble {
            note(Mishap::AttemptFailed, error.text.clone());
            self.note(&address, &Note::Retries(Retried::Activity, name.into(), launch.number, error.text.clone()));
        }
        // Rule 79: a host of protocol 5 would pass the failure on at once, so the attempt ends by its deadline instead.
        if is_interrupted && self.terms().mark < Mark::Six {
            return Input::Attempted(launch.attempt, launch.permit);
        }
        let may_have_effect = result.as_ref().err().is_none_or(|error| error.perhaps);
        let skips_pause = self.is_stopping(address.kind);
        if let Some(error) = result.as_mut().err().filter(|error| error.pause_ms.is_none() && !skips_pause) {
            error.pause_ms = self.custom_backoff_ms(address.kind, name, launch.number).await;
        }
        let attempted =
            Attempted { request: launch.request, attempt: launch.attempt, result, skips_pause, is_interrupted };
        let offered = self.offer_result(&address, attempted).await;
        let is_late = self.layer.wall_clock_ms() >= launch.deadline_ms;
        if let Some(why) = why_dropped(offered, is_late).filter(|_| may_have_effect) {
            note(Mishap::ResultDropped, format!("its key is `{}`, and {why}", launch.key));
        }
        Input::Attempted(launch.attempt, launch.permit)
    }

    /// Rule 76: wakes a child on its new host, whose queue lacks it, or whose record has an attempt that never begins.
    pub(super) async fn refer(&self, address: Address, permit: Permit, attempted: Box<Attempted>) -> Input {
        let timeout = if attempted.is_unstarted() { ONE_OFFER } else { REFER_FOR };
        let request = Request::new(address.id, Op::Settle(attempted));
        // After a failure the child wakes when its record is due.
        let _ = self.repeat(address.kind, &request, timeout).await;
        Input::Referred(permit)
    }

    /// The limits that an operator has set for an activity.
    pub(crate) fn overrides(&self, name: &str) -> Limits {
        self.state.host.settings().overrides(name)
    }

    fn activity(&self, kind: usize, name: &str) -> Option<AnyActivity> {
        self.state.kinds[kind].activities().into_iter().find(|it| it.policy.name == name)
    }

    /// Runs [`Activity::backoff`](crate::Activity::backoff). After a panic in it, the default back-off applies.
    async fn custom_backoff_ms(&self, kind: usize, name: &str, number: u32) -> Option<u64> {
        let AnyActivity { backoff, policy, .. } = self.activity(kind, name)?;
        self.layer.guard(policy.timeout, async move { backoff(number) }).await.ok()?.map(millis)
    }

    async fn run_attempt(&self, address: &Address, launch: &Launch) -> Result<Bytes, ActivityError> {
        let (kind, name, number) = (self.state.names[address.kind], launch.permit.name(), launch.number);
        let activity = self.activity(address.kind, name);
        let activity = activity.ok_or_else(|| ActivityError::unavailable("`results` no longer declares it"))?;
        let (env, child, key) = (Env::Node(self.clone()), address.id.clone(), launch.key.clone());
        let attempt = Attempt { env, hub: self.layer.hub().clone(), kind, child, key, number };
        let code = (activity.run)(launch.activity.clone(), attempt);
        let guarded = self.layer.guard(activity.policy.timeout, code);
        let result = if layer::spans_are_on() {
            let named = Box::pin(async {
                let span = tracing::info_span!(target: "process_hub::callback", "attempt", activity = name, number);
                tracing::Instrument::instrument(guarded, span).await
            });
            Scope::new(self.layer.hub(), Callback::Activity, kind, &address.id, None).around(named).await
        } else {
            guarded.await
        };
        result.map_err(ActivityError::unknown)?
    }

    /// Repeats a result until the child has stored it. Returns whether the activity was still pending.
    async fn offer_result(&self, address: &Address, attempted: Attempted) -> Result<bool, DurableError> {
        use ErrorKind::{Maintenance, Overloaded, Store, Timeout};
        let request = Request::new(address.id.clone(), Op::Settle(Box::new(attempted)));
        let deadline = self.layer.now() + OFFER_FOR;
        loop {
            match self.repeat(address.kind, &request, ONE_OFFER).await {
                Ok(answer) => return Ok(matches!(answer, Answer::Done(Outcome::Reply(found)) if !found.is_empty())),
                Err(error) => {
                    let may_pass = matches!(error.kind(), Maintenance | Overloaded | Store | Timeout);
                    if !may_pass || self.layer.now() > deadline {
                        return Err(error);
                    }
                }
            }
            self.sleep(PAUSE).await;
        }
    }
}

/// The warning to log if the child may not have stored an attempt's result.
///
/// When a shard moves, the acknowledgement can be lost, and the retry finds the result handled. Before the attempt's
/// deadline, the only other causes are another attempt's success, a restore, and a deletion, which has its own warning.
fn why_dropped(was_pending: Result<bool, DurableError>, is_late: bool) -> Option<String> {
    match was_pending {
        Ok(false) if is_late => Some(
            "the result is late, so the child may have handled a failure instead: check at the other side whether the \
             attempt has taken effect"
                .to_owned(),
        ),
        Ok(_) => None,
        Err(error) => {
            Some(format!("the attempt counts as one that may have taken effect, and may be repeated: {error}"))
        }
    }
}

#[cfg(feature = "metrics")]
impl DurableLayer {
    fn measure_attempt(&self, name: &str, took: Duration, has_succeeded: bool) {
        use driver::metrics::{counter, histogram};
        let labels = self.layer.metric_labels(&[("activity", name)]);
        histogram!("process_hub_durable_attempt_duration_seconds", labels.iter()).record(took);
        counter!("process_hub_durable_attempt_failures_total", labels.iter()).increment((!has_succeeded).into());
    }

    pub(super) fn measure_permits(&self) {
        use driver::metrics::gauge;
        for (name, taken, queued) in self.state.host.permits() {
            let labels = self.layer.metric_labels(&[("activity", name)]);
            gauge!("process_hub_durable_attempts_running", labels.iter()).set(taken as f64);
            gauge!("process_hub_durable_activity_queue", labels.iter()).set(queued as f64);
            let oldest = (0..self.state.kinds.len()).map(|kind| self.queued_for(kind, name)).max().unwrap_or_default();
            gauge!("process_hub_durable_oldest_queued_seconds", labels.iter()).set(oldest.as_secs_f64());
        }
    }
}

#[cfg(not(feature = "metrics"))]
impl DurableLayer {
    fn measure_attempt(&self, _: &str, _: Duration, _: bool) {}

    pub(super) fn measure_permits(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_result_that_the_child_may_lack_is_reported() {
        assert_eq!(why_dropped(Ok(true), true), None);
        assert_eq!(why_dropped(Ok(false), false), None, "a repeated offer after a move");
        assert!(why_dropped(Ok(false), true).unwrap().contains("check at the other side"));
        let closed = DurableError::new(ErrorKind::Closed, "this node has left");
        assert!(why_dropped(Err(closed), false).unwrap().contains("may be repeated"));
    }
}
