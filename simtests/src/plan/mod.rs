//! The plan of a run: its options, everything that is drawn from the seed, and recorded or scripted decisions.

pub(crate) mod branch;
pub mod decisions;
mod draw;
pub(crate) mod drill;
pub(crate) mod generator;
pub(crate) mod mail;
mod options;
pub(crate) mod presets;
pub(crate) mod space;
pub(crate) mod strategies;

use process_hub_core::config::{MembershipConfig, NodeConfig};

use self::branch::Branch;
use self::decisions::Setup;
pub use self::options::{Options, repeat};
use self::space::Point;
use crate::base::SECOND;
use crate::base::names::{address, node_name};
use crate::oracles::bounds::Bounds;

/// Everything that is drawn from a seed before the run starts.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) point: Point,
    pub(crate) setup: Setup,
    pub(crate) strategies: strategies::Names,
    bounds: Bounds,
    /// The longest that a host may stall, if the quorum's guarantees depend on such a bound.
    pause_bound: Option<u64>,
    /// The callers use so many numbers of children, from `first_child` on.
    children: usize,
    first_child: usize,
    /// The number of nodes that a caller names for each child under guided distribution; otherwise 0.
    mapped: usize,
    branch: Option<Branch>,
}

/// How long a node waits for alter handlers, in microseconds.
pub(crate) const ALTER_HANDLER_TIMEOUT: u64 = 5 * SECOND;

impl Plan {
    /// Summarises the plan in one line.
    pub(crate) fn describe(&self) -> String {
        let Self { point, children, setup: Setup { nodes, faults_until, drill, .. }, .. } = self;
        let strategies = self.strategies.join(" ");
        let seconds = faults_until / SECOND;
        format!("{strategies} nodes {nodes} children {children} faults {seconds} s drill {drill:?}:{point}")
    }
}

/// Returns the configurations of `nodes` nodes, each with all others in its join list.
pub(crate) fn node_configs(nodes: usize, membership: &MembershipConfig) -> Vec<NodeConfig> {
    let config = |host: usize| {
        let mut config = NodeConfig::new(node_name(host), address(host));
        config.join = (0..nodes)
            .filter(|other| *other != host)
            .map(|other| address(other).into())
            .collect();
        config.membership = membership.clone();
        config
    };

    (0..nodes).map(config).collect()
}
