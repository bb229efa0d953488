//! Tests of the oracles for the contents of registries.

use process_hub_core::driver::{Lane, Packet};
use process_hub_core::internals::{Batch, HubMessage, Message, RowState, Snapshot, WireDot, WireRow};

use super::*;

#[test]
fn newest_a_row_that_goes_back() {
    let mut bench = Bench::settled(2);
    bench.run(1, 1, 10);
    bench.exit(1, 1, ExitReason::Error("told to fail".into()));
    bench.run(1, 2, 10);
    bench.show(0, Some(&row(10, &[pid(1, 1)])), 1);
    bench.show(0, Some(&row(10, &[pid(1, 2)])), 1);
    bench.assert_quiet();
    bench.show(0, Some(&row(10, &[pid(1, 1)])), 1);
    bench.assert_fired("NEWEST");
}

#[test]
fn ownrows_an_instance_that_never_was() {
    let mut bench = Bench::settled(2);
    bench.run(1, 1, 10);
    bench.show(0, Some(&row(10, &[pid(1, 1)])), 1);
    bench.assert_quiet();
    bench.show(0, Some(&row(10, &[pid(1, 7)])), 1);
    bench.assert_fired("OWNROWS");
}

#[test]
fn ownrows_node_reports_nonexistent_instance() {
    let mut bench = Bench::settled(2);
    bench.run(0, 1, 10);

    let report = |sequence| {
        let dot = WireDot { origin: 0, counter: 1 };
        let row = WireRow {
            id: child(),
            dot,
            sequence,
            lineage: 0,
            token: 1,
            role: Role::Active,
            state: RowState::Running,
            rank: None,
            is_deposit: false,
            is_restart: false,
        };

        let batch = Arc::new(Batch { rows: vec![row], snapshot: Snapshot::Part, ..Batch::default() });
        let body = HubMessage::Batch { epoch: 1, number: 0, batch };
        let message = Message::Hub { hub: hub_id(), body };
        Effect::Send { to: member(1), lane: Lane::Mail, message: Packet(message) }
    };

    bench.effect(0, &report(1));
    bench.assert_quiet();
    bench.effect(0, &report(2));
    bench.assert_fired("OWNROWS");
}

#[test]
fn inview_row_from_outside_the_view() {
    let mut bench = Bench::settled(2);
    bench.run(1, 1, 10);
    bench.show(0, Some(&row(10, &[pid(1, 1)])), 1);
    bench.assert_quiet();
    bench.view(0, &[0]);
    bench.show(0, Some(&row(10, &[pid(1, 1)])), 0);
    bench.assert_fired("INVIEW");
}

#[test]
fn inview_allows_a_raised_boot() {
    let mut bench = Bench::settled(2);
    bench.run(1, 1, 10);

    let raised = [member(0), member_with_boot(1, 9)];
    bench.see(&Seen::View { host: 1, member: &raised[1], view: &raised, hash: 99, phase: Phase::Ready });
    bench.see(&Seen::View { host: 0, member: &raised[0], view: &raised, hash: 99, phase: Phase::Ready });
    bench.show(0, Some(&row(10, &[pid(1, 1)])), 1);
    bench.assert_quiet();
}

#[test]
fn mir_registry_changes_without_effect() {
    let mut bench = Bench::settled(1);
    bench.run(0, 1, 10);
    bench.show(0, Some(&row(10, &[pid(0, 1)])), 0);

    let reported = census(&[(10, pid(0, 1))], 0, &[1]);
    bench.see(&Seen::Census { host: 0, census: &reported });
    bench.assert_quiet();
    bench.see(&Seen::Census { host: 0, census: &Census::default() });
    bench.assert_fired("MIR");
}

#[test]
fn a_member_with_other_settings() {
    let mut bench = Bench::settled(2);
    let hosts = &mut bench.watch.truth.hosts;
    hosts[0].settings_digests = vec![1];
    hosts[0].is_settled = true;
    hosts[1].settings_digests = vec![1, 2];
    bench.see(&Seen::Probe);
    bench.assert_quiet();
    bench.watch.truth.hosts[1].settings_digests = vec![2];
    bench.see(&Seen::Probe);
    bench.assert_fired("CFG");
}

#[test]
fn a_member_with_another_encoding() {
    let mut bench = Bench::settled(2);
    bench.see(&Seen::Died { host: 1 });
    bench.see(&Seen::EncodingSet { host: 1, encoding: -1 });
    bench.see(&Seen::Booted { host: 1, member: &member_with_boot(1, 2) });
    bench.view(0, &[0]);
    bench.assert_quiet();

    let both = [member(0), member_with_boot(1, 2)];
    bench.see(&Seen::View { host: 0, member: &both[0], view: &both, hash: 99, phase: Phase::Ready });
    bench.assert_fired("CFG");
}

#[test]
fn newest_cluster_size_shrinks_unasked() {
    let mut bench = Bench::settled(2);
    bench.see(&Seen::Size { host: 0, size: 3 });
    bench.see(&Seen::Size { host: 0, size: 3 });
    bench.assert_quiet();
    bench.see(&Seen::Size { host: 0, size: 2 });
    bench.assert_fired("NEWEST");
}
