//! Redundancy signals: the setting decides which copies are notified of their initial role. A change of role is always
//! signalled.

use std::collections::BTreeMap;

use process_hub_core::config::{Factor, HubConfig, Model, Redundancy, Signal};
use process_hub_core::id::NodeId;
use process_hub_core::spec::Role;

use crate::world::{World, hub_id, node, spec};

const SIGNALS: [Signal; 4] = [Signal::None, Signal::Active, Signal::Passive, Signal::All];
const CHILDREN: usize = 40;

/// Three nodes with two copies of each child, all of them up.
fn started(model: Model, signal: Signal) -> World {
    let mut config = HubConfig::new(hub_id());
    config.redundancy = Redundancy::Replication { factor: Factor::Copies(2), model, signal };

    let mut world = World::with(&["n1", "n2", "n3"], config);
    let children = (0..CHILDREN).map(|at| spec(format!("c{at}"))).collect();
    let result = world
        .start("n1", children, process_hub_core::request::StartOptions::default())
        .unwrap();
    assert_eq!((result.errors.len(), result.started.len(), world.live.len()), (0, CHILDREN, 2 * CHILDREN));

    world
}

/// The role signals that each copy received, in order, by child and node.
fn role_signals(world: &World) -> BTreeMap<(String, String), Vec<Role>> {
    let mut signals: BTreeMap<_, Vec<Role>> = BTreeMap::new();
    for (child, at, role) in &world.roles {
        signals.entry((child.to_string(), at.to_string())).or_default().push(*role);
    }
    signals
}

/// The role of each copy in the registry, by child and node.
fn roles(world: &World) -> BTreeMap<(String, String), Role> {
    let hub = world.hubs.values().next().unwrap();
    let placements = hub.registry().iter().flat_map(|(id, row)| {
        let placed = |place: &process_hub_core::registry::Placement| (place.pid.node.to_string(), place.role);
        row.placements
            .iter()
            .map(placed)
            .map(move |(at, role)| ((id.to_string(), at), role))
            .collect::<Vec<_>>()
    });

    placements.collect()
}

fn has_role(world: &World, role: Role) -> usize {
    roles(world).values().filter(|has| **has == role).count()
}

#[test]
fn active_active_signals_follow_the_setting() {
    for signal in SIGNALS {
        let world = started(Model::ActiveActive, signal);
        assert_eq!(has_role(&world, Role::Active), 2 * CHILDREN);

        let expected = if matches!(signal, Signal::Active | Signal::All) {
            2 * CHILDREN
        } else {
            0
        };
        let signals = role_signals(&world);
        assert_eq!(signals.len(), expected, "{signal:?}");
        assert!(signals.values().all(|roles| *roles == [Role::Active]), "{signal:?}: {signals:?}");
    }
}

/// Every copy starts passive, so the active copy got its role by promotion. A change of role is always signalled,
/// whichever `Signal` is set.
#[test]
fn active_passive_always_signals_the_active_copy() {
    for signal in SIGNALS {
        let world = started(Model::ActivePassive, signal);
        let signals = role_signals(&world);
        let roles = roles(&world);
        assert_eq!((has_role(&world, Role::Active), has_role(&world, Role::Passive)), (CHILDREN, CHILDREN));

        for (copy, role) in &roles {
            let received = signals.get(copy).map_or(&[][..], Vec::as_slice);
            match (role, signal) {
                (Role::Active, _) => assert_eq!(received.last(), Some(&Role::Active), "{signal:?}: {copy:?}"),
                (Role::Passive, Signal::Passive | Signal::All) => assert_eq!(received, [Role::Passive], "{signal:?}"),
                (Role::Passive, Signal::None | Signal::Active) => assert_eq!(received, [], "{signal:?}: {copy:?}"),
            }

            let promotions = received.iter().filter(|word| **word == Role::Active).count();
            assert_eq!(promotions, usize::from(*role == Role::Active), "{signal:?}: {copy:?} is notified once");
        }
    }
}

/// After a node is lost, promoted copies are always signalled. Replacement copies are signalled only if the `Signal`
/// setting asks for it.
#[test]
fn failover_always_signals_promotions() {
    for signal in SIGNALS {
        let mut world = started(Model::ActivePassive, signal);
        let before = roles(&world);
        let orphans: Vec<&String> = before
            .iter()
            .filter(|((_, at), role)| at == "n2" && **role == Role::Active)
            .map(|(copy, _)| &copy.0)
            .collect();
        assert!(orphans.len() > 3);

        world.roles.clear();
        world.crash("n2");
        let after = roles(&world);
        let signals = role_signals(&world);
        assert_eq!((has_role(&world, Role::Active), has_role(&world, Role::Passive)), (CHILDREN, CHILDREN));

        let mut promoted = 0;
        for (copy, role) in &after {
            let received = signals.get(copy).map_or(&[][..], Vec::as_slice);
            let new = !before.contains_key(copy);
            let was = before.get(copy) == Some(&Role::Active);
            match role {
                Role::Active if was => assert_eq!(received, [], "{signal:?}: {copy:?} was active all along"),
                Role::Active => {
                    promoted += 1;
                    assert!(
                        orphans.contains(&&copy.0) && received.last() == Some(&Role::Active),
                        "{signal:?}: {copy:?}"
                    );
                }
                Role::Passive if new && matches!(signal, Signal::Passive | Signal::All) => {
                    assert_eq!(received, [Role::Passive], "{signal:?}: {copy:?}");
                }
                Role::Passive => assert_eq!(received, [], "{signal:?}: {copy:?}"),
            }
        }

        assert_eq!(promoted, orphans.len(), "{signal:?}");
        assert!(
            after
                .keys()
                .all(|(_, at)| NodeId::new(at.as_str()).is_ok_and(|at| at != node("n2")))
        );
    }
}
