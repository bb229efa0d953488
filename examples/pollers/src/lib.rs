//! A service that reads devices. Each device pushes its readings over one connection, which a poller holds. A watchdog
//! with a standby reports on all pollers.

pub mod feed;
pub mod poller;
pub mod site;
pub mod watchdog;

use process_hub::NodeHandle;
use process_hub::prelude::*;

use self::feed::Feed;
use self::poller::Poller;
use self::watchdog::Watchdog;

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A hub has either handover or standbys, so the service has two hubs.
#[derive(Clone)]
pub struct Service {
    pub pollers: Hub,
    pub watchdogs: Hub,
}

/// Opens the service on a node, for the devices `dev0`, `dev1`… at the address `site`.
pub async fn open(node: &NodeHandle, site: &str, devices: usize) -> Result<Service, BoxError> {
    let mut moving = config("pollers")?;
    moving.migration = Migration::hot_swap();

    let specs: Result<Vec<_>, _> = (0..devices).map(|n| ChildSpec::of::<Poller>(format!("dev{n}"), ())).collect();
    let pollers = node
        .hub(moving)
        .child::<Poller>()
        .resource(Feed::at(site))
        .static_children(specs?)
        .start()
        .await?;

    let mut replicated = config("watchdogs")?;
    replicated.set("redundancy", "replication:2:active-passive")?;

    let spec = ChildSpec::of::<Watchdog>("watchdog", site.to_owned())?;
    let watchdogs = node
        .hub(replicated)
        .child::<Watchdog>()
        .resource(pollers.clone())
        .static_children([spec])
        .start()
        .await?;

    Ok(Service { pollers, watchdogs })
}

/// Without a quorum, both sides of a partition would compete for each device.
fn config(hub: &str) -> Result<HubConfig, BoxError> {
    let mut config = HubConfig::new(hub.parse()?);
    config.set("partition", "majority:3")?;
    Ok(config)
}
