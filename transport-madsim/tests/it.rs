//! All simulated tests, as one program.

#[allow(missing_docs, reason = "an item has a comment unless its name says it")]
pub mod busy_checks;
mod database;
mod failover;
mod faults;
mod harness;

#[cfg(madsim)]
mod both;
#[cfg(madsim)]
mod busy;
#[cfg(madsim)]
mod conformance;
#[cfg(madsim)]
mod copies;
#[cfg(madsim)]
mod executor;
#[cfg(madsim)]
mod failed_moves;
#[cfg(madsim)]
mod floods;
#[cfg(madsim)]
mod guarantees;
#[cfg(madsim)]
mod heals;
#[cfg(madsim)]
mod inbox;
#[cfg(madsim)]
mod manual_patterns;
#[cfg(madsim)]
mod proxies;
#[cfg(madsim)]
mod rates;
#[cfg(madsim)]
mod reindexing;
#[cfg(madsim)]
mod ride_bugs;
#[cfg(madsim)]
mod rules;
#[cfg(madsim)]
mod sessions;
#[cfg(madsim)]
mod stand_ins;
#[cfg(madsim)]
mod stopping;
#[cfg(madsim)]
use {::real_tokio, process_hub_madsim as sim};
