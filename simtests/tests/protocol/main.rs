//! The placement protocol, model-checked: the specification that the core's placement is held against.
//!
//! `docs/placement.md` says in words what is written here, and why it holds. Each rule is named where it is written:
//!
//! | rules | about | file |
//! |---|---|---|
//! | V1 to V4 | the members that a node acts on | `views`, `node` |
//! | H1 to H4 | who decides about a child, and when | `hub`, `homes` |
//! | `decide` | what is decided | `targets`, `decide` |
//! | M1 to M4 | what a member does for that | `members` |
//! | pins | where operators want a child | `declared` |
//! | handover | how source and standby commit | `handover` |
//!
//! Three such nodes make a `cluster`. A `scenario` says what may happen to them, and the checker tries every order of it. `truth`
//! knows what really runs, and `properties` what must hold. `without` leaves out one rule after the other, and shows what then
//! goes wrong. `conformance` has `real` hubs run scenarios, and looks for each `trace` in the model.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

mod cluster;
mod conformance;
#[path = "../model/counts.rs"]
mod counts;
mod decide;
mod declared;
mod handover;
mod homes;
mod hub;
mod leases;
mod members;
mod node;
mod properties;
mod real;
mod scenario;
mod scenarios;
mod targets;
mod trace;
mod truth;
mod views;
mod walks;
mod without;
mod words;
