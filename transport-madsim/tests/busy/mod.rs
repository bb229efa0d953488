//! Busy children under an operator's planned acts. A seed draws a [`Plan`]: the cluster, the children, and the deeds of
//! their callbacks. Every third seed also draws an outage. The children write a history, and `crate::busy_checks` judges it.
//!
//! `SIM_TRACE=1` prints that history.
#![allow(clippy::unwrap_used, reason = "a test")]

mod child;
mod incident;
mod operator;
mod outage;
mod plan;
mod record;
mod requests;

use std::sync::Arc;

use process_hub::{HubConfig, NodeHandle, OpenHubError};
use process_hub_madsim::{Cluster, Faults, Simulation, seeds};

use self::child::{Dozer, Forgetter, Keeper};
use self::plan::{HUBS, Plan};
use self::record::Record;

use crate::busy_checks::{Report, Topic, judge};

async fn open_hubs(node: NodeHandle, plan: Arc<Plan>) -> Result<(), OpenHubError> {
    for (name, hub) in HUBS.iter().zip(&plan.hubs) {
        madsim::time::sleep(hub.opens_after).await;

        let mut config = HubConfig::new(name.parse().unwrap());
        config.migration = hub.migration.clone();
        if let Some(crowd) = plan.crowd {
            config.concurrent_moves = crowd.concurrent_moves;
        }
        if plan.outage.as_ref().is_some_and(|outage| outage.has_lock()) {
            config.set("partition", &format!("majority:{}", plan.nodes)).unwrap();
        }

        let kinds = node.hub(config).child::<Keeper>().child::<Forgetter>().child::<Dozer>();
        kinds.resource(plan.clone()).start().await?;
    }
    Ok(())
}

fn simulation(plan: &Arc<Plan>) -> Simulation {
    let shared = plan.clone();
    let simulation = Simulation::service(move |node| open_hubs(node, shared.clone()))
        .resources(|hub, machine| {
            let record = machine.shared::<Record>();
            outage::install_release(&record, machine.index());
            hub.resource(record)
        })
        .nodes(plan.nodes)
        .faults(Faults::none().between(plan.window.clone()))
        .disks(false)
        .may_panic();

    // Shrinking cannot leave out the acts of an outage, and would bury a trace under those of its own runs.
    if plan.outage.is_some() || is_traced() {
        simulation.shrink_runs(0)
    } else {
        simulation
    }
}

fn is_traced() -> bool {
    std::env::var_os("SIM_TRACE").is_some()
}

async fn run(cluster: Arc<Cluster>, plan: Arc<Plan>) -> Report {
    let history = operator::run(&cluster, &plan).await;
    if is_traced() {
        println!("{plan:?}\n{}", record::story(&history));
    }
    judge(&history)
}

#[test]
fn busy_children_lose_nothing_in_silence() {
    // Each seed has a cluster of its own shape, and so its own `Simulation`.
    let cases = match std::env::var("SIM_CASE") {
        Ok(case) => vec![case],
        Err(_) => seeds(0..12).map(|seed| seed.to_string()).collect(),
    };

    for case in cases {
        let seed = case.split(':').next().and_then(|seed| seed.parse().ok());
        let plan = Arc::new(Plan::draw(seed.expect("SIM_CASE begins with a seed")));
        let last = Arc::new(std::sync::Mutex::new(Report::default()));

        let passed = last.clone();
        simulation(&plan).case(&case).run(move |cluster| {
            let plan = plan.clone();
            let passed = passed.clone();
            async move {
                let report = run(cluster, plan).await;
                let violations = Vec::from_iter(report.violations().map(|(topic, text)| format!("{topic}: {text}")));
                assert!(violations.is_empty(), "{}", violations.join("\n"));
                *passed.lock().unwrap() = report;
            }
        });

        for topic in Topic::ALL {
            println!("reached {topic} {}", last.lock().unwrap().judged(*topic));
        }
    }
}
