//! Keeps a successor's messages behind the casts that its predecessor has sent on credit.

use std::sync::PoisonError;
use std::time::Duration;

use crate::child::Child;
use crate::child::context::Context;
use crate::instance::current::CurrentInstance;
use crate::instance::guarded_until;
use crate::instance::mailbox::Mailbox;
use crate::runtime::BoxFuture;

/// How long an instance waits after its `stop`. A confirmation needs no callback, so only a broken link takes longer.
pub(super) const WAIT_AFTER_STOP: Duration = Duration::from_secs(1);

/// Waits up to `limit` until the casts of an instance's callbacks are settled.
pub(super) async fn settle<C: Child>(ctx: &mut Context<C>, mailbox: &Mailbox, limit: Duration) {
    let debts = debts_of(ctx, CurrentInstance::of(mailbox));
    if !debts.is_empty() {
        let end = ctx.hub().runtime().sleep_until(ctx.node_time() + limit);
        Box::pin(await_all(mailbox, debts, end)).await;
    }
}

/// A callback may have cast into any hub of its node.
fn debts_of<C: Child>(ctx: &Context<C>, sender: CurrentInstance) -> Vec<BoxFuture<()>> {
    let hubs = ctx.hub().shared().node.hubs.read().unwrap_or_else(PoisonError::into_inner);
    hubs.values().flat_map(|hub| hub.shared().owed.casts_of(sender)).collect()
}

async fn await_all(mailbox: &Mailbox, debts: Vec<BoxFuture<()>>, end: BoxFuture<()>) {
    let all = async {
        for debt in debts {
            debt.await;
        }
    };

    // A kill only ends the wait: the node still sends the casts.
    let _ = guarded_until(mailbox, end, all).await;
}
