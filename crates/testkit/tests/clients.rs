//! The guide's second scenario, on the child of its first test.

use std::time::Duration;

use super::*;

async fn sell_and_watch(cluster: Arc<Cluster>) {
    cluster.hub(0).get_or_start::<Show>("aida", ()).await.unwrap();
    let seat = async |order| cluster.ask("aida", async |show: ChildRef<Show>| show.book(order).await).await;

    let watch = async {
        let first = seat(1_000).await;
        for _ in 0..20 {
            cluster.sleep(Duration::from_millis(300)).await;
            assert_eq!(seat(1_000).await, first, "aida has moved order 1000 to another seat");
        }
    };
    let (sold, ()) = futures_util::future::join(cluster.workload(10, seat), watch).await;

    cluster
        .ask("aida", async |show: ChildRef<Show>| show.cast(ShowMessage::Book(2_000)).await)
        .await;
    cluster
        .until_async("aida has a seat for order 2000", async || seat(2_000).await > sold.len())
        .await;
}

#[test]
fn a_client_polls_beside_the_workload() {
    Simulation::of(|hub| hub.child::<Show>())
        .hub(|config| config.migration = Migration::hot_swap().with_handover())
        .faults(Faults::planned())
        .wait_limit(Duration::from_secs(30))
        .seeds(0..3)
        .run(sell_and_watch);
}
