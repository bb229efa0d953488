//! Durable children under all faults. The harness checks them; the scenarios only have to keep them busy.

use std::sync::Arc;
use std::time::Duration;

use process_hub::{ChildError, HubBuilder, Partition};
use process_hub_durable::prelude::*;
use process_hub_durable::{Budget, ErrorKind};
use serde::{Deserialize, Serialize};

use crate::sim::{Cluster, Faults, Simulation};

const NAMES: [&str; 6] = ["rent", "food", "fuel", "tax", "gifts", "travel"];
/// A delay in milliseconds that exceeds the timeout of a turn (the handling of one message). It also exceeds any pause
/// of a node, because a turn that finishes during a pause is not dropped.
const TOO_LONG: u64 = 3_600_000;

/// An account. With `SLEEPY` it goes idle and is unloaded between most calls; otherwise it stays in memory.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Account<const SLEEPY: bool> {
    deposits: Vec<u64>,
    rings: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Ask {
    Deposit(u64),
    /// Removes the latest deposit. Changes nothing if the account is empty.
    Withdraw,
    /// Sends two deposits to the named account, which has the opposite value of `SLEEPY`.
    Transfer(u64, String),
    /// Sets the named alarm to fire after this many milliseconds. The alarm `often` sets itself again, and `flaky`
    /// fails until the account has a deposit.
    Remind(String, u64),
    Cancel(String),
    Close,
    /// Makes the handler take this many milliseconds, which may exceed `TURN_TIMEOUT`.
    Dawdle(u64),
}

impl<const SLEEPY: bool> Durable for Account<SLEEPY> {
    const KIND: &'static str = if SLEEPY { "sleepy" } else { "wakeful" };
    type Message = Ask;
    type Query = ();
    type Reply = (Vec<u64>, u64);
    const IDLE: Duration = Duration::from_millis(if SLEEPY { 100 } else { 3_600_000 });
    const TURN_TIMEOUT: Duration = Duration::from_millis(300);

    async fn handle(&mut self, ask: Ask, ctx: &mut Turn<Self>) -> Self::Reply {
        match ask {
            Ask::Deposit(number) => self.deposits.push(number),
            Ask::Withdraw => drop(self.deposits.pop()),
            Ask::Transfer(number, to) => {
                for deposit in [1_000 + number, 2_000 + number].map(Ask::Deposit) {
                    if SLEEPY {
                        ctx.send::<Account<false>>(&to, deposit)
                    } else {
                        ctx.send::<Account<true>>(&to, deposit)
                    }
                    .unwrap();
                }
            }
            Ask::Remind(name, millis) => ctx.set_alarm(name, Duration::from_millis(millis)),
            Ask::Cancel(name) => ctx.cancel_alarm(name),
            Ask::Close => ctx.delete(),
            Ask::Dawdle(millis) => {
                self.deposits.push(millis);
                ctx.sleep(Duration::from_millis(millis)).await;
            }
        }

        self.query(())
    }

    fn query(&self, (): ()) -> Self::Reply {
        (self.deposits.clone(), self.rings)
    }

    async fn alarm(&mut self, name: &str, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        self.rings += 1;
        ctx.sleep(Duration::from_millis(20)).await;
        match name {
            "often" if !self.rings.is_multiple_of(3) => ctx.set_alarm(name, Duration::from_millis(400)),
            "flaky" if self.deposits.is_empty() => return Err(ChildError::new("the account is empty")),
            _ => {}
        }

        Ok(())
    }
}

pub(crate) fn accounts() -> Simulation {
    Simulation::of(|hub| hub.durable::<Account<true>>().durable::<Account<false>>())
}

/// A random workload of calls, queries, alarms, messages between children, deletions and failures.
pub(crate) async fn busy_day(cluster: Arc<Cluster>) {
    let operation = async |number| {
        if cluster.pick(("kind", number), &[true, false]) {
            operate::<true>(&cluster, number).await
        } else {
            operate::<false>(&cluster, number).await
        }
    };

    cluster.workload(90, operation).await;
    // Let the last alarms become due.
    cluster.sleep(Duration::from_secs(4)).await;
}

async fn operate<const SLEEPY: bool>(cluster: &Cluster, number: u64) {
    let pick = |purpose: &str, items: &[&'static str]| cluster.pick((purpose, number), items);
    let name = pick("account", &NAMES[..3]);
    let alarm = pick("alarm", &["once", "often", "flaky"]).to_owned();
    let ask = match cluster.pick(("operation", number), &(0..16).collect::<Vec<_>>()) {
        0..4 => return drop(cluster.query_durable::<Account<SLEEPY>>(name, ()).await.unwrap()),
        4..7 => Ask::Deposit(number),
        7..9 => Ask::Withdraw,
        9 => Ask::Transfer(number, pick("receiver", &NAMES).to_owned()),
        10..13 => Ask::Remind(alarm, cluster.pick(("delay", number), &[0, 50, 700, 2_500])),
        13 => Ask::Cancel(alarm),
        14 => Ask::Close,
        _ => Ask::Dawdle(cluster.pick(("delay", number), &[100, TOO_LONG])),
    };

    if cluster.pick(("caller", number), &[true, false]) {
        let result = cluster.call_durable::<Account<SLEEPY>>(name, ask.clone()).await;
        assert_eq!(
            result.err().map(|error| error.kind()),
            matches!(ask, Ask::Dawdle(TOO_LONG)).then_some(ErrorKind::Failed)
        );
    } else {
        // Call from inside a node's process, which generates the key that deduplicates retries. Unlike `call_durable`
        // above, this caller may time out, and it ends if its node does.
        let hub = cluster.hub(cluster.pick(("node", number), &(0..cluster.size()).collect::<Vec<_>>()));
        let timeout = Duration::from_millis(cluster.pick(("timeout", number), &[300, 15_000]));
        let account = hub.durable_ref::<Account<SLEEPY>>(name).unwrap().with_timeout(timeout);
        let layer = process_hub::__private::layer::Layer::of(&hub);
        layer.within(2 * timeout, account.call(ask)).await;
    }
}

fn cramped(hub: HubBuilder) -> HubBuilder {
    let mut budget = Budget::default();
    budget.children = 2;
    budget.waiting_bytes = 2_000;
    hub.durable_budget(budget)
}

#[test]
fn durable_children_keep_their_promises_on_both_sides_of_partitions() {
    accounts().faults(Faults::any()).seeds(0..6).run(busy_day);
}

#[test]
fn durable_children_keep_their_promises_under_a_quorum_and_a_small_budget() {
    let simulation = accounts().hub(|config| {
        config.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true };
        config.first_start = true;
    });
    simulation
        .resources(|hub, _| cramped(hub))
        .faults(Faults::any())
        .seeds(0..3)
        .run(busy_day);
}

/// Checks that each call takes effect once, with a user's own assertion instead of the harness's checks.
#[test]
fn each_deposit_is_booked_once() {
    accounts().faults(Faults::any()).seeds(0..3).run(|cluster| async move {
        let deposit = async |number| {
            cluster
                .call_durable::<Account<true>>(cluster.pick(number, &NAMES), Ask::Deposit(number))
                .await
                .unwrap();
            number
        };

        let acknowledged = cluster.workload(60, deposit).await;
        let mut booked = Vec::new();
        for name in NAMES {
            booked.extend(cluster.query_durable::<Account<true>>(name, ()).await.unwrap().0);
        }
        cluster.assert_applied_once(acknowledged, booked);
    });
}

/// The state of an account in a later release.
#[derive(Default, Serialize, Deserialize)]
struct Upgraded<const VERSION: u32> {
    deposits: Vec<u64>,
    /// The number of calls. Only version 1 and later count them.
    #[serde(default)]
    calls: u64,
}

impl<const VERSION: u32> Durable for Upgraded<VERSION> {
    const KIND: &'static str = "versioned";
    type Message = u64;
    type Query = ();
    type Reply = Vec<u64>;
    const VERSION: u32 = VERSION;
    const READS: u32 = 1;

    async fn handle(&mut self, number: u64, _: &mut Turn<Self>) -> Vec<u64> {
        self.deposits.push(number);
        self.calls += u64::from(VERSION);
        Vec::new()
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.deposits.clone()
    }
}

#[test]
fn states_survive_a_rolling_upgrade_and_its_reversal() {
    let old: fn(_) -> _ = HubBuilder::durable::<Upgraded<0>>;
    let new: fn(_) -> _ = HubBuilder::durable::<Upgraded<1>>;
    for (from, to) in [(old, new), (new, old)] {
        let faults = Faults::only([crate::sim::Fault::Upgrade]).at_most(2);
        Simulation::of(from)
            .upgrade(to)
            .faults(faults)
            .seeds(0..1)
            .run(|cluster| async move {
                let deposit = async |number| {
                    cluster
                        .call_durable::<Upgraded<0>>(cluster.pick(number, &NAMES), number)
                        .await
                        .map(|_| number)
                        .unwrap()
                };
                let acknowledged = cluster.workload(40, deposit).await;
                cluster.quiet().await;

                let mut booked = Vec::new();
                for name in NAMES {
                    booked.extend(cluster.query_durable::<Upgraded<0>>(name, ()).await.unwrap());
                }
                cluster.assert_applied_once(acknowledged, booked);
            });
    }
}
