//! A trial with the shards of a durable kind. It starts only shards that the spread diverts from the ring's owner, since
//! the others are placed like any child with a label.

use process_hub_core::Hub;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::hashing::{Ring, Spread, stable_hash};
use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::request::{StartOutcome, Status};
use process_hub_core::spec::Labels;
use process_hub_core::steering::Steer;

use super::Run;
use super::join::NEW_CHILD;
use super::trial::TRIAL_TIMEOUT;
use crate::base::names::node_name;
use crate::base::random::Random;
use crate::base::{HostId, SECOND};
use crate::oracles::seen::Seen;

/// The weight of one node. The others then have small shares, which the ring often exceeds.
const HEAVY_WEIGHT: u32 = 8;
/// How many kinds a trial searches for one with diverted shards.
const KINDS: usize = 64;
/// The most shards that a trial starts.
const MAX_SHARDS_STARTED: usize = 4;

/// The label of a kind with diverted shards, and some of these shards with their owners.
fn diverted_shards(hub: &Hub, survivors: &[HostId]) -> Option<(Labels, Vec<(ChildId, NodeId)>)> {
    let is_host = |name: &NodeId| survivors.iter().any(|host| node_name(*host) == *name);
    let hosts = hub
        .steering()
        .nodes
        .into_iter()
        .filter(|(name, node)| is_host(name) && !node.draining);
    let ring = Ring::new(hosts.map(|(name, node)| (name, node.weight)));
    (0..KINDS).find_map(|number| {
        let kind = format!("kind{number}");
        let spread = Spread::new(&ring, &kind, |_| true);
        let diverted = (0..256).filter_map(|number| {
            let id = ChildId::new(format!("{kind}.shard.{number}")).ok()?;
            let owner = spread.diverted_to(stable_hash(id.as_str().as_bytes()))?.clone();
            Some((id, owner))
        });
        let shards: Vec<(ChildId, NodeId)> = diverted.take(MAX_SHARDS_STARTED).collect();
        let label = format!("store:00000000000000a7:{kind}");
        let labels: Labels = [label.as_str()].into_iter().collect();
        (!shards.is_empty()).then_some((labels, shards))
    })
}

impl Run {
    /// Starts diverted shards. Then an owner loses its label for a while, and a node crashes and returns.
    pub(super) fn spread_shards(&mut self, survivors: &[HostId], random: &mut Random) {
        let (Some(heavy), Some(by), Some(victim)) =
            (random.pick(survivors), random.pick(survivors), random.pick(survivors))
        else {
            return;
        };

        self.world.steer(heavy, Steer::Weight(HEAVY_WEIGHT));
        self.agree(survivors);
        if self.is_over() {
            return;
        }

        let hub = self.world.hub(by);
        let Some((labels, shards)) = hub.and_then(|hub| diverted_shards(hub, survivors)) else { return };

        self.world.count("trial_shards");
        self.offer_shards(survivors, survivors, &labels);
        for (id, owner) in &shards {
            self.start_shard(survivors, by, id, &labels);
            self.expect_within(by, "a shard", self.bounds().answers, |run| {
                let found = run.world.hub(by).and_then(|hub| hub.owner(id));
                (found != Some(owner)).then(|| format!("{id} belongs to {found:?} instead of {owner}"))
            });
        }

        // The ring stays the same, so only the label can move the shard.
        if let Some(owner) = self.world.host_named(&shards[0].1) {
            self.offer_shards(survivors, &[owner], &Labels::default());
            self.offer_shards(survivors, &[owner], &labels);
        }

        if self.is_over() {
            return;
        }

        self.world.notify_oracles(&Seen::Healed { survivors });
        self.world.crash(victim, random.coin());
        self.run_until(self.world.now + random.log_between(1, 20 * SECOND));
        self.world.boot(victim, false);
        self.agree(survivors);
        self.offer_shards(survivors, survivors, &labels);
    }

    fn offer_shards(&mut self, survivors: &[HostId], hosts: &[HostId], labels: &Labels) {
        if !self.is_over() {
            self.world.notify_oracles(&Seen::Healed { survivors });
            for host in hosts {
                self.world.steer(*host, Steer::Labels(labels.clone()));
            }
            self.agree(survivors);
        }
    }

    fn start_shard(&mut self, survivors: &[HostId], by: HostId, id: &ChildId, labels: &Labels) {
        if self.is_over() {
            return;
        }

        self.world.notify_oracles(&Seen::Healed { survivors });
        self.trial_starts += 1;

        let mut start = self.start_request(NEW_CHILD + self.trial_starts, by, survivors, TRIAL_TIMEOUT);
        if let Request::Start { children, .. } = &mut start {
            children[0].id = id.clone();
            children[0].requires = labels.clone();
        }

        self.expect_reply(
            by,
            "the start of a shard",
            start,
            |reply| matches!(reply, Reply::Start(Ok(StartOutcome::Done(result))) if result.status == Status::Ok),
        );
    }
}
