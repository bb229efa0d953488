//! Counts the messages that this node drops without their senders' knowledge.

use super::Calls;
use crate::driver::{DropCause, Effect};
use crate::id::ChildId;
use crate::step::Step;

impl Calls {
    /// Counts dropped messages, and logs each cause whenever its total has doubled.
    pub(crate) fn count_dropped(&mut self, step: &mut Step<'_>, id: &ChildId, cause: DropCause, count: u64) {
        let before = self.dropped.get(&cause).copied().unwrap_or(0);
        let total = before.saturating_add(count);
        let has_doubled = total.leading_zeros() < before.leading_zeros();
        if has_doubled && cause != DropCause::Ended {
            crate::util::log::warn!(
                hub = %step.hub, %id, cause = cause.name(), total,
                "messages are dropped, because {cause}"
            );
        }

        self.count_dropped_quietly(step, id, cause, count);
    }

    /// The one place that counts dropped messages.
    pub(crate) fn count_dropped_quietly(&mut self, step: &mut Step<'_>, id: &ChildId, cause: DropCause, count: u64) {
        if count == 0 {
            return;
        }

        let total = self.dropped.entry(cause).or_default();
        *total = total.saturating_add(count);

        step.dropped.push((id.clone(), cause, count));
        step.fx
            .push(Effect::Dropped { hub: step.hub.clone(), id: id.clone(), cause, count });
    }

    pub(crate) fn dropped(&self) -> impl Iterator<Item = (DropCause, u64)> {
        self.dropped.iter().map(|(cause, total)| (*cause, *total))
    }
}
