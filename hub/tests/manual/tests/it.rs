//! Runs the programs that the README and the tutorials print.

#![expect(clippy::unwrap_used, reason = "a missing value fails the test")]

mod carts;
mod causes;
mod game;
mod releases;
mod threads;
mod tickets;

/// A log target is a module's path, and so is the beginning of a type's name.
#[test]
fn log_targets_begin_with_the_name_of_the_crate_that_users_know() {
    assert!(std::any::type_name::<process_hub::Hub>().starts_with("process_hub"));
}

#[test]
fn the_reference_shows_a_tested_simulation() {
    let code = include_str!("../../../../crates/testkit/tests/first.rs");
    assert!(
        include_str!("../../../src/simulation.md").contains(code),
        "hub/src/simulation.md differs from first.rs"
    );
}
