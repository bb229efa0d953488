//! Correct drivers pass the conformance test, and each defect fails it under its own name.

use process_hub_core::status::{Awaited, BreachKind};
use process_hub_embed::conformance::{Check, Conformance, Failure, Rule};
use process_hub_embed::{Embedded, Setup};

use crate::custom::{Custom, Defect};
use crate::size;

fn failure(test: Conformance, defect: Defect) -> Failure {
    test.run(|setup, files| Custom::new(defect, setup, files))
        .expect_err("the defect goes unnoticed")
}

#[test]
fn embedded_passes_and_every_check_judges() {
    let summary = Conformance::new().seeds(0..size(6, 300)).run(Embedded::new).unwrap();
    println!("{summary:?}");

    assert_eq!(Check::ALL.iter().find(|check| summary.judged(**check) == 0), None);
}

#[test]
fn embedded_passes_without_a_disk() {
    let test = Conformance::new().without_disk().seeds(6..size(8, 100));
    assert!(test.run(|setup, _| Embedded::without_disk(setup)).unwrap().judged(Check::Moved) > 0);
}

#[test]
fn node_that_loses_its_only_peer_before_the_registry_founds_no_cluster() {
    let test = Conformance::new().case("lost-peer");
    test.run(Embedded::new).unwrap();

    // A first start founds a cluster on purpose, which shows that the cut precedes the registry.
    let founder = |mut setup: Setup, files| {
        setup.hub.first_start = true;
        Embedded::new(setup, files)
    };
    let failure = test.run(founder).unwrap_err();
    assert_eq!((failure.rule(), failure.case().as_str()), (Rule::SecondCluster, "lost-peer"));
}

#[test]
fn custom_driver_without_a_defect_passes() {
    let summary = Conformance::new()
        .seeds(0..size(2, 100))
        .run(|setup, files| Custom::new(Defect::None, setup, files));
    assert!(summary.unwrap().judged(Check::Moved) > 0);
}

/// One test for each defect, on the default seeds.
macro_rules! caught {
    ($($name:ident: $defect:ident => $rule:expr,)*) => {$(
        #[test]
        fn $name() {
            let failure = failure(Conformance::new(), Defect::$defect);
            println!("{failure}");
            assert_eq!(failure.rule(), $rule);
        }
    )*};
}

caught! {
    missing_disk_input_is_caught: NoDiskInput => Rule::NoDisk,
    unanswered_persist_is_caught: NoPersisted => Rule::Overdue(Awaited::Persist),
    disk_after_open_is_caught: DiskAfterOpen => Rule::Breach(BreachKind::MisplacedDisk),
    ignored_serve_is_caught: ServeIgnored => Rule::NotServing,
    missing_freeze_is_caught: NoFreeze => Rule::NotFrozen,
    unknown_sequence_is_caught: UnknownSequence => Rule::Breach(BreachKind::UnknownInstance),
    clock_that_goes_back_is_caught: ClockGoesBack => Rule::Breach(BreachKind::ClockWentBack),
    missing_exit_is_caught: NoExited => Rule::Overdue(Awaited::Stop),
    confirmation_before_the_write_is_caught: PersistedAtOnce => Rule::ConfirmedEarly,
    missing_restore_is_caught: ChildrenNotRestored => Rule::Check(Check::Survives),
    dropped_mailbox_is_caught: MailboxDropped => Rule::Check(Check::Served),
    missing_snapshot_is_caught: NoState => Rule::Overdue(Awaited::TakeState),
    unanswered_state_is_caught: NoStateTaken => Rule::Overdue(Awaited::GiveState),
    unconfirmed_serving_is_caught: NoServingBegun => Rule::Overdue(Awaited::BeginServing),
    unanswered_notice_is_caught: NoMayMove => Rule::Overdue(Awaited::BeforeMove),
    busy_loop_is_caught: Spins => Rule::BusyLoop,
}

/// The default seeds find this too, but only after several runs.
#[test]
fn confirmation_of_a_failed_write_is_caught() {
    let test = Conformance::new().case("0:disk.2.0.130,restart.1.2.2");
    assert_eq!(failure(test, Defect::FailureAsSuccess).rule(), Rule::ConfirmedEarly);
}

#[test]
fn failure_is_shrunk_and_its_case_repeats_it() {
    // A stranger, a pause, a move and a crash. Only the move needs `Serve`.
    let acts = [0, 7, 0, 0, 9, 11, 1, 0, 9, 0, 2, 1, 0, 8, 0, 0, 9];
    let found = failure(Conformance::new().bytes(&acts), Defect::ServeIgnored);
    assert_eq!(found.case(), "0:move.2.1.0");

    let text = found.to_string();
    for words in ["An operator moves bob to", "loads a state", "DRIVER_CASE=0:move.2.1.0 cargo test conformance::"] {
        assert!(text.contains(words), "{text}");
    }
    assert_eq!(failure(Conformance::new().case(&found.case()), Defect::ServeIgnored), found);
}

#[test]
fn invalid_case_is_explained() {
    for case in ["", "7", "x:", "7:move", "7:move.1.2", "7:jump.1.2.3", "7:move.1.2.300"] {
        assert!(
            failure(Conformance::new().case(case), Defect::None)
                .to_string()
                .contains("is no case"),
            "{case}"
        );
    }
}
