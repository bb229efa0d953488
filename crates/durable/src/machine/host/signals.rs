//! The flags through which a stripe learns, without a lock, whether the scheduler needs its news now.
//!
//! Rule 121: a stripe first marks its news, and then reads the flags. The scheduler first raises a flag, and then looks
//! for marks. All accesses have one order, so at least one of the two sees the other's write.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use process_hub_typed::core::Time;

#[derive(Debug)]
pub(super) struct Flag(AtomicBool);

impl Flag {
    pub(super) fn get(&self) -> bool {
        self.0.load(SeqCst)
    }

    /// Returns whether this has raised the flag. An unchanged flag stays in the caches of all cores.
    pub(super) fn set(&self, value: bool) -> bool {
        self.get() != value && !self.0.swap(value, SeqCst)
    }
}

#[derive(Debug)]
#[repr(align(128))]
pub(super) struct Signals {
    /// Whether the node is near a limit, so that each step goes through the scheduler.
    pub(super) is_tight: Flag,
    /// Whether the busy children alone take more memory than the budget.
    pub(super) is_over_budget: Flag,
    /// Whether the store has room for a batch of loads, of reads of rows, and of writes.
    pub(super) may_send: [Flag; 3],
    /// The earliest time at which the driver will tick the host, or `u64::MAX`.
    tick_at: AtomicU64,
    /// One bit for each stripe that may have news.
    marks: AtomicU64,
}

impl Signals {
    pub(super) fn new() -> Self {
        let flag = |value: bool| Flag(value.into());
        Self {
            is_tight: flag(false),
            is_over_budget: flag(false),
            may_send: [true; 3].map(flag),
            tick_at: u64::MAX.into(),
            marks: AtomicU64::new(0),
        }
    }

    pub(super) fn tick_at(&self) -> Time {
        Time(self.tick_at.load(SeqCst))
    }

    pub(super) fn plan_tick(&self, at: Option<Time>) {
        self.tick_at.store(at.map_or(u64::MAX, |at| at.0), SeqCst);
    }

    pub(super) fn mark(&self, stripe: usize) {
        self.marks.fetch_or(1 << stripe, SeqCst);
    }

    pub(super) fn has_marks(&self) -> bool {
        self.marks.load(SeqCst) != 0
    }

    pub(super) fn take_marks(&self) -> u64 {
        if self.has_marks() { self.marks.swap(0, SeqCst) } else { 0 }
    }
}

/// The positions of the bits that are set.
pub(super) fn ones(bits: u64) -> impl Iterator<Item = usize> {
    let rests = std::iter::successors(Some(bits), |rest| Some(rest & rest.wrapping_sub(1)));
    rests.take_while(|rest| *rest != 0).map(|rest| rest.trailing_zeros() as usize)
}
