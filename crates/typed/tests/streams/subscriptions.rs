//! Subscriptions to ordinary children.

use std::time::Duration;

use process_hub_typed::prelude::*;
use process_hub_typed::{NodeHandle, Subscription};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::support::{Network, cluster_of, config, until};

struct Radio;

#[derive(Serialize, Deserialize)]
enum Order {
    /// Publishes events. The fields are the number of events and the size of each event.
    Play(usize, usize),
    /// Publishes two events and stops the child, which publishes a third event as it stops.
    SignOff,
}

impl Publisher for Radio {
    type Event = String;
}

impl Child for Radio {
    const KIND: &'static str = "radio";
    type Args = ();
    type Message = Order;
    type Reply = Option<u64>;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Radio)
    }

    async fn handle(&mut self, order: Order, ctx: &mut Context<Self>) -> Option<u64> {
        let (count, size) = match order {
            Order::Play(count, size) => (count, size),
            Order::SignOff => (2, 1),
        };
        if matches!(order, Order::SignOff) {
            ctx.stop();
        }

        (0..count).fold(None, |_, _| ctx.publish(&"x".repeat(size)).ok())
    }

    async fn stop(&mut self, cause: StopCause, ctx: &mut Context<Self>) {
        if cause == StopCause::Done {
            ctx.publish(&"bye".to_owned()).unwrap();
        }
    }
}

/// Returns three nodes, the radio's host first, and a handle of the radio on each.
async fn three(network: &Network) -> (Vec<(NodeHandle, Hub)>, Vec<ChildRef<Radio>>) {
    let mut nodes = cluster_of::<Radio>(network, 3, config()).await;
    let pid = nodes[0].1.get_or_start::<Radio>("r", ()).await.unwrap().pid().unwrap();
    nodes.sort_by_key(|(_, hub)| hub.member().node != pid.node);
    let radios: Vec<_> = nodes.iter().map(|(_, hub)| hub.child_ref("r").unwrap()).collect();
    until("all find the radio", || radios.iter().all(|radio| radio.pid().is_some())).await;
    (nodes, radios)
}

/// Reads updates until none comes for a while. Returns their event numbers, with 0 for a gap.
async fn drain<E>(subscription: &mut Subscription<E>) -> Vec<u64>
where
    E: serde::de::DeserializeOwned + Send + Sync + 'static,
{
    let mut numbers = Vec::new();
    while let Ok(Some(update)) = timeout(Duration::from_secs(12), subscription.next()).await {
        numbers.push(if let Update::Event(number, _) = update { number } else { 0 });
    }
    numbers
}

fn slow() -> Network {
    Network::slow(Duration::from_millis(5))
}

#[tokio::test(start_paused = true)]
async fn every_node_gets_the_later_events_in_order() {
    let (_nodes, radios) = three(&slow()).await;
    radios[1].call(Order::Play(2, 1)).await.unwrap();

    let mut subscriptions = Vec::new();
    for radio in &radios {
        subscriptions.push(radio.subscribe().await.unwrap());
    }
    assert_eq!(radios[2].call(Order::Play(3_000, 100)).await.unwrap(), Some(3_002));

    for subscription in &mut subscriptions {
        assert_eq!(drain(subscription).await, Vec::from_iter(3..=3_002));
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_crosses_to_a_node_once() {
    let (nodes, radios) = three(&slow()).await;
    let mut subscriptions = Vec::new();
    for _ in 0..100 {
        subscriptions.push(radios[1].subscribe().await.unwrap());
    }

    let before = nodes[0].0.stats().bytes_sent;
    radios[0].call(Order::Play(1, 200_000)).await.unwrap();
    for subscription in &mut subscriptions {
        assert!(matches!(subscription.next().await, Some(Update::Event(1, event)) if event.len() == 200_000));
    }
    sleep(Duration::from_secs(5)).await;

    let sent = nodes[0].0.stats().bytes_sent - before;
    assert!((200_000..250_000).contains(&sent), "{sent}");
}

#[tokio::test(start_paused = true)]
async fn a_stalled_subscriber_gets_a_gap_and_delays_no_other() {
    let (_nodes, radios) = three(&slow()).await;
    let mut stalled = radios[1].subscribe().await.unwrap();
    let mut quick = radios[1].subscribe().await.unwrap();
    for round in 0..10 {
        radios[0].call(Order::Play(1_000, 1)).await.unwrap();
        for expected in round * 1_000 + 1..=round * 1_000 + 1_000 {
            assert!(matches!(quick.next().await, Some(Update::Event(number, _)) if number == expected));
        }
    }

    let numbers = drain(&mut stalled).await;
    assert!(numbers[0] == 0 && numbers.len() <= 4_097, "{} updates", numbers.len());
    assert_eq!(numbers[1..], Vec::from_iter(numbers[1]..=10_000));
}

#[tokio::test(start_paused = true)]
async fn the_last_events_of_an_instance_come_before_the_gap() {
    let (_nodes, radios) = three(&slow()).await;
    let mut subscription = radios[1].subscribe().await.unwrap();
    radios[0].call(Order::SignOff).await.unwrap();
    assert_eq!(drain(&mut subscription).await, [1, 2, 3, 0]);
    radios[0].call(Order::Play(2, 1)).await.unwrap();
    assert_eq!(drain(&mut subscription).await, [1, 2], "the restarted child counts anew");
}

#[tokio::test(start_paused = true)]
async fn a_subscription_follows_its_child_from_before_its_start_to_its_stop() {
    let (nodes, radios) = three(&slow()).await;
    let hub = &nodes[1].1;
    hub.stop_children([radios[1].id().clone()]).await.unwrap();
    let mut subscription = radios[1].subscribe().await.unwrap();
    assert_eq!(drain(&mut subscription).await, [0; 0]);

    hub.get_or_start::<Radio>("r", ()).await.unwrap();
    assert_eq!(drain(&mut subscription).await, [0]);
    nodes[0].0.shutdown().await;
    assert_eq!(drain(&mut subscription).await, [0]);

    radios[2].call(Order::Play(1, 1)).await.unwrap();
    hub.stop_children([radios[1].id().clone()]).await.unwrap();
    assert_eq!(drain(&mut subscription).await, [1, 0]);

    nodes[1].0.shutdown().await;
    assert_eq!(subscription.next().await, None);
    assert!(matches!(radios[1].subscribe().await, Err(CallError::Closed(_))));
}

#[tokio::test(start_paused = true)]
async fn events_that_do_not_fit_are_refused_or_become_gaps() {
    let (nodes, radios) = three(&slow()).await;
    let mut numbers = nodes[1].1.child(radios[1].id()).raw().subscribe::<u8>().await.unwrap();
    let mut texts = radios[1].subscribe().await.unwrap();
    assert_eq!(radios[0].call(Order::Play(1, 300_000)).await.unwrap(), None);
    radios[0].call(Order::Play(1, 1)).await.unwrap();
    assert_eq!((drain(&mut texts).await, drain(&mut numbers).await), (vec![1], vec![0]));
}

/// The removal of the radio's row overtakes its events, for which the link needs six seconds.
#[tokio::test(start_paused = true)]
async fn the_last_events_arrive_over_a_slow_link() {
    let network = slow();
    let (_nodes, radios) = three(&network).await;
    let mut subscription = radios[1].subscribe().await.unwrap();

    network.throttle(100_000);
    radios[0].call(Order::Play(12, 50_000)).await.unwrap();
    radios[0].call(Order::SignOff).await.unwrap();
    assert_eq!(drain(&mut subscription).await, Vec::from_iter((1..=15).chain([0])));
}
