//! Notices that an instance has had no message for [`Child::IDLE_TIMEOUT`]. The core decides whether the child ends.
//!
//! A timer looks at the mailbox several times within that span, so that handling a message needs no clock.

use std::sync::Arc;

use process_hub_core::__private::host::idle;
use process_hub_core::driver::ChildEvent;

use crate::instance::background::Event;
use crate::instance::mailbox::Mailbox;
use crate::{Child, Context};

/// Sets the next timer, if the kind has an idle time. Like all timers, it waits while a callback runs.
pub(super) fn set_timer<C: Child>(ctx: &mut Context<C>, mailbox: &Arc<Mailbox>) {
    let Some(timeout) = C::IDLE_TIMEOUT else { return };
    let period = idle::period(timeout);
    let mailbox = mailbox.clone();
    let at = ctx.node_time() + period;
    let tick = move |_: &mut C, ctx: &mut Context<C>| {
        if let Some(deferred) = ctx.deferred_replies() {
            deferred.forget_closed();
        }

        let owes_replies = ctx.deferred_replies().is_some_and(|deferred| deferred.owes_replies());
        let is_busy = owes_replies || ctx.has_work() || ctx.has_deadline();
        #[cfg(feature = "streams")]
        let is_busy = is_busy || ctx.has_subscribers();
        mailbox.count_idle_tick(is_busy);

        if mailbox.is_idle() {
            super::report(ctx, ChildEvent::Idle);
        }
        set_timer(ctx, &mailbox);
    };

    ctx.background
        .get_or_insert_default()
        .timers
        .set_idle(at, Event::Run(Box::new(tick)));
}
