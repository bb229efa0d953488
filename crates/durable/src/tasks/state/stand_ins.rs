//! The server of each shard, as the rosters have chosen it.

use std::collections::BTreeMap;
use std::sync::Mutex;

use litemap::LiteMap;
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::core::Time;
use process_hub_typed::core::spec::Labels;
use process_hub_typed::core::steering::NodeSteering;
use process_hub_typed::{ChildId, NodeId, Runtime};

use super::{Condition, Leaves, Routes};
use crate::error::{DurableError, ErrorKind};
use crate::locks::lock;
use crate::machine::roster::{Placed, Roster, Seat, Server, View};
use crate::machine::{Config, Input};
use crate::tasks::keeper::label;
use crate::tasks::shard::Range;

/// The label of a node that has lost contact with its store. It moves no shard.
pub(crate) const FAILING: &str = "store-failing";

#[derive(Default)]
pub(crate) struct StandIns(Mutex<Table>);

#[derive(Default)]
struct Table {
    rosters: LiteMap<usize, Roster>,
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

/// The parts that a review reads.
pub(crate) struct Surroundings<'a> {
    pub(crate) layer: &'a Layer,
    pub(crate) config: &'a Config,
    pub(crate) condition: &'a Condition,
    pub(crate) leaves: &'a Leaves,
}

fn has(labels: &Labels, wanted: &str) -> bool {
    labels.iter().any(|label| label == wanted)
}

impl StandIns {
    /// For how many shards this node stands in.
    pub(crate) fn count(&self) -> usize {
        lock(&self.0).posts.values().filter(|post| post.is_mine).count()
    }

    /// Chooses the server of each shard, and makes the routes and the host follow. Returns when a roster next
    /// needs a review.
    pub(crate) fn review(&self, around: Surroundings<'_>, routes: &Routes, input: impl Fn(Input)) -> Option<Time> {
        let Surroundings { layer, config, condition, leaves } = around;
        let Table { rosters, posts } = &mut *lock(&self.0);
        let hub = layer.hub();
        let now = layer.now();
        let (identity, is_fit) = {
            let health = condition.health();
            (health.identity()?, health.offers(now) && health.has_lease(now))
        };
        let me = (is_fit && hub.is_alive()).then(|| Server::StandIn(hub.member().node.clone()));
        for (kind, name) in config.kinds.iter().map(|kind| kind.name).enumerate() {
            let roster = rosters.entry(kind).or_insert_with(|| Roster::new(name));
            let label = label(identity, name);
            let view = view(layer, &label);
            let has_ceded = leaves.has_ceded(kind);
            for range in Range::all(config.sizes.shards_together) {
                let Ok(shard) = range.id(name) else { continue };
                let new = Post { shard, server: Server::Missing, is_mine: false, is_failing: false };
                let post = posts.entry((kind, range)).or_insert(new);
                let placed = placed(layer, &post.shard, &label);
                let server = roster.choose(now, &view, &post.shard, &placed, &post.server);
                let is_mine = me.as_ref() == Some(&server) && !has_ceded;

                if is_mine != post.is_mine {
                    input(Input::StandIn(kind, range.shards(), is_mine));
                }
                if server != post.server {
                    layer.redirect_subscriptions(&post.shard, server.node().cloned());
                }

                post.is_failing = view.fails(&server, &placed);
                post.server = server;
                post.is_mine = is_mine;
            }
        }

        routes.set(
            posts
                .iter()
                .filter_map(|(at, post)| Some((*at, post.server.node()?.clone())))
                .collect(),
        );

        rosters.values().filter_map(|roster| roster.deadline(now)).min()
    }

    /// Fails unless each shard has a server that reaches the store.
    pub(crate) fn require_servers(&self, condition: &Condition) -> Result<(), DurableError> {
        let Table { posts, .. } = &*lock(&self.0);
        if posts.is_empty() || posts.values().any(|post| post.is_failing) {
            let elsewhere =
                || DurableError::new(ErrorKind::Store, "the serving nodes cannot use the store: see their logs");
            return Err(condition.health().failure().cloned().map_or_else(elsewhere, DurableError::from));
        }

        posts
            .values()
            .find(|post| post.server == Server::Missing)
            .map_or(Ok(()), |Post { shard, .. }| {
                let text = format!("no node serves shard `{shard}`: `process-hub explain {shard}` shows why");
                Err(DurableError::new(ErrorKind::Timeout, text))
            })
    }
}

/// The hub, for the shards that require `label`.
pub(crate) fn view(layer: &Layer, label: &str) -> View {
    let hub = layer.hub();
    let owning = layer.owning_nodes();
    let steering = hub.operator().steering();
    let seat = |(node, NodeSteering { weight, labels, cordoned, .. }): (&NodeId, &NodeSteering)| {
        let can_host = owning.contains(node) && has(labels, label);
        let is_able = can_host && !cordoned;
        let seat = Seat {
            weight: if is_able { *weight } else { 0 },
            share: if can_host { *weight } else { 0 },
            is_failing: has(labels, FAILING),
        };

        (node.clone(), seat)
    };

    View { seats: steering.nodes.iter().map(seat).collect(), is_locked: hub.is_locked() }
}

fn placed(layer: &Layer, shard: &ChildId, label: &str) -> Placed {
    match layer.hub().child(shard).lookup() {
        Some(found) if found.spec.as_ref().is_some_and(|spec| has(&spec.requires, label)) => found
            .placements
            .into_iter()
            .next()
            .map_or(Placed::Nowhere, |copy| Placed::On(copy.pid.node)),
        _ => Placed::Undeclared,
    }
}
