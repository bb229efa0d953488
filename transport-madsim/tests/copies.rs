//! Backups and moves as acts of an operator. The harness checks them.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;
use std::time::Duration;

use process_hub_durable::prelude::*;
use process_hub_durable::store::StoreId;
use process_hub_madsim::{Cluster, Fault, Faults};

use crate::both::durable::{Account, Ask, accounts, busy_day};
use crate::both::rows::{depots, restock};

const SECOND: Duration = Duration::from_secs(1);

fn store(cluster: &Cluster) -> Option<StoreId> {
    cluster.hub(0).durables().archive().unwrap().identity()
}

#[test]
fn a_backup_is_one_moment_under_all_faults() {
    accounts().faults(Faults::any().with(Fault::Backup)).seeds(1..3).run(busy_day);
}

#[test]
fn a_move_during_partitions_loses_nothing() {
    let faults = || {
        Faults::only([Fault::Partition, Fault::Backup, Fault::Move])
            .at_most(3)
            .between(SECOND..5 * SECOND)
    };
    accounts().faults(faults()).seeds(1..3).run(busy_day);

    depots().faults(faults()).seeds(1..2).run(|cluster| async move {
        cluster.sleep(SECOND * 9 / 10).await;
        let former = store(&cluster);
        restock(&cluster).await;
        assert_ne!(Some(store(&cluster).unwrap()), former);
    });
}

/// Calls through a node that is cut off, until that node has noticed the move.
async fn calls_beyond_a_partition(cluster: Arc<Cluster>) {
    cluster.sleep(SECOND).await;
    cluster.isolate(&[1]);
    cluster.sleep(14 * SECOND).await;

    let account = cluster.hub(1).durable_ref::<Account<false>>("a").unwrap().with_timeout(SECOND);
    for number in 0..60 {
        if account.call(Ask::Deposit(number)).await.is_err() {
            break;
        }
        cluster.sleep(SECOND / 5).await;
    }
    cluster.rejoin(&[1]);
}

#[test]
fn a_move_fences_a_node_that_is_cut_off() {
    let faults = Faults::only([Fault::Move]).between(16 * SECOND..21 * SECOND);
    accounts().nodes(2).faults(faults).seeds(0..3).run(calls_beyond_a_partition);
}
