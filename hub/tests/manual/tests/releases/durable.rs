//! Durable kinds follow the same rule for parameters, and share a `Release` with ordinary kinds.

use process_hub::NodeHandle;
use process_hub::durable::Failure;
use process_hub::durable::release::{Release, Types};
use process_hub::durable::store::Memory;
use process_hub::prelude::*;
use serde::{Deserialize, Serialize};

use super::{LONG, hub, ignored_arguments, nodes, until};

mod first {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Stock(u32);

    #[process_hub::durable(kind = "stock")]
    impl Stock {
        /// This release fails on the question of a buyer, so that the question stays in the store.
        #[call]
        fn add(&mut self, count: u32, ctx: &mut Turn<Self>) -> u32 {
            if ctx.id().as_str() == "asked" {
                ctx.fail(ChildError::new("not yet"));
            }
            self.0 += count;
            self.0
        }

        /// Also returns the release that answers.
        #[query]
        fn show(&self) -> (u32, u8) {
            (self.0, 1)
        }
    }

    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Buyer(Option<u32>);

    #[process_hub::durable(kind = "buyer")]
    impl Buyer {
        #[call]
        fn order(&mut self, ctx: &mut Turn<Self>) {
            ctx.ask::<Stock>("asked", StockMessage::Add(7)).unwrap();
        }

        #[result(ask = Stock)]
        fn added(&mut self, _question: StockMessage, _reply: Result<StockReply, Failure>) {}

        #[query]
        fn asked(&self) -> Option<u32> {
            self.0
        }
    }
}

mod second {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Stock(u32);

    #[process_hub::durable(kind = "stock")]
    impl Stock {
        #[call]
        fn add(&mut self, count: u32, _note: Option<String>) -> u32 {
            self.0 += count;
            self.0
        }

        #[query]
        fn show(&self, _unit: Option<String>) -> (u32, u8) {
            (self.0, 2)
        }
    }

    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Buyer(Option<u32>);

    #[process_hub::durable(kind = "buyer")]
    impl Buyer {
        #[call]
        fn order(&mut self) {}

        #[result(ask = Stock)]
        fn added(&mut self, question: StockMessage, reply: Result<StockReply, Failure>) {
            let StockMessage::Add { count, .. } = question;
            self.0 = reply.ok().map(|_| count);
        }

        #[query]
        fn asked(&self) -> Option<u32> {
            self.0
        }
    }
}

/// `add` has gained a parameter that it requires.
mod third {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Stock(u32);

    #[process_hub::durable(kind = "stock")]
    impl Stock {
        #[call]
        fn add(&mut self, count: u32, per_box: u32) -> u32 {
            self.0 += count * per_box;
            self.0
        }

        #[query]
        fn show(&self) -> (u32, u8) {
            (self.0, 3)
        }
    }

    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Buyer(Option<u32>);

    #[process_hub::durable(kind = "buyer")]
    impl Buyer {
        #[call]
        fn order(&mut self, stock: String, ctx: &mut Turn<Self>) {
            ctx.send::<Stock>(stock, StockMessage::Add { count: 2, per_box: 12 }).unwrap();
        }
    }
}

async fn shop<S: Durable, B: Durable>(node: &NodeHandle, store: &Memory) -> Hub {
    let builder = hub(node, "shop").state_store(store.clone());
    builder.durable::<S>().durable::<B>().start().await.unwrap()
}

fn release<S: Durable, B: Durable>() -> Release {
    Release::new().kind(Types::<S>::new()).kind(Types::<B>::new())
}

#[test]
fn the_test_allows_the_parameter_also_in_the_question_of_an_ask() {
    let first = release::<first::Stock, first::Buyer>();
    let second = release::<second::Stock, second::Buyer>();
    assert_eq!(second.check(&first.describe().unwrap()), Ok(()));
    assert_eq!(first.check(&second.describe().unwrap()), Ok(()));
}

#[test]
fn one_description_has_both_sorts_of_kind() {
    #[derive(Default)]
    struct Game;

    #[process_hub::child(kind = "game")]
    impl Game {}

    #[derive(Default)]
    struct Namesake;

    #[process_hub::child(kind = "stock")]
    impl Namesake {}

    let durable = release::<first::Stock, first::Buyer>;
    let both = durable().child::<Game>();
    assert_eq!(both.check(&durable().describe().unwrap()), Ok(()));

    let problems = durable().check(&both.describe().unwrap()).unwrap_err().to_string();
    assert!(problems.starts_with("game: this release lacks this kind"), "{problems}");

    let problems = durable().child::<Namesake>().describe().unwrap_err().to_string();
    assert!(problems.starts_with("stock: an ordinary and a durable kind have this name"), "{problems}");
}

#[tokio::test]
async fn calls_and_queries_cross_between_the_releases() {
    use first::StockCalls as _;
    use second::StockCalls as _;

    let store = Memory::default();
    let nodes = nodes().await;
    let old = shop::<first::Stock, first::Buyer>(&nodes[0], &store).await;
    let new = shop::<second::Stock, second::Buyer>(&nodes[1], &store).await;

    let mut number = 0;
    let mut hosts = std::collections::BTreeSet::new();
    until("children on both nodes have been called", async || {
        number += 1;
        let from_old = old
            .durable_ref::<first::Stock>(format!("s{number}"))
            .unwrap()
            .with_timeout(LONG);
        let from_new = new
            .durable_ref::<second::Stock>(format!("s{number}"))
            .unwrap()
            .with_timeout(LONG);
        let (_, host_before) = from_old.show().await.unwrap();
        assert_eq!(from_old.add(1).await.unwrap(), 1);
        assert_eq!(from_new.add(2, Some("note".into())).await.unwrap(), 3);

        let (count, host) = from_new.show(Some("boxes".into())).await.unwrap();
        assert_eq!(count, 3);
        hosts.extend((host == host_before).then_some(host));
        hosts.len() == 2
    })
    .await;
}

#[tokio::test]
async fn a_required_argument_is_refused_in_a_call_and_reported_in_a_stored_message() {
    use third::{BuyerCalls as _, StockCalls as _};

    let store = Memory::default();
    let nodes = nodes().await;
    let old = hub(&nodes[0], "shop").state_store(store.clone());
    let old = old.durable::<first::Stock>().start().await.unwrap();
    let new = shop::<third::Stock, third::Buyer>(&nodes[1], &store).await;

    let stock = |number: u32| {
        new.durable_ref::<third::Stock>(format!("s{number}"))
            .unwrap()
            .with_timeout(LONG)
    };
    let mut number = 0;
    until("a child on the old node has refused a call", async || {
        number += 1;
        let Err(error) = stock(number).add(2, 12).await else {
            assert_eq!(stock(number).show().await.unwrap().0, 24);
            return false;
        };

        assert!(error.to_string().contains("requires the argument `per_box`"), "{error}");
        assert_eq!(stock(number).show().await.unwrap().0, 0);
        true
    })
    .await;
    assert_eq!(ignored_arguments(&old), [""; 0]);

    let buyer = new.durable_ref::<third::Buyer>("ann").unwrap().with_timeout(LONG);
    until("the old node has taken a stored message", async || {
        number += 1;
        buyer.order(format!("s{number}")).await.unwrap();
        ignored_arguments(&old)
            .iter()
            .any(|it| it.contains("the argument `per_box` of a message"))
    })
    .await;
}

#[tokio::test]
async fn the_next_release_delivers_and_answers_a_stored_ask() {
    let store = Memory::default();
    let node = async || Node::builder("old").listen("127.0.0.1:0").start().await.unwrap();

    let before = node().await;
    let old = shop::<first::Stock, first::Buyer>(&before, &store).await;
    let buyer = old.durable_ref::<first::Buyer>("ann").unwrap().with_timeout(LONG);
    first::BuyerCalls::order(&buyer).await.unwrap();
    before.shutdown().await;

    let checked = release::<second::Stock, second::Buyer>().check_store(&store, "shop").await;
    assert_eq!(checked.unwrap().result, Ok(()));

    let after = node().await;
    let new = shop::<second::Stock, second::Buyer>(&after, &store).await;
    let buyer = new.durable_ref::<second::Buyer>("ann").unwrap().with_timeout(LONG);
    until("the buyer has its answer", async || second::BuyerCalls::asked(&buyer).await.unwrap() == Some(7)).await;
}
