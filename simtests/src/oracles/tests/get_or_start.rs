//! Tests of the oracles ONCE and GOT for get-or-start, and of how the other oracles treat children started that way.
//! `simtests/README.md` lists the invariants by these ids.

use process_hub_core::request::GetOrStartOutcome::{self, Found, Started};

use super::*;
use crate::base::names::other_kind;
use crate::oracles::ledger::{get_or_start_args, version};
use crate::oracles::seen::StepSize;

impl Bench {
    /// Sends a get-or-start with this kind. Returns the number by which the oracles recognise its spec.
    fn get_or_start(&mut self, host: HostId, id: u64, kind: process_hub_core::id::Kind) -> u64 {
        let spec = ChildSpec::new(child(), kind, get_or_start_args(id));
        let version = version(&spec);
        let request = Request::GetOrStart { hub: hub_id(), spec, timeout: Duration::from_secs(5) };
        self.input(host, &Input::Request { id: RequestId(id), request });
        version
    }

    /// Sends a new get-or-start to `host` and shows the child as declared there. Returns the version of the start.
    fn declare(&mut self, host: HostId, id: u64) -> u64 {
        let version = self.get_or_start(host, id, counter_kind());
        self.show(host, Some(&row(version, &[])), 0);
        version
    }

    fn got(&mut self, host: HostId, id: u64, outcome: GetOrStartOutcome) {
        self.reply(host, id, Reply::GetOrStart(Ok(outcome)));
        self.see(&Seen::Step { host, size: StepSize::default() });
    }
}

#[test]
fn two_declarations_in_one_view_fire() {
    let mut bench = Bench::settled(2);
    bench.declare(0, 1);
    bench.assert_quiet();
    bench.declare(1, 2);
    bench.assert_fired("ONCE");
}

#[test]
fn separated_nodes_may_both_declare() {
    let mut bench = Bench::settled(2);
    bench.declare(0, 1);
    bench.view(1, &[1]);
    bench.declare(1, 2);
    bench.assert_quiet();
}

#[test]
fn a_stop_allows_another_declaration() {
    let mut bench = Bench::settled(2);
    bench.declare(0, 1);
    bench.ask_stop(0, 2);
    bench.show(0, None, 0);
    bench.declare(0, 3);
    bench.assert_quiet();
}

#[test]
fn started_needs_the_callers_own_instance() {
    for is_own in [true, false] {
        let mut bench = Bench::settled(1);
        let version = bench.declare(0, 1);
        bench.get_or_start(0, 2, counter_kind());
        bench.run(0, 1, version);
        bench.got(0, if is_own { 1 } else { 2 }, Started);
        if is_own { bench.assert_quiet() } else { bench.assert_fired("GOT") }
    }
}

#[test]
fn found_needs_an_instance_of_the_kind() {
    for (runs, kind) in [(true, counter_kind()), (false, counter_kind()), (true, other_kind())] {
        let is_true = runs && kind == counter_kind();
        let mut bench = Bench::settled(1);
        let version = bench.declare(0, 1);
        bench.get_or_start(0, 2, kind);

        if runs {
            bench.run(0, 1, version);
            bench.show(0, Some(&row(version, &[pid(0, 1)])), 0);
        }
        bench.got(0, 2, Found);
        assert_eq!(bench.fired().contains(&"GOT"), !is_true);
    }
}
