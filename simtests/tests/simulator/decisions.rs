//! Recorded decisions reproduce a run exactly.

use process_hub_simtests::decisions::Decisions;
use process_hub_simtests::{Options, Profile, record, replay};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

#[path = "../../../fuzz/bodies/decisions_load.rs"]
mod decisions_load;

const WRITTEN: &str = include_str!("../../../fuzz/seeds/decisions_load/each_act.json");

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(if crate::long() { 2_000 } else { 200 }) })]

    #[test]
    fn any_text_parses_or_is_rejected(changes in proptest::collection::vec((0..WRITTEN.len(), 0_usize..12, "[0-9a-z\"{}\\[\\],:]{0,12}"), 0..4)) {
        let mut text = WRITTEN.as_bytes().to_vec();
        for (at, length, other) in changes {
            let at = at.min(text.len());
            let end = (at + length).min(text.len());
            text.splice(at..end, other.bytes());
        }
        decisions_load::run(&text);
    }
}

#[test]
fn a_run_is_repeated_exactly_from_its_decisions() {
    let end = if crate::long() { 103 } else { 101 };
    for profile in Profile::ALL {
        for seed in 100..end {
            let (report, decisions) = record(&Options { seed, profile, seconds: Some(4), ..Options::default() });
            let read = Decisions::from_json(&decisions.to_json()).expect("it was just written");
            assert_eq!(read, decisions);
            let again = replay(&read, false).expect("it was just run");
            assert_eq!(again.trace_hash, report.trace_hash, "{profile} seed {seed}");
            assert_eq!(again.inputs, report.inputs);
        }
    }
}

/// The core cannot serialize custom strategies, but a recorded run stores them by name.
#[test]
#[ignore = "long"]
fn custom_strategies_replay_exactly() {
    let own = ["own-distribution", "own-redundancy", "own-migration", "own-sync", "own-rule"];
    for seed in 200..if crate::long() { 204 } else { 201 } {
        let options = Options { seed, seconds: Some(4), ..Options::default() };
        let options = own.into_iter().try_fold(options, Options::with).expect("they go together");
        let (report, decisions) = record(&options);
        assert!(own.iter().all(|name| report.strategies.contains(name)), "{:?}", report.strategies);

        let read = Decisions::from_json(&decisions.to_json()).expect("it was just written");
        let again = replay(&read, false).expect("it was just run");
        assert_eq!((again.trace_hash, again.inputs), (report.trace_hash, report.inputs), "seed {seed}");
    }
}

#[test]
fn an_invalid_trace_is_rejected_with_a_reason() {
    let (_, decisions) = record(&Options { seed: 3, seconds: Some(5), ..Options::default() });
    let json = decisions.to_json();
    let refused = |text: &str| Decisions::from_json(text).expect_err("it is broken");
    assert!(refused("{").contains("no trace of decisions"));
    assert!(refused(&json.replacen("\"format\": 1", "\"format\": 9", 1)).contains("format 9"));
    assert!(refused(&json.replace("\"host\": \"n2\"", "\"host\": \"n63\"")).contains("n63"));
    assert!(refused(&json.replace("\"host\": \"n2\"", "\"host\": \"x2\"")).contains("no host"));
    assert!(refused(&json.replacen("\"stop_timeout\": \"", "\"stop_timeout\": \"x", 1)).contains("stop_timeout"));
}

/// Two runs must be unchanged after being written as a regression file and read back. `WRITTEN` has every kind of
/// scripted action and few default settings; the recorded run has many default settings.
#[test]
fn regression_files_round_trip() {
    let recorded = record(&Options { seed: 3, seconds: Some(2), ..Options::default() }).1;
    for mut run in [Decisions::from_json(WRITTEN).expect("it is kept up to date"), recorded] {
        assert_eq!(Decisions::from_json(&run.to_regression()).as_ref(), Ok(&run));
        run.guards = "LOCAL: a \"quoted\" text".to_owned();
        run.violates = Some("LOCAL".to_owned());
        assert_eq!(Decisions::from_json(&run.to_regression()), Ok(run));
    }
}
