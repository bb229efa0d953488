use std::sync::Arc;

use process_hub::prelude::*;
use process_hub::turmoil::{Cluster, Faults, Reached, Simulation};

/// The orders for a show, in the order of their seats.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Show(Vec<u64>);

#[process_hub::child(kind = "show", reply = usize, handover, derive(Clone))]
impl Show {
    /// Returns the order's seat. A caller may repeat an order.
    #[call]
    fn book(&mut self, order: u64) -> usize {
        self.0.iter().position(|known| *known == order).unwrap_or_else(|| {
            self.0.push(order);
            self.0.len() - 1
        })
    }
}

async fn sell(cluster: Arc<Cluster>) {
    let shows = ["aida", "carmen", "tosca"];
    cluster.hub(0).start_children(shows.map(|show| ChildSpec::of::<Show>(show, ()).unwrap())).await.unwrap();

    let buy = async |order| {
        let show = cluster.pick(order, &shows);
        cluster.call::<Show>(show, ShowMessage::Book(order)).await;
        show
    };
    let sold = cluster.workload(40, buy).await;
    cluster.quiet().await;

    for show in shows {
        let next_seat = cluster.call::<Show>(show, ShowMessage::Book(1_000)).await;
        assert_eq!(next_seat, sold.iter().filter(|it| **it == show).count(), "{show} sells a seat twice");
    }
}

#[test]
fn no_seat_is_sold_twice() {
    Simulation::of(|hub| hub.child::<Show>())
        .hub(|config| config.migration = Migration::hot_swap())
        .faults(Faults::planned())
        .require([Reached::Success, Reached::Move, Reached::AbortedMove])
        .run(sell);
}
