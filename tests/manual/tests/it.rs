//! Runs the programs that the README and the tutorials print.

#![expect(clippy::unwrap_used, reason = "a missing value fails the test")]

mod carts;
mod causes;
mod game;
mod threads;
mod tickets;

/// A log target is a module's path, and so is the beginning of a type's name.
#[test]
fn log_targets_begin_with_the_name_of_the_crate_that_users_know() {
    assert_eq!(std::any::type_name::<process_hub::Hub>(), "process_hub::shared::hub::Hub");
}
