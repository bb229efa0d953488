//! The open get-or-starts of this node's callers, and the starts that it carries out for other members.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use core::time::Duration;

use crate::driver::CallKey;
use crate::id::{ChildId, RequestId};
use crate::spec::ChildSpec;
use crate::time::Time;

/// The back-off between two attempts begins at this value, and doubles up to `LONGEST_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(64);

/// An open get-or-start.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Getter {
    pub(super) caller: RequestId,
    pub(super) spec: Arc<ChildSpec>,
    pub(super) deadline: Time,
    /// Whether the child was declared with this request's spec, by the one member that decides on the child's starts.
    pub(super) started: bool,
    pause: Duration,
    /// When this request next checks the child; `None` while it waits for the decision on its start.
    due: Option<Time>,
}

/// This node's open get-or-starts (`open`), and the starts that other members have forwarded to it (`forwarded`). Both
/// are numbered from one counter, so the number in a decision identifies the entry that waits for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Getters {
    next: u64,
    open: BTreeMap<u64, Getter>,
    by_caller: BTreeMap<RequestId, u64>,
    /// The open get-or-starts that are backing off, ordered by the end of the back-off. `by_child` indexes them by
    /// child.
    due: BTreeSet<(Time, u64)>,
    by_child: BTreeMap<ChildId, BTreeSet<u64>>,
    /// The starts that other members have forwarded to this node, and that await its decision.
    forwarded: BTreeMap<u64, CallKey>,
}

impl Getters {
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Whether any open get-or-start of this child is backing off.
    pub(crate) fn wait_for(&self, id: &ChildId) -> bool {
        self.by_child.contains_key(id)
    }

    pub(super) fn insert(&mut self, caller: RequestId, spec: ChildSpec, deadline: Time) -> u64 {
        self.next += 1;
        let getter = Getter { caller, spec: Arc::new(spec), deadline, started: false, pause: FIRST_PAUSE, due: None };
        self.open.insert(self.next, getter);
        self.by_caller.insert(caller, self.next);
        self.next
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut Getter> {
        self.open.get_mut(&number)
    }

    pub(super) fn get(&self, number: u64) -> Option<&Getter> {
        self.open.get(&number)
    }

    /// Changes the child's arguments for the next attempt: if they are a number followed by `+attempt`, increments the
    /// number. One get-or-start may declare a child again after a stop, and the simulator distinguishes starts by that
    /// number.
    #[cfg(feature = "buggify")]
    pub(super) fn count_attempt(&mut self, number: u64) {
        let Some(getter) = self.open.get_mut(&number) else { return };
        if let Some((count, marker @ b"+attempt")) = getter.spec.args.split_first_chunk::<8>() {
            let args = [u64::from_le_bytes(*count).wrapping_add(1).to_le_bytes().as_slice(), marker].concat();
            Arc::make_mut(&mut getter.spec).args = args.into();
        }
    }

    pub(super) fn first(&self) -> Option<u64> {
        self.open.keys().next().copied()
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<Getter> {
        self.end_back_off(number);
        let getter = self.open.remove(&number)?;
        self.by_caller.remove(&getter.caller);
        invariant!(
            !self.open.is_empty() || self.due.is_empty() && self.by_child.is_empty(),
            "a back-off outlives the last get-or-start"
        );
        Some(getter)
    }

    /// The number of the open get-or-start that belongs to this request id.
    pub(super) fn of_caller(&self, caller: RequestId) -> Option<u64> {
        self.by_caller.get(&caller).copied()
    }

    /// Schedules the next check of the child, no later than the request's deadline.
    pub(super) fn back_off(&mut self, number: u64, now: Time) {
        let Some(getter) = self.open.get_mut(&number) else { return };
        let due = getter.deadline.min(now + getter.pause);
        (getter.due, getter.pause) = (Some(due), LONGEST_PAUSE.min(getter.pause * 2));
        self.due.insert((due, number));
        self.by_child.entry(getter.spec.id.clone()).or_default().insert(number);
    }

    /// Takes an open get-or-start whose back-off is over, and returns its number.
    pub(crate) fn next_due(&mut self, now: Time) -> Option<u64> {
        let (_, number) = *self.due.first().filter(|(at, _)| *at <= now)?;
        self.end_back_off(number);
        Some(number)
    }

    /// The numbers of the open get-or-starts of this child that are backing off, oldest first.
    pub(super) fn waiting_for(&self, id: &ChildId) -> impl Iterator<Item = u64> {
        self.by_child.get(id).into_iter().flatten().copied()
    }

    fn end_back_off(&mut self, number: u64) {
        let Some(getter) = self.open.get_mut(&number) else { return };
        let Some(due) = getter.due.take() else { return };
        self.due.remove(&(due, number));
        if let Some(waiting) = self.by_child.get_mut(&getter.spec.id) {
            waiting.remove(&number);
            if waiting.is_empty() {
                self.by_child.remove(&getter.spec.id);
            }
        }
    }

    pub(crate) fn insert_forwarded(&mut self, call: CallKey) -> u64 {
        self.next += 1;
        self.forwarded.insert(self.next, call);
        self.next
    }

    pub(crate) fn remove_forwarded(&mut self, number: u64) -> Option<CallKey> {
        self.forwarded.remove(&number)
    }
}
