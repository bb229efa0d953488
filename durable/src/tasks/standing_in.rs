//! Drives the rosters: shows them the hub, and makes this node's host, calls and subscriptions follow their choices.
//! Also announces when this node has lost its store.

use std::collections::BTreeMap;
use std::time::Duration;

use driver::core::Time;
use driver::core::hashing::Spread;
use driver::core::spec::Labels;
use driver::core::steering::NodeSteering;
use driver::{ChildId, NodeId, Partition, Runtime};

use super::keeper::label;
use super::shard::Range;
use super::{DurableLayer, lock};
use crate::error::{DurableError, ErrorKind};
use crate::handle::LONGEST_ATTEMPT;
use crate::machine::roster::{Placed, Roster, Seat, Server, View};
use crate::machine::{Controller, Input, Maintenance, Mark, SILENCE, STAND_IN_LEASE};
use crate::store::StateStore;

const LOG: &str = "process_hub_durable::driver::standing_in";

/// The label of a node that has lost contact with its store. It moves no shard.
const FAILING: &str = "store-failing";
/// The first protocol version with stand-ins.
const SINCE: u16 = 5;
/// The longest and the shortest time between two reviews.
const REVIEW_EVERY: Duration = Duration::from_secs(1);
const REVIEW_PAUSE: Duration = Duration::from_millis(20);
const WATCH_EVERY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct StandIns {
    rosters: BTreeMap<usize, Roster>,
    /// The shards of all kinds. Empty until the store has been opened.
    posts: BTreeMap<(usize, Range), Post>,
}

struct Post {
    shard: ChildId,
    server: Server,
    /// Whether this node stands in.
    is_mine: bool,
    /// Whether the server has lost its store.
    is_failing: bool,
}

fn has(labels: &Labels, wanted: &str) -> bool {
    labels.iter().any(|label| label == wanted)
}

impl DurableLayer {
    pub(super) async fn keep_stand_ins(self) {
        let (hub, mut had_any) = (self.layer.hub(), false);
        loop {
            let (changed, is_alive) = (self.layer.placement_changed(), hub.is_alive());
            let next = self.review();
            if !is_alive {
                return;
            }
            match (had_any, self.standing_in()) {
                (false, shards @ 1..) => {
                    tracing::info!(target: LOG, hub = %hub.id(), shards, "this node stands in for shards that cannot serve")
                }
                (true, 0) => tracing::info!(target: LOG, hub = %hub.id(), "this node no longer stands in for shards"),
                _ => {}
            }
            had_any = self.standing_in() > 0;
            self.sleep(REVIEW_PAUSE).await;
            self.layer.within(next.since(self.layer.now()), changed).await;
        }
    }

    /// For how many shards this node stands in.
    fn standing_in(&self) -> usize {
        lock(&self.state.stand_ins).posts.values().filter(|post| post.is_mine).count()
    }

    /// Chooses the server of each shard, and returns when to do that again.
    fn review(&self) -> Time {
        let StandIns { rosters, posts } = &mut *lock(&self.state.stand_ins);
        let (hub, config, now) = (self.layer.hub(), &self.state.config, self.layer.now());
        let (identity, is_fit) = {
            let health = lock(&self.state.health);
            (health.identity(), health.offers(now) && health.has_lease(now))
        };
        let Some(identity) = identity else { return now + REVIEW_EVERY };
        let me = (is_fit && hub.is_alive()).then(|| Server::StandIn(hub.member().node.clone()));
        for (kind, name) in self.state.names.iter().enumerate() {
            let (roster, label) = (rosters.entry(kind).or_insert_with(|| Roster::new(name)), label(identity, name));
            let (view, has_ceded) = (self.view(&label), self.has_ceded(kind));
            for range in Range::all(config.sizes.shards_together) {
                let Ok(shard) = range.id(name) else { continue };
                let new = Post { shard, server: Server::Missing, is_mine: false, is_failing: false };
                let post = posts.entry((kind, range)).or_insert(new);
                let placed = self.placed(&post.shard, &label);
                let server = roster.choose(now, &view, &post.shard, &placed, &post.server);
                let is_mine = me.as_ref() == Some(&server) && !has_ceded;
                if is_mine != post.is_mine {
                    self.input(Input::StandIn(kind, range.shards(), is_mine));
                }
                if server != post.server {
                    self.layer.redirect_subscriptions(&post.shard, server.node().cloned());
                }
                (post.is_failing, post.server, post.is_mine) = (view.fails(&server, &placed), server, is_mine);
            }
        }
        self.state.routes.set(posts.iter().filter_map(|(at, post)| Some((*at, post.server.node()?.clone()))).collect());
        rosters.values().filter_map(|roster| roster.deadline(now)).min().unwrap_or(now + REVIEW_EVERY)
    }

    /// The hub, for the shards that require `label`.
    pub(super) fn view(&self, label: &str) -> View {
        let (hub, owning, needed) = (self.layer.hub(), self.layer.owning_nodes(), self.terms().mark.protocol());
        let (steering, protocols) = (hub.operator().steering(), hub.operator().protocols());
        let speaks = |node: &NodeId, version| protocols.get(node).copied().unwrap_or(0) >= version;
        let is_spread = steering.nodes.keys().all(|node| speaks(node, Spread::SINCE));
        let seat = |(node, NodeSteering { weight, labels, cordoned, .. }): (&NodeId, &NodeSteering)| {
            let can_host = owning.contains(node) && has(labels, label);
            let is_able = can_host && !cordoned;
            let seat = Seat {
                weight: if is_able { *weight } else { 0 },
                share: if can_host && is_spread { *weight } else { 0 },
                is_upgraded: speaks(node, SINCE) && speaks(&hub.member().node, SINCE),
                is_failing: has(labels, FAILING) || !speaks(node, needed) && speaks(&hub.member().node, needed),
            };
            (node.clone(), seat)
        };
        View { seats: steering.nodes.iter().map(seat).collect(), is_locked: hub.is_locked() }
    }

    fn placed(&self, shard: &ChildId, label: &str) -> Placed {
        match self.layer.hub().child(shard).lookup() {
            Some(found) if found.spec.as_ref().is_some_and(|spec| has(&spec.requires, label)) => {
                found.placements.into_iter().next().map_or(Placed::Nowhere, |copy| Placed::On(copy.pid.node))
            }
            _ => Placed::Undeclared,
        }
    }

    /// Rule 48: a node that no longer offers to host ends its stand-ins before it drops its labels.
    pub(super) async fn end_stand_ins(&self) {
        self.review();
        let ended = self.layer.now();
        for kind in 0..self.state.names.len() {
            self.finish(kind, 0..=u8::MAX, ended).await;
        }
    }

    /// A member that may still stand in, because it has a label of this store (rule 48).
    pub(crate) fn possible_stand_in(&self) -> Option<NodeId> {
        let (steering, prefix) =
            (self.layer.hub().operator().steering(), label(lock(&self.state.health).identity()?, ""));
        let labelled = steering.nodes.iter().find(|(_, it)| it.labels.iter().any(|label| label.starts_with(&prefix)));
        labelled.map(|(node, _)| node.clone())
    }

    /// Rule 49: how long a maintenance waits for stand-ins that this node cannot see, and for their last calls. A quorum
    /// does not know of every such node, so only a backup trusts it: its second pass would find their writes.
    /// Without a quorum any node may be cut off, so a move also waits unless the store's fence stops every node.
    pub(crate) fn wait_for_unseen(&self, purpose: Maintenance) -> Duration {
        let hub = self.layer.hub();
        let may_exist = match hub.operator().margin() {
            Some(margin) => purpose != Maintenance::Backup || !margin.absent.is_empty(),
            None => matches!(hub.config().partition, Partition::Custom(_)),
        };
        let is_fenced = self.state.config.profile.has_fence && self.terms().mark >= Mark::Six;
        let may_exist = may_exist || purpose == Maintenance::Moved && !is_fenced;
        if may_exist { STAND_IN_LEASE + 2 * REVIEW_EVERY + LONGEST_ATTEMPT } else { Duration::ZERO }
    }

    /// Fails unless each shard has a server that reaches the store.
    pub(crate) fn require_servers(&self) -> Result<(), DurableError> {
        let StandIns { posts, .. } = &*lock(&self.state.stand_ins);
        if posts.is_empty() || posts.values().any(|post| post.is_failing) {
            let elsewhere =
                || DurableError::new(ErrorKind::Store, "the serving nodes cannot use the store: see their logs");
            return Err(lock(&self.state.health).failure().cloned().map_or_else(elsewhere, DurableError::from));
        }
        posts.values().find(|post| post.server == Server::Missing).map_or(Ok(()), |Post { shard, .. }| {
            let text = format!("no node serves shard `{shard}`: `process-hub explain {shard}` shows why");
            Err(DurableError::new(ErrorKind::Timeout, text))
        })
    }

    /// Gives this node the label [`FAILING`] while it has no contact with the store.
    pub(super) async fn watch_contact(self) {
        let (hub, mut is_announced) = (self.layer.hub(), false);
        let Ok(test) = Controller::new(hub.id().as_str(), String::new()).map(|it| [it.read()]) else { return };
        while hub.is_alive() {
            let calls_wait = self.unanswered() > 0;
            let probe_fails = {
                let health = lock(&self.state.health);
                health.failure().is_some() || !health.has_lease(self.layer.now())
            };
            let is_in_doubt = !probe_fails && lock(&self.state.contact).is_in_doubt(calls_wait);
            let tested = is_in_doubt.then(|| self.layer.now());
            if is_in_doubt
                && matches!(self.layer.guard(SILENCE, async { self.state.store.load(&test).await }).await, Ok(Ok(_)))
            {
                lock(&self.state.contact).answered();
            }
            let is_lost = lock(&self.state.contact).is_lost(self.layer.now(), tested, probe_fails);
            if is_lost != is_announced
                && self.layer.offer_labels([FAILING].into_iter().collect(), is_lost).await.is_ok()
            {
                is_announced = is_lost;
                if is_lost {
                    tracing::warn!(target: LOG, hub = %hub.id(), "this node has lost its store: nodes that reach it stand in");
                }
            }
            self.sleep(WATCH_EVERY).await;
        }
    }
}
