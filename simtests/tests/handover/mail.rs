//! A mailbox follows its child.

use process_hub_simtests::decisions::Script;
use process_hub_simtests::{Options, Profile, run};

use super::full_mailboxes::{
    SECOND, awaited_casts, cast_after_a_pause, casts_during_a_leave, cluster, finish, large_casts, too_many_casts,
};

const HANDOVERS: [&str; 2] = ["cold:handover", "hot:handover"];

/// The run sends all its messages, passes with `check` among its judges, and reports this many drops.
fn assert_passes(script: &mut Script, check: &str, messages: u64, drops: u64) {
    let report = finish(script);
    assert_eq!(report.violations, []);
    assert!(report.checked[check] > 0, "{check} has judged nothing");
    let counts = ["burst_message", "casts_dropped"].map(|name| report.faults.get(name).copied().unwrap_or(0));
    assert_eq!(counts, [messages, drops]);
}

#[test]
fn a_mailbox_may_exceed_the_queue_of_a_link() {
    assert_passes(&mut large_casts("hot:handover"), "MAILBOX", 300, 0);
}

/// Akka's sharding drops buffered messages to keep their order: <https://github.com/akka/akka-core/issues/30957>.
#[test]
fn awaited_casts_keep_their_order_without_a_loss() {
    for migration in HANDOVERS {
        assert_passes(&mut awaited_casts(migration), "ORDERED", 100, 0);
    }
}

#[test]
fn a_cast_after_a_pause_stays_behind_the_moving_mailbox() {
    for migration in HANDOVERS {
        assert_passes(&mut cast_after_a_pause(migration), "ORDERED", 121, 0);
    }
}

/// Akka.NET loses the messages to a shard that is stopping: <https://github.com/akkadotnet/akka.net/issues/8501>.
#[test]
fn casts_to_a_leaving_child_overflow_no_mailbox() {
    for migration in HANDOVERS.into_iter().chain(["cold"]) {
        assert_passes(&mut casts_during_a_leave(migration), "MAILBOX", 10, 0);
    }
}

#[test]
fn casts_beyond_a_mailbox_are_counted() {
    assert_passes(&mut too_many_casts("cold"), "COUNTED", 5, 3);
}

#[test]
fn a_long_mailbox_outlasts_a_cold_move() {
    let mut script = cluster("cold", 10_000);
    script
        .setup(|setup| setup.mail.handling = 1_000)
        .burst("n1", "c0", 4_000, 0, false);
    assert_passes(script.migrate("n1", "c0", "n2", 5 * SECOND), "MAILBOX", 4_000, 0);
}

#[test]
fn drawn_runs_move_full_mailboxes() {
    let mut options = Options::default();
    let moves = (0..60).filter(|seed| {
        options.profile = Profile::Planned;
        options.seed = *seed;
        run(&options, false).faults.contains_key("full_mailbox_moved")
    });

    let wanted = if crate::long() { 5 } else { 1 };
    assert_eq!(moves.take(wanted).count(), wanted);
}
