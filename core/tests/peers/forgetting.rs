//! Nodes that an operator has forgotten are no longer members, and count towards no limit. The children that they
//! started are not affected.

use std::time::Duration;

use process_hub_core::__private::HubExt;
use process_hub_core::config::HubConfig;
use process_hub_core::driver::{Effects, Reply, Request};
use process_hub_core::id::{Boot, HubId, Member, RequestId};
use process_hub_core::internals::HubInput;
use process_hub_core::request::StopOptions;
use process_hub_core::saved::SavedPart;
use process_hub_core::steering::{Steer, Steered};
use process_hub_core::{Hub, Time};

use super::nodes::Net;
use crate::world::build::{config, start, steer};
use crate::world::{World, hub_id, id, node, spec};

const DONE: Reply = Reply::Steered(Ok(Steered::Done));

fn forget(name: &str) -> Request {
    steer(Steer::Forget { node: node(name) })
}

fn members(net: &Net, at: &str) -> Vec<String> {
    net.node(at).members().iter().map(|info| info.member.node.to_string()).collect()
}

#[test]
fn member_is_dropped_once_all_hubs_have_forgotten_it() {
    let mut net = Net::new(&["n1", "n2", "n3", "n4"]);
    let other = HubId::new("other").unwrap();

    // n4 runs no hub.
    for name in ["n1", "n2", "n3"] {
        net.request(name, Request::open_hub(config(&[])));
        net.request(name, Request::open_hub(HubConfig { id: other.clone(), ..config(&[]) }));
    }

    net.0.run(Duration::from_secs(5));
    net.0.kill(2);
    net.0.kill(3);
    net.0.run(Duration::from_secs(5));
    assert_eq!([net.ask("n1", forget("n3")), net.ask("n1", forget("n4"))], [DONE, DONE]);

    net.0.run(Duration::from_millis(100));
    assert_eq!([members(&net, "n1"), members(&net, "n2")], [["n1", "n2", "n3"]; 2]);
    assert_eq!(net.ask("n2", Request::Steer { hub: other, act: Steer::Forget { node: node("n3") } }), DONE);

    net.0.run(Duration::from_millis(100));
    assert_eq!([members(&net, "n1"), members(&net, "n2")], [["n1", "n2"]; 2]);
}

#[test]
fn node_forgotten_while_leaving_stops_its_children() {
    let mut world = World::new(&["n1", "n2", "n3"]);
    world.start_ok("n1", 12);

    let n3 = world.member("n3").unwrap();
    world.down("n1", &n3);
    world.down("n2", &n3);
    world.request("n1", forget("n3"));
    world.input("n3", HubInput::Leave);
    world.run();
    assert!(world.count("n3") > 0);

    world.input("n1", HubInput::MemberUp(n3.clone()));
    world.input("n2", HubInput::MemberUp(n3));
    world.run_for(100);
    assert_eq!((world.count("n3"), world.hubs["n3"].has_left()), (0, true));
}

fn save(hub: &Hub) -> Vec<SavedPart> {
    let mut saving = hub.begin_saving();
    let encoded = |part: SavedPart| {
        let mut bytes = Vec::new();
        part.encode(&mut bytes).unwrap();
        SavedPart::decode(&bytes).unwrap()
    };
    std::iter::from_fn(|| hub.save_part(&mut saving)).map(encoded).collect()
}

/// The saved state of a pod that has declared one child, named after the pod.
fn pod(name: &str) -> Vec<SavedPart> {
    let mut hub = Hub::new(config(&[]), Member { node: node(name), boot: Boot(1) }, true, Time::ZERO).unwrap();
    let request = start(vec![spec(name)]);
    hub.step(Time::ZERO, HubInput::Request { id: RequestId(1), request }, &mut Effects::new());
    save(&hub)
}

/// Sends a request without running the world, and returns its immediate reply.
fn ask(world: &mut World, at: &str, request: Request) -> Option<Reply> {
    world.next += 1;
    let id = RequestId(world.next);
    world.input(at, HubInput::Request { id, request });
    world.replies.remove(&id)
}

fn restore(world: &mut World, at: &str, parts: Vec<SavedPart>) {
    for part in parts {
        let restored = ask(world, at, Request::Restore { hub: hub_id(), part: Box::new(part) });
        assert_eq!(restored, Some(Reply::Restored(Ok(()))));
    }
}

/// To simulate many pods cheaply, this test restores their saved states. That adds each pod's name and starts to the
/// hub, as a join would.
#[test]
#[ignore = "long"]
fn more_names_than_a_message_holds_come_and_go() {
    const ROUNDS: usize = 28;
    const PODS: usize = 150;
    let mut world = World::new(&["n1", "n2"]);
    let sync = u64::try_from(world.config.synchronization.sync_interval().as_millis()).unwrap();
    for round in 0..ROUNDS {
        let names: Vec<String> = (0..PODS).map(|at| format!("pod-{at}-{round}")).collect();
        for name in &names {
            restore(&mut world, "n1", pod(name));
        }
        world.run_for(sync);
        assert_eq!(world.hubs["n2"].crowded().map(|crowded| crowded.absent.len()), Some(PODS), "round {round}");

        // Stop all children except the first pod's, which outlives its pod.
        let ids = names[1..].iter().map(id).collect();
        world.request("n2", Request::Stop { hub: hub_id(), ids, options: StopOptions::default() });

        for name in &names {
            assert_eq!(ask(&mut world, "n1", forget(name)), Some(DONE), "{name}");
        }
        world.run_for(2 * sync);

        for hub in world.hubs.values() {
            let incarnations = hub.registry().lives();
            let open = if round == 0 { PODS } else { round + 1 };
            assert!((open..=round + 1 + 256).contains(&incarnations), "round {round}: {incarnations}");
            assert_eq!(hub.crowded(), None, "round {round}");
            assert_eq!(hub.many_forgotten(), Some((round + 1) * PODS).filter(|names| *names > 1_024));
        }
    }

    // A newcomer learns all the forgotten names, and includes them in its saved state.
    world.join("n3", 1, false);
    let mut saves = vec![save(&world.hubs["n3"])];
    // So do newcomers that join together, and so also compare with hubs that lack the names.
    let together = ["m1", "m2", "m3"];
    for name in &together {
        world.begin_join(name, 1, false);
    }
    world.run();
    saves.extend(together.map(|name| save(&world.hubs[name])));
    for name in ["n1", "n2"].iter().chain(&together) {
        world.crash(name);
    }
    let later = saves.into_iter().map(|parts| {
        let mut later = World::new(&["n4"]);
        restore(&mut later, "n4", parts);
        (later, "n4")
    });
    for (mut world, at) in later.chain([(world, "n3")]) {
        for round in 0..ROUNDS {
            for at_pod in (0..PODS).step_by(37) {
                restore(&mut world, at, pod(&format!("pod-{at_pod}-{round}")));
            }
        }

        world.run_for(15_000);
        world.assert_converged(ROUNDS);
        assert_eq!(world.hubs[at].crowded(), None, "old disks revive no name");
    }
}
