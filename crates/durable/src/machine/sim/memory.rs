//! The oracle for memory. It counts unanswered calls itself, and the events and rows that a node has not freed yet.
//! For heads it relies on the host's gauges.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

use super::world::{Boot, World};
use crate::machine::{Address, CallId, Config, Effect, Host, Input, Now};
use crate::simulation::Sizes;

/// What the budget counts for a child besides its record.
pub(super) const CHILD_BYTES: usize = 4_500;

#[derive(Default)]
pub(super) struct Memory {
    payloads: BTreeMap<Address, Arc<AtomicUsize>>,
    pub(super) unanswered: BTreeMap<CallId, usize>,
    waiting_bytes: usize,
}

/// A payload that counts towards a meter until its last user drops it.
struct Metered(Vec<u8>, Arc<AtomicUsize>);

impl AsRef<[u8]> for Metered {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Metered {
    fn drop(&mut self) {
        self.1.fetch_sub(self.0.len(), Relaxed);
    }
}

impl World {
    /// Copies an event or the value of a row into the memory of a child on this node.
    pub(super) fn metered(&mut self, boot: Boot, address: &Address, payload: &[u8]) -> Bytes {
        let Some(node) = self.nodes.get_mut(&boot) else { return Bytes::copy_from_slice(payload) };
        let meter = node.memory.payloads.entry(address.clone()).or_default();
        let held = meter.load(Relaxed);
        let Sizes { unwritten, rows, record, .. } = self.setting.config.sizes;
        // The unwritten changes, the cache with a page that is being read, and one turn beyond each.
        check!("memory", held <= unwritten + 3 * rows + record, "{address:?} holds {held} bytes of events and rows");
        meter.fetch_add(payload.len(), Relaxed);
        Bytes::from_owner(Metered(payload.to_vec(), meter.clone()))
    }
}

impl Memory {
    pub(super) fn arrives(&mut self, input: &Input) {
        if let Input::Call(_, id, request) = input {
            self.unanswered.insert(*id, request.size());
            self.waiting_bytes += request.size();
        }
    }

    pub(super) fn check(&mut self, host: &Host, now: Now, effects: &[Effect], config: &Config) {
        for effect in effects {
            if let Effect::Answer(id, _) = effect {
                self.waiting_bytes -= self.unanswered.remove(id).expect("a call is answered twice");
            }
        }

        let Config { budget, sizes, .. } = config;
        let waiting = self.waiting_bytes;
        check!("memory", waiting <= budget.waiting_bytes + 2 * sizes.record, "calls of {waiting} bytes wait");
        let gauges = (0..config.kinds.len()).map(|kind| host.gauges(now, kind));
        let (awake, bytes) = gauges.fold((0, 0), |(awake, bytes), it| (awake + it.awake, bytes + it.bytes));

        // Scheduled work wakes children beyond the budget, and each child may grow by one turn and one read.
        check!("memory", awake <= budget.children + sizes.alarms, "{awake} children are awake under {budget:?}");
        let slack = sizes.alarms * CHILD_BYTES + awake * (sizes.record + sizes.rows);
        check!("memory", bytes <= budget.bytes + slack, "{awake} children take {bytes} bytes under {budget:?}");
    }
}
