//! The manual's programs that are simulations.
#![allow(clippy::unwrap_used, reason = "a test")]

mod calls;
mod catch_up;
#[rustfmt::skip] // keeps the layout of the same test on turmoil
mod seats;

#[test]
fn the_pages_show_these_programs() {
    for (page, program) in [
        (include_str!("../../../docs/children/recipe-calls.md"), include_str!("calls.rs")),
        (include_str!("../../../docs/children/recipe-events.md"), include_str!("catch_up.rs")),
        (include_str!("../../../docs/core/simulate-your-cluster.md"), include_str!("seats.rs")),
    ] {
        assert!(page.contains(&format!("```rust,ignore\n{program}```")));
    }
}
