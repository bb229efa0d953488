//! Shows the audit of each rule failing. A forger takes the child's place, so the child needs no wrong logic.

use std::sync::Mutex;
use std::time::Duration;

use process_hub_typed::__private::layer::Position;
use rand::SeedableRng;
use rand_chacha::ChaCha12Rng;

use super::*;
use crate::index::Index;
use crate::machine::batcher::Batcher;
use crate::machine::child::Shared;
use crate::machine::tests::breaches::{complaint, launch, names_in, pay};
use crate::machine::tests::{address, config, send};
use crate::machine::{Now, Page, Policy, Runners, Settings};
use crate::record::{Order, Outcome, Schedule, SentMessage, State, encode_value, rows};
use crate::requests::{ActivityError, FailureKind};
use crate::store::{Entry, RowPage, StoreError, StoreTrouble};
use crate::wire::{Attempted, Batch, CallKey, Refusal, Request};

const NOW: u64 = 100_000;
const LATER: u64 = 200_000;
const STORED: Version = Version([1; 16]);

type Breach = fn(&mut Forger<'_>);

const BREACHES: &[(u8, Breach)] = &[
    (1, |it| it.call(1).run(Some(1)).ran().answer(1)),
    (2, |it| it.write_with(|write| write.head.expected = None)),
    (3, |it| it.turn(called(), vec![]).write()),
    (4, |it| it.turn(called(), vec![]).call(2).answer(2)),
    (5, |it| _ = it.edit(|head| head.state = None).run(None)),
    (6, |it| {
        it.write();
        it.write_with(|write| write.head.row = None)
    }),
    (8, |it| it.receive(1, Op::Query { query: Bytes::new(), is_cached: false }).answer(1)),
    (9, |it| it.write_with(|write| write.head.row.as_mut().unwrap().is_deleted = true)),
    (10, |it| _ = it.event(Event::Written(Written::Conflict)).run(None)),
    (11, |it| it.edit(|head| head.state = None).write()),
    (12, |it| it.call(1).end(Event::Tick, None)),
    (13, |it| it.write_with(|write| write.head.row.as_mut().unwrap().due_ms = None)),
    (15, |it| it.end(Event::Wake(None), None)),
    (16, |it| it.work(Work::Alarm("alarm".into()))),
    (17, |it| it.edit(|head| head.alarms.clear()).write()),
    (21, |it| {
        it.end(Event::Tick, Some(Effect::Publish(address("a"), Position::default(), vec![Bytes::new()])))
    }),
    (25, |it| it.read(Ok(RowPage::new(None, Vec::new())))),
    (26, |it| it.read(Err(StoreError::new(StoreTrouble::Unreachable, "forged")))),
    (27, |it| {
        it.edit(|head| head.rows.keys_until_ms = LATER)
            .edit(|head| head.keys.insert(&key(), reply(), None, LATER))
            .put_key()
    }),
    (28, |it| it.put_key()),
    (30, |it| it.turn(Cause::Report(0), vec![Order::Delete]).write()),
    (32, |it| it.edit(|head| head.outbox.messages.clear()).write()),
    (33, |it| it.deliver(1, |_| {})),
    (34, |it| {
        it.edit(|head| head.outbox.messages.get_mut(&0).unwrap().retry.at_ms = LATER)
            .write()
    }),
    (35, |it| it.deliver(0, |batch| batch.keep_ms = 0)),
    (39, |it| {
        _ = it
            .turn(called(), vec![Order::Row { key: "m".into(), value: Some(vec![0; 101].into()) }])
            .run(Some(1))
    }),
    (41, |it| it.turn(Cause::Report(0), vec![send("b", 0)]).write()),
    (45, |it| it.at(LATER).deliver(0, |_| {})),
    (53, |it| it.audit.attempts(&launch(), &it.step)),
    (54, |it| it.activity(|it| it.name = "mail".into()).load().attempt(launch())),
    (55, |it| it.activity(|it| it.wait_until(NOW)).write()),
    (56, |it| it.edit(|head| head.pending.clear()).write()),
    (58, |it| {
        it.activity(|it| it.end(Ok(Bytes::new()), NOW))
            .load()
            .activity(|it| it.wait_until(NOW))
            .write()
    }),
    (59, |it| {
        it.activity(|it| it.perhaps = true)
            .load()
            .activity(|it| it.perhaps = false)
            .write()
    }),
    (60, |it| it.activity(|it| it.is_cancelled = true).load().attempt(launch())),
    (62, |it| it.at(LATER - 1).attempt(launch())),
    (63, |it| {
        it.activity(|it| it.name = "mail".into())
            .load()
            .activity(|it| it.end(Err(FailureKind::Failed), NOW))
            .write()
    }),
    (64, |it| it.attempt(Launch { key: "other".into(), ..launch() })),
    (65, |it| it.deliver(0, |batch| batch.is_ask = true)),
    (66, |it| it.activity(|it| it.time_out(NOW)).write()),
    (70, |it| it.write_with(|write| write.index = Some(Index::new(1).into()))),
    (72, |it| {
        it.edit(|head| head.index = Some(Index::new(1).into()))
            .write_with(|write| write.index = Some(Index::new(1).into()))
    }),
    (76, |it| it.node(|node| node.runners.stopping = [0].into()).attempt(launch())),
    (76, |it| {
        it.node(|node| node.runners.is_ending = true)
            .activity(|it| it.stage = Stage::Queued)
            .load();
        it.activity(|it| it.retry.at_ms += 1).write();
    }),
    (77, |it| {
        it.fail(ActivityError::unavailable(""))
            .activity(|it| it.wait_until(LATER))
            .write()
    }),
    (78, |it| {
        it.activity(|it| {
            it.stage = Stage::Waiting;
            it.abandoned_ms = LATER;
        })
        .write()
    }),
    (79, |it| {
        it.activity(|it| it.abandoned_ms = LATER)
            .load()
            .activity(|it| it.abandoned_ms = 0)
            .write()
    }),
    (85, |it| it.call(1).refuse(Why::KeyReused)),
    (89, |it| {
        it.turn(Cause::Report(0), vec![Order::Dismiss { request: 1, fails: true }])
            .write()
    }),
    (92, |it| {
        it.edit(|head| head.outbox.parked = head.outbox.messages.clone())
            .load()
            .report_ask()
    }),
    (94, |it| it.node(|node| node.config.sizes.deliveries = 0).deliver(0, |_| {})),
    (96, |it| it.edit(|head| head.spilled = Some(Box::default())).write()),
    (97, |it| it.put_item(&Item::Alarm("other".into(), Schedule::default()))),
    (98, |it| {
        it.fail(ActivityError::unavailable("").retry_after(Duration::from_secs(9)))
            .activity(|it| it.wait_until(NOW))
            .write()
    }),
    (99, |it| {
        it.node(|node| node.config.kinds[0].activities[0].has_notices = true)
            .fail(ActivityError::unavailable(""))
            .activity(|it| it.wait_until(NOW))
            .write()
    }),
    (101, |it| {
        it.turn(Cause::Report(0), vec![Order::Retry(1)])
            .activity(|it| it.retry.at_ms = NOW)
            .write()
    }),
    (110, |it| it.turn(Cause::Report(0), vec![Order::EraseKeys(Vec::new())]).write()),
    (114, |it| it.call(1).refuse(Why::NotFound)),
];

#[test]
fn each_breach_fails_the_audit_of_its_rule() {
    let mut missed = Vec::from_iter(BREACHES.iter().map(|(rule, breach)| (rule, complaint(|| forge(*breach)))));
    missed.retain(|(rule, text)| text.as_ref().is_none_or(|text| !text.contains(&format!("rule {rule}:"))));
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
fn each_audited_rule_has_a_breach() {
    for name in names_in("src/machine/child/audit".as_ref(), "rule") {
        assert!(BREACHES.iter().any(|(rule, _)| rule.to_string() == name), "add a breach of rule {name}");
    }
}

#[test]
fn the_same_steps_pass_without_a_breach() {
    forge(|it| {
        it.end(Event::Tick, None);
        it.read(Ok(RowPage::new(Some(STORED), Vec::new())));
        it.deliver(0, |_| {});
        it.attempt(launch());
        it.call(1).run(Some(1)).ran().turn(called(), vec![]);
        it.edit(|head| head.keys.insert(&key(), reply(), None, LATER)).write();
        it.event(Event::Written(Written::Done)).answer(1);
    });
}

fn key() -> CallKey {
    CallKey::Named("key".into())
}

fn called() -> Cause {
    Cause::Call(CallName::of(&key()), Bytes::new())
}

fn reply() -> Outcome {
    Outcome::Reply(Bytes::new())
}

struct Forger<'a> {
    audit: Audit,
    step: Step<'a>,
    head: Record,
}

/// Begins with a stored head that has a state, rows, an alarm, two messages and a running attempt.
fn forge(history: Breach) {
    let mut head = Record { state: Some(State { version: 0, bytes: "state".into() }), ..Record::default() };
    for order in [Order::SetAlarm { name: "alarm".into(), at_ms: LATER }, send("b", 0), send("b", 0), pay()] {
        head.apply(order, NOW, || 1);
    }

    for sent in head.outbox.messages.values_mut() {
        sent.until_ms = LATER;
    }
    head.rows.key_to_put(b"m", NOW, || 1);
    head.rows.clean_by(LATER);

    let mut shared = Shared {
        config: config(),
        settings: Settings { has_rows: true, ..Settings::default() },
        runners: Runners::default(),
        random: ChaCha12Rng::seed_from_u64(0),
        reads: Batcher::new(),
        fetches: Batcher::new(),
        writes: Batcher::new(),
        needs_scheduler: false,
    };

    shared.config.sizes.unwritten = 100;
    shared.config.kinds[0].activities.push(Policy::for_test("pay", 30, 5, 2));

    let step = Step {
        now: Now { time: Time::ZERO, wall_ms: NOW },
        address: &address("a"),
        is_hosted: true,
        stands_in: false,
        is_over_budget: false,
        shared: &mut shared,
        permits: &Mutex::default(),
        effects: &mut Vec::new(),
        answered_bytes: 0,
        turns: Vec::new(),
    };

    let mut forger = Forger { audit: Audit::default(), step, head };
    history(
        forger
            .activity(|it| {
                it.stage = Stage::Running(7);
                it.retry.at_ms = LATER;
            })
            .load(),
    );
}

impl Forger<'_> {
    fn edit(&mut self, edit: fn(&mut Record)) -> &mut Self {
        edit(&mut self.head);
        self
    }

    fn activity(&mut self, edit: fn(&mut Pending)) -> &mut Self {
        self.head.pending.values_mut().for_each(edit);
        self
    }

    fn node(&mut self, edit: fn(&mut Shared)) -> &mut Self {
        edit(self.step.shared);
        self
    }

    fn at(&mut self, wall_ms: u64) -> &mut Self {
        self.step.now.wall_ms = wall_ms;
        self
    }

    fn event(&mut self, event: Event) -> &mut Self {
        self.audit.begin(&event, &Child::default(), &self.step);
        self
    }

    fn load(&mut self) -> &mut Self {
        self.event(Event::Loaded(Ok(Loaded::Found(STORED, self.head.encode()))))
    }

    fn receive(&mut self, id: CallId, op: Op) -> &mut Self {
        self.event(Event::Call(Call::new(id, Request::new(address("a").id, op), Time::ZERO)))
    }

    fn call(&mut self, id: CallId) -> &mut Self {
        self.receive(id, Op::Call { key: key(), message: Bytes::new() })
    }

    /// The attempt fails on a node that stops.
    fn fail(&mut self, error: ActivityError) -> &mut Self {
        let attempted = Attempted {
            request: 1,
            attempt: 7,
            result: Err(error),
            skips_pause: true,
            is_interrupted: false,
        };

        self.receive(1, Op::Settle(attempted.into()))
    }

    fn run(&mut self, call: Option<CallId>) -> &mut Self {
        self.audit
            .runs(&Job { call, ..Job::new(&self.head, Work::Handle(Bytes::new())) }, &self.step);
        self
    }

    fn ran(&mut self) -> &mut Self {
        self.event(Event::Ran(Ran::Done { state: None, orders: Vec::new(), reply: Bytes::new() }))
    }

    fn turn(&mut self, cause: Cause, orders: Vec<Order>) -> &mut Self {
        let turn = Applied {
            cause,
            before: Some("state".into()),
            after: Some("state".into()),
            orders,
            reply: None,
            kept_until_ms: LATER,
        };

        self.audit.applied(&turn, None, &self.step);
        self
    }

    /// A whole step, after which the child is idle.
    fn end(&mut self, event: Event, effect: Option<Effect>) {
        let begun = self.audit.begin(&event, &Child::default(), &self.step);
        self.step.effects.extend(effect);
        self.audit.end(begun, &Child::default(), &self.step);
    }

    /// Gives a callback a page after this result of a read.
    fn read(&mut self, result: Result<RowPage, StoreError>) {
        self.audit.versions = Some(vec![Some(STORED)]);
        self.end(Event::Fetched(result), Some(Effect::Rows(0, Some(Page { entries: Vec::new(), last: None }))));
    }

    fn work(&mut self, work: Work) {
        self.audit.runs(&Job::new(&self.head, work), &self.step);
    }

    fn report_ask(&mut self) {
        self.work(Work::Report(
            SentMessage { is_ask: true, ..SentMessage::new(0, &self.head.outbox.parked[&0], true) }.into(),
        ));
    }

    fn answer(&mut self, id: CallId) {
        self.audit.answered(id, &Answer::Done(reply()), &self.step);
    }

    fn refuse(&mut self, why: Why) {
        self.audit
            .answered(1, &Answer::Refused { refusal: Refusal::new(why, ""), perhaps: false }, &self.step);
    }

    fn attempt(&mut self, launch: Launch) {
        self.audit.unstarted.insert(launch.attempt);
        self.audit.attempts(&launch, &self.step);
    }

    fn deliver(&mut self, number: u64, edit: fn(&mut Batch)) {
        let mut batch = Batch { keep_ms: u64::MAX, ..Batch::default() };
        edit(&mut batch);
        let to = self.head.outbox.messages[&number].to.clone();
        let sender = self.head.outbox.sender;
        self.audit
            .delivers(&Delivery { to, sender, first: (number, Bytes::new()), batch }, &self.step);
    }

    fn put_key(&mut self) {
        let key = self.head.rows.key_to_put(&rows::call_key(&key()), NOW, || 1);
        self.write_with(|write| write.puts.push(Entry::new(key, Bytes::new(), Some(LATER))));
    }

    fn put_item(&mut self, item: &Item) {
        let key = self.head.rows.key_to_put(&item.name(), NOW, || 1);
        self.write_with(|write| write.puts.push(Entry::new(key, encode_value(item), None)));
    }

    fn write(&mut self) {
        self.write_with(|_| {});
    }

    fn write_with(&mut self, edit: impl FnOnce(&mut RowWrite)) {
        let key = self.step.shared.config.key(self.step.address);
        let row = self.head.row(0);
        let mut write = Write { key, expected: Some(STORED), version: Version([2; 16]), row }.into();
        edit(&mut write);
        self.audit.writes(&write, &self.step);
    }
}
