//! Requests and configurations that many tests need.

use crate::world::{hub_id, node, spec};
use process_hub_core::config::{Distribution, Factor, HubConfig, LoadBalancer, Migration, Model, Redundancy, Signal};
use process_hub_core::driver::Request;
use process_hub_core::id::NodeId;
use process_hub_core::request::StartOptions;
use process_hub_core::spec::ChildSpec;
use process_hub_core::steering::Steer;
use process_hub_core::strategy::Migrate;

pub(crate) fn direction(from: &str, to: &str) -> (NodeId, NodeId) {
    (node(from), node(to))
}

pub(crate) fn children(count: usize) -> Vec<ChildSpec> {
    (0..count).map(|at| spec(format!("c{at}"))).collect()
}

pub(crate) fn start(children: Vec<ChildSpec>) -> Request {
    Request::Start { hub: hub_id(), children, options: StartOptions::default() }
}

pub(crate) fn steer(act: Steer) -> Request {
    Request::Steer { hub: hub_id(), act }
}

/// Two copies of each child, on nodes that the load balancer chooses.
pub(crate) fn balanced() -> HubConfig {
    let redundancy =
        Redundancy::Replication { factor: Factor::Copies(2), model: Model::ActiveActive, signal: Signal::None };
    let distribution = Distribution::CentralizedLoadBalancer(LoadBalancer::default());
    HubConfig { redundancy, distribution, ..HubConfig::new(hub_id()) }
}

/// The default configuration without handover, so that a test need not provide the states of moving children.
pub(crate) fn without_handover() -> HubConfig {
    HubConfig { migration: Migration::cold_swap().without_handover(), ..HubConfig::new(hub_id()) }
}

/// [`without_handover`] with `settings` applied.
pub(crate) fn config(settings: &[(&str, &str)]) -> HubConfig {
    let mut config = without_handover();
    for (field, value) in settings {
        config.set(field, value).unwrap();
    }
    config.check().unwrap();
    config
}

/// A custom migration strategy, which only nodes that have its code can use. It prints as `custom own v1`.
pub(crate) fn custom_migration() -> Migration {
    struct Own;

    impl Migrate for Own {
        fn name(&self) -> &str {
            "own"
        }

        fn way(&self, _: &ChildSpec) -> Migration {
            Migration::cold_swap().without_handover()
        }
    }

    Migration::Custom(std::sync::Arc::new(Own))
}

pub(crate) fn handing_over() -> HubConfig {
    HubConfig { migration: Migration::hot_swap().with_handover(), ..HubConfig::new(hub_id()) }
}
