//! Maps, logs and stored events under all faults. Each child keeps a copy of its rows in its state, and compares every
//! read with it.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub::prelude::*;
use process_hub_durable::{Log, Map, Rows};
use serde::{Deserialize, Serialize};

use crate::sim::{Cluster, Faults, Simulation};

const NAMES: [&str; 2] = ["north", "south"];
const SHELF: Map<u64, String> = Map::new("shelf");
const JOURNAL: Log<u64> = Log::new("journal");

#[derive(Default, Serialize, Deserialize)]
struct Depot {
    shelf: BTreeMap<u64, String>,
    journal: Vec<u64>,
}

impl Publisher for Depot {
    type Event = u64;
}

impl Depot {
    async fn compare(&self, rows: &Rows) -> bool {
        let journal = rows.log(JOURNAL).last(99).await.into_iter().map(|(_, entry)| entry);
        journal.eq(self.journal.clone()) && rows.map(SHELF).range(.., 99).await.into_iter().eq(self.shelf.clone())
    }
}

impl Durable for Depot {
    const KIND: &'static str = "depot";
    const ROWS: bool = true;
    const KEEP_EVENTS: Duration = Duration::from_secs(3_600);
    const IDLE: Duration = Duration::from_millis(300);
    type Message = u64;
    type Query = ();
    /// Whether the rows have matched the state.
    type Reply = bool;

    async fn handle(&mut self, number: u64, ctx: &mut Turn<Self>) -> bool {
        let place = number % 7;
        let goods = format!("{number:0>700}");
        let matches = ctx.map(SHELF).get(&place).await.as_ref() == self.shelf.get(&place);
        match self.shelf.remove(&place).filter(|_| number.is_multiple_of(3)) {
            Some(_) => ctx.map(SHELF).remove(&place).unwrap(),
            None => ctx.map(SHELF).put(&place, self.shelf.entry(place).or_insert(goods)).unwrap(),
        }

        let last = ctx.log(JOURNAL).append(&number).unwrap();
        self.journal.push(number);
        if self.journal.len() > 12 {
            ctx.log(JOURNAL).trim(last - 1);
            self.journal.drain(..11);
        }
        ctx.publish(&number).unwrap();
        matches && ctx.map(SHELF).range_rev(.., 99).await.into_iter().rev().eq(self.shelf.clone())
    }

    fn query(&self, (): ()) -> bool {
        false
    }

    async fn query_rows(self, (): (), rows: &Rows) -> bool {
        self.compare(rows).await
    }
}

pub(crate) fn depots() -> Simulation {
    Simulation::of(|hub| hub.durable::<Depot>())
}

/// Changes and compares the rows during the faults. Returns the acknowledged calls.
pub(crate) async fn restock(cluster: &Cluster) -> Vec<u64> {
    let operation = async |number| {
        let name = cluster.pick(number, &NAMES);
        assert_eq!(cluster.call_durable::<Depot>(name, number).await, Ok(true));
        assert_eq!(cluster.query_durable::<Depot>(name, ()).await, Ok(true));
        number
    };

    let acknowledged = cluster.workload(60, operation).await;
    cluster.quiet().await;
    acknowledged
}

#[test]
fn rows_match_their_state_and_every_event_is_stored() {
    depots().faults(Faults::any()).seeds(0..4).run(|cluster| async move {
        let acknowledged = restock(&cluster).await;
        let mut published = Vec::new();
        for name in NAMES {
            assert_eq!(cluster.call_durable::<Depot>(name, 1_000).await, Ok(true));

            let mut updates = cluster
                .hub(0)
                .durable_ref::<Depot>(name)
                .unwrap()
                .subscribe_after(0)
                .await
                .unwrap();

            loop {
                match updates.next().await {
                    Some(Update::Event(_, number)) if *number == 1_000 => break,
                    Some(Update::Event(_, number)) => published.push(*number),
                    other => panic!("{other:?} after {published:?}"),
                }
            }
        }
        cluster.assert_applied_once(acknowledged, published);
    });
}
