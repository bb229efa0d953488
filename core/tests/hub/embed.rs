//! Runs the test of the `embed` example, which drives the core without an async runtime.

#[path = "../../examples/embed.rs"]
mod example;
