//! Calls through the macros, beside the same calls written by hand.

use criterion::Criterion;
use process_hub::durable::store::Memory;
use process_hub::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

#[derive(Default, Serialize, Deserialize)]
struct ByHand(u64);

/// The message, and also the reply.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Sum {
    Add(u64),
}

impl ByHand {
    fn apply(&mut self, Sum::Add(amount): Sum) -> Sum {
        self.0 += amount;
        Sum::Add(self.0)
    }
}

impl Child for ByHand {
    const KIND: &'static str = "ordinary-hand";
    type Args = ();
    type Message = Sum;
    type Reply = Sum;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self(0))
    }

    async fn handle(&mut self, message: Sum, _: &mut Context<Self>) -> Sum {
        self.apply(message)
    }
}

impl Durable for ByHand {
    const KIND: &'static str = "durable-hand";
    type Message = Sum;
    type Query = ();
    type Reply = Sum;

    async fn handle(&mut self, message: Sum, _: &mut Turn<Self>) -> Sum {
        self.apply(message)
    }

    fn query(&self, (): ()) -> Sum {
        Sum::Add(self.0)
    }
}

#[derive(Default)]
struct Ordinary(u64);

#[process_hub::child(kind = "ordinary-auto", handover = false)]
impl Ordinary {
    #[call]
    fn add(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Stored(u64);

#[process_hub::durable(kind = "durable-auto")]
impl Stored {
    #[call]
    fn add(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

pub(crate) fn calls(c: &mut Criterion) {
    let runtime = Runtime::new().unwrap();
    let (node, hub, by_hand, ordinary) = runtime.block_on(async {
        let node = process_hub_tcp::Node::builder("n1").start().await.unwrap();
        let mut config = HubConfig::new(HubId::new("bench").unwrap());
        config.first_start = true;

        let hub = node
            .hub(config)
            .child::<ByHand>()
            .child::<Ordinary>()
            .state_store(Memory::default());
        let hub = hub.durable::<ByHand>().durable::<Stored>().start().await.unwrap();
        let by_hand = hub.get_or_start::<ByHand>("a", ()).await.unwrap();
        let ordinary = hub.get_or_start::<Ordinary>("b", ()).await.unwrap();
        (node, hub, by_hand, ordinary)
    });

    let stored_by_hand = hub.durable_ref::<ByHand>("a").unwrap();
    let stored = hub.durable_ref::<Stored>("b").unwrap();
    let mut group = c.benchmark_group("call");
    group.bench_function("ordinary, by hand", |b| b.iter(|| runtime.block_on(by_hand.call(Sum::Add(1))).unwrap()));
    group.bench_function("ordinary, by the macro", |b| b.iter(|| runtime.block_on(ordinary.add(1)).unwrap()));
    group
        .bench_function("durable, by hand", |b| b.iter(|| runtime.block_on(stored_by_hand.call(Sum::Add(1))).unwrap()));
    group.bench_function("durable, by the macro", |b| b.iter(|| runtime.block_on(stored.add(1)).unwrap()));
    group.finish();
    runtime.block_on(node.shutdown());
}
