//! Pins the interface that was published after commit cc4e7761, up to 6730ebe2.

#![forbid(unsafe_code)]
#![allow(deprecated, dead_code, reason = "old code, most of which is only compiled")]

mod children;
mod drivers;
mod embedding;
mod leaving;
mod simulations;

pub const PROGRAMS: &[promise_4e9edfe::Program] = &[
    ("6730ebe2/intervals", children::intervals),
    ("6730ebe2/drop_causes", drivers::drop_causes),
    ("6730ebe2/run_and_leave", leaving::run_and_leave),
];
