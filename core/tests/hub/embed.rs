//! Runs the `embed` example, which drives the core without an async runtime.

#[path = "../../examples/embed.rs"]
mod example;

#[test]
fn embed_example_shares_children_and_fails_over() {
    example::story().expect("the example succeeds");
}
