//! Carries named timers to a successor, and reports the timers that stay behind.
//!
//! Each conversion to another node's clock delays a timer by the flight of one message. So a timer remembers its due
//! time on the nodes that it has passed, and a return to one of them undoes the delays since.

use bytes::Bytes;
use process_hub_core::driver::{Belongings, DropCause};
use process_hub_core::{StopReason, Time};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::named::{Trail, UsedNames};
use crate::child::{Child, ChildError, ServeCause, StopCause};
use crate::instance::background::Event;
use crate::shared::Report;
use crate::{Context, State, codec};

const MAX_TRAIL: usize = 8;

/// The content of [`Belongings::timers`]. Other releases read this type.
#[derive(Serialize, Deserialize)]
struct Packed {
    clock: u64,
    /// Each timer's name, due time on `clock`, message and trail, in the order of firing.
    pending: Vec<(SmolStr, u64, Bytes, Trail)>,
    used: UsedNames,
}

/// Identifies this node's clock. The seed is random, since a restarted node may have the same name and boot.
fn clock_id<C: Child>(ctx: &Context<C>) -> u64 {
    let node = &ctx.hub().shared().node;
    xxh3_64_with_seed(node.member.node.as_str().as_bytes(), node.map_seed ^ node.member.boot.0)
}

fn unfit(name: &str, error: &ChildError) -> ChildError {
    ChildError::new(format!("the message of its timer `{name}` cannot move: {error}"))
}

pub(crate) fn pack<C: Child>(ctx: &Context<C>) -> Result<Bytes, ChildError> {
    let Some(named) = ctx.named_timers() else { return Ok(Bytes::new()) };
    let mut timers = Vec::from_iter(&named.pending);
    timers.sort_unstable_by_key(|(_, timer)| (timer.at, timer.number));

    let mut pending = Vec::with_capacity(timers.len());
    for (name, timer) in timers {
        let Event::Message(message) = &timer.message else { continue };
        let message = State::encoded(message, C::ENCODING).map_err(|error| unfit(name, &error))?;
        pending.push((name.clone(), timer.at.0, message.into_bytes(), timer.trail.clone()));
    }

    Ok(codec::encode_named(
        &Packed { clock: clock_id(ctx), pending, used: named.used.clone() },
        State::MAX_LEN,
    )?)
}

pub(crate) fn unpack<C: Child>(ctx: &mut Context<C>, belongings: &Belongings) -> Result<(), ChildError> {
    if belongings.timers.is_empty() {
        return Ok(());
    }

    let Packed { clock, pending, used } = codec::decode_state(&belongings.timers)?;
    let here = clock_id(ctx);
    let now = ctx.now();
    let timers = ctx.timers();
    let repeated = Vec::from_iter(timers.named_mut().pending.keys().filter(|name| used.may_contain(name)).cloned());
    for name in repeated {
        timers.remove_named(&name);
    }

    for name in &used.0 {
        timers.named_mut().used.insert(name);
    }

    for (name, due, message, mut trail) in pending {
        let message = State::received(message)
            .read::<C::Message>()
            .map_err(|error| unfit(&name, &error))?;
        let mut at = belongings.local_time(Time(due));
        trail.push((clock, due));

        if let Some(visit) = trail.iter().position(|(clock, _)| *clock == here) {
            let (_, due_here) = trail[visit];
            at = at.min(Time(due_here));
            trail.truncate(visit);
        } else if trail.len() > MAX_TRAIL {
            trail.remove(0);
        }

        timers
            .narrator
            .note(format_args!("inherits timer {name:?}, due in {:?}", at.since(now)));
        timers.set_named(name, at, Event::Message(message), trail);
    }

    Ok(())
}

/// Counts the timers of a merged duplicate that are not pending in the survivor.
pub(crate) fn report_unmerged<C: Child>(ctx: &Context<C>, belongings: Option<&Belongings>) {
    if let Some(Ok(packed)) = belongings.map(|it| codec::decode_state::<Packed>(&it.timers)) {
        count_lost(ctx, packed.pending.iter().filter(|(name, ..)| ctx.time_left(name).is_none()).count());
    }
}

/// Reports the timers that end with an instance whose child goes on. Call this before the instance ceases to serve.
pub(crate) fn report_left_behind<C: Child>(ctx: &Context<C>, cause: &StopCause) {
    use StopReason::{Leaving, Locked, Moved, Superseded};

    let StopCause::Told(why @ (Moved | Leaving | Locked | Superseded)) = cause else { return };
    match ctx.next_serve_cause {
        // The timers of a standby have never run.
        Some(ServeCause::Started) => return,
        // The named timers of a frozen instance are in its snapshot.
        Some(ServeCause::Resumed) => {}
        None => count_lost(ctx, ctx.named_timer_count()),
    }

    if *why == Moved
        && ctx
            .background
            .as_ref()
            .is_some_and(|background| background.timers.has_late_one_shot())
        && ctx
            .hub()
            .shared()
            .kinds_with_dropped_timers
            .lock()
            .is_ok_and(|mut kinds| kinds.insert(C::KIND))
    {
        crate::witness::Narrator::of(ctx).note(format_args!("loses an unnamed timer in its move: use `set_timer`"));
        tracing::warn!(
            hub = %ctx.hub().id(), id = %ctx.id(), kind = C::KIND,
            "a move has dropped a timer of `send_after` or `run_after`: use `set_timer`, in a hub with handover"
        );
    }
}

fn count_lost<C: Child>(ctx: &Context<C>, count: usize) {
    if count > 0 {
        ctx.hub()
            .shared()
            .report(ctx.sequence(), Report::Dropped(ctx.id().clone(), DropCause::Timer, count as u64));
    }
}
