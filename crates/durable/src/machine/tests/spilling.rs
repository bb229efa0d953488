//! Queues in rows, on a store that answers at once.

use super::*;
use crate::simulation::Tables;

/// A host whose child `a` keeps one item of each sort in memory.
struct Desk {
    bench: Bench,
    store: Tables,
    /// The orders of the next callback, and the work of all earlier ones.
    orders: Vec<Order>,
    works: Vec<Work>,
    /// Whether writes get no answer.
    is_stuck: bool,
}

fn alarm(name: &str, at_ms: u64) -> Order {
    Order::SetAlarm { name: name.into(), at_ms }
}

fn ten_alarms() -> Vec<Order> {
    (0..10).map(|number| alarm(&number.to_string(), 100_000 + number)).collect()
}

fn five_payments(bytes: usize) -> Vec<Order> {
    let run = |id: u64| {
        let key = Target::Outside(id.to_string().into());
        Order::Request(id.into(), Pending::new("pay", vec![0; bytes].into(), key, id, 900_000).into())
    };
    (1..=5).map(run).collect()
}

impl Desk {
    fn new(change: impl FnOnce(&mut Config)) -> Self {
        let mut bench = Bench::new(|config| {
            config.sizes.queues = 100;
            config.sizes.window = 1;
            config.sizes.batch = 2;
            change(config);
        });

        bench.enable_rows();
        Self {
            bench,
            store: Tables::default(),
            orders: Vec::new(),
            works: Vec::new(),
            is_stuck: false,
        }
    }

    /// Runs callbacks and answers requests to the store, until only other effects remain.
    fn settle(&mut self) {
        let mut others = Vec::new();
        let store = &mut self.store;
        while !self.bench.effects.is_empty() {
            let input = match self.bench.effects.remove(0) {
                Effect::Load(to, reads) => Input::Loaded(to, Ok(reads.iter().map(|it| store.load(it)).collect())),
                Effect::Fetch(to, reads) => Input::Fetched(to, Ok(reads.iter().map(|it| store.read(it)).collect())),
                Effect::Write(to, writes) if !self.is_stuck => {
                    Input::Written(to, writes.iter().map(|it| store.write(it)).collect())
                }
                Effect::Scan(kind, scan) => Input::Scanned(kind, Ok(store.due(&scan))),
                Effect::Run(address, job) => {
                    self.works.push(job.work);
                    let state = Some(State { version: 0, bytes: Bytes::new() });
                    let orders = std::mem::take(&mut self.orders);
                    Input::Ran(address, Ran::Done { state, orders, reply: Bytes::new() })
                }
                other => {
                    others.push(other);
                    continue;
                }
            };
            self.bench.input(input);
        }
        self.bench.effects = others;
    }

    fn call(&mut self, call: CallId, orders: Vec<Order>) {
        self.orders = orders;
        self.bench.call(call, "a", &call.to_string());
        self.settle();
    }

    fn wait(&mut self, millis: u64) {
        self.bench.wait(millis);
        self.settle();
    }

    fn head(&self) -> Record {
        Record::decode(&self.store.heads.values().next().unwrap().1.body).unwrap()
    }

    fn rows(&self) -> usize {
        self.store.rows.values().map(|rows| rows.entries().len()).sum()
    }
}

#[test]
fn alarms_in_rows_are_replaced_and_cancelled_by_name_and_fire_once_in_order() {
    let mut desk = Desk::new(|_| {});
    desk.call(1, ten_alarms());
    desk.wait(3_000);
    desk.call(2, vec![Order::CancelAlarm("5".into()), alarm("7", 90_000)]);
    assert_eq!((desk.head().alarms.len(), desk.head().queued()), (0, 9));

    desk.wait(200_000);
    let fired = desk
        .works
        .iter()
        .filter_map(|work| if let Work::Alarm(name) = work { Some(name.as_str()) } else { None });
    assert_eq!(fired.collect::<String>(), "701234689");
    assert_eq!((desk.head().spilled, desk.rows()), (None, 0));
}

#[test]
fn messages_in_rows_keep_their_order_around_a_dropped_one() {
    let mut desk = Desk::new(|_| {});
    let mut numbers = Vec::new();
    desk.call(1, vec![send("b", 1); 6]);
    desk.bench
        .ask(2, "a", Op::Unpark { key: CallKey::Named("x".into()), number: 3, redeliver: false });
    desk.settle();

    while let Some(delivery) = desk.bench.deliveries().pop() {
        numbers.extend(
            std::iter::once(&delivery.first)
                .chain(&delivery.batch.more)
                .map(|(number, _)| *number),
        );

        let receipt = Receipt { applied: delivery.batch.more.len() + 1, stop: None, reply: None };
        desk.bench.input(Input::Delivered(address("a"), delivery, receipt));
        desk.settle();
    }
    assert_eq!((numbers, desk.rows()), (vec![0, 1, 2, 4, 5], 0));
}

#[test]
fn a_message_does_not_wait_behind_a_long_queue_to_another_receiver() {
    let mut desk = Desk::new(|_| {});
    desk.call(1, vec![send("b", 1); 100]);
    desk.bench.take();
    desk.call(2, vec![send("c", 1)]);
    assert_eq!(desk.bench.take(), ["answer 2", "deliver 1 to c"]);
}

#[test]
fn a_cancellation_reaches_an_activity_in_a_row() {
    let policy = Policy::for_test("pay", 30, 1, 1);
    let mut desk = Desk::new(|config| config.kinds[0].activities.push(policy));
    desk.call(1, five_payments(0));
    desk.wait(3_000);
    desk.call(2, vec![Order::Cancel("4".into())]);

    let Some(Work::Result(result)) = desk.works.last() else { panic!("{:?}", desk.works) };
    assert_eq!(result.stage, Stage::Ended(Err(crate::FailureKind::Cancelled)));
    assert_eq!((result.key().unwrap().as_str(), desk.head().queued()), ("4", 4));
}

#[test]
fn a_large_cancelled_activity_holds_up_further_turns_until_its_write() {
    let mut desk = Desk::new(|config| {
        config.kinds[0].activities.push(Policy::for_test("pay", 30, 1, 1));
        config.sizes.unwritten = 2_000;
    });
    desk.call(1, five_payments(2_000));
    desk.is_stuck = true;

    for call in 2..=5 {
        desk.call(call, vec![Order::Cancel(call.to_string().into())]);
    }
    assert_eq!(desk.works.iter().filter(|work| matches!(work, Work::Handle(_))).count(), 2);

    desk.is_stuck = false;
    desk.settle();
    assert_eq!(desk.works.iter().filter(|work| matches!(work, Work::Handle(_))).count(), 5);
}

#[test]
fn full_queues_refuse_calls_that_add_and_only_slow_messages() {
    let mut desk = Desk::new(|config| config.sizes.queued = 10);
    desk.call(1, ten_alarms());
    desk.call(2, vec![alarm("new", 100_000)]);
    desk.call(3, vec![alarm("3", 200_000)]);
    assert_eq!(desk.bench.take(), ["answer 1", "refuse 2 Full false", "answer 3"]);

    let to = Receiver { kind: "k".into(), id: address("a").id };
    let request = Delivery { to, sender: 9, first: (0, Bytes::new()), batch: Batch::default() }.request();
    desk.orders = vec![alarm("new", 100_000)];
    desk.bench.input(Input::Call(0, 4, Request { wait_ms: 1_000, ..request }));
    desk.settle();
    desk.call(5, vec![Order::CancelAlarm("3".into())]);
    assert_eq!(desk.bench.take(), ["receipt 4 1"]);
    desk.wait(100);
    assert_eq!((desk.bench.take(), desk.head().queued()), (vec!["answer 5".to_owned()], 10));
}

#[test]
fn an_attempt_in_a_row_begins_or_is_referred_if_its_write_lands_despite_a_conflict() {
    for has_moved in [false, true] {
        let mut desk = Desk::new(|config| config.kinds[0].activities.push(Policy::for_test("pay", 30, 1, 1)));
        desk.call(1, Vec::new());
        desk.bench.call(2, "a", "2");
        desk.bench.take();

        let pay = |id: u128| Pending::new("pay", Bytes::new(), Target::Outside(id.to_string().into()), 0, 900_000);
        desk.bench
            .ran("a", 0, (1..=5).map(|id| Order::Request(id, pay(id).into())).collect());

        let writes = |effect| if let Effect::Write(_, writes) = effect { Some(writes) } else { None };
        let writes = desk.bench.effects.drain(..).find_map(writes).unwrap();
        assert!(matches!(desk.store.write(&writes[0]), Written::Done) && desk.head().pending.is_empty());

        desk.bench.written(&["a"], &Written::Conflict);
        if has_moved {
            desk.bench.input(Input::Ended(0, 0..=255));
        }
        desk.settle();

        let effects = &desk.bench.effects;
        let has_begun = effects.iter().any(|effect| matches!(effect, Effect::Attempt(..)));
        let is_referred = effects
            .iter()
            .any(|effect| matches!(effect, Effect::Refer(.., it) if it.is_unstarted()));
        assert_eq!((has_begun, is_referred), (!has_moved, has_moved));
    }
}

#[test]
fn a_shard_that_ends_leaves_a_sender_with_messages_in_rows_due() {
    let mut desk = Desk::new(|_| {});
    desk.call(1, vec![send("b", 1); 6]);
    assert_eq!(desk.head().spilled.unwrap().due_ms, 5_050);
    desk.bench.input(Input::Ended(0, 0..=255));
    desk.settle();
    assert_eq!((desk.head().due_ms(0), desk.bench.host.is_settled(0, 0..=255)), (Some(50), true));
}

#[test]
fn a_simulation_finds_a_child_with_spilled_queues_equal_to_its_export() {
    use crate::backup::simulated::Content;
    use crate::record::export::{End, Mark, Part};

    let mut desk = Desk::new(|_| {});
    desk.call(1, ten_alarms());

    let head = desk.head();
    let (key, table) = desk.store.rows.first_key_value().unwrap();
    let rows: Vec<_> = table.entries().filter_map(|entry| head.exported(entry.clone())).collect();
    let end = End::Head(head.into(), rows.len() as u64);
    let mut exported = Content::default();
    exported
        .add("k", "a", &Part { start: Mark::default(), rows, end }.encode())
        .unwrap();
    assert_eq!(exported, Content::stored(&desk.store, key));
}
