//! A model-checked specification of the placement protocol. The core's placement is tested against it.
//!
//! `docs/internals/placement.md` describes the rules and argues why they hold. Comments name each rule where it is implemented:
//!
//! | rules | about | file |
//! |---|---|---|
//! | V1 to V4 | the members that a node acts on | `views`, `node` |
//! | H1 to H4 | which node decides about a child, and when | `hub`, `homes` |
//! | `decide` | which grants a home issues | `targets`, `decide` |
//! | M1 to M4 | how members carry out grants | `members` |
//! | pins | where operators want a child | `declared` |
//! | handover | how source and standby commit, and begin to serve | `handover` |
//! | locks | which state goes on after a lost lease | `locks` |
//!
//! The modules: `cluster` holds three model nodes. `scenario` lists requests and faults, which the checker tries in
//! every order. `truth` tracks the instances that really run, and `properties` has the invariants. `without` omits each
//! rule in turn and shows the resulting violation. `conformance` runs scenarios on real hubs (`real`), and checks that
//! the model can produce each recorded run (`trace`).
//!
//! `roster` is a separate, smaller model of which nodes count towards a quorum.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

mod cluster;
mod conformance;
#[path = "../hub_interleavings/counts.rs"]
mod counts;
mod decide;
mod declared;
mod handover;
mod homes;
mod hub;
mod leases;
mod locks;
mod members;
mod node;
mod properties;
mod real;
mod roster;
mod scenario;
mod scenarios;
mod scripts;
mod targets;
mod trace;
mod truth;
mod views;
mod walks;
mod without;
mod words;
