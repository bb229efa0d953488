//! The simulation that `docs/durable/recipe-release.md` shows. Two modules stand for the two commits of a library.

macro_rules! release {
    ($name:ident: $($fields:tt)*) => {
        mod $name {
            use process_hub::HubBuilder;
            use process_hub_durable::prelude::*;
            use serde::{Deserialize, Serialize};

            #[derive(Clone, Serialize, Deserialize)]
            pub(super) enum Step {
                Deliver { number: u64, $($fields)* },
            }

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Endpoint(Vec<u64>);

            impl Durable for Endpoint {
                const KIND: &'static str = "endpoint";
                type Message = Step;
                type Query = ();
                type Reply = Vec<u64>;

                async fn handle(&mut self, Step::Deliver { number, .. }: Step, _: &mut Turn<Self>) -> Vec<u64> {
                    self.0.push(number);
                    Vec::new()
                }

                fn query(&self, (): ()) -> Vec<u64> {
                    self.0.clone()
                }
            }

            pub(super) fn register(hub: HubBuilder) -> HubBuilder {
                hub.durable::<Endpoint>()
            }
        }
    };
}

release!(deployed:);
release!(hooks: #[serde(default)] is_urgent: bool);

use process_hub::turmoil::{Fault, Faults, Simulation};

#[test]
fn an_upgrade_and_its_rollback_lose_no_delivery() {
    let old: fn(_) -> _ = deployed::register;
    let new: fn(_) -> _ = hooks::register;
    for (from, to) in [(old, new), (new, old)] {
        let faults = Faults::only([Fault::Upgrade]).at_most(2);
        Simulation::of(from)
            .upgrade(to)
            .faults(faults)
            .seeds(1..3)
            .run(|cluster| async move {
                let deliver = async |number| {
                    let step = deployed::Step::Deliver { number };
                    cluster
                        .call_durable::<deployed::Endpoint>("e1", step)
                        .await
                        .map(|_| number)
                        .unwrap()
                };

                let acknowledged = cluster.workload(40, deliver).await;
                cluster.quiet().await;
                let delivered = cluster.query_durable::<deployed::Endpoint>("e1", ()).await.unwrap();
                cluster.assert_applied_once(acknowledged, delivered);
            });
    }
}

#[test]
fn the_manual_shows_this_test() {
    let bare = |text: &str| text.split_whitespace().collect::<String>();
    let (_, section) = include_str!("../../../docs/durable/recipe-release.md")
        .split_once("## In a simulation")
        .unwrap();
    let (block, _) = section.split_once("```rust,ignore").unwrap().1.split_once("```").unwrap();
    assert!(block.contains("#[test]") && bare(include_str!("upgrade.rs")).contains(&bare(block)), "{block}");
}
