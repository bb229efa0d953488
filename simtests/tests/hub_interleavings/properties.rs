//! The safety properties. They are numbered like the simulator's oracles in `simtests/README.md`.

use std::collections::BTreeSet;

use process_hub_core::config::Model as Serving;
use process_hub_core::id::ChildId;
use process_hub_core::spec::Role;
use stateright::Property;

use crate::cluster::{Cluster, pairs};
use crate::state::{InstancePhase, LiveNode, PeerStatus, State};

/// The properties of all scenarios.
pub(crate) fn always() -> Vec<Property<Cluster>> {
    vec![
        Property::always("LOCAL, ROBUST one instance a node, valid effects and no panic", |_, state: &State| {
            !state.broken.contains("LOCAL, ROBUST")
        }),
        Property::always(
            "REST one copy, or as many as configured, among those that agree",
            |cluster: &Cluster, state: &State| {
                !all_agree(state) || cluster.children.iter().all(|child| serving(state, child) <= cluster.copies())
            },
        ),
        Property::always("LOCKED nothing starts where there is no quorum", |_, state: &State| {
            !state.broken.contains("LOCKED")
        }),
        Property::always("UNDONE what is stopped stays stopped", |_, state: &State| !state.broken.contains("UNDONE")),
        Property::always("SINGLE one active copy", |cluster: &Cluster, state: &State| {
            let one = |child| active(state, child) <= 1;
            !state.broken.contains("SINGLE")
                && (!cluster.has_one_active() || !all_agree(state) || cluster.children.iter().all(one))
        }),
        Property::always("COLD ended there before it starts here", |_, state: &State| !state.broken.contains("COLD")),
        Property::always("HANDOVER no planned move loses a state", |_, state: &State| {
            !state.broken.contains("HANDOVER")
        }),
        Property::always("ANSWERED one answer a request", |_, state: &State| !state.broken.contains("ANSWERED")),
        Property::always("AGREE, TRUTH, REST what is at rest is right", |cluster: &Cluster, state: &State| {
            !all_agree(state) || !is_quiet(state) || is_right(cluster, state)
        }),
    ]
}

impl Cluster {
    /// Whether the hub uses active-passive replication.
    pub(crate) fn has_one_active(&self) -> bool {
        let redundancy = &self.scenario.config.redundancy;
        redundancy.is_several() && redundancy.model() == Serving::ActivePassive
    }
}

/// Whether all running nodes have installed the same view and have settled on it.
pub(crate) fn all_agree(state: &State) -> bool {
    let hashes: BTreeSet<u64> = state.alive().map(|(_, side)| side.hub.view_hash()).collect();
    hashes.len() == 1 && state.alive().all(|(_, side)| side.hub.is_settled())
}

/// Whether no message, request, start, stop or membership event is pending. Pending timers are ignored.
pub(crate) fn is_quiet(state: &State) -> bool {
    let no_link_broken =
        pairs().all(|(a, b)| state.nodes[a].is_none() || state.peer_status[a][b] != PeerStatus::Broken);
    let done = |side: &LiveNode| {
        let serving = side.instances.values().all(|instance| instance.phase == InstancePhase::Serving);
        serving && side.hub.in_flight() == 0 && side.hub.open_requests() == 0
    };
    state.wires.is_empty() && no_link_broken && state.alive().all(|(_, side)| done(side))
}

/// Whether the registries agree with each other, and the running instances match the declared children.
fn is_right(cluster: &Cluster, state: &State) -> bool {
    let digests: BTreeSet<u64> = state.alive().map(|(_, side)| side.hub.registry().declared_digest()).collect();
    // Differing registries are not a violation: they may differ until the next periodic comparison.
    if digests.len() > 1 {
        return true;
    }

    let owners = |side: &LiveNode, child| side.hub.owners(child).len();
    state.alive().all(|(_, side)| {
        cluster.children.iter().all(|child| {
            let found = side.hub.registry().lookup(child);
            let declared = found.as_ref().is_some_and(|found| found.spec.is_some()) && !side.hub.is_locked();
            let runs = if declared { owners(side, child) } else { 0 };
            let rows = found.map_or(0, |found| found.placements.len());
            let agreed = state
                .alive()
                .all(|(_, other)| other.hub.owners(child) == side.hub.owners(child));
            agreed && serving(state, child) == runs && rows == runs
        })
    })
}

/// How many instances of a child serve anywhere.
pub(crate) fn serving(state: &State, child: &ChildId) -> usize {
    let serves = |side: &LiveNode| {
        side.instances_of(child)
            .filter(|instance| instance.phase == InstancePhase::Serving)
            .count()
    };
    state.alive().map(|(_, side)| serves(side)).sum()
}

/// How many serving instances of a child are active.
fn active(state: &State, child: &ChildId) -> usize {
    let active = |side: &LiveNode| {
        let copies = side.instances_of(child);
        copies
            .filter(|copy| copy.phase == InstancePhase::Serving && copy.role == Role::Active)
            .count()
    };

    state.alive().map(|(_, side)| active(side)).sum()
}
