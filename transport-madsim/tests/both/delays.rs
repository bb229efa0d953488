//! Anything that a child awaits can be slow and still succeed.

use std::sync::Arc;
use std::time::Duration;

use process_hub::prelude::*;
use serde::{Deserialize, Serialize};

use crate::sim::{Cluster, Database, Fault, Faults, Simulation};

/// The way on which a board learns a price.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Source {
    Call,
    Task,
    Write,
}

/// Shows the price of the item that was chosen last.
#[derive(Default, Serialize, Deserialize)]
struct Board {
    item: u64,
    price_of: u64,
    has_stale_price: bool,
}

#[process_hub::child(kind = "board", handover, derive(Clone))]
impl Board {
    /// The bug: the board takes the answer without a check that its item is still chosen.
    #[call]
    fn choose(&mut self, source: Source, ctx: &mut Context<Self>) {
        self.item += 1;
        let item = self.item;
        let shop = ctx.hub().child_ref::<Self>("shop").unwrap();
        let database = ctx.resource::<Database>().unwrap();
        let answer = async move {
            match source {
                Source::Call => return shop.quote().await.is_ok(),
                Source::Task => tokio::time::sleep(Duration::from_millis(2)).await,
                Source::Write => database.put("item", &item).await,
            }
            true
        };

        ctx.spawn(answer, move |board, has_succeeded, _| {
            if has_succeeded {
                board.has_stale_price |= item < board.price_of;
                board.price_of = item;
            }
        });
    }

    #[call]
    fn quote(&mut self) {}

    #[call]
    fn is_stale(&mut self) -> bool {
        self.has_stale_price
    }
}

fn boards(faults: Faults) -> Simulation {
    Simulation::of(|hub| hub.child::<Board>())
        .hub(|config| config.migration = Migration::hot_swap().with_handover())
        .faults(faults)
        .shrink_runs(0)
}

async fn browse(cluster: Arc<Cluster>, source: Source) {
    let specs = ["board", "shop"].map(|name| ChildSpec::of::<Board>(name, ()).unwrap());
    cluster.hub(0).start_children(specs).await.unwrap();

    for _ in 0..20 {
        cluster.call::<Board>("board", BoardMessage::Choose(source)).await;
        cluster.sleep(Duration::from_millis(300)).await;
        let is_stale = cluster.ask("board", async |it: ChildRef<Board>| it.is_stale().await).await;
        assert!(!is_stale, "board has taken a stale answer");
    }
}

#[test]
fn the_default_seeds_find_a_stale_answer() {
    for source in [Source::Call, Source::Task, Source::Write] {
        let failure = boards(Faults::any())
            .try_run(move |cluster| browse(cluster, source))
            .unwrap_err();
        let report = failure.to_string();
        assert!(report.contains("a stale answer") && report.contains("s longer for"), "{report}");
    }
}

#[test]
fn each_sort_of_wait_is_delayed() {
    let sorts = [
        (Source::Call, "longer for the reply of shop to"),
        (Source::Task, "longer for one of its tasks"),
        (Source::Write, "longer for the arrival of its write of \"item\""),
    ];
    for (source, words) in sorts {
        let simulation = boards(Faults::only([Fault::Delay]).at_most(90)).seeds(1..2);
        let scenario = async move |cluster: Arc<Cluster>| {
            let specs = ["board", "shop"].map(|name| ChildSpec::of::<Board>(name, ()).unwrap());
            cluster.hub(0).start_children(specs).await.unwrap();
            let choose = async |_| cluster.call::<Board>("board", BoardMessage::Choose(source)).await;
            cluster.workload(20, choose).await;
            cluster.quiet().await;
            panic!("the end");
        };

        let story = simulation
            .try_run(move |cluster| async move { scenario(cluster).await })
            .unwrap_err()
            .story
            .join("\n");
        assert!(story.contains(words) && !story.contains("gets the error"), "{story}");
    }
}

#[test]
fn planned_acts_delay_no_task() {
    boards(Faults::planned())
        .seeds(0..4)
        .run(|cluster| browse(cluster, Source::Task));
}
