//! Shows each oracle failing, on a forged history or under a fault of which the oracle is not informed.

use bytes::Bytes;
use process_hub_typed::__private::layer::Position;
use rand::RngExt;

use super::activities::POLICIES;
use super::callbacks::{Script, stamped};
use super::ledger::Ledger;
use super::world::{Boot, EPOCH_MS, World};
use super::{DAY, HOUR, MINUTE, SECOND};
use crate::index::Index;
use crate::machine::tests::breaches::{complaint, launch, names_in, pay};
use crate::machine::tests::{address, config, send};
use crate::machine::{Delivery, Job, Work};
use crate::record::spill::Item;
use crate::record::{Order, Pending, Record, Schedule, Stage, State, rows};
use crate::requests::FailureKind;
use crate::simulation::{Applied, CallName, Cause};
use crate::store::{Entry, Key, RowWrite, Version, Write};
use crate::wire::{Batch, CallKey, Op, Receipt, Stop};

type Breach = fn(&mut Forger);

const BREACHES: &[(&str, Breach)] = &[
    ("linear", |it| {
        _ = it
            .edit(|head| head.state = Some(State { version: 0, bytes: stamped(1, 0) }))
            .store()
    }),
    ("once", |it| _ = it.call(vec![]).store().call(vec![]).store()),
    ("early", |it| _ = it.call(vec![alarm(0)]).store().turn(Cause::Alarm("0".into()), vec![]).store()),
    ("order", |it| _ = it.call(vec![send("a", 0), send("a", 0)]).store().receive(1).store()),
    ("rejected", |it| _ = it.call(vec![send("a", 0)]).store().receive(0).store()),
    ("loss", |it| {
        _ = it
            .call(vec![send("b", 0)])
            .store()
            .edit(|head| head.outbox.messages.clear())
            .store()
    }),
    ("keys", |it| {
        let row = it.put_key();
        it.store_with(|write| write.removals.push(row));
    }),
    ("events", |it| {
        for event in ["one", "other"] {
            it.world.ledger.published(&address("a"), Position::default(), &[event.into()]);
        }
    }),
    ("room", |it| {
        let outbox = &it.call(vec![send("b", 0)]).store().head.outbox;
        let delivery = Delivery {
            to: outbox.messages[&0].to.clone(),
            sender: outbox.sender,
            first: (0, Bytes::new()),
            batch: Batch::default(),
        };

        let receipt = Receipt { applied: 0, stop: Some((Stop::Refused, "full".to_owned())), reply: None };
        for _ in 0..5 {
            it.world.ledger.receipt(&delivery, &receipt);
        }
    }),
    ("progress", |it| it.call(vec![alarm(0)]).store().world.pass(HOUR)),
    ("late", |it| {
        it.world.holders.fill(vec![0]);
        it.call(vec![alarm(0)]).store().world.pass(MINUTE);
    }),
    ("growth", |it| _ = it.call((0..100).map(alarm).collect()).store()),
    ("spill", |it| {
        _ = it
            .edit(|head| head.move_out(&Item::Alarm("0".into(), Schedule::default())))
            .store()
    }),
    ("leak", |it| {
        it.put_key();
        it.world.ledger.check_rows(&address("a"), &it.world.store.rows[&key()]);
    }),
    ("restore", |it| {
        it.head.state = Some(State { version: 0, bytes: stamped(1, 0) });
        it.world.ledger.check_restored(&address("a"), &it.head, &it.world.ledger);
    }),
    ("export", |it| {
        it.put_key();
        it.world.after(1, |world| world.store.rows.clear());
        it.world.export(&address("a"));
    }),
    ("index", |it| {
        it.world.setting.config.kinds[0].index_version = 1;
        it.call(vec![Order::Index(Index::new(1).into())]).store();
    }),
    ("rows", |it| {
        it.call(vec![Order::Log { name: "log".into(), first: 1, next: 2 }]);
        it.world
            .begin_callback(0, address("a"), Job::new(&it.head, Work::Handle(Bytes::new())));
    }),
    ("memory", |it| {
        let boot = it.node();
        let _held = [(); 100].map(|()| it.world.metered(boot, &address("a"), &vec![0; 1 << 20]));
    }),
    ("rest", |it| {
        it.world.after(1, |world| world.events = u64::MAX);
        it.world.pass(1);
    }),
    ("stranger", |it| {
        it.world.weather.unwritable = Some(address("b"));
        it.world.silent_receivers(&address("a"), &address("b"));
    }),
    ("drain", |it| {
        it.world.weather.unwritable = Some(address("b"));
        it.world.ledger.disturbed(DAY);
        it.world.drain_queues(&address("a"), &address("a"));
    }),
    ("attempt", |it| _ = it.call(vec![pay()]).store().begin_attempt()),
    ("leave", |it| {
        let boot = it.node();
        it.world.leave(boot);
        it.world.run_attempt(boot, address("a"), launch());
    }),
    ("permits", |it| {
        let boot = it.node();
        it.world
            .nodes
            .get_mut(&boot)
            .unwrap()
            .running
            .insert("pay", POLICIES[0].at_once);
        it.world.run_attempt(boot, address("a"), launch());
    }),
    ("rate", |it| {
        let boot = it.node();
        it.world
            .change_control(|control| control.change_limits("pay", |limits| limits.is_paused = true));
        it.world.pass(1);
        it.world.run_attempt(boot, address("a"), launch());
    }),
    ("cancel", |it| _ = it.call(vec![pay(), Order::Cancel("key".into())]).store().store_attempt()),
    ("notice", |it| {
        _ = it
            .call(vec![pay()])
            .turn(Cause::Notice(1, 1), vec![])
            .turn(Cause::Notice(1, 1), vec![])
            .store()
    }),
    ("result", |it| _ = it.call(vec![pay()]).store().edit(|head| head.pending.clear()).store()),
    ("truth", |it| it.call(vec![pay()]).store().handle(Ok("invented".into()))),
    ("abandon", |it| {
        it.call(vec![pay()])
            .store_attempt()
            .begin_attempt()
            .handle(Err(FailureKind::TimedOut))
    }),
];

#[test]
fn each_breach_fails_its_oracle() {
    let mut missed = Vec::from_iter(
        BREACHES
            .iter()
            .map(|(name, breach)| (name, complaint(|| breach(&mut Forger::new())))),
    );
    missed.retain(|(name, text)| text.as_ref().is_none_or(|text| !text.starts_with(&format!("{name}:"))));
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
fn each_oracle_has_a_breach() {
    for name in names_in("src/machine/sim".as_ref(), "check") {
        assert!(BREACHES.iter().any(|(oracle, _)| *oracle == name), "add a breach for the oracle `{name}`");
    }
}

#[test]
fn the_same_steps_pass_without_a_breach() {
    let mut forger = Forger::new();
    forger
        .call(vec![alarm(0), send("b", 0), pay()])
        .store()
        .store_attempt()
        .begin_attempt()
        .put_key();

    forger.world.ledger.took_effect(1, Some(&"output".into()));
    forger.handle(Ok("output".into()));
    assert!(forger.world.export(&address("a")).is_some());
}

fn key() -> Key {
    config().key(&address("a"))
}

fn alarm(number: u32) -> Order {
    Order::SetAlarm { name: number.to_string().into(), at_ms: EPOCH_MS + SECOND }
}

/// Writes the child `a` in the place of a node.
struct Forger {
    world: World,
    head: Record,
    turns: Vec<Applied>,
}

impl Forger {
    fn new() -> Self {
        let mut world = World::new(0, false);
        let setting = &mut world.setting;
        setting.config = config();
        setting.children = vec![address("a"), address("b")];
        setting.has_rows = true;
        setting.has_wrong_clocks = false;

        setting.config.sizes.record = 6_000;
        setting.config.sizes.queues = 1_000;
        setting.config.kinds[0].activities = POLICIES.into();
        setting.config.is_observed = true;
        world.ledger = Ledger::new(setting);
        world.weather.store_latency = 2;
        world.message(Script::default());

        let head = Record { state: Some(State { version: 0, bytes: Bytes::new() }), ..Record::default() };
        Self { world, head, turns: Vec::new() }
    }

    fn node(&mut self) -> Boot {
        self.world.start_node(0)
    }

    fn edit(&mut self, edit: fn(&mut Record)) -> &mut Self {
        edit(&mut self.head);
        self
    }

    /// A turn that leaves the state as it is.
    fn turn(&mut self, cause: Cause, orders: Vec<Order>) -> &mut Self {
        for order in &orders {
            self.head.apply(order.clone(), EPOCH_MS, || 1);
        }

        self.turns.push(Applied {
            cause,
            before: None,
            after: None,
            orders,
            reply: Some(Bytes::new()),
            kept_until_ms: 0,
        });

        self
    }

    /// All calls have one key.
    fn call(&mut self, orders: Vec<Order>) -> &mut Self {
        let key = CallKey::Named("call".into());
        self.world
            .ledger
            .asked(0, &address("a"), &Op::Call { key: key.clone(), message: Bytes::new() });
        self.turn(Cause::Call(CallName::of(&key), Bytes::new()), orders)
    }

    fn receive(&mut self, number: u64) -> &mut Self {
        self.turn(Cause::Send(CallName::Numbered(self.head.outbox.sender, number), Bytes::new()), vec![])
    }

    fn store_attempt(&mut self) -> &mut Self {
        for it in self.head.pending.values_mut() {
            it.stage = Stage::Running(7);
            it.retry.at_ms = EPOCH_MS + HOUR;
        }
        self.store()
    }

    fn begin_attempt(&mut self) -> &mut Self {
        self.world.ledger.attempt_began(&launch(), EPOCH_MS + MINUTE);
        self
    }

    fn handle(&mut self, result: Result<Bytes, FailureKind>) {
        let ended = Pending { stage: Stage::Ended(result), ..self.head.pending.remove(&1).unwrap() };
        self.turn(Cause::Result(1, ended.into()), vec![]).store();
    }

    /// Stores the row of a named key, and starts a node by whose clock that key has not expired. Returns the row's key.
    fn put_key(&mut self) -> Bytes {
        let row = self.head.rows.key_to_put(&rows::named_key("other"), EPOCH_MS, || 1);
        self.head.rows.clean_by(EPOCH_MS + DAY);
        self.node();
        self.store_with(|write| write.puts.push(Entry::new(row.clone(), Bytes::new(), Some(EPOCH_MS + DAY))));
        row
    }

    fn store(&mut self) -> &mut Self {
        self.store_with(|_| {});
        self
    }

    fn store_with(&mut self, edit: impl FnOnce(&mut RowWrite)) {
        let expected = self.world.store.version(&key());
        let version = Version(self.world.random.random());
        let mut write = Write { key: key(), expected, version, row: self.head.row(0) }.into();
        edit(&mut write);
        self.world
            .ledger
            .writing(version, std::mem::take(&mut self.turns), true, EPOCH_MS);
        assert!(self.world.land(&address("a"), &write));
    }
}
