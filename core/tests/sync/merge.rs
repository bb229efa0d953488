//! Runs fuzz target bodies as property tests: registry merging, the ring, quorum rules and names.

use fuzz_bodies::names;
use fuzz_bodies::quorum;
use fuzz_bodies::registry_merge;
use fuzz_bodies::ring;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

fn cases(cases: u32) -> ProptestConfig {
    ProptestConfig {
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(crate::size(cases / 8, cases))
    }
}

proptest! {
    #![proptest_config(cases(200))]

    #[test]
    fn declared_set_ignores_delivery_order(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        registry_merge::run(&bytes);
    }
}

proptest! {
    #![proptest_config(cases(100))]

    #[test]
    fn any_ring_is_a_function_of_its_set(bytes in proptest::collection::vec(any::<u8>(), 0..250)) {
        ring::run(&bytes);
    }
}

proptest! {
    #![proptest_config(cases(20_000))]

    #[test]
    fn any_verdict_is_that_of_the_reference(bytes in proptest::collection::vec(any::<u8>(), 0..20)) {
        quorum::run(&bytes);
    }
}

proptest! {
    #![proptest_config(cases(5_000))]

    #[test]
    fn any_name_parses_or_is_rejected(text in "\\PC{0,20}|.{0,300}|[a-z/]{1,9}/[0-9]{1,21}/[0-9]{1,21}") {
        names::run(text.as_bytes());
    }
}
