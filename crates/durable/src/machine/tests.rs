//! Tests the `Host` state machine one input at a time. Simulations in `transport-madsim` test the protocol's rules
//! under faults.

pub(super) mod breaches;
mod erasing;
mod existing;
mod moves;
mod rejecting;
mod sending;
mod spilling;
mod stripes;

use super::*;
use crate::record::{Outcome, Pending, Record, Stage, Target};
use crate::requests::ActivityError;
use crate::simulation::Sizes;
use crate::store::{Due, Loaded, Profile, RowPage, StoreError, StoreId, StoreTrouble, Write, Written};
use crate::wire::{Attempted, Receipt, Stop, Why};

const STORED: Version = Version([1; 16]);

/// A host with all shards, whose first scan has found nothing.
struct Bench {
    host: Host,
    now: Now,
    /// The effects that the test has not taken yet.
    effects: Vec<Effect>,
    /// The times for which the host has asked for a tick.
    ticks: Vec<Time>,
}

pub(super) fn address(id: &str) -> Address {
    Address::new(0, ChildId::new(id).unwrap())
}

pub(super) fn send(to: &str, bytes: usize) -> Order {
    Order::Send { kind: "k".into(), id: address(to).id, message: vec![0; bytes].into() }
}

/// A record whose keys and parked messages may be in rows.
fn with_rows() -> Record {
    let mut record = Record::default();
    record.rows.key_to_put(b"p", 0, || 1);
    record.rows.keys_until_ms = u64::MAX;
    record.outbox.parked_rows = 1;
    record.outbox.resend.at_ms = u64::MAX;
    record
}

fn down() -> StoreError {
    StoreError::new(StoreTrouble::Unreachable, "for the test")
}

pub(super) fn config() -> Config {
    let kind = KindConfig {
        name: "k",
        space: "h/k".into(),
        idle: Duration::from_secs(2),
        turn_timeout: Duration::from_secs(30),
        keep_keys: Duration::from_secs(60),
        keep_events: Duration::ZERO,
        uses_rows: false,
        index_version: 0,
        attempts: Some(2),
        handles_rejections: false,
        activities: Vec::new(),
    };

    let profile = Profile { batches: 1, ..Profile::default() };
    Config {
        kinds: vec![kind],
        budget: Budget::default(),
        profile,
        sizes: Sizes { stripes: 1, ..Sizes::REAL },
        is_observed: false,
        skips_audit: false,
    }
}

impl Bench {
    fn new(change: impl FnOnce(&mut Config)) -> Self {
        let mut config = config();
        change(&mut config);

        let host = Host::new(config, [0; 32]);
        let mut bench = Self { host, now: Now::EARLIEST, effects: Vec::new(), ticks: Vec::new() };
        bench.input(Input::Started(0, 0..=255));
        bench.wait(50);
        assert_eq!(bench.take(), ["scan"]);

        bench.input(Input::Scanned(0, Ok(Vec::new())));
        bench
    }

    fn input(&mut self, input: Input) {
        self.ticks.extend(self.host.step(self.now, input, &mut self.effects, &|_| {}));
    }

    fn wait(&mut self, millis: u64) {
        self.now = Now {
            time: self.now.time + Duration::from_millis(millis),
            wall_ms: self.now.wall_ms + millis,
        };
        self.input(Input::Tick);
    }

    fn ask(&mut self, call: CallId, id: &str, op: Op) {
        self.input(Input::Call(0, call, Request { wait_ms: 1_000, ..Request::new(address(id).id, op) }));
    }

    fn call(&mut self, call: CallId, id: &str, key: &str) {
        self.ask(call, id, Op::Call { key: CallKey::Named(key.into()), message: Bytes::new() });
    }

    fn query(&mut self, call: CallId, id: &str) {
        self.ask(call, id, Op::Query { query: Bytes::new(), is_cached: false });
    }

    fn loaded(&mut self, ids: &[&str], loaded: &Loaded) {
        self.input(Input::Loaded(ids.iter().map(|id| address(id)).collect(), Ok(vec![loaded.clone(); ids.len()])));
    }

    fn ran(&mut self, id: &str, bytes: usize, orders: Vec<Order>) {
        let state = Some(State { version: 0, bytes: vec![1; bytes].into() });
        self.input(Input::Ran(address(id), Ran::Done { state, orders, reply: Bytes::new() }));
    }

    fn written(&mut self, ids: &[&str], written: &Written) {
        self.input(Input::Written(ids.iter().map(|id| address(id)).collect(), vec![written.clone(); ids.len()]));
    }

    /// Makes a child awake and idle.
    fn wake(&mut self, id: &str) {
        self.query(0, id);
        self.loaded(&[id], &Loaded::Absent);
        self.ran(id, 0, Vec::new());
        assert_eq!(self.take(), [format!("load {id}"), format!("run {id}"), "answer 0".to_owned()]);
    }

    /// Lets the host use rows.
    fn enable_rows(&mut self) {
        self.input(Input::Settings(Settings { has_rows: true, ..Settings::default() }));
    }

    /// Answers a child's load with this record, under the version [`STORED`].
    fn found(&mut self, id: &str, record: &Record) {
        self.loaded(&[id], &Loaded::Found(STORED, record.encode()));
    }

    /// Answers a child's read of rows with none.
    fn fetched(&mut self, id: &str) {
        self.input(Input::Fetched(vec![address(id)], Ok(vec![RowPage::new(Some(STORED), Vec::new())])));
    }

    /// The effects since the last call, in words.
    fn take(&mut self) -> Vec<String> {
        let ids = |addresses: &[Address]| addresses.iter().map(|it| it.id.as_str()).collect::<Vec<_>>().join(" ");
        let words = |effect| match effect {
            Effect::Answer(call, Answer::Done(Outcome::Reply(_))) => Some(format!("answer {call}")),
            Effect::Answer(call, Answer::Done(Outcome::Failed(_))) => Some(format!("fail {call}")),
            Effect::Answer(call, Answer::Refused { refusal, perhaps }) => {
                Some(format!("refuse {call} {:?} {perhaps}", refusal.why))
            }
            Effect::Run(address, _) => Some(format!("run {}", address.id)),
            Effect::Load(addresses, _) => Some(format!("load {}", ids(&addresses))),
            Effect::Write(addresses, _) => Some(format!("write {}", ids(&addresses))),
            Effect::Attempt(address, _) => Some(format!("attempt {}", address.id)),
            Effect::Scan(..) => Some("scan".to_owned()),
            Effect::Deliver(_, delivery) => {
                Some(format!("deliver {} to {}", delivery.batch.more.len() + 1, delivery.to.id))
            }
            Effect::Answer(call, Answer::Delivered(receipt)) => Some(format!("receipt {call} {}", receipt.applied)),
            Effect::Fetch(addresses, _) => Some(format!("fetch {}", ids(&addresses))),
            Effect::Rows(ticket, page) => Some(format!("rows {ticket} {:?}", page.map(|page| page.entries.len()))),
            Effect::Publish(..) | Effect::Writing(..) | Effect::Note(..) | Effect::Refer(..) => None,
        };

        self.effects.drain(..).filter_map(words).collect()
    }

    fn last_delivery(&self) -> Delivery {
        let delivery = |effect: &Effect| {
            if let Effect::Deliver(_, it) = effect {
                Some(it.clone())
            } else {
                None
            }
        };

        self.effects.iter().rev().find_map(delivery).unwrap()
    }

    fn last_write(&self) -> Write {
        let write = |effect: &Effect| {
            if let Effect::Write(_, writes) = effect {
                writes.last().map(|write| write.head.clone())
            } else {
                None
            }
        };

        self.effects.iter().rev().find_map(write).unwrap()
    }
}

#[test]
fn calls_that_run_during_a_write_share_the_next() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");
    for (call, key) in [(1, "x"), (2, "y"), (3, "z")] {
        bench.call(call, "a", key);
        bench.ran("a", 1, Vec::new());
    }
    bench.call(4, "a", "y");
    assert_eq!(bench.take(), ["run a", "write a", "run a", "run a"]);

    bench.written(&["a"], &Written::Done);
    assert_eq!(bench.take(), ["answer 1", "write a"]);
    bench.written(&["a"], &Written::Done);
    assert_eq!(bench.take(), ["answer 2", "answer 3", "answer 4"]);
}

#[test]
fn requests_wait_for_a_free_connection_and_leave_together() {
    let mut bench = Bench::new(|_| {});
    for (id, call) in ["a", "b", "c"].into_iter().zip(1..) {
        bench.query(call, id);
    }
    assert_eq!(bench.take(), ["load a"]);

    bench.loaded(&["a"], &Loaded::Absent);
    assert_eq!(bench.take(), ["run a", "load b c"]);
}

#[test]
fn a_query_does_not_rely_on_an_earlier_write() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");
    bench.call(1, "a", "x");
    bench.ran("a", 1, Vec::new());
    bench.query(2, "a");
    bench.ran("a", 0, Vec::new());
    bench.written(&["a"], &Written::Done);
    assert_eq!(bench.take(), ["run a", "write a", "run a", "answer 1", "load a"]);

    bench.loaded(&["a"], &Loaded::Unchanged);
    assert_eq!(bench.take(), ["answer 2"]);
}

#[test]
fn a_write_that_landed_despite_its_failure_is_not_run_again() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");
    bench.call(1, "a", "x");
    bench.ran("a", 1, Vec::new());

    let first = bench.last_write();
    bench.written(&["a"], &Written::Unknown(down()));
    bench.wait(25);
    assert_eq!(bench.last_write(), first);

    bench.written(&["a"], &Written::Conflict);
    bench.loaded(&["a"], &Loaded::Found(first.version, first.row.unwrap().body));
    assert_eq!(bench.take(), ["run a", "write a", "write a", "load a", "answer 1"]);
}

#[test]
fn a_failure_answers_the_waiting_repeats_and_leaves_a_named_key_unused() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");
    bench.call(1, "a", "k");
    bench.call(2, "a", "k");
    bench.input(Input::Ran(address("a"), Ran::Failed("a bug".into())));
    assert_eq!(bench.take(), ["run a", "load a"]);

    bench.loaded(&["a"], &Loaded::Unchanged);
    assert_eq!(bench.take(), ["fail 1", "fail 2"]);

    bench.call(3, "a", "k");
    bench.ran("a", 1, Vec::new());
    bench.written(&["a"], &Written::Done);
    assert_eq!(bench.take(), ["run a", "write a", "answer 3"]);
}

#[test]
fn a_failure_on_a_stale_state_does_not_hide_the_stored_reply() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");
    bench.call(1, "a", "k");
    bench.input(Input::Ran(address("a"), Ran::Failed("a bug".into())));

    let mut record = Record::default();
    record
        .keys
        .insert(&CallKey::Named("k".into()), Outcome::Reply(Bytes::new()), None, u64::MAX);
    bench.found("a", &record);
    assert_eq!(bench.take(), ["run a", "load a", "answer 1"]);
}

#[test]
fn expired_calls_say_whether_they_have_run() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");
    bench.call(1, "a", "x");
    bench.ran("a", 1, Vec::new());
    bench.call(2, "b", "x");
    bench.take();
    bench.wait(1_000);

    let mut refusals = bench.take();
    refusals.sort();
    assert_eq!(refusals, ["refuse 1 Store true", "refuse 2 Store false"]);

    bench.loaded(&["b"], &Loaded::Absent);
    assert_eq!(bench.take(), [""; 0], "an expired call does not run");
}

#[test]
fn the_least_recently_used_idle_child_makes_room() {
    let mut bench = Bench::new(|config| config.budget.children = 2);
    for id in ["a", "b"] {
        bench.wake(id);
        bench.wait(1);
    }

    bench.query(1, "c");
    bench.call(2, "b", "x");
    bench.query(3, "a");
    assert_eq!(bench.take(), ["load c", "run b", "refuse 3 Overloaded false"]);
}

#[test]
fn idle_children_sleep_without_a_write() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");
    assert_eq!(bench.host.deadline(bench.now), Some(bench.now.time + Duration::from_secs(2)));
    bench.wait(2_000);
    assert_eq!((bench.take().len(), bench.host.gauges(bench.now, 0).awake), (0, 0));
}

#[test]
fn a_full_record_refuses_calls_and_forgets_no_key() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");

    let mut turn = |call, key: &str, bytes| {
        bench.call(call, "a", key);
        bench.ran("a", bytes, Vec::new());
        if bench.take().last().is_some_and(|last| last == "write a") {
            bench.written(&["a"], &Written::Done);
        } else {
            bench.loaded(&["a"], &Loaded::Unchanged);
        }

        bench.take()
    };

    assert_eq!(turn(1, "too large", 1 << 20), ["fail 1"]);
    assert_eq!(turn(2, &"k".repeat(256), (1 << 20) - 1_000), ["answer 2"]);
    assert_eq!(turn(3, &"l".repeat(256), (1 << 20) - 600), [format!("refuse 3 {:?} false", Why::Full)]);
    assert_eq!(turn(4, "smaller", 1), ["answer 4"]);
}

#[test]
fn few_alarms_run_at_once_and_each_is_postponed_first() {
    let mut bench = Bench::new(|config| config.sizes.alarms = 1);
    let mut record = Record::default();
    record.apply(Order::SetAlarm { name: "ring".into(), at_ms: 0 }, 0, || 0);
    bench.input(Input::Scanned(0, Ok(vec![Due(0, address("a").id), Due(1, address("b").id)])));
    bench.loaded(&["a"], &Loaded::Found(Version([1; 16]), record.encode()));
    assert_eq!(bench.last_write().row.unwrap().due_ms, Some(5_050));
    assert_eq!(bench.take(), ["load a", "write a"]);
    assert_eq!(bench.host.gauges(bench.now, 0).overdue, Duration::from_millis(49));

    bench.written(&["a"], &Written::Done);
    bench.ran("a", 1, Vec::new());
    assert_eq!(bench.last_write().row.unwrap().due_ms, None);

    bench.written(&["a"], &Written::Done);
    assert_eq!(bench.take(), ["run a", "write a", "load b"]);
}

#[test]
fn timers_displace_idle_children_and_later_timers() {
    let mut bench = Bench::new(|config| {
        config.budget.bytes = 10_000;
        config.sizes.page = 1;
    });
    bench.wake("a");

    let later = (0..100).map(|id| Due(15_000, address(&id.to_string()).id));
    bench.input(Input::Scanned(0, Ok(later.collect())));
    assert_eq!(bench.host.gauges(bench.now, 0).awake, 0);

    bench.call(1, "a", "x");
    bench.loaded(&["a"], &Loaded::Absent);
    bench.ran("a", 1, vec![Order::SetAlarm { name: "ring".into(), at_ms: 0 }]);
    bench.written(&["a"], &Written::Done);
    bench.written(&["a"], &Written::Done);
    assert_eq!(bench.take(), ["load a", "run a", "write a", "answer 1", "write a", "run a"]);
}

#[test]
fn scans_go_on_after_a_clock_has_jumped_ahead_and_back() {
    let mut bench = Bench::new(|config| config.sizes.page = 1);
    let day_ms = 86_400_000;
    bench.now.wall_ms += day_ms;
    bench.wait(10_000);
    bench.now.wall_ms -= day_ms;
    bench.input(Input::Scanned(0, Ok(vec![Due(day_ms, address("a").id)])));
    assert_eq!(bench.take(), ["scan"]);

    bench.wait(10_000);
    assert!(matches!(bench.effects[..], [Effect::Scan(_, Scan { after: None, .. })]), "{:?}", bench.effects);
}

#[test]
fn messages_leave_after_their_write_and_in_order_for_each_receiver() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");

    let send =
        |to: &str, message: &'static str| Order::Send { kind: "k".into(), id: address(to).id, message: message.into() };
    bench.call(1, "a", "x");
    bench.ran("a", 1, vec![send("b", "1"), send("b", "2"), send("c", "3")]);
    assert_eq!(bench.take(), ["run a", "write a"]);
    bench.written(&["a"], &Written::Done);

    let first = bench.effects.iter().find_map(|effect| {
        if let Effect::Deliver(_, it) = effect {
            Some(it.clone())
        } else {
            None
        }
    });
    assert_eq!(bench.take(), ["answer 1", "deliver 2 to b", "deliver 1 to c"]);

    bench.input(Input::Delivered(address("a"), first.unwrap(), Receipt { applied: 1, stop: None, reply: None }));
    assert_eq!(bench.take(), ["deliver 1 to b"], "the acknowledgement rides on a later write");
}

#[test]
fn a_message_to_oneself_waits_until_the_one_before_is_stored_as_applied() {
    let mut bench = Bench::new(|config| config.sizes.batch = 1);
    bench.wake("a");
    bench.call(1, "a", "x");
    bench.ran("a", 1, vec![send("a", 1), send("a", 1)]);
    bench.written(&["a"], &Written::Done);

    let first = bench.last_delivery();
    bench.input(Input::Call(0, 2, Request { wait_ms: 1_000, ..first.request() }));
    bench.ran("a", 1, Vec::new());
    bench.take();

    let receipt = Receipt { applied: 0, stop: Some((Stop::Unanswered, String::new())), reply: None };
    bench.input(Input::Delivered(address("a"), first, receipt));
    assert_eq!(bench.take(), [""; 0], "the write may yet fail, and the second message would then pass the first");

    bench.written(&["a"], &Written::Done);
    assert_eq!(bench.take(), ["receipt 2 1", "deliver 1 to a"]);
}

#[test]
fn the_two_rows_of_a_call_do_not_evict_each_other() {
    let mut bench = Bench::new(|config| {
        config.sizes.page = 1;
        config.sizes.rows = 1;
    });
    bench.enable_rows();
    bench.ask(1, "a", Op::Unpark { key: CallKey::Named("x".into()), number: 0, redeliver: false });
    bench.found("a", &with_rows());
    bench.fetched("a");
    bench.fetched("a");
    assert_eq!(bench.take(), ["load a", "fetch a", "fetch a", "write a"]);
}

#[test]
fn rows_that_are_kept_for_a_slow_read_hold_up_further_turns() {
    let mut bench = Bench::new(|config| config.sizes.unwritten = 1_000);
    bench.enable_rows();
    bench.query(1, "a");
    bench.found("a", &with_rows());
    bench.call(2, "a", "x");
    bench.fetched("a");
    bench.ran("a", 0, Vec::new());

    bench.query(3, "a");
    bench.call(4, "a", "y");
    bench.ran("a", 1, vec![Order::Row { key: "m".into(), value: Some(vec![0; 1_000].into()) }]);
    bench.take();
    bench.written(&["a"], &Written::Done);
    assert_eq!(bench.take(), ["answer 2"]);

    bench.fetched("a");
    assert_eq!(bench.take(), ["run a"]);
}

#[test]
fn a_record_without_any_room_still_parks_and_drops_messages() {
    let mut bench = Bench::new(|config| config.sizes.record = 1_000);

    let mut record = Record::default();
    for _ in 0..4 {
        record.apply(send("b", 700), 0, || 1);
    }

    record.outbox.resend.at_ms = 60_000;
    bench.ask(1, "a", Op::Unpark { key: CallKey::Named("x".into()), number: 3, redeliver: false });
    bench.found("a", &record);
    bench.written(&["a"], &Written::Done);

    let receipt = Receipt {
        applied: 0,
        stop: Some((Stop::Failed, "it has panicked".to_owned())),
        reply: None,
    };
    bench.input(Input::Delivered(address("a"), bench.last_delivery(), receipt));

    let outbox = Record::decode(&bench.last_write().row.unwrap().body).unwrap().outbox;
    assert_eq!((outbox.messages.len(), outbox.parked_len()), (2, 1));
}

#[test]
fn a_parked_ask_is_neither_reported_nor_redelivered() {
    let mut bench = Bench::new(|_| {});
    let mut record = Record { state: Some(State { version: 0, bytes: Bytes::new() }), ..Record::default() };
    record.apply(send("b", 1), 0, || 1);
    record.outbox.resend.at_ms = 60_000;

    // The ask has timed out, and its result is handled.
    for sent in record.outbox.messages.values_mut() {
        sent.ask = Some(7);
    }

    bench.query(1, "a");
    bench.found("a", &record);
    bench.ran("a", 0, Vec::new());

    let receipt = Receipt {
        applied: 0,
        stop: Some((Stop::Failed, "it has panicked".to_owned())),
        reply: None,
    };
    bench.input(Input::Delivered(address("a"), bench.last_delivery(), receipt));
    assert!(Record::decode(&bench.last_write().row.unwrap().body).unwrap().outbox.parked[&0].is_reported);

    bench.written(&["a"], &Written::Done);
    bench.take();
    bench.ask(2, "a", Op::Unpark { key: CallKey::Named("x".into()), number: 0, redeliver: true });
    bench.loaded(&["a"], &Loaded::Unchanged);
    assert_eq!(bench.take(), ["load a", "refuse 2 BadMessage false"]);
}

#[test]
fn a_report_comes_before_an_overdue_alarm() {
    let mut bench = Bench::new(|_| {});
    let mut record = Record { state: Some(State { version: 0, bytes: Bytes::new() }), ..Record::default() };
    record.apply(Order::SetAlarm { name: "ring".into(), at_ms: 1 }, 0, || 1);
    record.apply(send("b", 1), 0, || 1);
    record.outbox.park(0, "it has panicked".to_owned(), true);
    bench.input(Input::Scanned(0, Ok(vec![Due(0, address("a").id)])));
    bench.found("a", &record);
    bench.written(&["a"], &Written::Done);
    assert!(matches!(bench.effects.last(), Some(Effect::Run(_, Job { work: Work::Report(_), .. }))));
}

#[test]
fn waiting_senders_leave_room_for_their_receivers() {
    let mut bench = Bench::new(|config| {
        config.budget.children = 4;
        config.sizes.alarms = 1;
    });
    let mut record = Record::default();
    record.apply(send("z", 1), 0, || 1);
    bench.input(Input::Scanned(0, Ok(["a", "b", "c", "d"].map(|id| Due(0, address(id).id)).into())));

    while let Some(Effect::Load(addresses, _)) = bench.effects.pop() {
        bench.found(addresses[0].id.as_str(), &record);
        bench.written(&[addresses[0].id.as_str()], &Written::Done);
    }
    assert_eq!(bench.host.gauges(bench.now, 0).awake, 3);

    bench.input(Input::Call(0, 1, Request { wait_ms: 1_000, ..bench.last_delivery().request() }));
    assert_eq!(bench.take().last().unwrap(), "load z");
}

#[test]
fn a_sender_stores_its_acknowledgements_before_it_sleeps() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");
    bench.call(1, "a", "x");
    bench.ran("a", 1, vec![send("b", 1)]);
    bench.written(&["a"], &Written::Done);

    let receipt = Receipt { applied: 0, stop: Some((Stop::Failing(60_000), String::new())), reply: None };
    bench.input(Input::Delivered(address("a"), bench.last_delivery(), receipt));
    bench.written(&["a"], &Written::Done);
    bench.call(2, "a", "y");
    bench.ran("a", 1, vec![send("c", 1)]);
    bench.written(&["a"], &Written::Done);

    bench.input(Input::Delivered(
        address("a"),
        bench.last_delivery(),
        Receipt { applied: 1, stop: None, reply: None },
    ));

    assert_eq!(
        Record::decode(&bench.last_write().row.unwrap().body)
            .unwrap()
            .outbox
            .messages
            .len(),
        1
    );
}

#[test]
fn a_tombstone_is_removed_once_its_keys_have_expired() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");
    bench.ask(1, "a", Op::Delete { key: CallKey::Named("x".into()) });

    let tombstone = bench.last_write();
    bench.written(&["a"], &Written::Done);
    bench.wait(60_000);
    bench.input(Input::Scanned(0, Ok(vec![Due(60_050, address("a").id)])));
    bench.loaded(&["a"], &Loaded::Found(tombstone.version, tombstone.row.unwrap().body));
    assert!(matches!(bench.last_write(), Write { expected, row: None, .. } if expected == Some(tombstone.version)));
}

#[test]
fn a_shard_that_ends_finishes_its_writes_and_passes_other_calls_back() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");
    bench.call(1, "a", "x");
    bench.call(2, "a", "y");
    bench.input(Input::Ended(0, 0..=255));
    bench.ran("a", 1, Vec::new());
    assert!(!bench.host.is_settled(0, 0..=255));

    bench.written(&["a"], &Written::Done);
    assert_eq!(bench.take(), ["run a", "refuse 2 Moved false", "write a", "answer 1"]);
    assert!(bench.host.is_settled(0, 0..=255));
    assert_eq!(bench.host.deadline(bench.now), None);
}

#[test]
fn a_node_offers_to_host_until_its_store_has_failed_for_30_s() {
    let mut health = Health::default();
    let at = Time::from_millis;
    health.probed(at(0), Err(down()));
    assert!(!health.offers(at(0)), "it has never reached the store");

    health.probed(at(1), Ok(StoreId(1)));
    for millis in [2, 20_000] {
        health.probed(at(millis), Err(down()));
    }
    assert_eq!([30_001, 30_002].map(|millis| health.offers(at(millis))), [true, false]);

    health.probed(at(40_000), Ok(StoreId(1)));
    assert!(health.offers(at(40_000)));
    health.probed(at(41_000), Ok(StoreId(2)));
    assert!(!health.offers(at(41_000)), "the store was replaced");
}

#[test]
fn event_numbers_are_kept_from_the_stored_time() {
    let mut bench = Bench::new(|_| {});
    let stored_ms = 9_000_000;
    bench.input(Input::Settings(Settings { clock: Some((stored_ms, Time::ZERO)), ..Settings::default() }));
    bench.wake("a");
    bench.call(1, "a", "key");
    bench.ran("a", 1, vec![Order::Publish { event: "event".into(), kept_until_ms: 60_000 }]);

    let record = Record::decode(&bench.last_write().row.unwrap().body).unwrap();
    assert!(record.published.unwrap().expires_ms > stored_ms);
}

#[test]
fn an_interrupted_attempt_keeps_its_deadline() {
    let policy = Policy::for_test("pay", 30, 1, 1);
    let mut bench = Bench::new(|config| config.kinds[0].activities.push(policy));
    bench.enable_rows();

    let mut pending = Pending::new("pay", Bytes::new(), Target::Outside("key".into()), 0, 100_000);
    pending.stage = Stage::Running(7);
    pending.retry.at_ms = 45_000;
    pending.retry.attempts = 1;

    let mut record = Record { state: Some(State { version: 0, bytes: Bytes::new() }), ..Record::default() };
    record.pending.insert(1, pending);

    let result = Err(ActivityError::unknown("its node has left"));
    let attempted = Attempted { request: 1, attempt: 7, result, skips_pause: true, is_interrupted: true };
    bench.ask(1, "a", Op::Settle(Box::new(attempted)));
    bench.found("a", &record);

    let written = Record::decode(&bench.last_write().row.unwrap().body).unwrap();
    assert_eq!(written.pending[&1].abandoned_ms, 45_000);
}

#[test]
fn a_write_removes_a_page_more_than_it_appends() {
    let mut bench = Bench::new(|_| {});
    bench.enable_rows();
    bench.wake("a");
    bench.call(1, "a", "x");

    let append = |number| Order::Row { key: crate::record::rows::log_key("log", number), value: Some("v".into()) };
    let trim = Order::Log { name: "log".into(), first: 5_000, next: 5_003 };
    bench.ran("a", 1, (5_000..5_003).map(append).chain([trim]).collect());

    let write = |effect| {
        if let Effect::Write(_, mut writes) = effect {
            writes.pop()
        } else {
            None
        }
    };
    let write = bench.effects.drain(..).find_map(write).unwrap();
    assert_eq!((write.puts.len(), write.removals.len()), (3, Sizes::REAL.page + 3));
}
