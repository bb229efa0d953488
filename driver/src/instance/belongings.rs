//! Packs the parts of a context that follow the child to its next instance, and unpacks them there.

use process_hub_core::driver::Belongings;

use crate::child::{Child, ChildError};
use crate::context::Context;

/// Runs after the snapshot. The context keeps everything, since the move may yet be aborted.
pub(super) fn pack<C: Child>(ctx: &mut Context<C>) -> Result<Belongings, ChildError> {
    let mut belongings = Belongings::default();
    #[cfg(feature = "streams")]
    {
        belongings.events = ctx.pack_events()?;
    }

    belongings.timers = super::timers::moving::pack(ctx)?;
    belongings.watches = super::watches::pack(ctx);
    Ok(belongings)
}

/// Runs after the successor has accepted its state, and before it serves. An error refuses the move.
pub(super) fn unpack<C: Child>(ctx: &mut Context<C>, belongings: &Belongings) -> Result<(), ChildError> {
    super::timers::moving::unpack(ctx, belongings)?;
    super::watches::unpack(ctx, &belongings.watches)?;
    Ok(())
}
