//! Pins the interface that was published after commit 1707ba25, up to 80cd4601.

#![forbid(unsafe_code)]
#![allow(deprecated, dead_code, reason = "old code, most of which is only compiled")]
#![allow(clippy::disallowed_types, reason = "a signature has `SystemTime`")]

mod children;
mod durable;
mod embedding;
mod simulations;

pub const PROGRAMS: &[promise_4e9edfe::Program] = &[("80cd4601/test_child", children::test_child)];
