//! Runs the programs that the README and the tutorials print.

#![expect(clippy::unwrap_used, reason = "a missing value fails the test")]

mod carts;
mod causes;
mod game;
mod releases;
mod threads;
mod tickets;

use std::fs;
use std::path::Path;

/// A log target is a module's path, and so is the beginning of a type's name.
#[test]
fn log_targets_begin_with_the_name_of_the_crate_that_users_know() {
    assert!(std::any::type_name::<process_hub::Hub>().starts_with("process_hub"));
}

/// Under `start`, SIGTERM is a crash. So a program of the manual may use it only if it leaves by itself.
#[test]
fn each_service_of_the_manual_uses_run() {
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs")];
    let mut programs = 0;
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            let page = fs::read_to_string(&path).unwrap();
            let blocks = page.split("```").skip(1).step_by(2);
            for code in blocks.filter(|code| code.contains("Node::builder(")) {
                assert!(code.contains(".run(") || code.contains("leave("), "{path:?} has a service without `run`");
                programs += 1;
            }
        }
    }
    assert!(programs >= 10, "the pages were looked for in the wrong place");
}

#[test]
fn the_reference_shows_a_tested_simulation() {
    let code = include_str!("../../../../crates/testkit/tests/first.rs");
    assert!(
        include_str!("../../../src/simulation.md").contains(code),
        "hub/src/simulation.md differs from first.rs"
    );
}
