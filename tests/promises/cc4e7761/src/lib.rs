//! Pins the interface that was published after commit 80cd4601, up to cc4e7761.

#![forbid(unsafe_code)]
#![allow(deprecated, dead_code, reason = "old code, most of which is only compiled")]
#![allow(clippy::disallowed_types, reason = "a signature has `SystemTime`")]

mod checks;
mod children;
mod drivers;
mod embedding;
mod simulations;

pub const PROGRAMS: &[promise_4e9edfe::Program] = &[
    ("cc4e7761/named_timers", children::named_timers),
    ("cc4e7761/fakes_and_events", children::fakes_and_events),
    ("cc4e7761/drop_causes", drivers::drop_causes),
];
