//! Runs each cell of the manual's table of what survives what.

use std::time::Duration;

use futures_util::{FutureExt, stream};
use process_hub_typed::__private::spawn_helper;
use process_hub_typed::prelude::*;
use process_hub_typed::{NodeHandle, Subscription};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::support::notes::Notes;
use crate::support::{Network, config, node, until};

const PAGE: &str = include_str!("../../../../docs/children/handover.md");

/// Ends within each grace, but after the event has begun.
const SHORT: Duration = Duration::from_millis(500);
/// Ends after the event.
const LONG: Duration = Duration::from_secs(12);

/// Outlasts a move's wait for tasks.
const LONG_TASK: Duration = Duration::from_secs(60);

/// The work that holds a move up. Each sort gets its own run, so that it does not change the fate of the other parts.
#[derive(Clone, Copy, PartialEq)]
enum Load {
    Nothing,
    Replies,
    Tasks,
    Timers,
}

/// Notes each of its parts that has come to its end.
#[derive(Default, Serialize, Deserialize)]
struct Subject {
    peer: Option<String>,
    refusal: Option<Refusal>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Refusal {
    InPrepare,
    InAccept,
}

#[derive(Serialize, Deserialize)]
enum Order {
    /// Makes one of each part, with this other child where one is needed.
    Equip(String, Option<Refusal>),
    Spawn(Duration, String),
    RunAfter(Duration, String),
    ReplyAfter(Duration),
    Work {
        panics: bool,
    },
    Note(String),
    ShowState,
    Publish,
}

fn note(ctx: &Context<Subject>, text: &str) {
    ctx.resource::<Notes>().unwrap().add(text);
}

impl Subject {
    fn subscribe(&self, ctx: &mut Context<Self>) {
        let Some(peer) = &self.peer else { return };
        let peer = ctx.hub().child_ref::<Self>(peer).unwrap();
        ctx.subscribe(&peer, |_, update, ctx| {
            note(ctx, if update == Update::Gap { "gap" } else { "subscriptions" });
        });
    }

    fn equip(&mut self, ctx: &mut Context<Self>) {
        ctx.set_timer("t", LONG, Order::Note("named timers".into()));
        ctx.run_every(LONG, |_, ctx| note(ctx, "`run_every`"));
        ctx.attach_task(ctx.sleep(LONG), |_, (), ctx| note(ctx, "attached streams and tasks"));
        ctx.attach_messages(stream::once(ctx.sleep(LONG).map(|()| Order::Note("attached streams and tasks".into()))));

        let peer = ctx.hub().child_ref::<Self>(self.peer.as_ref().unwrap()).unwrap();
        ctx.watch(&peer);
        ctx.monitor(&peer, |_, _, ctx| note(ctx, "monitors"));
        self.subscribe(ctx);
    }

    fn refuse(&self, place: Refusal) -> Result<(), ChildError> {
        if self.refusal == Some(place) {
            Err(ChildError::new("not now"))
        } else {
            Ok(())
        }
    }
}

impl Publisher for Subject {
    type Event = ();
}

impl Child for Subject {
    const KIND: &'static str = "subject";
    type Args = ();
    type Message = Order;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self::default())
    }

    async fn begin_serving(&mut self, _: process_hub_typed::ServeCause, ctx: &mut Context<Self>) {
        self.subscribe(ctx);
    }

    async fn handle(&mut self, order: Order, ctx: &mut Context<Self>) {
        match order {
            Order::Equip(peer, refusal) => {
                *self = Self { peer: Some(peer), refusal };
                self.equip(ctx);
            }
            Order::Spawn(span, text) => ctx.spawn(ctx.sleep(span), move |_, (), ctx| note(ctx, &text)),
            Order::RunAfter(span, text) => _ = ctx.run_after(span, move |_, ctx| note(ctx, &text)),
            Order::ReplyAfter(span) => {
                let responder = ctx.reply_later();
                // A move would wait for a task or a timer.
                spawn_helper(ctx, ctx.sleep(span), |_, (), _| _ = responder.send(()));
            }
            Order::Work { panics } => {
                ctx.sleep(SHORT / 2).await;
                assert!(!panics, "asked to");
            }
            Order::Note(text) => note(ctx, &text),
            Order::ShowState if self.peer.is_some() => note(ctx, "state"),
            Order::ShowState => {}
            Order::Publish => _ = ctx.publish(&()).unwrap(),
        }
    }

    async fn watch_ended(&mut self, _: ChildId, _: process_hub_typed::EndReason, ctx: &mut Context<Self>) {
        note(ctx, "watches");
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        self.refuse(Refusal::InPrepare)?;
        State::of(&*self).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        *self = state.read()?;
        self.refuse(Refusal::InAccept)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    MoveWithHandover,
    MoveWithout,
    AbortedMove,
    Panic,
    Crash,
}

/// In the order of the table.
const COLUMNS: [Event; 5] =
    [Event::MoveWithHandover, Event::MoveWithout, Event::AbortedMove, Event::Panic, Event::Crash];

/// All that was seen of one event.
struct Seen {
    notes: Vec<String>,
    has_handler_replied: bool,
    /// Whether the short and the long deferred reply have come.
    deferred: [bool; 2],
    updates: Vec<Update<()>>,
}

impl Seen {
    fn cell(&self, row: &str) -> &'static str {
        let count = |text: &str| self.notes.iter().filter(|note| *note == text).count();
        let of_both = |ended: [bool; 2], wait| match ended {
            [true, true] => "kept",
            [true, false] => wait,
            [false, false] => "lost",
            [false, true] => "only the longer one has ended",
        };

        match row {
            "running handler" if self.has_handler_replied => "finishes",
            "running handler" => "lost",
            "deferred replies" => of_both(self.deferred, "grace"),
            "tasks" | "`run_after`" => of_both([count("short work") == 1, count("long work") == 1], "awaited"),
            "subscribers" => match self.updates[..] {
                [Update::Event(1, _), Update::Event(2, _)] => "kept",
                [Update::Event(1, _), Update::Gap, .., Update::Event(1, _)] => "gap",
                _ => "other updates",
            },
            // The first gap marks the subscription's beginning.
            "subscriptions" if count("gap") > 1 => "gap",
            _ => ["lost", "kept", "doubled"][count(row).min(2)],
        }
    }
}

async fn three(migration: Migration, notes: &Notes) -> Vec<(NodeHandle, Hub)> {
    let network = Network::slow(Duration::from_millis(2));
    let mut nodes = Vec::new();
    for name in ["n1", "n2", "n3"] {
        let node = node(&network, name, &["n1"]).await;
        let builder = node.hub(HubConfig { migration: migration.clone(), ..config() });
        let hub = builder.child::<Subject>().resource(notes.clone()).start().await.unwrap();
        nodes.push((node, hub));
    }

    until("all are ready", || nodes.iter().all(|(_, hub)| hub.readiness().is_ok() && hub.members().len() == 3)).await;
    nodes
}

fn ready_updates(subscription: &mut Subscription<()>) -> Vec<Update<()>> {
    std::iter::from_fn(|| subscription.next().now_or_never()?).collect()
}

async fn run(event: Event, is_hot: bool, load: Load) -> Seen {
    let swap = if is_hot {
        Migration::hot_swap().without_handover()
    } else {
        Migration::cold_swap().without_handover()
    };
    let notes = Notes::default();
    let mut nodes = three(if event == Event::MoveWithout { swap } else { swap.with_handover() }, &notes).await;

    // The subject runs on the first node, and moves to the second. The third has the peer and the test's handles.
    let host = nodes[0].1.get_or_start::<Subject>("s", ()).await.unwrap().pid().unwrap().node;
    nodes.sort_by_key(|(_, hub)| hub.member().node != host);
    let hub = nodes[2].1.clone();
    let peer = hub.get_or_start::<Subject>("peer", ()).await.unwrap();
    hub.operator().migrate(peer.id(), &hub.member().node, LONG).await.unwrap();

    let subject = hub.child_ref::<Subject>("s").unwrap().with_timeout(LONG * 2);
    let refusal = if is_hot { Refusal::InAccept } else { Refusal::InPrepare };
    let refusal = (event == Event::AbortedMove).then_some(refusal);
    let mut subscription = subject.subscribe().await.unwrap();
    subject.call(Order::Equip("peer".into(), refusal)).await.unwrap();
    subject.call(Order::Publish).await.unwrap();
    sleep(SHORT).await;

    let mut long = LONG;
    let mut move_timeout = LONG / 4;
    if matches!(load, Load::Tasks | Load::Timers) {
        let order = if load == Load::Tasks { Order::Spawn } else { Order::RunAfter };
        subject.call(order(SHORT, "short work".into())).await.unwrap();
        subject.call(order(LONG_TASK, "long work".into())).await.unwrap();
        long = LONG_TASK;
        move_timeout = LONG_TASK * 2 / 3;
    }

    let happen = async {
        sleep(SHORT / 10).await;
        subject.cast(Order::Note("mailbox".into())).await.unwrap();
        sleep(SHORT / 10).await;

        match event {
            Event::Panic => {}
            Event::Crash => nodes[0].0.shutdown().await,
            _ => {
                let moved = hub
                    .operator()
                    .migrate(subject.id(), &nodes[1].1.member().node, move_timeout)
                    .await;
                assert_eq!(moved.is_ok(), event != Event::AbortedMove, "{event:?}: {moved:?}");
            }
        }
    };
    let work = async {
        sleep(SHORT / 20).await;
        subject.call(Order::Work { panics: event == Event::Panic }).await
    };
    let reply_after = |span| subject.call(Order::ReplyAfter(if load == Load::Replies { span } else { Duration::ZERO }));
    let (short_reply, long_reply, work, ()) = tokio::join!(reply_after(SHORT), reply_after(LONG), work, happen);

    sleep(long).await;
    subject.call(Order::ShowState).await.unwrap();
    subject.call(Order::Publish).await.unwrap();
    peer.call(Order::Publish).await.unwrap();
    sleep(SHORT).await;
    hub.stop_child(peer.id().clone()).await.unwrap().unwrap();
    // The gap after the peer's end comes later.
    sleep(SHORT).await;

    let seen = Seen {
        notes: notes.all(),
        has_handler_replied: work.is_ok(),
        deferred: [short_reply.is_ok(), long_reply.is_ok()],
        updates: ready_updates(&mut subscription),
    };
    for (node, _) in nodes {
        node.shutdown().await;
    }
    seen
}

/// The name and the cells of each row of the page's first table.
fn table() -> Vec<(&'static str, Vec<&'static str>)> {
    let (_, section) = PAGE.split_once("## What survives what").unwrap();
    let lines = section.lines().skip_while(|line| !line.starts_with("|---")).skip(1);
    let row = |line: &'static str| {
        let mut cells = line.trim_matches('|').split('|').map(str::trim);
        let name = cells.next().unwrap().trim_start_matches('[').split(']').next().unwrap();
        (name, cells.collect())
    };

    lines.take_while(|line| !line.is_empty()).map(row).collect()
}

#[tokio::test(start_paused = true)]
async fn each_cell_of_the_table_holds() {
    let table = table();
    assert_eq!(table.len(), 13);

    let mut wrong = Vec::new();
    for (column, event) in COLUMNS.into_iter().enumerate() {
        for is_hot in [true, false] {
            let deferring = run(event, is_hot, Load::Replies).await;
            let working = run(event, is_hot, Load::Tasks).await;
            let timing = run(event, is_hot, Load::Timers).await;
            let plain = run(event, is_hot, Load::Nothing).await;
            for (row, cells) in &table {
                let seen = match *row {
                    "deferred replies" => &deferring,
                    "tasks" => &working,
                    "`run_after`" => &timing,
                    _ => &plain,
                };
                let found = seen.cell(row);
                if found != cells[column] {
                    wrong.push(format!("{row}, {event:?}, hot: {is_hot}: {found}, not {}", cells[column]));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
