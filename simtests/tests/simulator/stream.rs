//! Runs the fuzz target `core_cluster`, which turns any bytes into decisions, on random input.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

#[path = "../../../fuzz/bodies/core_cluster.rs"]
mod core_cluster;

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(if crate::long() { 100 } else { 5 }) })]

    #[test]
    fn any_decisions_are_survived(bytes in proptest::collection::vec(any::<u8>(), 100..400)) {
        core_cluster::run(&bytes);
    }
}

/// Runs that are generated from random bytes must exercise the oracles and contain real faults, or fuzzing would prove
/// little.
#[test]
#[ignore = "long"]
fn random_decisions_exercise_oracles_and_faults() {
    let mut checked = BTreeSet::new();
    let mut faults = BTreeSet::new();
    let mut state = 7_u32;
    for _ in 0..60 {
        let bytes = (0..400).map(|_| {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (state >> 24) as u8
        });
        let report = core_cluster::replay_of(&core_cluster::decisions(&bytes.collect::<Vec<_>>()));
        checked.extend(
            report
                .checked
                .into_iter()
                .filter(|(_, count)| *count > 0)
                .map(|(oracle, _)| oracle),
        );
        faults.extend(report.faults.into_keys());
    }

    for oracle in [
        "LOCAL",
        "UNDONE",
        "STATE",
        "REST",
        "LOCKED",
        "NEWEST",
        "HANDOVER",
        "GUIDED",
        "ANSWERED",
        "HOOKORDER",
        "CONVERGED",
        "PLACED",
    ] {
        assert!(checked.contains(oracle), "{oracle} has nothing to check: {checked:?}");
    }

    for fault in ["restart", "leave", "relayed_frame", "dial_timeout"] {
        assert!(faults.contains(fault), "there is no {fault}: {faults:?}");
    }
}
