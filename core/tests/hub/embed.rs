//! Runs the `embed` example, which drives the core without an async runtime.

#[path = "../../examples/embed.rs"]
mod example;

#[test]
fn three_nodes_on_a_loop_of_their_own_share_children_and_take_over() {
    example::story().expect("the example succeeds");
}
