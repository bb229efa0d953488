//! Counts the messages that this node drops without their senders' knowledge.

use super::Calls;
use crate::driver::{DropCause, Effect};
use crate::id::ChildId;
use crate::step::Step;

const LOG: &str = "process_hub_core::calls::keep";

impl Calls {
    /// The one place that counts dropped messages. Logs each cause whenever its total has doubled.
    pub(crate) fn count_dropped(&mut self, step: &mut Step<'_>, id: &ChildId, cause: DropCause, count: u64) {
        if count == 0 {
            return;
        }

        let total = self.dropped.entry(cause).or_default();
        let before = *total;
        *total = before.saturating_add(count);

        let has_doubled = total.leading_zeros() < before.leading_zeros();
        if has_doubled && cause != DropCause::Ended {
            tracing::warn!(
                target: LOG,
                hub = %step.hub, %id, cause = cause.name(), total = *total,
                "messages are dropped, because {cause}"
            );
        }

        step.dropped.push((id.clone(), cause, count));
        step.fx
            .push(Effect::Dropped { hub: step.hub.clone(), id: id.clone(), cause, count });
    }

    pub(crate) fn dropped(&self) -> impl Iterator<Item = (DropCause, u64)> {
        self.dropped.iter().map(|(cause, total)| (*cause, *total))
    }
}
