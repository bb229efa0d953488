//! The core's parts for custom drivers and their tests: `links`, `testing`, `Extension` and the core's `Hub`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use process_hub_core::id::{Boot, Member, NodeId, RequestId};
use process_hub_core::links::{LinkId, Links, Pushed, SendQueue, Socket};
use process_hub_core::request::{Reply, Request, StartOutcome};
use process_hub_core::steering::{Steer, Steered};
use process_hub_core::testing::{self, Draw, Host, Machine, Network, Traffic};
use process_hub_core::wire::message::{Act, Batch, Extension, HubMessage, WireDot, WireFailure, WireGrant};
use process_hub_core::wire::{self, Cookie, HandshakeConfig};
use process_hub_core::{Effect, Effects, Hub, HubInput, Input, Lane, Message, Node, Time};
use promise_4e9edfe::Outcome;
use promise_4e9edfe::driver::{
    Driver, TIMEOUT, add, hub, hub_config, id, migrate, name, node_config, spec, start, value,
};

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn run() -> Outcome {
    links_negotiate_the_protocol()?;
    probes_overtake_bulk();
    extension_survives_the_wire()?;
    deferred_move_waits();
    hosts_share_children();
    drawn_inputs_keep_invariants();
    bare_hubs_start_a_child()
}

fn member(node: &str) -> Member {
    Member { node: name(node), boot: Boot(1) }
}

/// Two drivers exchange bytes through `Links`. One is limited to the oldest protocol version.
fn links_negotiate_the_protocol() -> Outcome {
    let (oldest, cookie) = (*wire::VERSIONS.start(), Cookie::new("a cookie of the promises")?);
    let config = |node| HandshakeConfig::new(member(node), node, "default", &cookie);
    let mut links = [
        Links::new(config("n1")?.versions(wire::versions_up_to(oldest)?), [1; 32]),
        Links::new(config("n2")?, [2; 32]),
    ];
    let mut drivers = [
        Driver::new(node_config("n1", "n1", &[]), Some(Input::max_protocol(member("n1"), oldest)?)),
        Driver::new(node_config("n2", "n2", &["n1"]), None),
    ];
    // The other end of each connection, by the node and its link.
    let mut ends = BTreeMap::<(usize, LinkId), LinkId>::new();
    let mut now = Time::ZERO;
    let mut run_a_second = |drivers: &mut [Driver; 2]| {
        for (at, other) in [(0, 1), (1, 0)].repeat(50) {
            now += Duration::from_millis(10);
            let mut tick = Some(Input::Tick);
            while let Some(input) = links[at].input().or_else(|| tick.take()) {
                for effect in drivers[at].step(now, input) {
                    assert!(links[at].carry_out(now, &drivers[at].node, effect).is_none());
                }
            }
            while let Some(job) = links[at].socket() {
                match job {
                    Socket::Connect(link, _) => {
                        let accepted = links[other].accepted(now, &drivers[other].node).unwrap();
                        ends.extend([((at, link), accepted), ((other, accepted), link)]);
                    }
                    Socket::Close(link) => links[other].closed(ends[&(at, link)]),
                }
            }
            let [writer, reader] = links.get_disjoint_mut([at, other]).unwrap();
            writer.write(now, |link, bytes| {
                reader.received(&drivers[other].node, ends[&(at, link)], bytes);
                bytes.len()
            });
        }
    };
    (0..3).for_each(|_| run_a_second(&mut drivers));
    assert!(drivers.iter().all(|driver| driver.has_joined(2)));
    assert_eq!(drivers[0].node.hub(&hub()).map(Hub::max_protocol), Some(oldest));
    assert_eq!(drivers[1].node.hub(&hub()).map(Hub::protocol), Some(oldest));
    drivers[1].request(start(vec![spec("c", 1, Some("n1"))]));
    run_a_second(&mut drivers);
    let call = drivers[1].request(add("c", 2));
    run_a_second(&mut drivers);
    assert_eq!(drivers[1].replies[&call], value(3));
    Ok(())
}

fn probes_overtake_bulk() {
    let call = |len| {
        let body = HubMessage::Call { number: 1, id: id("c"), sequence: 1, reply: true, payload: vec![0; len].into() };
        Message::Hub { hub: hub(), body }
    };
    let (mut queue, mut taken) = (SendQueue::new(4096), Vec::new());
    assert_eq!(queue.push(Lane::Bulk, call(1)), Pushed::Queued);
    assert_eq!(queue.push(Lane::Bulk, call(8192)), Pushed::Overflowed);
    assert_eq!(queue.push(Lane::Bulk, call(1)), Pushed::Dropped);
    assert_eq!(queue.push(Lane::Probe, Message::Keepalive), Pushed::Queued);
    assert!(queue.take(4096, &mut taken), "the congestion has ended");
    assert_eq!((taken, queue.bytes()), (vec![Message::Keepalive, call(1)], 0));
}

fn extension_survives_the_wire() -> Outcome {
    let (dot, mut extension) = (WireDot { origin: 0, counter: 1 }, Extension::default());
    let (to, act) = (name("n2"), Some(Act::Run));
    extension
        .grants
        .push(WireGrant { id: id("c"), dot, to, view: (1, 2), number: 3, token: 4, claim: None, act });
    let failures = vec![WireFailure { id: id("d"), dot, reason: "failed".into() }];
    let batch = Batch { origins: vec![member("n1")], failures: failures.clone(), ..Batch::default() };
    let body = HubMessage::Batch { epoch: 1, number: 1, batch: batch.extended(&extension).into() };
    let mut bytes = Vec::new();
    wire::encode_in(wire::PROTOCOL, &Message::Hub { hub: hub(), body }, &mut bytes)?;
    let Message::Hub { body: HubMessage::Batch { batch, .. }, .. } = wire::decode(&bytes)? else { panic!("no batch") };
    assert_eq!((batch.extension(), batch.failed_starts()), (extension, &failures[..]));
    Ok(())
}

/// The old driver as a machine of `testing::Network`.
struct Simulated(Driver, Vec<Effect>);

impl Machine for Simulated {
    fn member(&self) -> &Member {
        self.0.node.member()
    }

    fn known_boot(&self, node: &NodeId) -> Option<Boot> {
        self.0.node.known_boot(node)
    }

    fn next_timeout(&self) -> Option<Time> {
        Node::next_timeout(&self.0.node)
    }

    fn handle(&mut self, now: Time, input: Input) {
        self.1.extend(self.0.step(now, input));
    }

    fn take_traffic(&mut self) -> Vec<Traffic> {
        let traffic = |effect| match effect {
            Effect::Send { to, lane: _, message } => Traffic::Send(to, message),
            Effect::Dial { addr } => Traffic::Dial(addr),
            Effect::Hangup { member, reason: _ } => Traffic::Hangup(member),
            other => panic!("{other:?} is not for the network"),
        };
        self.1.drain(..).map(traffic).collect()
    }
}

fn deferred_move_waits() {
    let mut network = Network::new(1);
    for (node, join) in [("n1", &[][..]), ("n2", &["n1"])] {
        let at = network.add(node.into(), Simulated(Driver::new(node_config(node, node, join), None), Vec::new()));
        network.with(at, |machine, now| machine.handle(now, Input::Tick));
    }
    network.run(3 * SECOND);
    let ask = |network: &mut Network<Simulated>, at, request| {
        let id = network.with(at, |machine, _| machine.0.request(request));
        network.with(at, |machine, now| machine.handle(now, Input::Tick));
        network.run(SECOND);
        id
    };
    ask(&mut network, 0, start(vec![spec("c", 1, None)]));
    let (at, sequence) = (0..2).find_map(|at| Some((at, network.machines[at].0.sequence("c")?))).unwrap();
    ask(
        &mut network,
        at,
        Request::Steer { hub: hub(), act: Steer::DeferMove { sequence, limit: 5 * SECOND } },
    );
    let to = network.machines[1 - at].member().node.clone();
    let moved = ask(&mut network, at, migrate("c", &to));
    assert_eq!(network.machines[at].0.sequence("c"), Some(sequence));
    network.run(10 * SECOND);
    assert!(matches!(network.machines[at].0.replies[&moved], Reply::Steered(Ok(Steered::Migrated(_)))));
    assert!(network.machines[1 - at].0.sequence("c").is_some());
}

fn hosts_share_children() {
    let mut network = Network::new(1);
    for (node, join) in [("n1", &[][..]), ("n2", &["n1"])] {
        let at = network.add(node.into(), Host::new(node_config(node, node, join), 1));
        network.with(at, |host, _| host.ask(Request::OpenHub(hub_config())));
    }
    network.run(3 * SECOND);
    let children = (0..12).map(|n| spec(&format!("c{n}"), 0, None)).collect();
    let request = network.with(0, |host, _| host.ask(start(children)));
    network.run(SECOND);
    assert!(matches!(network.machines[0].replies[&request], Reply::Start(Ok(StartOutcome::Done(_)))));
    assert!((1..12).contains(&network.machines[0].running().count()));
    network.kill(1);
    network.run(TIMEOUT);
    assert_eq!(network.machines[0].running().count(), 12);
}

/// `Host` checks the invariants after each step.
fn drawn_inputs_keep_invariants() {
    let bytes: Vec<u8> = (0..2048u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    let mut draw = Draw::new(&bytes);
    let mut host = Host::in_hub(draw.config(), &mut draw);
    assert!(host.node.hub(&testing::hub()).is_some() && host.node.member().node == testing::name("n1"));
    while !draw.is_empty() {
        draw.act(&mut host);
    }
    host.finish();
}

/// Two of the core's `Hub`s without a `Node`: the caller provides the membership.
fn bare_hubs_start_a_child() -> Outcome {
    let members = [member("n1"), member("n2")];
    let mut hubs = [
        Hub::new(hub_config(), members[0].clone(), true, Time::ZERO)?,
        Hub::new(hub_config(), members[1].clone(), false, Time::ZERO)?,
    ];
    let mut inputs = VecDeque::from([0, 1].map(|at| (at, HubInput::MemberUp(members[1 - at].clone()))));
    let (mut effects, mut started) = (Effects::new(), None);
    for millis in (0..3000).step_by(10) {
        inputs.extend([(0, HubInput::Tick), (1, HubInput::Tick)]);
        if millis == 2000 {
            inputs.push_back((0, HubInput::Request { id: RequestId(1), request: start(vec![spec("c", 0, None)]) }));
        }
        while let Some((at, input)) = inputs.pop_front() {
            hubs[at].handle(Time::from_millis(millis), input, &mut effects);
            for effect in effects.drain() {
                match effect {
                    Effect::Send { message: Message::Hub { body, .. }, .. } => {
                        inputs.push_back((1 - at, HubInput::Message { from: members[at].clone(), body }));
                    }
                    Effect::Start { pid, .. } => {
                        let event = process_hub_core::ChildEvent::Started;
                        inputs.push_back((at, HubInput::Child { sequence: pid.sequence, event }));
                    }
                    Effect::Reply { reply: Reply::Start(Ok(StartOutcome::Done(result))), .. } => {
                        started = result.pid().cloned();
                    }
                    _ => {}
                }
            }
        }
    }
    let pid = started.ok_or("the child has not started")?;
    for hub in &hubs {
        assert_eq!((hub.view(), hub.owner(&id("c"))), (members.to_vec(), Some(&pid.node)));
        assert_eq!(hub.registry().lookup(&id("c")).ok_or("no child")?.placements[0].pid, pid);
    }
    Ok(())
}
