//! The other members of the cluster that are up.

use alloc::vec::Vec;
use core::time::Duration;

use crate::config::HubConfig;
use crate::id::{Member, NodeId};
use crate::membership::peers::peer::{MIN_HELLO_INTERVAL, Peer};
use crate::sync::Channel;
use crate::time::Time;
use crate::util::small_map::SmallMap;

/// How many round trips a new peer may need for its link and its hello.
const HELLO_ROUND_TRIPS: u32 = 8;

/// The peers by name, one incarnation of each. Readers see a map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Peers(SmallMap<NodeId, Peer>);

impl core::ops::Deref for Peers {
    type Target = SmallMap<NodeId, Peer>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Peers {
    pub(crate) fn insert(&mut self, peer: Peer) {
        let former = self.0.insert(peer.member.node.clone(), peer);
        invariant!(former.is_none(), "[rows-dropped] a peer is replaced before its rows are dropped");
    }

    pub(crate) fn remove(&mut self, node: &NodeId) -> Option<Peer> {
        self.0.remove(node)
    }

    pub(crate) fn get_mut(&mut self, node: &NodeId) -> Option<&mut Peer> {
        self.0.get_mut(node)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.0.values_mut()
    }

    /// The record of `member`, unless it is down or has another incarnation.
    pub(crate) fn of(&self, member: &Member) -> Option<&Peer> {
        self.get(&member.node).filter(|peer| peer.member == *member)
    }

    pub(crate) fn of_mut(&mut self, member: &Member) -> Option<&mut Peer> {
        self.get_mut(&member.node).filter(|peer| peer.member == *member)
    }

    /// The peers whose hellos were accepted.
    pub(crate) fn accepted(&self) -> impl Iterator<Item = &Peer> {
        self.values().filter(|peer| peer.is_accepted())
    }

    /// How many peers share the hub, or may yet answer this node's first hello.
    pub(crate) fn expected_count(&self, now: Time) -> usize {
        let wait = MIN_HELLO_INTERVAL
            + if self.values().all(Peer::is_accepted) {
                Duration::ZERO
            } else {
                self.median_lag(now) * HELLO_ROUND_TRIPS
            };

        self.values()
            .filter(|peer| peer.is_accepted() || now < peer.since + wait)
            .count()
    }

    /// Whether no accepted peer has the registry, and the first hello to `member` has timed out.
    pub(crate) fn is_hello_urgent(&self, member: &Member, now: Time) -> bool {
        self.of(member).is_some_and(|peer| now >= peer.since + MIN_HELLO_INTERVAL)
            && !self.accepted().any(Peer::has_declared_set)
    }

    /// The median time that the peers take to answer. Load raises the median, and a single failure does not.
    pub(crate) fn median_lag(&self, now: Time) -> Duration {
        let mut lags: Vec<Duration> = self.accepted().map(|peer| peer.channel.lag(now)).collect();
        lags.sort_unstable();
        lags.get(lags.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }

    /// The median lag in a large hub, and zero in a small one, where a few failures would decide the median.
    pub(crate) fn common_lag(&self, config: &HubConfig, now: Time) -> Duration {
        if self.is_large_hub(config, now) {
            self.median_lag(now)
        } else {
            Duration::ZERO
        }
    }

    /// Whether these peers and this node make a large hub.
    pub(crate) fn is_large_hub(&self, config: &HubConfig, now: Time) -> bool {
        config.size_if_large(self.expected_count(now) + 1).is_some()
    }

    /// The names of the peers that `is_wanted` accepts.
    pub(crate) fn names(&self, is_wanted: impl Fn(&Peer) -> bool) -> Vec<NodeId> {
        self.values()
            .filter(|peer| is_wanted(peer))
            .map(|peer| peer.member.node.clone())
            .collect()
    }

    /// Makes a hello to each peer due at once.
    pub(crate) fn schedule_hellos(&mut self, now: Time) {
        for peer in self.values_mut() {
            peer.schedule_hello(now);
        }
    }

    pub(crate) fn channel_mut(&mut self, node: &NodeId) -> Option<&mut Channel> {
        self.get_mut(node).map(|peer| &mut peer.channel)
    }
}
