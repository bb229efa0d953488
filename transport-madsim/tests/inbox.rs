//! Messages from an application's transactions. The harness checks them.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use process_hub_durable::DurableHub;
use process_hub_madsim::{Cluster, Fault, Faults};

use crate::both::durable::{Account, Ask, accounts};
use crate::rules::assert_passes;

const SECOND: Duration = Duration::from_secs(1);
/// Its handler always times out.
const POISON: Ask = Ask::Dawdle(3_600_000);

/// Connections send to a few children, which also take calls and are deleted. Some transactions are repeated with a key.
async fn orders(cluster: Arc<Cluster>) {
    let operation = async |number: u64| {
        let id = cluster.pick(("id", number), &["a", "b", "c"]);
        let key = format!("order {number}");
        match cluster.pick(("operation", number), &[0, 0, 0, 1, 2, 3, 4]) {
            0 => {
                for part in 1..4 {
                    cluster
                        .send_durable::<Account<false>>(id, None, Ask::Deposit(part * 1_000 + number))
                        .await;
                }
            }
            1 => {
                for _ in 0..2 {
                    cluster
                        .send_durable::<Account<true>>(id, Some(&key), Ask::Deposit(number))
                        .await;
                }
            }
            2 => cluster.send_durable::<Account<true>>(id, None, Ask::Close).await,
            3 => cluster.send_durable::<Account<true>>(id, None, Ask::Dawdle(100)).await,
            _ => drop(cluster.call_durable::<Account<false>>(id, Ask::Withdraw).await.unwrap()),
        }
    };
    cluster.workload(40, operation).await;
}

/// The second message waits behind the first, until that is parked.
async fn poisoned(cluster: Arc<Cluster>) {
    for ask in [POISON, Ask::Deposit(1)] {
        cluster.send_durable::<Account<false>>("poisoned", None, ask).await;
    }
    cluster.sleep(12 * SECOND).await;
}

/// Transactions that overlap commit in another order than they have sent.
async fn overlapping(cluster: Arc<Cluster>) {
    cluster.send_durable::<Account<false>>("a", None, Ask::Withdraw).await;
    cluster.sleep(3 * SECOND).await;
    join_all((0..12).map(|number| cluster.send_durable::<Account<false>>("a", None, Ask::Deposit(number)))).await;
}

#[test]
fn committed_messages_take_effect_once_and_in_order_under_all_faults() {
    accounts().faults(Faults::any().with(Fault::Backup)).seeds(1..4).run(orders);
}

#[test]
fn a_move_takes_the_inbox_along() {
    let faults = Faults::only([Fault::Partition, Fault::Backup, Fault::Move])
        .at_most(3)
        .between(SECOND..5 * SECOND);
    accounts().faults(faults).seeds(1..3).run(orders);
}

#[test]
fn a_failing_message_delays_only_its_child_until_it_is_parked() {
    accounts().faults(Faults::none()).seeds(1..2).run(|cluster| async move {
        let deposits = async |id: &str| cluster.query_durable::<Account<false>>(id, ()).await.unwrap().0;
        poisoned(cluster.clone()).await;
        cluster.send_durable::<Account<false>>("healthy", None, Ask::Deposit(2)).await;
        cluster.sleep(SECOND).await;
        assert_eq!((deposits("poisoned").await, deposits("healthy").await), (vec![], vec![2]));

        cluster.sleep(75 * SECOND).await;
        assert_eq!(deposits("poisoned").await, [1]);
        let parked = cluster.hub(0).durables().inbox_messages("wakeful", true, 0).await.unwrap();
        assert_eq!(parked.iter().map(|message| message.attempts).collect::<Vec<_>>(), [5]);
    });
}

#[test]
fn a_message_that_commits_late_is_taken() {
    assert_passes(accounts(), overlapping);
}

#[test]
fn a_copy_includes_the_messages_that_wait() {
    for fault in [Fault::Backup, Fault::Move] {
        accounts()
            .faults(Faults::only([fault]).between(4 * SECOND..6 * SECOND))
            .seeds(0..1)
            .run(poisoned);
    }
}
