//! A run and the decisions that made it are the same thing.

use process_hub_simtests::decisions::Decisions;
use process_hub_simtests::{Options, Profile, record, replay};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

#[path = "../../../fuzz/bodies/decisions_load.rs"]
mod decisions_load;

const WRITTEN: &str = include_str!("../../../fuzz/seeds/decisions_load/each_act.json");

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(2_000) })]

    #[test]
    fn any_text_is_decisions_or_is_refused(changes in proptest::collection::vec((0..WRITTEN.len(), 0_usize..12, "[0-9a-z\"{}\\[\\],:]{0,12}"), 0..4)) {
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
    for profile in Profile::ALL {
        for seed in 100..103 {
            let (report, decisions) = record(&Options { seed, profile, seconds: Some(4), ..Options::default() });
            let read = Decisions::from_json(&decisions.to_json()).expect("it was just written");
            assert_eq!(read, decisions);
            let again = replay(&read, false).expect("it was just run");
            assert_eq!(again.trace_hash, report.trace_hash, "{profile} seed {seed}");
            assert_eq!(again.inputs, report.inputs);
        }
    }
}

/// The core has no text for strategies of one's own; a trace has.
#[test]
fn a_run_with_strategies_of_ones_own_is_repeated_exactly() {
    let own = ["own-distribution", "own-redundancy", "own-migration", "own-sync", "own-rule"];
    for seed in 200..204 {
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

/// What `to_test` writes, compiled.
mod written {
    #![allow(clippy::too_many_lines, clippy::unreadable_literal, reason = "a program wrote it")]

    include!("../written/run.rs");
}

/// A run made smaller is given as a test, too. This one has each sort of act and no setting at its default: compiled, its test is that
/// very run. Written anew with `PROCESS_HUB_WRITE_GOLDEN=1`.
#[test]
fn a_run_as_a_test_is_that_run() {
    let run = Decisions::from_json(WRITTEN).expect("it is kept up to date");
    // It is looked at here rather than run.
    let function = "pub(super) fn run() -> process_hub_simtests::decisions::Decisions {";
    let code = run
        .to_test()
        .replace("#[test]\nfn nothing_seed_150() {", function)
        .replace("script.assert_holds();", "script.decisions().clone()");
    if std::env::var_os("PROCESS_HUB_WRITE_GOLDEN").is_some() {
        std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/written/run.rs"), &code).expect("it can be written");
    } else {
        assert_eq!(code, include_str!("../written/run.rs"));
        assert_eq!(written::run(), run);
    }
}
