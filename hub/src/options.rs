//! Node options: the settings for starting a node, including those that the core does not use.

use std::time::Duration;

use process_hub_core::config::{ConfigError, MembershipConfig, limits};
use process_hub_core::id::{Addr, Boot, NodeId};
use process_hub_core::spec::Labels;
use process_hub_core::wire::{self, Cookie};
use smol_str::{SmolStr, ToSmolStr};

use crate::record::Sink;
use crate::saved::Store;

/// A node's options. Create them with [`NodeOptions::new`], and change fields as needed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeOptions {
    /// The node's name, unique in the cluster.
    pub name: NodeId,
    /// The address at which the node accepts links, in the transport's notation.
    pub listen: Addr,
    /// The address at which other nodes reach this node. Default: the address it is bound to.
    pub advertise: Option<Addr>,
    /// Addresses of other nodes; retried for ever.
    pub join: Vec<Addr>,
    /// Whether other nodes may know this one from before a restart, although `join` is empty. If so, it waits up to 3 s
    /// to be found before it starts anything; otherwise it assumes at once that it is the first node. A hub with
    /// [`first_start`](process_hub_core::config::HubConfig::first_start) does not wait. Default false.
    pub awaits_others: bool,
    /// The name of the node's cluster; nodes of other clusters are refused. Default `default`.
    pub cluster: SmolStr,
    /// The secrets that members prove to each other. The first is the current one. The second, if there is one, is
    /// accepted as well, so that the secret can be changed node by node. Further ones are ignored.
    pub cookies: Vec<Cookie>,
    /// The timing of failure detection.
    pub membership: MembershipConfig,
    /// The node's share of the children under consistent hashing; 0 is none. Default 1, at most
    /// [`process_hub_core::hashing::MAX_WEIGHT`].
    pub weight: u32,
    /// Labels that children can require. Default none.
    pub labels: Labels,
    /// The highest protocol version that the node uses, one of [`wire::VERSIONS`]. After an upgrade, keep it at the
    /// previous release's version for as long as you may want to roll back. Default [`wire::PROTOCOL`].
    pub max_protocol: u16,
    /// Limits on unauthenticated connections and slow peers.
    pub limits: LinkLimits,
    /// How many messages may be queued for one child. Default 1,024.
    pub mailbox_capacity: usize,
    /// The node's incarnation: higher than any earlier one of its name. Default: from the wall clock and randomness.
    pub boot: Option<Boot>,
    /// Where to record the node's inputs for a replay: see [`crate::record`]. Default none.
    pub record: Option<Sink>,
    /// Where the node saves its hubs' declared children, so that they survive the loss of all nodes: see
    /// [`crate::saved`]. Default none.
    pub store: Option<Store>,
}

impl NodeOptions {
    /// The defaults, without a cookie: add at least one before starting the node.
    #[must_use]
    pub fn new(name: NodeId, listen: impl AsRef<str>) -> Self {
        Self {
            name,
            listen: Addr::new(listen),
            advertise: None,
            join: Vec::new(),
            awaits_others: false,
            cluster: SmolStr::new_static("default"),
            cookies: Vec::new(),
            membership: MembershipConfig::default(),
            weight: 1,
            labels: Labels::new(),
            max_protocol: wire::PROTOCOL,
            limits: LinkLimits::default(),
            mailbox_capacity: 1_024,
            boot: None,
            record: None,
            store: None,
        }
    }
}

impl NodeOptions {
    /// Validates the options that the core does not check.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        wire::versions_up_to(self.max_protocol)?;
        let at_least = [
            ("mailbox_capacity", self.mailbox_capacity, 1),
            // A node that syncs with a peer sends it the whole registry, and pauses when half of `WINDOW` is
            // unacknowledged. The queue must hold that much with room to spare.
            ("outbound_bytes", self.limits.outbound_bytes, limits::WINDOW),
        ];
        for (field, value, least) in at_least {
            if value < least {
                let problem = smol_str::format_smolstr!("it has to be at least {least}");
                return Err(ConfigError { field, value: value.to_smolstr(), problem });
            }
        }
        let LinkLimits { connect_timeout, hello_timeout, write_timeout, .. } = self.limits;
        let timeouts =
            [("connect_timeout", connect_timeout), ("hello_timeout", hello_timeout), ("write_timeout", write_timeout)];
        for (field, value) in timeouts {
            if value.is_zero() {
                let problem = SmolStr::new_static("it must be more than zero");
                return Err(ConfigError { field, value: "0".into(), problem });
            }
        }
        Ok(())
    }
}

/// Limits on unauthenticated connections and slow peers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkLimits {
    /// Unauthenticated connections in total. Further ones are dropped, as are those beyond half of this from one
    /// network (an IPv6 /64, or an IPv4 address). Default 128.
    pub strangers: usize,
    /// Unauthenticated connections from one IP address; loopback is exempt. Default 8.
    pub strangers_per_ip: usize,
    /// Connections accepted per second, not counting those that close at once. Further ones are dropped, as are those
    /// beyond half of this from one network. Default 50.
    pub accepts_per_second: u32,
    /// How long opening a stream may take, a security layer's handshake included. Default 5 s.
    pub connect_timeout: Duration,
    /// How long the handshake on an open stream may take. Default 2 s.
    pub hello_timeout: Duration,
    /// How long a write may stall before the link is closed. Default 10 s.
    pub write_timeout: Duration,
    /// Bytes that may be queued for one peer, at least 4 MiB. Further messages are dropped and later repaired.
    /// Default 8 MiB.
    pub outbound_bytes: usize,
}

impl Default for LinkLimits {
    fn default() -> Self {
        Self {
            strangers: 128,
            strangers_per_ip: 8,
            accepts_per_second: 50,
            connect_timeout: Duration::from_secs(5),
            hello_timeout: Duration::from_secs(2),
            write_timeout: Duration::from_secs(10),
            outbound_bytes: 8 << 20,
        }
    }
}
