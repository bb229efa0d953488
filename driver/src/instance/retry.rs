//! Rebuilds a successor from its snapshot if its first `begin_serving` fails. The predecessor is gone by then, but the
//! successor has handled nothing, so the snapshot is still current. The core sees one instance, with one mailbox.
//! After the last try, the snapshot returns to the core, which passes it on to another node.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use process_hub_core::ExitReason;
use process_hub_core::driver::{ChildEvent, Trial};
use smol_str::SmolStr;

use crate::child::{Child, ChildError, truncated};
use crate::codec;
use crate::context::Context;
use crate::instance::mailbox::{Mailbox, Snapshot};
use crate::instance::spans::Boxed;
use crate::instance::{
    Interruption, LiveInstance, Outcome, drop_guarded, end, guarded, guarded_until, handover, idle, note_panic,
    outcome, report, report_end, serving,
};
use crate::state::State;
use crate::wait::unless;

/// The pause before each retry. Together they are shorter than the default timeout of a waiting call.
const PAUSES: [Duration; 3] = [Duration::from_millis(100), Duration::from_millis(400), Duration::from_millis(1_600)];
/// The core sees a running instance, so no other timeout ends a retry that hangs.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Lets a standby or a frozen instance serve, and drops its snapshot once that has succeeded.
pub(super) async fn begin_serving<C: Child>(child: &mut C, ctx: &mut Context<C>, mailbox: &Mailbox) -> Outcome {
    let snapshot = mailbox.take_snapshot();
    ctx.may_retry = snapshot.is_some();

    let interruption = guarded(mailbox, serving::begin(child, ctx)).await.err();
    match snapshot {
        Some(snapshot) if interruption.is_some() || ctx.is_ending() => mailbox.keep_snapshot(snapshot),
        Some(snapshot) => {
            ctx.may_retry = false;
            let trial = handover::passed_trial(&snapshot.state, snapshot.belongings.as_deref());
            report(ctx, ChildEvent::StateTried { trial });
        }
        None => {}
    }

    outcome(ctx, interruption)
}

/// Ends an instance that no longer serves, or returns the future that tries to rebuild it.
pub(super) fn end_or_retry<C: Child>(
    alive: Option<LiveInstance<C>>,
    reason: ExitReason,
) -> Option<Boxed<'static, Option<LiveInstance<C>>>> {
    let snapshot = alive
        .as_ref()
        .filter(|it| it.ctx.may_retry)
        .and_then(|it| it.mailbox.take_snapshot());
    match (alive, snapshot, reason) {
        (Some(failed), Some(snapshot), ExitReason::Error(error)) => {
            let LiveInstance { child, ctx, mailbox, .. } = failed;
            drop_guarded(ctx.hub(), child);
            Some(Box::pin(retry(ctx, mailbox, snapshot, error)))
        }
        (alive, _, reason) => {
            end(alive, reason);
            None
        }
    }
}

/// Returns a standby with the snapshot's state, or reports the instance's end.
async fn retry<C: Child>(
    mut ctx: Context<C>,
    mailbox: Arc<Mailbox>,
    mut snapshot: Snapshot,
    mut error: SmolStr,
) -> Option<LiveInstance<C>> {
    let hub = ctx.hub().clone();
    let id = ctx.id().clone();
    let sequence = ctx.sequence();
    let reason = loop {
        let Some(pause) = PAUSES.get(snapshot.retries).copied() else {
            #[cfg(feature = "streams")]
            if let Some(belongings) = &mut snapshot.belongings
                && let Some(events) = ctx.pass_events_on(&belongings.events)
            {
                belongings.events = events;
            }

            let reason = truncated(&format!("`begin_serving` of {id} keeps failing after a handover: {error}"));
            let trial = Trial::CannotServe { reason, state: snapshot.state, belongings: snapshot.belongings };
            report(&ctx, ChildEvent::StateTried { trial });
            break ExitReason::Error(error);
        };

        snapshot.retries += 1;
        report(&ctx, ChildEvent::StateTried { trial: Trial::Pending });
        crate::log::warn!(
            hub = %hub.id(), %id, error = error.as_str(), retry = snapshot.retries,
            "a successor has failed to begin serving, and starts again from its snapshot"
        );

        let tasks = ctx.tasks_ended();
        drop_guarded(&hub, ctx.reset());
        if let Some(tasks) = tasks {
            tasks.await;
        }

        // A lock or a further move needs the state at once.
        let pause = ctx.sleep(pause);
        let _ = unless(poll_fn(|cx| mailbox.poll_interrupted(cx)), pause).await;
        if mailbox.stops_without_state() {
            break ExitReason::Shutdown;
        }

        let rebuilt = guarded_until(&mailbox, ctx.sleep(TIMEOUT), rebuild(&mut ctx, &snapshot)).await;
        error = match rebuilt {
            Ok(Some(Ok(child))) => {
                idle::set_timer(&mut ctx, &mailbox);
                mailbox.keep_snapshot(snapshot);
                mailbox.serve_again(ctx.token().clone());
                return Some(LiveInstance::new(child, ctx, mailbox, false));
            }
            Ok(Some(Err(error))) => error.into_text(),
            Ok(None) => SmolStr::new_static("`start` and `accept_handover` took too long"),
            Err(Interruption::Panicked(text)) => {
                note_panic(&ctx);
                text
            }
            Err(Interruption::Killed { .. }) => break ExitReason::Killed,
        };
    };

    let tasks = ctx.tasks_ended();
    drop_guarded(&hub, ctx);
    report_end(&hub, sequence, tasks, ChildEvent::Exited { reason });
    None
}

async fn rebuild<C: Child>(ctx: &mut Context<C>, snapshot: &Snapshot) -> Result<C, ChildError> {
    let args = codec::decode_args::<C>(&ctx.spec().args)?;
    let mut child = C::start(args, ctx).await?;
    let state = State::received(snapshot.state.clone());
    // The first try has waited for other hubs.
    let hubs_until = ctx.now();
    handover::adopt(&mut child, ctx, state, snapshot.belongings.as_deref(), hubs_until).await?;
    Ok(child)
}
