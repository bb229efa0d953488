//! Runs the old program that `PROGRAM` names, or lists them all. One executable holds them, because linking is slow.
//!
//! The name is not an argument, because some of the old examples read their arguments.

#![forbid(unsafe_code)]

mod leaving;
mod tls;

use std::process::{ExitCode, Termination};

use promise_4e9edfe::Program;

#[cfg(feature = "examples")]
include!(env!("OLD_EXAMPLES"));
#[cfg(not(feature = "examples"))]
const EXAMPLES: &[Program] = &[];

fn main() -> ExitCode {
    let lists = [
        promise_4e9edfe::PROGRAMS,
        promise_2fa9f2a::PROGRAMS,
        promise_80cd4601::PROGRAMS,
        promise_cc4e7761::PROGRAMS,
        promise_6730ebe2::PROGRAMS,
        EXAMPLES,
    ];
    let mut programs = lists.into_iter().flatten();

    let Ok(wanted) = std::env::var("PROGRAM") else {
        programs.for_each(|(name, _)| println!("{name}"));
        return ExitCode::SUCCESS;
    };

    let (_, run) = programs
        .find(|(name, _)| *name == wanted)
        .expect("PROGRAM must be one of the listed names");
    run().report()
}
