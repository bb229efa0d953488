//! Takes a snapshot of a hub's state for the final checks.

use process_hub_core::Hub;
use process_hub_core::config::Distribution;
use process_hub_core::id::ChildId;
use process_hub_core::registry::Lookup;
use process_hub_core::spec::ChildSpec;
use process_hub_core::status::Phase;

use super::seen::Census;

/// The children that are assigned to fewer nodes (owners) than they should have copies, although more nodes could take
/// one. Each comes with its actual and expected number of owners. Empty under guided or custom distribution, where the
/// expected number is unknown, and on a hub that lacks its quorum or is not ready, which places nothing.
fn under_replicated(hub: &Hub) -> Vec<(ChildId, usize, usize)> {
    let gives = !hub.is_locked() && hub.phase() == Phase::Ready;
    if !gives || matches!(hub.config().distribution, Distribution::Guided | Distribution::Custom(_)) {
        return Vec::new();
    }

    let copies = hub.copies();
    let steering = hub.steering();
    let able = |spec: &ChildSpec| {
        let nodes = steering.nodes.values();
        nodes
            .filter(|node| !node.draining && !node.cordoned && node.weight > 0 && node.labels.cover(&spec.requires))
            .count()
    };

    let problem = |(id, row): (&ChildId, Lookup)| {
        let has = hub.owners(id).len();
        let should = copies.min(able(row.spec.as_deref()?));
        (has < should).then(|| (id.clone(), has, should))
    };
    hub.registry().iter().filter_map(problem).collect()
}

/// Takes a snapshot of the hub's state, leaving `size` unset.
pub(crate) fn take_census(hub: &Hub) -> Census {
    let registry = hub.registry();
    Census {
        wanted_copies: hub.copies(),
        under_replicated: under_replicated(hub),
        steering: hub.steering(),
        rows: registry
            .iter()
            .map(|(id, row)| (id.clone(), row, hub.owners(id).into_iter().cloned().collect()))
            .collect(),
        digest: registry.declared_digest(),
        settled: hub.is_settled(),
        locked: hub.is_locked(),
        open_requests: hub.open_requests(),
        moves: hub.migrations(),
        local_instances: hub.local().map(|(id, sequence)| (id.clone(), sequence)).collect(),
        state_bytes: None,
    }
}

/// The length of the hub's `Debug` output in bytes, as a measure of its memory use.
pub(crate) fn state_size(hub: &Hub) -> usize {
    /// Counts the bytes written.
    struct Counter(usize);

    impl std::fmt::Write for Counter {
        fn write_str(&mut self, text: &str) -> std::fmt::Result {
            self.0 += text.len();
            Ok(())
        }
    }

    let mut counter = Counter(0);
    // Writing to a `Counter` cannot fail.
    let _ = std::fmt::Write::write_fmt(&mut counter, format_args!("{hub:?}"));
    counter.0
}
