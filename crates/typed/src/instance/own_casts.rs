//! Notices a loop of casts that a move or a restart doubles.
//!
//! If `start` casts to its own child, and each such message casts the next, the successor has two loops: one from its
//! own `start`, and one from the mailbox that it inherits. A cast has no sender on its way, so only the predecessor
//! can know both halves.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU16};

use process_hub_core::driver::ExitReason;
use process_hub_core::spec::Restart;

use crate::observe::witness::{Narrator, Topic};
use crate::{Child, Context};

/// The casts that an instance's callbacks have sent to their own child.
#[derive(Debug, Default)]
pub(crate) struct OwnCasts {
    has_start_sent: AtomicBool,
    /// How many messages the instance must take until it has taken the last of those casts.
    until_last: AtomicU16,
    /// How many of those casts the instance has yet to handle.
    unhandled: AtomicU16,
}

impl OwnCasts {
    /// Notes a cast that waits behind `queued` messages.
    pub(crate) fn note_sent(&self, queued: usize) {
        self.until_last.store(u16::try_from(queued + 1).unwrap_or(u16::MAX), Relaxed);
        self.unhandled.fetch_add(1, Relaxed);
    }

    /// Whether the message that the instance is about to handle counts as one of its own. If another sender's cast is
    /// taken for one, a later cast of its own makes up for that.
    #[inline]
    pub(super) fn is_own(&self, is_cast: bool) -> bool {
        let is_own = is_cast && self.unhandled.load(Relaxed) > 0;
        if is_own {
            self.unhandled.fetch_sub(1, Relaxed);
        }
        is_own
    }

    pub(crate) fn note_sent_by_start(&self) {
        self.has_start_sent.store(true, Relaxed);
    }

    /// No callback runs meanwhile, so no other write can come between the load and the store.
    #[inline]
    pub(super) fn note_taken(&self) {
        if let Some(left) = self.until_last.load(Relaxed).checked_sub(1) {
            self.until_last.store(left, Relaxed);
        }
    }

    pub(super) fn warn_if_restarting<C: Child>(&self, ctx: &Context<C>, reason: &ExitReason) {
        let restarts = match reason {
            ExitReason::Error(_) => ctx.spec().restart != Restart::Temporary,
            ExitReason::Normal => ctx.spec().restart == Restart::Permanent,
            _ => false,
        };
        if restarts {
            self.warn_if_doubled(ctx);
        }
    }

    /// Call this when a successor takes the mailbox.
    pub(super) fn warn_if_doubled<C: Child>(&self, ctx: &Context<C>) {
        let is_doubled = self.has_start_sent.load(Relaxed) && self.until_last.load(Relaxed) > 0 && !ctx.is_starting();
        if is_doubled && ctx.hub().shared().is_first_warning("own_casts", C::KIND) {
            Narrator::of(ctx)
                .note_on(Topic::Loss, format_args!("leaves a cast to itself, and `start` sends another: use a timer"));
            crate::log::warn!(
                hub = %ctx.hub().id(), id = %ctx.id(), kind = C::KIND,
                "a child's cast to itself goes to a successor whose `start` sends another, so a loop doubles: \
                 drive the loop with `set_timer` or `set_interval`"
            );
        }
    }
}
