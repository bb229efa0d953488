//! The settings of an embedded node.

use alloc::string::String;
use core::fmt;

use process_hub_core::Node;
use process_hub_core::config::{ConfigError, HubConfig, HubOptions, NodeConfig};
use process_hub_core::hashing::stable_hash;
use process_hub_core::id::Boot;
use process_hub_core::links::Links;
use process_hub_core::wire::{Cookie, HandshakeConfig, versions_up_to};

/// Everything that one process needs to start its node. Make a new one for each start.
#[non_exhaustive]
pub struct Setup {
    /// The node's name, its address, and the addresses to join.
    pub node: NodeConfig,
    /// The hub that the node opens.
    pub hub: HubConfig,
    /// The hub's further settings.
    pub options: HubOptions,
    /// The cluster's name. Default `default`, as for the program `process-hub`.
    pub cluster: String,
    /// The cluster's secret. With the feature `std`, `user_cookie` returns the default of typed nodes and the program.
    pub cookie: Cookie,
    /// How many messages may wait for one child. Default 1,024.
    pub mailbox_capacity: usize,
    /// How many messages the children handle in one pump, at most. Default 1,024; lower it for short frames.
    pub messages_per_pump: usize,
    /// How many requests and peers' messages the node takes in one pump. Others wait for the next pump, except probes and
    /// votes for leases. Default 1,024; lower it for short frames. While full pumps are over 200 ms apart, the node takes
    /// fewer, down to a sixteenth.
    pub inputs_per_pump: usize,
    boot: Boot,
    seed: [u8; 32],
}

impl Setup {
    /// A setup whose boot comes from the wall clock, and whose seed comes from the operating system.
    ///
    /// # Errors
    /// When the operating system has no random numbers.
    #[cfg(feature = "std")]
    pub fn new(node: NodeConfig, hub: HubConfig, cookie: Cookie) -> std::io::Result<Self> {
        let failed = |error| std::io::Error::other(alloc::format!("the system has no random numbers: {error}"));
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(failed)?;

        let millis = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        // The same scale as the program's boots, so that either can follow the other under one name.
        let boot = u64::try_from(millis << 20).unwrap_or(u64::MAX) | getrandom::u64().map_err(failed)? >> 44;
        Ok(Self::with_seed(node, hub, cookie, Boot(boot), seed))
    }

    /// A setup without `std`. `boot` must grow with each start of the node. `seed` must be secret and fresh, or a
    /// recorded handshake can be replayed.
    #[must_use]
    pub fn with_seed(node: NodeConfig, hub: HubConfig, cookie: Cookie, boot: Boot, seed: [u8; 32]) -> Self {
        Self {
            node,
            hub,
            options: HubOptions::default(),
            cluster: "default".into(),
            cookie,
            mailbox_capacity: 1_024,
            messages_per_pump: 1_024,
            inputs_per_pump: 1_024,
            boot,
            seed,
        }
    }

    /// Checks all settings, and creates the node and its links, for a custom driver. The hub is not open yet.
    ///
    /// # Errors
    /// Names the first setting that is out of its range.
    pub fn node_and_links(&self) -> Result<(Node, Links), ConfigError> {
        self.hub.check()?;
        for (field, value) in [
            ("mailbox_capacity", self.mailbox_capacity),
            ("messages_per_pump", self.messages_per_pump),
            ("inputs_per_pump", self.inputs_per_pump),
        ] {
            if value == 0 {
                return Err(ConfigError { field, value: "0".into(), problem: "must be at least 1".into() });
            }
        }

        let node = Node::new(self.node.clone(), self.boot, stable_hash(&self.seed))?;
        let handshake = HandshakeConfig::new(node.member().clone(), &self.node.advertise, &self.cluster, &self.cookie)?;
        let links = Links::new(handshake.versions(versions_up_to(self.options.max_protocol)?), self.seed);
        Ok((node, links.with_seeds(&self.node.join)))
    }
}

/// Omits the seed, which is secret.
impl fmt::Debug for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut setup = f.debug_struct("Setup");
        setup
            .field("node", &self.node)
            .field("hub", &self.hub)
            .field("cluster", &self.cluster)
            .finish_non_exhaustive()
    }
}
