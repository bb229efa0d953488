//! Simulates a long life: real [`Host`](super::Host)s and [`Controller`](super::Controller)s on a virtual clock, with
//! models of everything around them. Limits are tiny, so a few children reach them.
//!
//! | file | job |
//! |---|---|
//! | `story` | draws a seed's limits, workloads and faults |
//! | `hardships` | workloads that replace scheduled work or fill records, and faults that last |
//! | `world` | the clock and the nodes |
//! | `store` | heads and rows, and how requests for them fail |
//! | `callers` | repeats calls and deliveries, as `handle::calling` does |
//! | `callbacks` | the children's code, which checks what it reads |
//! | `activities` | the outside world, on which activities work |
//! | `leaving` | nodes that leave in order, or only seem dead |
//! | `operating` | an operator's acts on activities and alarms, erasures, and the oracle for limits |
//! | `backup` | backups, restores, exports and imports |
//! | `ledger` | the oracles for calls, messages, requests, starvation and growth |
//! | `index` | the releases' indexes, and the oracle for searches |
//! | `queues` | workloads that make queues long, and the oracles for queues in rows |
//! | `strangers` | the oracle for a message beside silent receivers |
//! | `memory` | the oracle for memory |
//! | `lull` | the oracles for punctual work and for leaks, whenever the nodes have nothing to do |
//! | `limits` | counts the steps that meet each limit |
//!
//! `SIM_SEEDS=A..B` chooses the seeds, and `SIM_TRACE=1` prints every input and effect.

/// Fails the run in the name of an oracle.
macro_rules! check {
    ($oracle:literal, $holds:expr, $($text:tt)+) => {
        assert!($holds, "{}: {}", $oracle, format_args!($($text)+))
    };
}

mod activities;
mod backup;
mod callbacks;
mod callers;
mod hardships;
mod index;
mod leaving;
mod ledger;
pub(super) mod limits;
mod lull;
mod memory;
mod operating;
mod queues;
mod store;
mod story;
mod strangers;
mod world;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use self::world::World;
#[cfg(feature = "sabotage")]
use crate::sabotage::Sabotage;

// All times are milliseconds since the start of the run.
const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Runs one seed, and returns the complaint of the first oracle that fails.
fn run(seed: u64, broken_rule: u8, has_requests: bool, is_audited: bool) -> Result<(), String> {
    let mut world = World::new(seed, broken_rule, has_requests);
    world.setting.config.skips_audit = !is_audited;
    catch_unwind(AssertUnwindSafe(|| world.live())).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        format!("{} (at {} ms)", text.unwrap_or_default(), world.now)
    })
}

fn seeds() -> Option<Range<u64>> {
    let text = std::env::var("SIM_SEEDS").ok()?;
    let seeds = text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    Some(seeds.filter(|seeds| !seeds.is_empty()).expect("SIM_SEEDS must be a range, such as 0..100"))
}

#[test]
fn children_last_through_a_long_life() {
    sweep("life", false);
}

#[test]
fn activities_and_asks_get_one_true_result() {
    sweep("requests", true);
}

fn sweep(layer: &str, has_requests: bool) {
    let failure = |seed| {
        let text = run(seed, 0, has_requests, true).err()?;
        Some(format!("seed {seed}: {text}\n  to repeat it: .ci/sweep {seed}..{} {layer}", seed + 1))
    };
    let failures: Vec<_> = seeds().unwrap_or(0..4).filter_map(failure).take(40).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    limits::print(has_requests);
}

/// Each defect has a seed on which the named oracle catches it, or the invariant of the named rule. If a change has
/// spoilt that seed, the test searches for another, which is slower. It prints the table.
#[cfg(feature = "sabotage")]
#[test]
fn each_broken_rule_is_caught() {
    use Sabotage::*;
    let defects = [
        (ReadPastWrite, "rows", 2),
        (ForgetLandedRows, "rows", 15),
        (AcceptAnyVersion, "rows", 11),
        (AbsentOnFailedRead, "rows", 2),
        (KeepKeysInHead, "growth", 8),
        (SkipKeyRows, "keys", 2),
        (MoveRunningCaller, "keys", 2),
        (DeleteKeepsRows, "rows", 2),
        (CleanPastLayers, "keys", 192),
        (DropFailedMessage, "loss", 1),
        (DeliverBeforeParked, "order", 18),
        (SendPostponesRetry, "progress", 10),
        (ForgetSenderEarly, "once", 20),
        (ResumeBatchAfterConflict, "order", 9),
        (NoReserve, "room", 49),
        (PauseScans, "progress", 58),
        (UnboundedDraft, "memory", 50),
        (TrustWallClock, "once", 391),
        (ImportKeepsNumbers, "loss", 11),
        (ImportKeepsNumbers, "events", 5),
        (HostInMaintenance, "restore", 31),
        (ExportMixesVersions, "export", 15),
        (ImportKeepsRows, "rows", 22),
        (DeliverForEver, "once", 1),
        (IndexOnlyOnce, "index", 11),
        (DeleteKeepsIndex, "index", 11),
        (TurnKeepsIndex, "index", 11),
        (ImportKeepsIndex, "index", 11),
        (TrustOutdatedIndex, "index", 11),
        (CursorWithoutId, "index", 11),
        (ScanFromNewest, "late", 8),
        (ScanOnePage, "late", 12),
        (KeepSilentSlots, "stranger", 1),
        (KeepQueuesInHead, "growth", 0),
        (TurnWithoutItems, "spill", 2),
        (ReplyBeforeWrite, "rule 1", 0),
        (WriteWithoutKeys, "rule 3", 0),
        (AnswerRepeatEarly, "rule 4", 0),
        (IgnoreConflict, "rule 5", 2),
        (RefuseUnknownWrite, "rule 6", 0),
        (AnswerStaleQuery, "rule 8", 0),
        (DeleteWithoutTombstone, "rule 3", 0),
        (DefaultOnFailedLoad, "rule 10", 0),
        (ForgetFailure, "rule 1", 0),
        (EvictBusyChild, "rule 12", 0),
        (WriteWithoutDueTime, "rule 13", 0),
        (WakeWithoutCheck, "rule 15", 5),
        (DropAlarmBeforeRun, "rule 17", 0),
        (DropAlarmAfterRun, "rule 17", 0),
        (PublishBeforeWrite, "rule 21", 0),
        (AcceptAnyVersion, "rule 25", 2),
        (AbsentOnFailedRead, "rule 26", 2),
        (MoveRunningCaller, "rule 27", 47),
        (DeleteKeepsRows, "rule 30", 0),
        (DropFailedMessage, "rule 32", 8),
        (DeliverBeforeParked, "rule 33", 5),
        (SendPostponesRetry, "rule 34", 2),
        (ForgetSenderEarly, "rule 3", 0),
        (UnboundedDraft, "rule 39", 11),
        (TrustWallClock, "rule 3", 0),
        (DeliverForEver, "rule 45", 1),
        (IndexOnlyOnce, "rule 70", 11),
        (DeleteKeepsIndex, "rule 72", 11),
        (TurnKeepsIndex, "rule 72", 11),
        (EraseCallers, "rule 3", 11),
    ];
    assert_caught(defects, false);
}

#[cfg(feature = "sabotage")]
#[test]
fn each_broken_rule_of_requests_is_caught() {
    use Sabotage::*;
    let defects = [
        (AttemptBeforeWrite, "attempt", 1),
        (UnlimitedAttempts, "permits", 1),
        (AwaitAttemptForEver, "progress", 0),
        (KeepHandledResult, "result", 1),
        (DropFailedResult, "result", 1),
        (CountOldFailure, "truth", 27),
        (ForgetDoubt, "truth", 2),
        (AttemptAfterCancel, "cancel", 1),
        (DeleteKeepsRequests, "result", 1),
        (AttemptLate, "attempt", 66),
        (FailUndeclared, "truth", 9),
        (KeyForEachAttempt, "attempt", 1),
        (DeliverBeforeReplyStored, "result", 56),
        (TimeOutAsCertain, "truth", 1),
        (ImportKeepsCertainty, "truth", 22),
        (AttemptWhileStopping, "leave", 31),
        (FailBeforeAbandoned, "abandon", 18),
        (IgnoreLimits, "rate", 0),
        (AttemptWhileStopping, "rule 76", 31),
        (AbandonLiveAttempt, "rule 78", 1),
        (FailBeforeAbandoned, "rule 55", 5),
        (AttemptBeforeWrite, "rule 53", 1),
        (KeepHandledResult, "rule 56", 1),
        (DropFailedResult, "rule 56", 1),
        (CountOldFailure, "rule 55", 15),
        (ForgetDoubt, "rule 59", 2),
        (AttemptAfterCancel, "rule 60", 1),
        (DeleteKeepsRequests, "rule 56", 1),
        (AttemptLate, "rule 62", 66),
        (FailUndeclared, "rule 63", 9),
        (KeyForEachAttempt, "rule 64", 1),
        (DeliverBeforeReplyStored, "rule 65", 1),
        (TimeOutAsCertain, "rule 66", 1),
        (IgnoreRetryAfter, "rule 98", 1),
        (SkipNotice, "rule 99", 0),
    ];
    assert_caught(defects, true);
}

#[cfg(feature = "sabotage")]
fn assert_caught<const N: usize>(defects: [(Sabotage, &str, u64); N], has_requests: bool) {
    let is_caught = |defect: Sabotage, oracle: &str, known: u64| {
        let complaint = |seed| Some((seed, run(seed, defect as u8, has_requests, oracle.starts_with("rule")).err()?));
        let seeds = [known].into_iter().chain(seeds().unwrap_or(0..2_000));
        let found = seeds
            .filter_map(complaint)
            .find(|(_, it)| it.trim_start_matches("invariant violated: ").starts_with(&format!("{oracle}:")));
        found.map(|(seed, text)| println!("({defect:?}, {oracle:?}, {seed}), // {text}")).is_some()
    };
    let missed: Vec<_> = std::thread::scope(|scope| {
        let searches = defects.map(|(defect, oracle, known)| scope.spawn(move || is_caught(defect, oracle, known)));
        defects.into_iter().zip(searches).filter_map(|(it, search)| (!search.join().unwrap()).then_some(it)).collect()
    });
    assert!(missed.is_empty(), "not caught: {missed:?}");
}
