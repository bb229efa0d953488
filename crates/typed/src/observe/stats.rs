//! A node's counters: for metrics, and for tests that must confirm that something happened.
//!
//! The comments in `counters!` generate rows of `docs/reference/metrics.md`. A doc comment is the metric's help text. A
//! plain `Manual:` comment adds to that text in the manual, and a `Section:` comment chooses the table for the counters
//! that follow. After a change, run `UPDATE_GOLDEN=1 cargo test-all --test guide reference`.

use std::sync::atomic::{AtomicU64, Ordering};

/// Builds the metric name of a counter from the counter's own name, or from the alternative name given after `as` in
/// `counters!`. Alternative names serve to put the unit last, as in `sent_bytes`.
#[cfg(feature = "metrics")]
macro_rules! metric {
    ($name:ident) => {
        concat!("process_hub_", stringify!($name), "_total")
    };
    ($name:ident $metric:ident) => {
        concat!("process_hub_", stringify!($metric), "_total")
    };
}

macro_rules! counters {
    ($($(#[doc = $doc:literal])* $name:ident $(as $metric:ident)?),* $(,)?) => {
        /// Counters of a running node.
        #[derive(Debug, Default)]
        pub(crate) struct Stats {
            $(pub(crate) $name: Counter,)*
        }

        /// The counters of a node at one moment. All count up from the node's start, except `timeout_factor`, which
        /// rises and falls.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub struct StatsSnapshot {
            $($(#[doc = $doc])* pub $name: u64,)*
        }

        impl Stats {
            pub(crate) fn snapshot(&self) -> StatsSnapshot {
                StatsSnapshot { $($name: self.$name.0.load(Ordering::Relaxed),)* }
            }
        }

        impl StatsSnapshot {
            /// Every counter by its name.
            pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
                [$((stringify!($name), self.$name),)*].into_iter()
            }
        }

        /// The name and description of each counter as a metric, in the order of [`StatsSnapshot::iter`].
        #[cfg(feature = "metrics")]
        pub(crate) const METRICS: &[(&str, &str)] =
            &[$((metric!($name $($metric)?), concat!($($doc),*).trim_ascii()),)*];
    };
}

counters! {
    // Section: Links
    /// Frames written to links.
    frames_sent,
    /// Frames read from links.
    frames_received,
    /// Bytes written to links.
    bytes_sent as sent_bytes,
    /// Bytes read from links.
    bytes_received as received_bytes,
    /// Frames that did not decode or broke a limit; each closed its link.
    frames_bad,
    // Manual: The nodes repair the loss later
    /// Messages dropped because the queue of their link was full.
    messages_dropped,
    /// Messages dropped because there was no link to their receiver.
    messages_unsent,
    /// Links that were opened and authenticated.
    links_up,
    /// Links that were lost or closed.
    links_down,
    // Manual: Unanswered handshakes count too
    /// Handshakes that failed, on either side.
    handshakes_failed,
    /// Connections dropped because too many were still unauthenticated.
    strangers_refused,
    /// Instances started.
    children_started,
    // Section: The node itself
    /// Instances ended, for any reason.
    children_ended,
    /// Panics in callbacks and tasks of children.
    children_panicked,
    // Manual: See [blocking a thread](../children/children.md#blocking-a-thread) and `stop_timeout`
    /// Instances that still ran after their stop timeout, because they blocked their thread.
    children_blocked,
    /// Messages refused because a mailbox was full.
    mailbox_full,
    /// Calls that children have skipped, because their callers had given up.
    calls_expired,
    // Manual: See [overload](../children/messaging.md#deadlines-and-overload)
    /// Calls that overloaded children have refused, so that more recent ones get their replies in time.
    calls_shed,
    // Manual: Counted for ordinary kinds of the macro `child`
    /// Replies that were a method's `Err`.
    error_replies,
    // Manual: See [errors without a caller](../children/messaging.md#errors-without-a-caller)
    /// Errors of methods and responders that have reached no caller.
    errors_unreceived,
    /// Hook handlers that panicked, timed out, or returned an invalid spec.
    hook_handlers_failed,
    /// Hook handlers that panicked.
    hook_handlers_panicked,
    /// Hook events that were dropped, and children that started unaltered, because handlers are too slow.
    hook_events_dropped,
    // Manual: These are messages, requests and timers
    /// Inputs handled by the core.
    inputs,
    /// Actions that the node carried out for the protocol core, such as sending a message.
    effects,
    /// The factor by which this node extends its failure detection timeouts, because its own timers or the answers to
    /// its probes are late: 1 on an unloaded machine, at most 8.
    timeout_factor,
    /// The longest time for which the node was too busy to serve its timers and links, in microseconds.
    longest_turn_us,
    /// Keep-alives that links sent by themselves, because the node was too busy to send them in time.
    keepalives_late,
    /// Casts that were dropped without their senders' knowledge.
    // Manual: `doctor` names the [causes](../children/messaging.md#dropped-casts)
    casts_dropped,
    // Manual: See [work that is cut off](../children/children.md#work-that-is-cut-off)
    /// Callbacks that were killed, because their instances had to end.
    callbacks_killed,
    /// Tasks of children whose results a move or a leave has cut off.
    tasks_cut_off,
}

#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }
    pub(crate) fn increment(&self) {
        self.add(1);
    }
    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }
    pub(crate) fn raise_to(&self, value: u64) {
        self.0.fetch_max(value, Ordering::Relaxed);
    }
}
