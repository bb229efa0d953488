//! The oracle `rejected`: a rejected message never counts as applied, is dropped only at the bound, and is kept only
//! within the bound. `callbacks` checks which senders get a report.

use std::collections::BTreeMap;

use super::Ledger;
use crate::machine::Address;
use crate::record::{Order, Sent};
use crate::simulation::{Applied, Cause};

impl Ledger {
    /// Like [`Ledger::is_drained`], but allows messages that are parked as failed and need no report.
    pub(in crate::machine::sim) fn awaits_only_an_operator(&self) -> bool {
        self.children.values().all(|child| {
            let is_idle = child.alarms.is_empty() && child.pending.is_empty() && child.waiting.is_empty();
            is_idle && child.outbox.iter().all(|key| self.letters[key].has_failed)
        })
    }

    /// Every callback that succeeds leaves a new state or deletes the child, so the other turns are the machine's own.
    pub(super) fn check_rejection(&self, address: &Address, turn: &Applied, has_rows: bool) {
        if turn.before != turn.after || turn.orders.contains(&Order::Delete) {
            return;
        }

        match turn.cause {
            Cause::Send(..) => {
                check!("rejected", turn.reply.is_none(), "{address:?} swallows {turn:?}");
            }
            // A failed ask is dropped too, and a record without rows has a bound in bytes.
            Cause::Report(number) if has_rows && self.requests.is_empty() => {
                let kept = self.children[address].outbox.len() as u64;
                check!("rejected", kept > self.config.sizes.parked, "{address:?} drops {number}, one of {kept}");
            }
            _ => {}
        }
    }

    pub(super) fn check_bound(&self, address: &Address, parked: &BTreeMap<u64, Sent>, in_head: &BTreeMap<u64, Sent>) {
        // A message stays beyond the bound until `undelivered` has succeeded.
        if self.config.kinds[address.kind].handles_rejections {
            return;
        }

        let count = parked.values().filter(|sent| sent.is_rejected()).count() as u64;
        let bytes = in_head
            .values()
            .filter(|sent| sent.is_rejected())
            .map(Sent::size)
            .sum::<usize>();
        let is_within = count <= self.config.sizes.parked && bytes <= self.config.sizes.record / 8;
        check!("rejected", is_within, "{address:?} keeps {count} rejected messages, with {bytes} bytes in its head");
    }
}
