//! `invariant!` is active in tests, although they are built without debug assertions.

use process_hub_core::invariant;

#[test]
#[should_panic(expected = "invariant violated: 2 copies")]
fn only_a_violated_invariant_panics() {
    for copies in 0..3 {
        invariant!(copies <= 1, "{} copies", copies);
    }
}
