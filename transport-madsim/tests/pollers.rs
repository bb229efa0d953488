//! The library and the simulation of `examples/pollers`, as part of the one build of `cargo sim`.
#![cfg(madsim)]
#![allow(clippy::unwrap_used, dead_code, unreachable_pub, reason = "an example and its test")]

extern crate self as pollers;

#[path = "../../examples/pollers/src/lib.rs"]
mod service;
#[path = "../../examples/pollers/tests/simulation/main.rs"]
mod simulation;

use self::service::*;

#[test]
fn the_guide_shows_the_code_of_the_example() {
    let code = include_str!("../../examples/pollers/tests/simulation/main.rs");
    let page = include_str!("../../docs/core/simulate-a-service.md");
    let (_, section) = page.split_once("## Hubs and hosts").unwrap();
    let blocks = section.split("```rust,ignore").skip(1);
    assert_eq!(Vec::from_iter(blocks.map(|rest| code.contains(rest.split("```").next().unwrap()))), [true; 2]);
}
