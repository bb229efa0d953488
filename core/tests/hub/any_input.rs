//! Feeds arbitrary inputs to one node.

use fuzz_bodies::core_sequence;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(crate::size(60, 400)) })]

    #[test]
    fn one_node_survives_arbitrary_inputs(bytes in proptest::collection::vec(any::<u8>(), 0..1_500)) {
        core_sequence::run(&bytes);
    }
}
