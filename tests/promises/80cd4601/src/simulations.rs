//! Simulations of a whole service, on any simulator.

use std::future::Ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use process_hub::{ChildRef, Hub, NodeHandle};
use process_hub_harness::platform::Simulator;
use process_hub_harness::{Cluster, Failure, Faults, Host, Simulation};
use promise_4e9edfe::{any, fields, signatures};

use crate::children::{Counter, CounterCalls};

fields! {
    Failure { checks: Vec<&'static str> }
}

signatures! {
    Cluster::checks(&Cluster) -> Vec<&'static str>;
    Cluster::hub_named(&Cluster, usize, &str) -> Hub;
    Cluster::cut_host(&Cluster, &str) -> ();
    Cluster::heal_host(&Cluster, &str) -> ();
    Cluster::restart_host(&Cluster, &str) -> ();
    Faults::ignore_marks(Faults) -> Faults;
    Host::shared(&Host) -> Arc<u8>;
    Host::spawn(&Host, Ready<u8>) -> ();
}

fn service<S: Simulator>() -> Simulation<S> {
    let open = any::<fn(NodeHandle) -> Ready<Result<u8, String>>>();
    Simulation::service(open)
        .upgrade_service(open)
        .host("bank", any::<fn(Host) -> Ready<io::Result<()>>>())
        .marks(["charged"])
        .threads(1_usize)
        .time_budget(Duration::ZERO)
}

async fn ask(cluster: &Cluster) -> u32 {
    cluster.ask("c", async |counter: ChildRef<Counter>| counter.count().await).await
}
