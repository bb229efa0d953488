//! The checks of mailboxes and whole moves, and the premises that select checks.

use std::time::Duration;

use process_hub::core::driver::{Belongings, ChildEvent};
use process_hub::{ChildId, NodeId, Pid, StopReason};
use process_hub_checks::contract::{Faults, MIN_PLANNED_TIMEOUT, Memory, Premises};
use process_hub_checks::{Check, Checker, Part};
use promise_4e9edfe::{fields, signatures, variants};

type Event = process_hub_checks::Event<'static>;

variants! {
    Check { Counted, Mailbox, Ordered, Whole }
    Faults { Planned, Crashes, Remembered, Unforgotten, Any }
    Memory { Shared, Saved, Lost }
    Event {
        Awaited { node: &'static NodeId, operation: u64 },
        Accepted { operation: u64 },
        Delivered { operation: u64 },
        Overflowed { instance: &'static Pid, operation: u64 },
        Dropped { count: u64 },
        Packed { snapshot: u64, belongings: &'static Belongings },
        Unpacked { snapshot: u64, belongings: &'static Belongings },
        Watch { node: &'static NodeId, request: u64 },
        Observed { instance: &'static Pid, event: &'static ChildEvent, order: Option<StopReason> },
    }
}

fields! {
    Premises {
        faults: Faults,
        has_quorum: bool,
        has_long_pauses: bool,
        may_delay_children: bool,
        has_replicas: bool,
        has_active_replicas: bool,
        moves_overlap: bool,
        moves_are_cold: bool,
        some_hand_over: bool,
        all_hand_over: bool,
        moves_may_time_out: bool,
        may_fail_messages: bool,
        moves_are_whole: bool,
        accounts_for_casts: bool,
        reports_room: bool,
    }
}

signatures! {
    Faults::of_node_loss(Memory, usize, usize) -> Faults;
    Premises::new(Faults) -> Premises;
    Premises::checks(&Premises) -> Vec<Check>;
    Checker::link_broke(&mut Checker) -> ();
    Part::may_await_state(&mut Part, &ChildId) -> ();
}

const _: Duration = MIN_PLANNED_TIMEOUT;
