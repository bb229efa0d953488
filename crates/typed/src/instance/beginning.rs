//! An instance begins to serve at the end of a move. Until the core lets it serve, the move can still be aborted, so
//! the instance handles nothing, and its own wish to end waits.

use process_hub_core::driver::ChildEvent;

use crate::child::context::Context;
use crate::child::{Child, StopCause};
use crate::instance::mailbox::Mailbox;
use crate::instance::{Outcome, guarded, outcome, report, serving};

/// How far an instance may act.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Duty {
    /// The instance has never served, and awaits its predecessor's state.
    Standby,
    /// The instance has run `begin_serving`, or runs it now. The core decides whether it serves.
    Beginning,
    Serving,
    /// The instance was asked for its state.
    Frozen,
}

impl Duty {
    /// Whether an instance that wants to end for this cause must wait for the core.
    pub(crate) fn delays_end(self, cause: &StopCause) -> bool {
        match self {
            // A child that is done must complete its move, or the move would be tried for ever.
            Self::Standby => matches!(cause, StopCause::Done),
            // After a failure, this value may have the only copy of the state.
            Self::Beginning => true,
            Self::Serving | Self::Frozen => false,
        }
    }
}

/// Runs [`Child::begin_serving`], and reports the result. A panic ends the instance instead.
pub(super) async fn begin_serving<C: Child>(child: &mut C, ctx: &mut Context<C>, mailbox: &Mailbox) -> Outcome {
    let interruption = guarded(mailbox, serving::begin(child, ctx)).await.err();
    if interruption.is_none() {
        let result = ctx.failure().map_or(Ok(()), Err);
        report(ctx, ChildEvent::ServingBegun { result });
    }

    outcome(ctx, interruption)
}

/// Ends a child without handover that has failed to begin serving after a move. Its start then counts as failed, so the
/// core aborts the move.
pub(super) async fn abort_start<C: Child>(mut child: C, ctx: &mut Context<C>, mailbox: &Mailbox) {
    if let Some(cause) = ctx.take_failure() {
        super::stop(&mut child, ctx, mailbox, cause).await;
    }
    super::drop_guarded(ctx.hub(), child);
}
