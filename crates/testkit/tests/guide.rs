//! The code that `docs/core/simulate-your-cluster.md` and `simulate-a-service.md` show, with `first.rs` and `clients.rs`.
//! The last test checks that the guide matches these files.

use std::sync::Arc;

use crate::both::ledger::{Ask, Book, Ledger};

use process_hub::prelude::*;
use process_hub::turmoil::{Faults, Simulation};

#[test]
fn each_payment_is_booked_once() {
    Simulation::of(|hub| hub.child::<Ledger>())
        .hub(|config| config.migration = Migration::hot_swap())
        .faults(Faults::any())
        .seeds(0..20)
        .record("target/sim-runs")
        .run(|cluster| async move {
            let names = ["rent", "food", "fuel", "tax"];
            let specs = names.map(|name| ChildSpec::of::<Ledger>(name, None).unwrap());
            cluster.hub(0).start_children(specs).await.unwrap();

            let pay = async |id| {
                cluster.call::<Ledger>(cluster.pick(id, &names), Ask::Pay { id }).await;
                id
            };
            let acknowledged = cluster.workload(60, pay).await;
            cluster.quiet().await;

            let mut booked = Vec::new();
            for name in names {
                booked.extend(cluster.database().get::<Book>(name).await.unwrap_or_default().payments);
            }
            cluster.assert_applied_once(acknowledged, booked);
        });
}

trait Store: Send + Sync {}

#[derive(Default)]
struct FakeStore;

impl Store for FakeStore {}

#[test]
fn a_cluster_starts_with_a_shared_fake() {
    let simulation = Simulation::of(|hub| hub).seeds(0..1);
    let simulation = simulation.resources(|hub, machine| hub.resource::<Arc<dyn Store>>(machine.shared::<FakeStore>()));
    assert_eq!(simulation.run(|cluster| async move { cluster.quiet().await }).seeds, 1);
}

#[test]
fn guide_snippets_match_this_file() {
    let bare = |text: &str| text.split_whitespace().collect::<String>();
    // The later examples are the pollers', which transport-madsim tests.
    let (rest, _) = include_str!("../../../docs/core/simulate-a-service.md")
        .split_once("## Hubs and hosts")
        .unwrap();
    let page = [include_str!("../../../docs/core/simulate-your-cluster.md"), rest].concat();
    let code = bare(include_str!("guide.rs")) + &bare(include_str!("clients.rs"));
    let blocks: Vec<_> = page
        .split("```rust,ignore")
        .skip(1)
        .filter_map(|rest| rest.split("```").next())
        .collect();
    assert_eq!(blocks.len(), 4);
    assert_eq!(blocks[0].trim(), include_str!("first.rs").trim());

    for block in &blocks[1..] {
        assert!(code.contains(&bare(block)), "{block}");
    }
}
