//! Simulates a range of seeds in every test run: 2 seeds, since `.ci/run quick` and the gate sweep the same seeds and many
//! more, or 600 with `SIM_LONG=1`. To choose another range, set a variable such as `PROCESS_HUB_SEEDS=0..10000`.

use std::collections::BTreeSet;

use process_hub_simtests::{Options, run, sweep};

fn range() -> std::ops::Range<u64> {
    let usual = if crate::long() { "0..600" } else { "0..2" };
    let text = std::env::var("PROCESS_HUB_SEEDS").unwrap_or_else(|_| usual.to_owned());
    let ends = text
        .split_once("..")
        .and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    ends.unwrap_or_else(|| panic!("PROCESS_HUB_SEEDS={text} is no range such as 0..600"))
}

/// No seed may violate an oracle. With 600 seeds or more, each oracle must also have had a case to check, and each kind
/// of fault must have happened.
#[test]
fn no_seed_fails() {
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    let summary = sweep(range(), &Options::default(), jobs, |_| {});
    for report in &summary.failed {
        println!("{}\n  {}", report.repeat, report.about);
        for violation in &report.violations {
            println!("  {violation}");
        }
    }
    assert!(summary.never.is_empty(), "never checked, or never happened: {:?}", summary.never);
    assert_eq!(summary.violations, 0);
}

#[test]
#[ignore = "long"]
fn seeds_are_deterministic_and_distinct() {
    let hash = |seed| run(&Options { seed, seconds: Some(5), ..Options::default() }, false).trace_hash;
    let seeds = if crate::long() { 10 } else { 3 };
    let hashes: BTreeSet<_> = (0..seeds).map(hash).collect();
    assert_eq!(hashes.len() as u64, seeds);
    assert_eq!(hashes, (0..seeds).map(hash).collect());
}
