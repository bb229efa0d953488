//! Runs the attempts of activities, and takes their results to the children.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use process_hub_typed::__private::layer::{self, Callback, Scope};
use process_hub_typed::Runtime;

use super::DurableLayer;
use super::state::work::{Sort, WorkMeters};
use crate::env::Env;
use crate::error::DurableError;
use crate::machine::repeat::may_pass;
use crate::machine::{Address, Input, Launch, Mishap, Note, Permit, Retried};
use crate::record::{Outcome, millis};
use crate::requests::{ActivityError, AnyActivity, Attempt};
use crate::wire::{Answer, Attempted, Op, Request};

/// For how long a node offers a result to a child that cannot take it. The attempt keeps its permit meanwhile, which
/// limits the results in memory.
const OFFER_FOR: Duration = Duration::from_secs(3_600);
const ONE_OFFER: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_secs(1);
/// A referral holds a permit, and only saves the child a wait, so it is given up soon.
const REFER_FOR: Duration = Duration::from_secs(2);

pub(super) async fn run_activity(node: &DurableLayer, address: Address, launch: Launch) -> Input {
    let name = launch.permit.name();
    let note = |mishap, text| node.note(&address, &Note::Request(name.into(), mishap, text));
    let observe = |result: Option<&_>| {
        let key = node.state.config.key(&address);
        if let Some(observer) = &node.state.observer {
            observer.attempted(&key, name, &launch.key, launch.number, result);
        }
    };

    observe(None);
    let began = node.layer.now();
    let (mut result, is_interrupted) =
        match select(pin!(run_attempt(node, &address, &launch)), pin!(node.state.leaves.interrupted())).await {
            Either::Left((result, _)) => (result, false),
            Either::Right(_) => {
                note(Mishap::CutShort, format!("its key is `{}`", launch.key));
                if let Some(observer) = &node.state.observer {
                    observer.interrupted(&node.state.config.key(&address), name);
                }
                (Err(ActivityError::unknown("its node has left before it ended")), true)
            }
        };

    observe(Some(&result));
    WorkMeters::measure_attempt(&node.layer, name, node.layer.now().since(began), result.is_ok());

    // A rejection is an answer of the other side, and no trouble.
    let trouble = result.as_ref().err().filter(|error| error.perhaps || error.end.is_none());
    node.state
        .work
        .count(&node.layer, &address, Sort::Attempts(name), began, trouble.map(|error| &error.text));

    if let Some(error) = trouble {
        note(Mishap::AttemptFailed, error.text.clone());
        node.note(&address, &Note::Retries(Retried::Activity, name.into(), launch.number, error.text.clone()));
    }

    let may_have_effect = result.as_ref().err().is_none_or(|error| error.perhaps);
    let skips_pause = node.state.host.is_stopping(address.kind);
    if let Some(error) = result.as_mut().err().filter(|error| error.pause_ms.is_none() && !skips_pause) {
        error.pause_ms = custom_backoff_ms(node, address.kind, name, launch.number).await;
    }

    let attempted = Attempted {
        request: launch.request,
        attempt: launch.attempt,
        result,
        skips_pause,
        is_interrupted,
    };

    let offered = offer_result(node, &address, attempted).await;
    let is_late = node.layer.wall_clock_ms() >= launch.deadline_ms;
    if let Some(why) = why_dropped(offered, is_late)
        && may_have_effect
    {
        note(Mishap::ResultDropped, format!("its key is `{}`, and {why}", launch.key));
    }

    Input::Attempted(launch.attempt, launch.permit)
}

/// Rule 76: wakes a child on its new host, whose queue lacks it, or whose record has an attempt that never begins.
pub(super) async fn refer(node: &DurableLayer, address: Address, permit: Permit, attempted: Box<Attempted>) -> Input {
    let timeout = if attempted.is_unstarted() { ONE_OFFER } else { REFER_FOR };
    let request = Request::new(address.id, Op::Settle(attempted));
    // After a failure the child wakes when its record is due.
    let _ = node.repeat(address.kind, &request, timeout).await;
    Input::Referred(permit)
}

fn activity(node: &DurableLayer, kind: usize, name: &str) -> Option<AnyActivity> {
    node.state.kinds[kind]
        .activities()
        .into_iter()
        .find(|it| it.policy.name == name)
}

/// Runs [`Activity::backoff`](crate::Activity::backoff). After a panic in it, the default back-off applies.
async fn custom_backoff_ms(node: &DurableLayer, kind: usize, name: &str, number: u32) -> Option<u64> {
    let AnyActivity { backoff, policy, .. } = activity(node, kind, name)?;
    node.layer
        .guard(policy.timeout, async move { backoff(number) })
        .await
        .ok()?
        .map(millis)
}

async fn run_attempt(node: &DurableLayer, address: &Address, launch: &Launch) -> Result<Bytes, ActivityError> {
    let kind = node.state.names[address.kind];
    let name = launch.permit.name();
    let number = launch.number;
    let activity = activity(node, address.kind, name);
    let activity = activity.ok_or_else(|| ActivityError::unavailable("`results` no longer declares it"))?;
    let env = Env::Node(node.clone());
    let child = address.id.clone();
    let key = launch.key.clone();
    let attempt = Attempt { env, hub: node.layer.hub().clone(), kind, child, key, number };
    let code = (activity.run)(launch.activity.clone(), attempt);
    let guarded = node.layer.guard(activity.policy.timeout, code);
    let result = if layer::spans_are_on() {
        let named = Box::pin(async {
            let span = tracing::info_span!(target: "process_hub::callback", "attempt", activity = name, number);
            tracing::Instrument::instrument(guarded, span).await
        });
        Scope::new(node.layer.hub(), Callback::Activity, kind, &address.id, None)
            .around(named)
            .await
    } else {
        guarded.await
    };

    result.map_err(ActivityError::unknown)?
}

/// Repeats a result until the child has stored it. Returns whether the activity was still pending.
async fn offer_result(node: &DurableLayer, address: &Address, attempted: Attempted) -> Result<bool, DurableError> {
    let request = Request::new(address.id.clone(), Op::Settle(Box::new(attempted)));
    let deadline = node.layer.now() + OFFER_FOR;
    loop {
        match node.repeat(address.kind, &request, ONE_OFFER).await {
            Ok(answer) => return Ok(matches!(answer, Answer::Done(Outcome::Reply(found)) if !found.is_empty())),
            Err(error) => {
                if !may_pass(&error) || node.layer.now() > deadline {
                    return Err(error);
                }
            }
        }
        node.sleep(PAUSE).await;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_result_that_the_child_may_lack_is_reported() {
        assert_eq!(why_dropped(Ok(true), true), None);
        assert_eq!(why_dropped(Ok(false), false), None, "a repeated offer after a move");
        assert!(why_dropped(Ok(false), true).unwrap().contains("check at the other side"));
        let closed = DurableError::new(crate::ErrorKind::Closed, "this node has left");
        assert!(why_dropped(Err(closed), false).unwrap().contains("may be repeated"));
    }
}
