//! The invariants of the protocol, and the conditions that some state must reach.

use stateright::Property;

use crate::cluster::{Budget, Cluster, pairs};
use crate::node::Node;
use crate::scenario::{Ask, Scenario};
use crate::words::Phase;

pub(crate) const ONE: &str = "one instance, one active, among those that have seen each other all along";
pub(crate) const REST: &str = "what is at rest is right: nothing lost, nothing twice, all in its place";
pub(crate) const ALWAYS_THERE: &str = "a child that moves hot serves, or keeps its messages, at every instant";
pub(crate) const DRAINED: &str = "a node that has been drained is given nothing";
pub(crate) const STOPPED: &str = "a node starts nothing that it knows to be stopped";
pub(crate) const LEASED: &str = "with leases one instance serves, whatever anybody sees";
pub(crate) const INTACT: &str = "no failure of a callback loses a state";
pub(crate) const FRESH: &str = "no instance serves with a stale state";

pub(crate) fn all() -> Vec<Property<Scenario>> {
    vec![
        Property::always(ONE, |_, cluster: &Cluster| !cluster.truth.too_many),
        Property::always(REST, |scenario: &Scenario, cluster: &Cluster| {
            // Skip the check under a one-way cut, where two nodes never settle on a common view.
            let one_way = pairs().any(|(a, b)| cluster.cut[a][b] != cluster.cut[b][a]);
            scenario.hub.leases || one_way || !is_at_rest(scenario, cluster) || is_right(scenario, cluster)
        }),
        Property::always(ALWAYS_THERE, |scenario: &Scenario, cluster: &Cluster| {
            let stops = scenario.script.iter().any(|ask| matches!(ask, Ask::Stop { .. }));
            let is_calm = scenario.hub.hot && Budget { losses: 0, ..scenario.budget } == Budget::default() && !stops;
            let keeps = |node: &Node| node.own().claims[0].is_some_and(|claim| claim.phase == Phase::Serving);
            !is_calm || cluster.nodes.iter().any(keeps)
        }),
        Property::always(INTACT, |_, cluster: &Cluster| !cluster.truth.lost_state),
        Property::always(FRESH, |_, cluster: &Cluster| !cluster.truth.used_stale_state),
        Property::always(DRAINED, |_, cluster: &Cluster| !cluster.truth.refilled),
        Property::always(STOPPED, |_, cluster: &Cluster| !cluster.truth.revived),
        Property::always(LEASED, |scenario: &Scenario, cluster: &Cluster| {
            !scenario.hub.leases || cluster.nodes.iter().filter(|node| node.may_serve(0)).count() <= 1
        }),
        Property::sometimes(
            "it comes to rest with all asked and no node away",
            |scenario: &Scenario, cluster: &Cluster| {
                let all_present = cluster.up().count() >= scenario.up.len() && !cluster.is_cut();
                all_present && scenario.all_asked(cluster) && is_at_rest(scenario, cluster)
            },
        ),
        Property::sometimes("a child serves where an operator has put it", |scenario: &Scenario, cluster: &Cluster| {
            let to = scenario
                .script
                .iter()
                .find_map(|ask| if let Ask::Move { to, .. } = ask { Some(*to) } else { None });
            let is_there = |to: usize| {
                let node = &cluster.nodes[to];
                let is_pinned = |start: u8| node.declared[0].pin(start).nodes().next() == Some(to);
                node.own().claims[0].is_some_and(|claim| is_pinned(claim.start) && claim.phase == Phase::Serving)
            };
            to.is_none_or(is_there)
        }),
        Property::sometimes(
            "with leases another node takes over from one that is cut off",
            |scenario: &Scenario, cluster: &Cluster| {
                let takes_over = |node: &Node| node.may_serve(0) && !scenario.first_owners().contains(&node.at);
                !scenario.hub.leases || cluster.is_cut() && cluster.nodes.iter().any(takes_over)
            },
        ),
    ]
}

pub(crate) fn is_at_rest(scenario: &Scenario, cluster: &Cluster) -> bool {
    let mut actions = Vec::new();
    scenario.progress_actions(cluster, &mut actions);
    actions.is_empty()
}

/// Whether the nodes of each part of the cluster agree, and each declared child has the wanted number of serving
/// copies, on the right nodes.
fn is_right(scenario: &Scenario, cluster: &Cluster) -> bool {
    // Skip nodes that are still joining: they have reached no member, and take no part in placement yet.
    cluster.up().filter(|node| !node.joining).all(|node| {
        let part: Vec<&Node> = node.view.nodes().map(|at| &cluster.nodes[at]).collect();
        let agrees = |other: &&Node| node.is_mine(&scenario.hub, &other.view) && other.declared == node.declared;
        node.complete
            && node.pending.is_empty()
            && node.received.iter().all(Option::is_none)
            && part.iter().all(agrees)
            && (0..scenario.hub.children).all(|child| is_served(scenario, &part, child))
    })
}

/// Whether a child has the wanted number of serving copies in a part of the cluster that has come to rest.
fn is_served(scenario: &Scenario, part: &[&Node], child: usize) -> bool {
    let hub = &scenario.hub;
    let claims: Vec<_> = part
        .iter()
        .filter_map(|node| Some((node.at, node.own().claims[child]?)))
        .collect();
    let Some(wanted) = part[0].wanted(hub, child) else { return claims.is_empty() };

    let active = claims.iter().filter(|(_, claim)| claim.active).count();
    claims
        .iter()
        .all(|(_, claim)| claim.start == wanted.start && claim.phase == Phase::Serving)
        && part.iter().all(|node| node.instances[child].heir.is_none())
        && active == usize::from(hub.copies > 1 && !claims.is_empty())
        && if part.iter().any(|node| node.own().is_steered()) {
            is_spread(hub.copies, part, child)
        } else {
            claims.len() == wanted.owners.len() && claims.iter().all(|(at, _)| wanted.owners.contains(at))
        }
}

/// Whether a child has as many copies as cordons and drains allow, and none on a draining node while other nodes can
/// take it.
fn is_spread(copies: usize, part: &[&Node], child: usize) -> bool {
    let has = |node: &&&Node| node.own().claims[child].is_some();
    let is_open = |node: &&&Node| !node.own().seat.cordoned && !node.own().seat.draining;
    let count = part.iter().filter(has).count();
    let open = part.iter().filter(is_open).count();
    let is_full = part.iter().filter(is_open).all(|node| has(&node));
    let has_no_target = open == 0 || is_full && part.iter().any(|node| node.own().seat.cordoned);
    let is_drained = !part.iter().any(|node| node.own().seat.draining && has(&node));
    count >= copies.min(open) && count <= copies && (is_drained || has_no_target)
}
