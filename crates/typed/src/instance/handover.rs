//! One copy of a child hands its state to another.

#[cfg(test)]
mod tests;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::driver::{Belongings, ChildEvent, StateUse};
use smol_str::SmolStr;

use crate::child::context::Context;
use crate::child::state::State;
use crate::child::unread;
use crate::child::{Child, ChildError};
use crate::instance::belongings::Inheritance;
use crate::instance::mailbox::{AcceptState, Freeze, Mailbox};
use crate::instance::{Interruption, Outcome, belongings, debts, guarded_until, outcome, report, serving};
use crate::observe::witness::Narrator;
use crate::runtime::wait::yield_now;

/// The core's timeout does not run while the instance is busy, so neither does the task's.
pub(super) fn renew_if_busy<C: Child>(ctx: &Context<C>, freeze: &mut Freeze) {
    if ctx.mailbox.snapshot.is_busy() {
        freeze.until = ctx.node_time() + freeze.timeout;
    }
}

/// Ends the attached work, calls [`Child::prepare_handover`], and reports the state. The driver then attaches the
/// messages left in the mailbox to that report, and delivers no more messages to this instance.
pub(super) async fn prepare<C: Child>(
    child: &mut C,
    ctx: &mut Context<C>,
    mailbox: &Mailbox,
    mut freeze: Freeze,
) -> Outcome {
    renew_if_busy(ctx, &mut freeze);
    let mut until = ctx.hub().runtime().sleep_until(freeze.until);
    let prepared = match guarded_until(mailbox, &mut until, serving::detach(ctx)).await {
        Ok(Some(())) => {
            // The deadline does not cut these handlers short, because the instance may yet resume.
            if ctx.background.is_some() {
                let spare_time = freeze.spare_time(ctx.node_time());
                let ended = Box::pin(serving::drain(child, ctx, mailbox, spare_time)).await;
                if let Some(ended) = ended {
                    return ended;
                }
            }

            let was_busy = mailbox.snapshot.begin();
            if was_busy {
                freeze.until = ctx.node_time() + freeze.timeout;
                until = ctx.hub().runtime().sleep_until(freeze.until);
                report(ctx, ChildEvent::SnapshotPending { attempt: freeze.attempt, is_busy: false });
            }

            let snapshot = async {
                // The last handlers may have attached more, such as the socket that a task has just opened.
                serving::detach(ctx).await;
                Narrator::of(ctx).show_state(child, false);
                let state = child.prepare_handover(ctx).await?;
                let has_state = state.as_ref().is_some_and(|state| !state.bytes().is_empty());
                let has_moments = state.as_ref().is_some_and(|state| state.has_moments);
                let belongings = belongings::pack(ctx, has_state, has_moments)?;
                if !belongings.is_empty() {
                    report(ctx, ChildEvent::Belongings { attempt: freeze.attempt, belongings: Box::new(belongings) });
                }

                Ok(state)
            };

            guarded_until(mailbox, until, snapshot).await
        }
        unfinished => unfinished.map(|_| None),
    };

    let (state, interruption) = split_result(prepared);
    if matches!(interruption, Some(Interruption::Killed { .. })) {
        return outcome(ctx, interruption);
    }

    let spare_time = freeze.spare_time(ctx.node_time());
    debts::settle(ctx, mailbox, spare_time).await;

    // If the child has no state to hand over, report an empty state.
    let state = state.map(|state| state.flatten().map_or_else(Bytes::new, State::into_bytes));

    // `queued` is a placeholder, which `Children::apply_event` replaces with the mailbox's messages. The task cannot
    // take them here, because the loop may deliver more until it reads this report.
    report(ctx, ChildEvent::State { attempt: freeze.attempt, state, queued: Vec::new() });
    outcome(ctx, interruption)
}

/// Passes another copy's state to [`Child::accept_handover`] or [`Child::merge`], and reports the result.
pub(super) async fn accept_state<C: Child>(
    child: &mut C,
    ctx: &mut Context<C>,
    mailbox: &Mailbox,
    take: AcceptState,
) -> Outcome {
    let AcceptState { state, belongings, why, until } = take;
    if why != StateUse::Handover
        && let Some(belongings) = &belongings
    {
        belongings::report_unmerged(ctx, belongings);
    }

    let clock_offset = belongings.as_deref().map_or(0, Belongings::clock_offset);
    let state = State::received(state).with_clock_offset(clock_offset);

    // The other half of the time is for `accept_handover`.
    let hubs_until = ctx.node_time() + until.since(ctx.node_time()) / 2;
    let until = ctx.hub().runtime().sleep_until(until);
    let (result, interruption) = match why {
        StateUse::Handover => {
            let adopted = adopt(child, ctx, state, belongings.as_deref(), hubs_until);
            split_result(guarded_until(mailbox, until, adopted).await)
        }
        StateUse::Merge { .. } if state.bytes().is_empty() => (Ok(None), None),
        StateUse::Merge { .. } => {
            #[cfg(feature = "streams")]
            ctx.publish_gap();
            split_result(guarded_until(mailbox, until, async { child.merge(state, ctx).await }).await)
        }
    };

    if matches!(interruption, Some(Interruption::Killed { .. })) {
        return outcome(ctx, interruption);
    }

    report(ctx, ChildEvent::StateTaken { result: result.map(drop) });
    yield_now().await;
    outcome(ctx, interruption)
}

/// Gives a successor its predecessor's state and belongings. Until `hubs_until`, waits for the hubs that those need.
async fn adopt<C: Child>(
    child: &mut C,
    ctx: &mut Context<C>,
    state: State,
    belongings: Option<&Belongings>,
    hubs_until: Time,
) -> Result<(), ChildError> {
    let has_state = !state.bytes().is_empty();
    let mut inheritance = match belongings {
        Some(belongings) => Some(Box::new(Inheritance::decode(belongings, has_state)?)),
        None => None,
    };
    if let Some(inheritance) = &mut inheritance {
        inheritance.prepare(ctx, hubs_until).await?;
    }

    if has_state {
        child.accept_handover(state.clone(), ctx).await?;
        unread::judge_state(ctx, &state.difference())?;
        Narrator::of(ctx).show_state(child, true);
    }

    match inheritance {
        Some(inheritance) => inheritance.apply(ctx),
        None => Ok(()),
    }
}

/// Splits a callback's result into the result to report and the panic or kill, if any, that ends the instance.
fn split_result<T>(
    called: Result<Option<Result<T, ChildError>>, Interruption>,
) -> (Result<Option<T>, SmolStr>, Option<Interruption>) {
    match called {
        Ok(Some(Ok(value))) => (Ok(Some(value)), None),
        Ok(Some(Err(error))) => (Err(error.into_text()), None),
        Ok(None) => (Err(SmolStr::new_static("it took too long")), None),
        Err(Interruption::Panicked(text)) => (Err(text.clone()), Some(Interruption::Panicked(text))),
        Err(killed @ Interruption::Killed { .. }) => (Ok(None), Some(killed)),
    }
}
