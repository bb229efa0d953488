//! The configuration of a node.

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{ConfigError, check_duration, limits};
use crate::api::status::Attributes;
use crate::id::{Addr, NodeId};
use crate::spec::Labels;

/// The highest node weight, which is the number of points that a node has in each section (stratum) of the ring.
/// Greater weights are clamped to this value.
pub const MAX_WEIGHT: u32 = 64;

/// The configuration of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeConfig {
    /// Its name, unique in the cluster.
    pub name: NodeId,
    /// The address at which other nodes reach this node.
    pub advertise: Addr,
    /// The addresses of other nodes to join, retried forever at a bounded rate. The node skips its own address. If the
    /// list has no other address, the node waits to be found by nodes that knew it before it restarted.
    pub join: Vec<Addr>,
    /// The timing of failure detection.
    pub membership: MembershipConfig,
    /// Its relative share of the children under consistent hashing, from 0 (none) to [`MAX_WEIGHT`]. Default 1.
    pub weight: u32,
    /// The labels that children can require with [`crate::spec::ChildSpec::requires`]. Default none.
    pub labels: Labels,
}

impl NodeConfig {
    /// A configuration with default timing and no addresses to join.
    #[must_use]
    pub fn new(name: NodeId, advertise: impl AsRef<str>) -> Self {
        let membership = MembershipConfig::default();
        Self {
            name,
            advertise: Addr::new(advertise),
            join: Vec::new(),
            membership,
            weight: 1,
            labels: Labels::new(),
        }
    }

    /// # Errors
    /// Names the first field that is out of its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        if self.advertise.is_empty() || self.advertise.len() > 256 {
            return Err(ConfigError::new("advertise", &self.advertise, "must be an address of 1 to 256 bytes"));
        }
        if self.weight > MAX_WEIGHT {
            return Err(ConfigError::new("weight", self.weight, &format!("must be at most {MAX_WEIGHT}")));
        }

        if !self.labels.are_within_limits() {
            let problem = format!("must be at most {} labels of 1 to {} bytes", limits::LABELS, limits::LABEL);
            return Err(ConfigError::new("labels", format!("{:?}", self.labels), &problem));
        }

        self.membership.check()
    }

    /// The attributes that the node announces when it starts.
    #[must_use]
    pub fn attributes(&self) -> Attributes {
        Attributes { weight: self.weight, labels: self.labels.clone(), ..Attributes::default() }
    }
}

/// The timing of failure detection. The defaults suit ten nodes on one network. The manual's page on performance says
/// how soon those nodes notice each fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipConfig {
    /// The interval between probes, each of which checks that one member is alive. Raising it suits slow networks, but
    /// slows failure detection in proportion.
    pub probe_period: Duration,
    /// How long a probed member has to answer before others are asked to probe it. At most half the period.
    pub probe_rtt: Duration,
    /// How long a suspected member has to prove that it is alive before it is declared down. Raise it if nodes stall
    /// (overload, long pauses).
    pub suspicion: Duration,
    /// The keep-alive interval: each link carries at least one frame per interval. A link is closed after three
    /// intervals without a frame.
    pub keepalive: Duration,
    /// The first wait before a failed dial is tried again; doubles, with jitter, up to `redial_max`.
    pub redial_min: Duration,
    /// The longest wait before a failed dial is tried again.
    pub redial_max: Duration,
}

impl Default for MembershipConfig {
    fn default() -> Self {
        Self {
            probe_period: Duration::from_millis(300),
            probe_rtt: Duration::from_millis(120),
            suspicion: Duration::from_millis(2_000),
            keepalive: Duration::from_millis(500),
            redial_min: Duration::from_millis(50),
            redial_max: Duration::from_millis(2_000),
        }
    }
}

impl MembershipConfig {
    /// # Errors
    /// Names the first field that is out of its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        let fields = [
            ("membership.probe_period", self.probe_period),
            ("membership.probe_rtt", self.probe_rtt),
            ("membership.suspicion", self.suspicion),
            ("membership.keepalive", self.keepalive),
            ("membership.redial_min", self.redial_min),
            ("membership.redial_max", self.redial_max),
        ];

        for (field, span) in fields {
            check_duration(field, span)?;
        }

        if self.probe_rtt * 2 > self.probe_period {
            let value = format!("{:?}", self.probe_rtt);
            return Err(ConfigError::new("membership.probe_rtt", value, "must be at most half of probe_period"));
        }
        if self.redial_min > self.redial_max {
            let value = format!("{:?}", self.redial_min);
            return Err(ConfigError::new("membership.redial_min", value, "must not exceed redial_max"));
        }

        Ok(())
    }
}
