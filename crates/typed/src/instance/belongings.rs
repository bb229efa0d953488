//! A child's belongings in a move: its named timers, its watches and its subscriptions.
//!
//! This file treats the three sorts alike. It packs them, waits for their hubs, applies the rule of [`Held`], and counts
//! those that are lost. Each sort's own file only encodes a belonging, and replaces one by its name.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::Duration;

use process_hub_core::__private::Held;
use process_hub_core::Time;
use process_hub_core::driver::{Belongings, DropCause, StopReason};
use process_hub_core::id::HubId;
use process_hub_core::monitor::WatchFrom;
use smol_str::SmolStr;

use super::beginning::Duty;
use super::mailbox::Mailbox;
use super::timers::moving::{self, CarriedTimer};
use super::watches::{self, Watches};
use crate::child::context::Context;
use crate::child::{Child, ChildError, ServeCause, StopCause};
use crate::shared::{Hub, Report};
#[cfg(feature = "streams")]
use crate::streams::CarriedEvents;

/// How long a belonging waits for another hub, since a child may move in while a new node still opens its hubs.
pub(crate) const HUB_TIMEOUT: Duration = Duration::from_secs(30);
const HUB_POLL_PERIOD: Duration = Duration::from_millis(100);

/// Runs after the snapshot. The context keeps everything, since the move may yet be aborted.
#[cfg_attr(not(feature = "streams"), expect(unused_variables, reason = "only events depend on the state"))]
pub(super) fn pack<C: Child>(
    ctx: &mut Context<C>,
    has_state: bool,
    has_moments: bool,
) -> Result<Belongings, ChildError> {
    let mut belongings = Belongings::default();
    #[cfg(feature = "streams")]
    {
        belongings.events = ctx.pack_events(has_state)?;
    }

    // The core measures the offset between the two clocks only for a state with belongings.
    belongings.timers = moving::pack(ctx, has_moments)?;
    belongings.watches = watches::pack(ctx);
    Ok(belongings)
}

/// A predecessor's belongings by their names. `None` stands for a belonging from its `start` that has ended.
pub(super) struct Inheritance {
    has_state: bool,
    timers: Vec<(SmolStr, Option<CarriedTimer>)>,
    watches: Vec<(watches::Name, Option<WatchFrom>)>,
    #[cfg(feature = "streams")]
    events: CarriedEvents,
}

impl Inheritance {
    pub(super) fn decode(belongings: &Belongings, has_state: bool) -> Result<Self, ChildError> {
        Ok(Self {
            has_state,
            timers: moving::decode(belongings)?,
            watches: Watches::unpack(&belongings.watches).map_err(ChildError::new)?,
            #[cfg(feature = "streams")]
            events: CarriedEvents::decode(&belongings.events, has_state)?,
        })
    }

    /// Runs before [`Child::accept_handover`].
    pub(super) async fn prepare<C: Child>(&mut self, ctx: &mut Context<C>, hubs_until: Time) -> Result<(), ChildError> {
        // A successor must subscribe again as it begins to serve, and has no handle of a publisher in a missing hub.
        // A watch needs no handle, and waits by itself.
        for hub in self.hubs_of_subscriptions() {
            await_hub(ctx.hub(), hub, hubs_until).await;
        }

        // The events of `accept_handover` follow the inherited ones.
        #[cfg(feature = "streams")]
        if let Some(published) = self.events.published.take() {
            ctx.inherit_events(published)?;
        }
        Ok(())
    }

    #[cfg(feature = "streams")]
    fn hubs_of_subscriptions(&self) -> BTreeSet<HubId> {
        let open = self.events.subscriptions.iter().filter(|(_, entry)| entry.is_some());
        open.map(|(key, _)| key.0.clone()).collect()
    }

    #[cfg(not(feature = "streams"))]
    fn hubs_of_subscriptions(&self) -> BTreeSet<HubId> {
        BTreeSet::new()
    }

    /// Runs after [`Child::accept_handover`], and before the successor serves. An error refuses the move.
    pub(super) fn apply<C: Child>(self, ctx: &mut Context<C>) -> Result<(), ChildError> {
        for (name, timer) in Held::inherited(ctx.named_timers(), self.timers, self.has_state) {
            moving::inherit(ctx, name, timer)?;
        }

        for (name, from) in Held::inherited(held_watches(ctx), self.watches, self.has_state) {
            ctx.replace_watch(name, from);
        }

        #[cfg(feature = "streams")]
        for (name, bookmark) in Held::inherited(held_subscriptions(ctx), self.events.subscriptions, self.has_state) {
            ctx.inherit_subscription(name, bookmark);
        }

        Ok(())
    }
}

fn open<N, P>(entries: &[(N, Option<P>)]) -> impl Iterator<Item = &N> {
    entries.iter().filter(|(_, entry)| entry.is_some()).map(|(name, _)| name)
}

fn held_watches<C: Child>(ctx: &Context<C>) -> Option<&Watches> {
    ctx.background.as_ref()?.watches.as_deref()
}

#[cfg(feature = "streams")]
fn held_subscriptions<C: Child>(ctx: &Context<C>) -> Option<&crate::streams::Subscriptions<C>> {
    Some(&ctx.background.as_ref()?.inbox.as_ref()?.held)
}

/// A hub of the node that `own` is on.
pub(crate) fn find_hub(own: &Hub, id: &HubId) -> Option<Hub> {
    if own.id() == id {
        return Some(own.clone());
    }

    let hubs = own.shared().node.hubs.read().unwrap_or_else(PoisonError::into_inner);
    hubs.get(id).cloned()
}

/// Like [`find_hub`], but waits until the hub opens, or `until` has passed.
pub(crate) fn await_hub(own: &Hub, id: HubId, until: Time) -> impl Future<Output = Option<Hub>> + Send + use<> {
    let own = own.clone();
    async move {
        loop {
            let hub = find_hub(&own, &id);
            let now = own.runtime().now();
            if hub.is_some() || now >= until {
                return hub;
            }

            own.runtime().sleep_until(until.min(now + HUB_POLL_PERIOD)).await;
        }
    }
}

/// Counts the belongings of a merged duplicate that the survivor lacks.
pub(super) fn report_unmerged<C: Child>(ctx: &Context<C>, belongings: &Belongings) {
    fn lacking<N: Ord, T, P>(own: Option<&Held<N, T>>, entries: &[(N, Option<P>)]) -> usize {
        open(entries)
            .filter(|name| own.is_none_or(|own| !own.open.contains_key(name)))
            .count()
    }

    let Ok(other) = Inheritance::decode(belongings, false) else {
        return count_lost(ctx, DropCause::Unsupported, 1);
    };
    count_lost(ctx, DropCause::Timer, lacking(ctx.named_timers(), &other.timers));
    count_lost(ctx, DropCause::Watch, lacking(held_watches(ctx), &other.watches));
    #[cfg(feature = "streams")]
    count_lost(ctx, DropCause::Watch, lacking(held_subscriptions(ctx), &other.events.subscriptions));
}

/// Reports whatever ends with an instance whose child goes on. Call this before the instance ceases to serve.
pub(super) fn report_left_behind<C: Child>(ctx: &Context<C>, mailbox: &Mailbox, cause: &StopCause) {
    use StopReason::{Leaving, Locked, Moved, Superseded};

    fn made_later<N: Ord, T>(own: Option<&Held<N, T>>) -> usize {
        own.map_or(0, |own| own.made_later().count())
    }

    let StopCause::Told(why @ (Moved | Leaving | Locked | Superseded)) = cause else { return };
    match ctx.next_serve_cause {
        // A standby has only the belongings of its `start` and of its predecessor.
        Some(ServeCause::Started) => return,
        // This instance has handled nothing, so the snapshot of its move still has all belongings.
        None if ctx.duty == Duty::Beginning => return,
        // The belongings of a frozen instance are in its snapshot.
        Some(ServeCause::Resumed) => {}
        None => {
            count_lost(ctx, DropCause::Timer, moving::lost_without_handover(ctx));
            count_lost(ctx, DropCause::Watch, made_later(held_watches(ctx)));
            #[cfg(feature = "streams")]
            count_lost(ctx, DropCause::Watch, made_later(held_subscriptions(ctx)));
        }
    }

    // No snapshot has the timers without a name.
    let timers = ctx.background.as_ref().map(|background| &background.timers);
    count_lost(ctx, DropCause::Timer, timers.map_or(0, |timers| timers.late_one_shots().count()));

    if *why == Moved {
        if let Some(timers) = timers {
            timers.narrate_unnamed();
        }
        mailbox.own_casts.warn_if_doubled(ctx);
    }
}

pub(crate) fn count_lost<C: Child>(ctx: &Context<C>, cause: DropCause, count: usize) {
    if count > 0 {
        let report = Report::Dropped(ctx.id().clone(), cause, count as u64);
        ctx.hub().shared().report(ctx.sequence(), report);
    }
}
