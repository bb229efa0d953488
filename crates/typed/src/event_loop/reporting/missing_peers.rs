//! Reports a node that serves without any of the peers that its disk names.
//!
//! A hub also remembers the nodes that have left in order. So the last node of a scale-down marks its disk, and expects
//! no peer after a restart, unless the node has a new address to join.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use litemap::LiteMap;
use process_hub_core::Time;
use process_hub_core::id::{Addr, HubId, NodeId};
use process_hub_core::status::{MemberState, Phase};

use crate::event_loop::Driver;
use crate::layer::{Layer, Symptom};

// Finding `peers_missing` (warning): while a node serves, and has met none of the peers that its data directory names.
//   The last node of an orderly scale-down expects none, unless it gets a new address to join
const CHECK: &str = "peers_missing";
const PERIOD: Duration = Duration::from_secs(1);
/// How many of the missing peers the finding names.
const MAX_NAMED: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct MissingPeers {
    pub(super) next_check_at: Time,
    hubs: LiteMap<HubId, Peers>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Peers {
    /// The node has met no peer since it opened the hub.
    Awaited,
    /// The node has met a peer. If that peer is lost, the member list reports the loss.
    Met,
    /// All peers have left in order, while this node stayed.
    Left,
}

impl Driver {
    pub(crate) fn check_peers(&mut self, now: Time) {
        self.missing_peers.next_check_at = now + PERIOD;
        self.missing_peers.hubs.retain(|id, _| self.node.hub(id).is_some());

        let me = &self.shared.member.node;
        let disk = self.persister.as_ref().and_then(|persister| persister.states());
        let has_lost_one = || {
            self.node
                .members()
                .iter()
                .any(|it| matches!(it.state, MemberState::Suspect | MemberState::Down))
        };

        for core in self.node.hubs() {
            let id = &core.config().id;
            let Some(layer) = self.children.hub(id).map(Layer::of) else { continue };

            let seeds = || self.seeds.iter().map(Addr::as_str);
            let saved = || match disk.and_then(|disk| Some((disk, disk.last_seeds(id)?))) {
                Some((_, known)) if seeds().all(|seed| known.lines().any(|line| line == seed)) => Peers::Left,
                Some((disk, _)) => {
                    disk.set_last(id, None);
                    Peers::Awaited
                }
                None => Peers::Awaited,
            };

            let peers = self.missing_peers.hubs.entry(id.clone()).or_insert_with(saved);
            let was_last = *peers == Peers::Left;
            if layer.hub().members().iter().any(|member| member.node != *me) {
                *peers = Peers::Met;
            } else if *peers == Peers::Met && core.phase() == Phase::Ready && !has_lost_one() {
                *peers = Peers::Left;
            }

            let is_last = *peers == Peers::Left;
            if let Some(disk) = disk
                && is_last != was_last
            {
                disk.set_last(id, is_last.then(|| Vec::from_iter(seeds()).join("\n")));
            }

            if *peers != Peers::Awaited || core.readiness().is_err() {
                layer.vitals().withdraw_symptoms(CHECK);
                continue;
            }

            // The hub also remembers a node that is still joining, which no disk has named.
            let known = self.node.members();
            let missing = Vec::from_iter(
                core.remembered_nodes()
                    .filter(|it| *it != me && known.iter().all(|info| info.member.node != **it))
                    .map(NodeId::as_str)
                    .take(MAX_NAMED),
            );
            if missing.is_empty() {
                layer.vitals().withdraw_symptoms(CHECK);
                continue;
            }

            let missing = missing.join(", ");
            let message = format!(
                "the node serves alone, but its disk names peers, such as {missing}: if they run, children run twice"
            );
            let remedy = "check --join and the network, or start those nodes; remove one that is gone for good with \
                          `process-hub forget NAME`";
            layer.warn(60 * PERIOD, Symptom::new(CHECK, "the node serves alone", &message, remedy));
        }
    }
}
