//! Counts how often the machines meet each limit, so that no "does not fit" branch stays unrun. `reached!` marks them.

use std::cell::RefCell;
use std::collections::BTreeMap;

macro_rules! limits {
    ($($name:ident)* ; $($of_requests:ident)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(in crate::machine) enum Limit {
            $($name,)*
            $($of_requests,)*
        }

        const COMMON: &[Limit] = &[$(Limit::$name),*];
        const OF_REQUESTS: &[Limit] = &[$(Limit::$of_requests),*];
    };
}

limits! {
    Backlogs BatchBytes BatchLength Budget Cache Callers Calls Deliveries DueTimers Explained Loading Pace Reports
    RoomForCall RoomForError RoomForMessage RoomToLoad Senders Silent StoreBatch Timers TrimmedPage Turn Unwritten
    FullQueues Held LongLane Rejections Rest Spilled Unspilled Window;
    NextHost PermitQueue RoomForAttempts RoomForOutput RoomForReply
}

thread_local! {
    static COUNTS: RefCell<BTreeMap<Limit, u64>> = const { RefCell::new(BTreeMap::new()) };
}

pub(in crate::machine) fn count(limit: Limit, conditions: &[bool]) {
    if !conditions.contains(&false) {
        COUNTS.with_borrow_mut(|counts| *counts.entry(limit).or_default() += 1);
    }
}

/// Prints this thread's counts, which `.ci/sweep` adds up.
pub(super) fn print(has_requests: bool) {
    for limit in COMMON.iter().chain(OF_REQUESTS.iter().filter(|_| has_requests)) {
        println!("reached {limit:?} {}", COUNTS.with_borrow(|counts| counts.get(limit).copied().unwrap_or(0)));
    }
}
