//! Node options: the settings for starting a node, including those that the core does not use.

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::config::{ConfigError, MembershipConfig, limits};
use process_hub_core::id::{Addr, Boot, NodeId};
use process_hub_core::spec::Labels;
use process_hub_core::wire::{self, Cookie};
use smol_str::{SmolStr, ToSmolStr};

use crate::observe::witness::Witness;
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
    /// The addresses of other nodes to join. The node keeps retrying them without a time limit.
    pub join: Vec<Addr>,
    /// Set this if `join` is empty but other nodes may still know this node from before a restart. The node then waits
    /// up to 3 s for them to connect before it starts any child; otherwise it assumes at once that it is the cluster's
    /// first node. A hub with [`first_start`](process_hub_core::config::HubConfig::first_start) does not wait. Default
    /// false.
    pub awaits_others: bool,
    /// The name of the node's cluster; nodes of other clusters are refused. Default `default`.
    pub cluster: SmolStr,
    /// The shared secrets with which nodes authenticate each other. The first is the current secret. The second, if
    /// there is one, is accepted as well, so that the secret can be changed node by node. Further ones are ignored.
    pub cookies: Vec<Cookie>,
    /// The timing of failure detection.
    pub membership: MembershipConfig,
    /// The node's relative share of the children under consistent hashing; with 0 it gets no children. Default 1, at
    /// most [`process_hub_core::hashing::MAX_WEIGHT`].
    pub weight: u32,
    /// The node's labels. A child can require certain labels of the node that it runs on. Default none.
    pub labels: Labels,
    /// The highest protocol version that the node uses, one of [`wire::VERSIONS`]. After an upgrade, keep it at the
    /// previous release's version for as long as you may want to roll back. Default [`wire::PROTOCOL`].
    pub max_protocol: u16,
    /// Limits on unauthenticated connections and slow peers.
    pub limits: LinkLimits,
    /// How many messages may be queued for one child. Default 1,024.
    pub mailbox_capacity: usize,
    /// The number that identifies this run (incarnation) of the node. It must be higher than that of any earlier run
    /// under the same name. Default: derived from the wall clock and a random number.
    pub boot: Option<Boot>,
    /// Where to record the node's inputs for a replay: see [`crate::record`]. Default none.
    pub record: Option<Sink>,
    /// Where the node saves the list of children that each hub should run, so that the list survives the loss of all
    /// nodes: see [`crate::saved`]. Default none.
    pub store: Option<Store>,
    /// Only for `process-hub-testkit`.
    #[doc(hidden)]
    pub witness: Option<Arc<dyn Witness>>,
}

impl NodeOptions {
    /// Creates the default options. They contain no cookie (shared secret): add at least one to `cookies` before
    /// starting the node.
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
            witness: None,
        }
    }
}

impl NodeOptions {
    /// Validates the options that the core does not check.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        wire::versions_up_to(self.max_protocol)?;
        let at_least = [
            ("mailbox_capacity", self.mailbox_capacity, 1),
            // When a node syncs with a peer, it sends the whole registry, and pauses only once half of `WINDOW` is
            // unacknowledged. The outbound queue must hold those unacknowledged bytes with room to spare.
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
    /// The most unauthenticated connections that may be open at once. One network (an IPv6 /64, or an IPv4 address) may
    /// use only half of this limit. A further connection replaces one that has waited for a second, or is dropped.
    /// Default 128.
    pub strangers: usize,
    /// The most unauthenticated connections that may be open at once from one IP address; loopback is exempt. Default
    /// 8.
    pub strangers_per_ip: usize,
    /// The most connections accepted per second, not counting those that authenticate or close at once. One network may
    /// use only half of this limit. Further connections are dropped. Default 50.
    pub accepts_per_second: u32,
    /// How long opening a stream may take, a security layer's handshake included. Default 5 s.
    pub connect_timeout: Duration,
    /// How long the handshake on an open stream may take. An overloaded node allows up to four times as long. Default
    /// 2 s.
    pub hello_timeout: Duration,
    /// How long a write may stall before the link is closed. Default 10 s.
    pub write_timeout: Duration,
    /// The most bytes that may be queued for one peer; must be at least 4 MiB. Further messages are dropped, and the
    /// protocol repairs the loss later. Default 8 MiB.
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
