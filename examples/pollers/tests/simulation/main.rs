//! The service under faults, on madsim. `bugs.rs` shows that these scenarios find mistakes.
#![cfg(madsim)]

mod bugs;

use std::sync::Arc;
use std::time::Duration;

use pollers::poller::{Poller, PollerCalls, Totals};
use pollers::site::Site;
use process_hub::ChildRef;
use process_hub::madsim::{Cluster, Faults, Host, Reached, Simulation};
use tokio::net::TcpListener;

const SITE: &str = "site:4000";
const DEVICES: [&str; 3] = ["dev0", "dev1", "dev2"];

async fn site(host: Host) -> std::io::Result<()> {
    Site::clone(&host.shared::<Site>())
        .serve(TcpListener::bind("0.0.0.0:4000").await?)
        .await
}

fn service() -> Simulation {
    Simulation::service(async |node| pollers::open(&node, SITE, DEVICES.len()).await)
        .host(SITE, site)
        .require([Reached::Mark("counted, not yet reported"), Reached::AbortedMove])
        .record(concat!(env!("CARGO_TARGET_TMPDIR"), "/sim-runs"))
}

/// After the faults, each device is read again.
async fn reading_goes_on(cluster: Arc<Cluster>) {
    cluster.quiet().await;
    for device in DEVICES {
        let read = || cluster.shared::<Site>().stats().acknowledged.get(device).copied();
        let before = read();
        cluster.until(&format!("{device} is read again"), || read() > before).await;
    }
}

async fn no_reading_is_lost(cluster: Arc<Cluster>) {
    reading_goes_on(cluster.clone()).await;
    for device in DEVICES {
        let Totals { last, count, .. } = cluster.ask(device, async |it: ChildRef<Poller>| it.totals().await).await;
        assert!(count == last, "{device} has counted {count} of {last} readings");
    }
}

#[test]
fn planned_acts_lose_no_reading() {
    service().faults(Faults::planned()).run(no_reading_is_lost);
}

#[test]
fn the_service_recovers_from_any_fault() {
    service()
        .faults(Faults::any())
        .require([Reached::Takeover, Reached::Lock])
        .run(async |cluster| {
            reading_goes_on(cluster.clone()).await;
            let report = || cluster.shared::<Site>().stats().report;
            let before = report();
            cluster.sleep(Duration::from_secs(3)).await;
            assert_ne!(report(), before, "the watchdog has not reported");

            // A crash loses totals, but no fault may add to them.
            for device in DEVICES {
                let Totals { last, count, .. } =
                    cluster.ask(device, async |it: ChildRef<Poller>| it.totals().await).await;
                assert!(count <= last, "{device} has counted {count} of {last} readings");
            }
        });
}

/// Checks after the faults cannot see a poller that keeps its device for as long as a partition lasts.
#[test]
fn the_majority_reads_all_devices_during_a_partition() {
    let service = Simulation::service(async |node| pollers::open(&node, SITE, DEVICES.len()).await);
    service.host(SITE, site).run(async |cluster| {
        reading_goes_on(cluster.clone()).await;
        let poller = |node| cluster.hub_named(node, "pollers").child_ref::<Poller>(DEVICES[0]).unwrap();
        let owner = poller(0).pid().unwrap().node;
        let cut_off = (0..3).find(|node| cluster.hub(*node).member().node == owner).unwrap();
        cluster.isolate(&[cut_off]);

        let reads = async || poller((cut_off + 1) % 3).totals().await.is_ok_and(|totals| totals.count > 0);
        cluster.until_async("the majority reads the device", reads).await;
        cluster.rejoin(&[cut_off]);
    });
}
