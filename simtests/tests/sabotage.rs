//! Checks that a sweep (simulations over many seeds) finds each defect that is built into the core on purpose, through
//! the expected oracle (invariant check). `ORACLES.md` is generated from the table below, and checked against it.

#[path = "handover/full_mailboxes.rs"]
mod full_mailboxes;

use std::collections::BTreeSet;
use std::fmt::Write as _;

use process_hub_core::config::Sabotage;
use process_hub_simtests::decisions::{MailDefect, Script};
use process_hub_simtests::{Options, oracles, record, replay, shrink, sweep};

/// The default strategies for the search for defects. With random strategies most seeds would miss the defects: half of
/// the seeds have a quorum, under which a restarted node waits before it takes part.
const STRATEGIES: [&str; 5] = ["consistent-hashing", "singularity", "cold-swap", "pubsub", "divergence"];

/// The oracles that have no deliberate defect to find, because `Sabotage` is a public, exhaustive enum and cannot get
/// new variants. Each has found a real defect in a release, and a file in `regressions` keeps the failing run.
const OF_RELEASE: [&str; 5] = ["CUT", "FRESH", "KEPT", "READY", "STOPPED"];

/// The oracles that report no defect, because an earlier check ends each such run. Hand-made traces show that they
/// fire.
const PRECEDED: [&str; 5] = ["USABLE", "MIR", "LOCKED", "STATE", "SURVIVES"];

/// The checks of features that are younger than the last defect. Hand-made histories in `crates/history` show that they fire.
const WITHOUT_DEFECT: [&str; 1] = ["MONITORS"];

/// The oracles that must report a defect.
enum CaughtBy {
    /// Each of these oracles finds it.
    Each(&'static [&'static str]),
    /// At least one of these oracles finds it.
    AnyOf(&'static [&'static str]),
}

use CaughtBy::{AnyOf, Each};

/// Runs seeds until the expected oracles have reported the defect. Panics after 1,000 seeds.
fn caught(defect: Sabotage, strategy: &str, by: &CaughtBy) {
    let mut base = Options::default();
    for name in STRATEGIES.into_iter().chain(strategy.split_whitespace()) {
        match (name.parse(), clap::ValueEnum::from_str(name, false)) {
            (Ok(profile), _) => base.profile = profile,
            (_, Ok(focus)) => base.focus = Some(focus),
            _ => base = base.with(name).unwrap_or_else(|error| panic!("{error}")),
        }
    }

    let mut found = BTreeSet::new();
    for seed in 0..1_000 {
        let mut options = base;
        options.seed = seed;
        options.sabotage = Some(defect);

        let failed = sweep(seed..seed + 1, &options, 1, |_| {}).failed;
        for violation in failed.iter().flat_map(|report| &report.violations) {
            if found.insert(violation.oracle) {
                println!("{defect:?}: {} by seed {seed}", violation.oracle);
            }
        }

        let done = match by {
            Each(oracles) => oracles.iter().all(|oracle| found.contains(oracle)),
            AnyOf(oracles) => oracles.iter().any(|oracle| found.contains(oracle)),
        };
        if done {
            return;
        }
    }
    panic!("{defect:?} is not caught as it should be, but by {found:?}");
}

macro_rules! defects {
    ($($test:ident: $defect:ident, $words:literal, $strategy:literal, $by:expr;)*) => {
        /// Each defect with its description, the strategies and presets of its runs, and the oracles that catch it.
        const DEFECTS: &[(Sabotage, &str, &str, CaughtBy)] = &[$((Sabotage::$defect, $words, $strategy, $by)),*];

        $(#[test]
        fn $test() {
            caught(Sabotage::$defect, $strategy, &$by);
        })*
    };
}

defects! {
    forgetting_a_removal_in_a_merge_is_caught: ForgetRemoval, "merging with a peer forgets that a start was removed", "small", Each(&["UNDONE"]);
    a_ring_in_join_order_is_caught: RingInJoinOrder, "owners depend on the order in which members were met", "names", Each(&["OWNERS", "CONVERGED"]);
    a_row_of_an_old_boot_is_caught: AcceptOldBoot, "batches of an earlier incarnation are applied", "",
        AnyOf(&["NEWEST", "OWNROWS", "INVIEW", "REST"]);
    retracting_instead_of_filtering_is_caught: RetractInsteadOfFilter, "rows of a member that is taken to be down are removed for good", "long-chain",
        Each(&["AGREE"]);
    early_compaction_is_caught: CompactEarly, "an incarnation's context is compacted although others saw more", "small",
        AnyOf(&["LISTED", "CLOSE"]);
    a_snapshot_before_the_freeze_is_caught: SnapshotBeforeFreeze, "a copy goes on handling messages after its state was taken",
        "hot-handover planned", AnyOf(&["SINGLE", "COMMIT"]);
    ending_on_unknown_outcome_is_caught: EndOnUnknownOutcome, "the old copy is ended whatever became of the new one",
        "hot-handover small", Each(&["FROZEN"]);
    reused_standby_is_caught: ReuseStandby, "a copy that stood by is given the state of the next move",
        "hot-handover small", AnyOf(&["TRUTH", "STATE"]);
    forgotten_state_is_caught: ForgetState, "a copy that has ended takes its state with it", "cold-handover small", Each(&["HANDOVER"]);
    flip_flopping_is_caught: FlipFlop, "a node starts again what it has just ended, and does not own", "autonomous",
        AnyOf(&["TRUTH", "REST", "PLACED", "ROBUST"]);
    a_child_that_is_started_twice_is_caught: StartTwice, "a child is started twice on its node", "planned", Each(&["LOCAL", "PID"]);
    a_start_beside_other_copies_is_caught: IgnoreClaims, "an owner starts its copy whatever copies others have", "planned", Each(&["COLD"]);
    a_copy_that_never_yields_is_caught: NeverYield, "a copy that belongs elsewhere is never ended", "", Each(&["REST", "PLACED"]);
    restarted_temporary_child_is_caught: RestartTemporary, "a temporary child is restarted", "restarts", Each(&["SUPERVISED"]);
    half_a_quorum_is_caught: HalfAQuorum, "half of a quorum is enough", "static-quorum", Each(&["LEASE"]);
    a_hub_that_stays_locked_is_caught: NeverUnlock, "a hub that has its quorum back stays locked", "majority-quorum", Each(&["FINISHED"]);
    repeated_tokens_are_caught: RepeatTokens, "each copy is given the token of the one before", "majority-quorum planned", Each(&["TOKENS", "PID"]);
    an_early_promotion_is_caught: PromoteEarly, "a copy is promoted while another one is active", "active-passive majority-quorum small", Each(&["SINGLE"]);
    a_promotion_that_never_comes_is_caught: NeverPromote, "no copy is ever promoted", "active-passive planned", AnyOf(&["SINGLE", "REST"]);
    a_mapping_that_is_ignored_is_caught: IgnoreMapping, "a child whose nodes were named goes where the ring says", "guided", Each(&["GUIDED"]);
    unpublished_end_is_caught: SilentEnd, "the end of a copy is not published", "planned", Each(&["AGREE"]);
    rows_of_lost_members_are_caught: ShowGone, "rows of members that are gone are shown", "", Each(&["INVIEW"]);
    older_rows_that_win_are_caught: OlderRowsWin, "what opens a stream replaces what is newer", "gossip", Each(&["HOOKONCE"]);
    republished_foreign_rows_are_caught: Parrot, "a node publishes rows of others as its own", "", Each(&["OWNROWS"]);
    stopping_unseen_starts_is_caught: StopUnseen, "a stop removes starts that it cannot have seen", "planned", Each(&["LISTED"]);
    a_second_answer_is_caught: AnswerTwice, "a request is answered twice", "", Each(&["ANSWERED"]);
    an_early_answer_is_caught: AnswerEarly, "a start is answered before the child is up", "planned", Each(&["STARTED", "HONEST"]);
    a_hook_that_comes_late_is_caught: HookLate, "the hook before a start fires after it", "", Each(&["HOOKORDER"]);
    a_hook_that_comes_twice_is_caught: HookTwice, "the hook for a started child fires twice", "", Each(&["HOOKONCE"]);
    ignored_stop_is_caught: NeverStop, "a child that was stopped goes on where it runs", "planned", Each(&["TRUTH"]);
    double_delivery_is_caught: DeliverTwice, "a message is handed to its child twice", "planned", Each(&["CALLS"]);
    chatter_is_caught: Chatter, "a node sends its whole state on each tick", "calm names", Each(&["QUIET"]);
    a_step_without_bound_is_caught: Shout, "a tick sends one change thousands of times", "", Each(&["BOUNDED"]);
    work_without_end_is_caught: NeverRest, "there is always something left to do", "", Each(&["ROBUST"]);
    full_registry_scan_is_caught: LookAround, "a tick scans the whole registry for each member", "gossip crowds", Each(&["ROBUST"]);
    reapplied_batch_is_caught: ApplyAgain, "a duplicate batch is applied again", "small", Each(&["NEWEST"]);
    grants_that_are_forgotten_are_caught: ForgetGrants, "leases granted to lost members are forgotten at once", "static-quorum",
        Each(&["FENCE"]);
    ignored_lease_expiry_is_caught: NeverLock, "children keep running after the lease has expired", "static-quorum small",
        AnyOf(&["COLD", "SINGLE", "LEASE", "LOCKED"]);
    leftover_standby_is_caught: KeepStandby, "a copy that stands by goes on doing so although its move was given up",
        "hot-handover small", Each(&["TRUTH"]);
    serving_stale_reads_is_caught: ServeUnread,
        "a copy that stood by serves with what it had read while its predecessor went on", "hot-handover moves", Each(&["READ"]);
    copy_left_frozen_is_caught: StayFrozen, "a copy stays frozen after its move has failed", "hot-handover small", Each(&["TRUTH"]);
    restlessness_is_caught: Unrest, "a node ends and starts a child now and then although nothing has changed", "calm", Each(&["REST"]);
    unbounded_memory_is_caught: Hoard, "a node keeps everything it ever received", "calm", Each(&["MEMORY"]);
    nondeterminism_is_caught: OutsideState, "when a node compares depends on what others of its process have done", "",
        Each(&["REPLAY"]);
    a_member_with_other_settings_is_caught: LetIn, "a member with other settings counts in a complete view", "", Each(&["CFG"]);
    missing_state_retransmission_is_caught: SayOnce, "lost chunks of a state are not sent again", "cold-handover crashes", Each(&["MOVED"]);
    stuck_call_is_caught: KeepWaiting, "a call that waits for its child is not tried again when the child is there", "planned",
        Each(&["SERVED"]);
    dropped_message_is_caught: Deaf, "now and then a message is dropped as if it had come before", "planned", Each(&["SERVED"]);
    a_registry_that_miscounts_is_caught: Miscount, "removed rows still count for their starts", "", Each(&["SELF"]);
    ending_the_last_copy_is_caught: EndUntaken, "a copy is ended although no node can take it", "operators", Each(&["LAST"]);
    a_change_that_is_not_acknowledged_is_caught: AnswerLate, "one change in eight is not acknowledged the first time", "calm", Each(&["TWICE"]);
    answer_before_replication_is_caught: AnswerAlone, "a start is answered before another member knows of it", "", Each(&["RECORDED"]);
    a_node_that_is_not_emptied_is_caught: KeepDrained, "a node that drains keeps its children", "operators", Each(&["PLACED"]);
    ignored_cordon_is_caught: IgnoreCordon, "a cordoned node starts new children", "operators", Each(&["PROMPT"]);
    shortened_lease_is_caught: ShortLease, "the fence omits a fifth of the lease", "majority-quorum",
        Each(&["FENCE"]);
    shortened_stop_timeout_is_caught: ShortStop, "the fence omits a fifth of the stop timeout",
        "majority-quorum", Each(&["FENCE"]);
    shortened_pause_bound_is_caught: ShortPause, "the fence omits a fifth of the pause bound",
        "majority-quorum", Each(&["FENCE"]);
    ignored_clock_drift_is_caught: IgnoreDrift, "the fence ignores clock drift", "majority-quorum",
        Each(&["FENCE"]);
    unforwarded_answers_are_caught: KeepAnswers, "answers of children are not passed on for others", "relays", Each(&["PROMPT"]);
    unreplaced_leader_is_caught: MissLeader, "where the load balancer's leader is gone there is none until the next change",
        "load-balancer", Each(&["REST"]);
    a_stop_that_stays_open_is_caught: KeepStopsOpen, "a stop is not answered when its copy has ended", "", Each(&["PROMPT"]);
    ignored_tokens_are_caught: IgnoreTokens, "a node ignores the tokens that others issue", "", Each(&["OUTRANK"]);
    truncated_mapping_is_caught: OneOfMapping, "of the nodes that were named for a child only the first counts",
        "guided active-active", Each(&["GUIDED"]);
    inconsistent_save_is_caught: ClaimLater, "a save's last part claims starts seen since its first part", "gossip disks",
        Each(&["LISTED"]);
    counting_aborted_comparisons_is_caught: CountBrokenOff, "a member that is lost in the middle of a comparison counts as compared", "gossip disks",
        Each(&["LISTED"]);
    several_starters_are_caught: EveryStarter, "every node acts as the starter of a get-or-start", "", Each(&["ONCE"]);
    finding_too_early_is_caught: FindEarly, "a get-or-start finds a child that is declared and does not run", "", Each(&["GOT"]);
}

type Scenario = fn(&str) -> Script;

/// The defects that the simulated driver brings about, each with its description, a written run, and its check.
const MAIL_DEFECTS: [(MailDefect, &str, Scenario, &str); 5] = {
    use MailDefect::*;
    use full_mailboxes::*;

    [
        (PourIntoLink, "a mailbox is poured into the link", large_casts, "MAILBOX"),
        (PourIntoMailbox, "a backlog is poured into the mailbox", casts_during_a_leave, "MAILBOX"),
        (SkipFlush, "a successor does not wait for its predecessor's casts", cast_after_a_pause, "ORDERED"),
        (DropSilently, "a full mailbox drops casts without a count", too_many_casts, "COUNTED"),
        (LoseBelongings, "a state arrives without its belongings", awaited_casts, "WHOLE"),
    ]
};

#[test]
fn defects_of_moving_mailboxes_are_caught() {
    for (defect, _, scenario, check) in MAIL_DEFECTS {
        let report = full_mailboxes::finish(scenario("hot:handover").setup(|setup| setup.mail.defect = Some(defect)));
        assert_eq!(report.violations.first().map(|found| found.oracle), Some(check), "{defect:?}");
    }
}

/// A failing run of over a hundred events shrinks to a few events that violate the same oracle, reproducibly.
#[test]
fn a_failing_run_is_shrunk() {
    let named = |options: Options, name: &str| options.with(name).unwrap_or_else(|error| panic!("{error}"));
    let mut options = STRATEGIES.into_iter().fold(Options::default(), named);
    options.sabotage = Some(Sabotage::ForgetRemoval);

    let (mut report, mut decisions) = record(&options);
    while report.violations.is_empty() || decisions.len() <= 100 {
        options.seed += 1;
        assert!(options.seed < 100, "no seed fails after many events");
        (report, decisions) = record(&options);
    }

    let shrunk = shrink(&decisions).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(shrunk.violation.oracle, report.violations[0].oracle);
    assert!(decisions.len() > 100 && shrunk.events.1 <= 15, "{:?}: {}", shrunk.events, shrunk.decisions.prose());
    let again = replay(&shrunk.decisions, false).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(again.violations.first(), Some(&shrunk.violation));
}

/// Renders the table of defects as the Markdown text of `ORACLES.md`.
fn table() -> String {
    let mut page = String::from(
        "# Oracles and defects\n\nEach line is a defect that is built into the core on purpose (`--features sabotage`, in no release), and the\n\
         invariants by which the simulator finds it. `cargo test -p process-hub-simtests --features sabotage --test sabotage`\n\
         shows each, and holds this page to its table; `process-hub-sim sweep --seeds 0..100 --sabotage NAME`, built with that\n\
         feature, does it by hand. Beside that each oracle fires on a trace that was made by hand (`crates/history/tests`, `simtests/src/proofs`, `simtests/src/oracles/tests`; REPLAY, which compares\n\
         two runs, in `simtests/src/run/sweep.rs`). What they ask is in [the README](README.md#what-is-checked).\n\n\
         CUT, FRESH, KEPT, READY and STOPPED have no line here. Each has found a real defect, which `simtests/tests/regressions` keeps.\n\
         USABLE, MIR, LOCKED, STATE and SURVIVES have none, because earlier checks find their defects. Nor have most checks of proof steps.\n\n\
         | defect | what is wrong | strategy | found by |\n|---|---|---|---|\n",
    );

    for (defect, words, strategy, by) in DEFECTS.iter() {
        let by = match by {
            Each(oracles) => oracles.join(", "),
            AnyOf(oracles) => format!("one of {}", oracles.join(", ")),
        };
        let strategy = if strategy.is_empty() { "the usual" } else { strategy };
        let _ = writeln!(page, "| `{defect:?}` | {words} | {strategy} | {by} |");
    }

    for (defect, words, _, check) in MAIL_DEFECTS {
        let _ = writeln!(page, "| `MailDefect::{defect:?}` | {words} | hot-handover, in a written run | {check} |");
    }

    page
}

#[test]
fn table_covers_all_defects_and_oracles() {
    let defects: BTreeSet<Sabotage> = DEFECTS.iter().map(|(defect, ..)| *defect).collect();
    assert_eq!(defects, Sabotage::ALL.into_iter().collect());

    let certain = DEFECTS.iter().map(|(.., by)| match by {
        Each(oracles) => oracles.to_vec(),
        AnyOf(_) => Vec::new(),
    });
    let shown: BTreeSet<&str> = certain.flatten().chain(MAIL_DEFECTS.map(|(.., check)| check)).collect();
    let is_shown = |oracle: &str| {
        let is_by_hand = [&PRECEDED[..], &WITHOUT_DEFECT, &process_hub_simtests::STEPS]
            .concat()
            .contains(&oracle);
        shown.contains(oracle) || OF_RELEASE.contains(&oracle) || is_by_hand
    };

    let missing: Vec<_> = oracles().into_iter().filter(|oracle| !is_shown(oracle)).collect();
    assert!(missing.is_empty(), "no defect, and no reason: {missing:?}");
}

/// `ORACLES.md` must match the table of defects. `UPDATE_GOLDEN=1` rewrites that file.
#[test]
fn the_page_of_oracles_is_this_table() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/ORACLES.md");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, table()).unwrap_or_else(|error| panic!("{path}: {error}"));
    }
    assert_eq!(
        std::fs::read_to_string(path).unwrap_or_default(),
        table(),
        "`.ci/run write_oracles` writes the page"
    );
}
