//! One member of a cluster is hostile. It sends forged and contradictory messages, replays messages that it received,
//! impersonates others in datagrams and relayed messages, and lies in its hello message. The honest nodes must keep all
//! invariants that [`Host`] checks. Once the hostile member is gone they must converge: they agree on the members and
//! the declared children, and run exactly the instances that those children need.
//!
//! Convergence is not checked under a quorum: a member that inflates the cluster size locks the hub until an operator
//! resets the size. The hostile member never claims the highest possible boot (incarnation number), because an honest
//! node could not raise its own boot above that. The target `core_sequence`, which has weaker checks, covers that case.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::config::{HubConfig, NodeConfig, Partition};
use process_hub_core::driver::testing::{Draw, Host, Machine, Network, Traffic, hub, name};
use process_hub_core::driver::{Input, Packet, Request};
use process_hub_core::id::{Boot, ChildId, Member, NodeId};
use process_hub_core::{Hub, Time};

const HONEST: [&str; 3] = ["n1", "n2", "n3"];
/// The maximum number of actions in one run.
const MOST: usize = 60;
/// How long the honest nodes may take to converge. It leaves time to reconnect, to wait for all members after a
/// membership change, to repair the registries, and to abort moves.
const AGREE: Duration = Duration::from_secs(90);

/// Runs one fuzz input.
pub fn run(bytes: &[u8]) {
    let mut draw = Draw::with_room_for_boots(bytes);
    let mut cluster = Cluster::new(&mut draw);
    for _ in 0..MOST {
        if draw.is_empty() {
            break;
        }
        cluster.act(&mut draw);
    }

    draw.note("The hostile member is gone.");
    cluster.network.kill(cluster.hostile);
    cluster.network.run(Duration::ZERO);

    let end = cluster.network.now + AGREE;
    while cluster.disagreement().is_some() && cluster.network.now < end {
        cluster.network.run(Duration::from_secs(1));
    }
    if cluster.config.partition == Partition::Divergence {
        assert_eq!(cluster.disagreement(), None, "{AGREE:?} after the hostile one was gone");
    }
}

/// The hostile member. It sends only the messages that the fuzzer generates.
struct Liar {
    /// The identity that the liar claims in its next handshake.
    member: Member,
    known: Option<Boot>,
    received: Vec<Packet>,
    traffic: Vec<Traffic>,
}

impl Machine for Liar {
    fn member(&self) -> &Member {
        &self.member
    }

    fn known_boot(&self, _: &NodeId) -> Option<Boot> {
        self.known
    }

    fn next_timeout(&self) -> Option<Time> {
        None
    }

    fn handle(&mut self, _: Time, input: Input) {
        if let Input::Message { message, .. } = input {
            self.received.push(message);
        }
    }

    fn take_traffic(&mut self) -> Vec<Traffic> {
        std::mem::take(&mut self.traffic)
    }
}

enum Party {
    Honest(Host),
    Hostile(Liar),
}

impl Party {
    fn machine(&self) -> &dyn Machine {
        match self {
            Party::Honest(host) => host,
            Party::Hostile(liar) => liar,
        }
    }

    fn machine_mut(&mut self) -> &mut dyn Machine {
        match self {
            Party::Honest(host) => host,
            Party::Hostile(liar) => liar,
        }
    }
}

impl Machine for Party {
    fn member(&self) -> &Member {
        self.machine().member()
    }

    fn known_boot(&self, node: &NodeId) -> Option<Boot> {
        self.machine().known_boot(node)
    }

    fn next_timeout(&self) -> Option<Time> {
        self.machine().next_timeout()
    }

    fn handle(&mut self, now: Time, input: Input) {
        self.machine_mut().handle(now, input);
    }

    fn take_traffic(&mut self) -> Vec<Traffic> {
        self.machine_mut().take_traffic()
    }
}

struct Cluster {
    network: Network<Party>,
    config: HubConfig,
    /// The liar's index in the network. The honest nodes come before it.
    hostile: usize,
}

impl Cluster {
    fn new(draw: &mut Draw<'_>) -> Self {
        let mut config = draw.config();
        if draw.byte() < 192 {
            config.partition = Partition::Divergence;
        }

        let mut network = Network::new(0);
        let honest = &HONEST[..2 + draw.below(2)];
        draw.note(format!("{honest:?} form a cluster with {:?}.", config.shared_fields()));

        for (seed, me) in (0..).zip(honest) {
            let mut node = NodeConfig::new(name(me), *me);
            node.join = honest
                .iter()
                .filter(|other| *other != me)
                .map(|other| (*other).into())
                .collect();

            let mut host = Host::new(node, seed);
            for node in &HONEST {
                host.newest.trust(&name(node));
            }
            host.ask(Request::open_hub(HubConfig { first_start: true, ..config.clone() }));
            network.add((*me).into(), Party::Honest(host));
        }

        let member = Member { node: name("n4"), boot: Boot(1) };
        let liar = Liar { member, known: None, received: Vec::new(), traffic: Vec::new() };
        let hostile = network.add("n4".into(), Party::Hostile(liar));
        for at in 0..hostile {
            network.refuse(at, hostile);
        }
        network.run(Duration::from_secs(5));
        Self { network, config, hostile }
    }

    fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.network
            .machines
            .iter()
            .filter_map(|party| if let Party::Honest(host) = party { Some(host) } else { None })
    }

    fn host<T>(&mut self, at: usize, act: impl FnOnce(&mut Host) -> T) -> T {
        self.network.with(at, |party, now| {
            let Party::Honest(host) = party else { unreachable!("the honest come first") };
            host.run_to(now);
            act(host)
        })
    }

    fn liar<T>(&mut self, act: impl FnOnce(&mut Liar) -> T) -> T {
        self.network.with(self.hostile, |party, _| {
            let Party::Hostile(liar) = party else { unreachable!("the liar comes last") };
            act(liar)
        })
    }

    fn act(&mut self, draw: &mut Draw<'_>) {
        let to = draw.below(self.hostile);
        let me = self.network.machines[to].member().clone();
        if let Some(hub) = self.hosts().nth(to).and_then(|host| host.node.hub(&hub())) {
            draw.show(hub.view_hash());
            draw.show(hub.registry().declared_digest());
        }

        match draw.below(12) {
            0..5 => {
                let message = draw.packet(&self.config, &me);
                self.send(draw, to, message);
            }
            5 | 6 => {
                if let Some(message) = self.liar(|liar| (!liar.received.is_empty()).then(|| draw.one(&liar.received))) {
                    self.send(draw, to, message);
                }
            }
            7 => {
                self.link(draw, to);
                let bytes: Bytes = draw.frame(&self.config, &me).into();
                if let Ok(message) = Packet::decode(&bytes) {
                    self.doubt(&message);
                }

                // If the node has already closed the link, send the frame under the identity that the liar claims.
                let claimed = self.network.machines[self.hostile].member();
                let from = self.network.peer(to, self.hostile).unwrap_or(claimed).clone();
                draw.note(format!("{from} sends {me} the frame {bytes:?}."));
                self.host(to, |host| host.step(Input::Frame { from, bytes }));
            }
            8 => {
                draw.note(format!("The hostile member's link to {me} closes."));
                self.network.flap(to, self.hostile);
            }
            kind @ (9 | 10) => self.host(to, |host| {
                let request = if kind == 9 { draw.start_request(host) } else { draw.stop_request() };
                let asked = request.clone();
                draw.note(fmt::from_fn(move |f| write!(f, "{me} is asked: {asked:?}")));
                host.ask(request);
            }),
            _ => {}
        }

        let span = draw.one(&[0, 0, 1, 20, 100, 300, 2_000].map(Duration::from_millis));
        draw.note(fmt::from_fn(move |f| write!(f, "{span:?} pass.")));
        self.network.run(span);
    }

    /// The liar sends a message, over a link that it opens if need be.
    fn send(&mut self, draw: &mut Draw<'_>, to: usize, message: Packet) {
        self.link(draw, to);
        self.doubt(&message);
        if let Some(member) = self.network.peer(self.hostile, to).cloned() {
            let from = self.network.machines[self.hostile].member().clone();
            let sent = message.clone();
            draw.note(fmt::from_fn(move |f| write!(f, "{from} sends {}: {sent:?}", HONEST[to])));
            self.liar(|liar| liar.traffic.push(Traffic::Send(member, message)));
        }
    }

    fn doubt(&mut self, message: &Packet) {
        for at in 0..self.hostile {
            self.host(at, |host| host.newest.distrust(message));
        }
    }

    /// Connects the liar to node `to`, unless they are linked already. In the handshake the liar claims arbitrary boots
    /// (incarnation numbers) for itself and for that node.
    fn link(&mut self, draw: &mut Draw<'_>, to: usize) {
        if self.network.peer(to, self.hostile).is_none() {
            let boot = draw.boot();
            let known = draw.coin().then(|| draw.boot());
            draw.note(format!("n4/{boot} opens a link to {}, which it knows under {known:?}.", HONEST[to]));
            self.liar(|liar| {
                liar.member.boot = boot;
                liar.known = known;
            });
            self.network.connect(self.hostile, to);
            self.network.run(Duration::ZERO);
        }
    }

    /// Describes how the honest nodes still disagree, or returns `None` if they have converged.
    fn disagreement(&self) -> Option<String> {
        let members: Vec<Member> = self.hosts().map(|host| host.node.member().clone()).collect();
        let id = hub();
        let hubs: Vec<&Hub> = self.hosts().filter_map(|host| host.node.hub(&id)).collect();
        let first = hubs.first()?;
        for hub in &hubs {
            if hub.view() != members {
                return Some(format!("a view of {:?}, and there are {members:?}", hub.view()));
            }
            if hub.registry().declared_digest() != first.registry().declared_digest() {
                return Some("they differ in what is declared".to_owned());
            }
            if !hub.is_settled() || hub.open_requests() > 0 {
                return Some(format!("{} requests are open, {} moves", hub.open_requests(), hub.migrations()));
            }
        }

        let mut running: BTreeMap<ChildId, BTreeSet<NodeId>> = BTreeMap::new();
        for host in self.hosts() {
            for child in host.running() {
                running
                    .entry(child.clone())
                    .or_default()
                    .insert(host.node.member().node.clone());
            }
        }

        for (child, lookup) in first.registry().iter() {
            let owners: BTreeSet<NodeId> = first.owners(&child.clone()).into_iter().cloned().collect();
            let wanted = if lookup.spec.is_some() { owners } else { BTreeSet::new() };
            let found = running.remove(child).unwrap_or_default();
            let paused = first.steering().paused && found.len() == wanted.len();
            if found != wanted && !paused {
                return Some(format!("{child} runs on {found:?} and belongs to {wanted:?}"));
            }
        }

        running
            .pop_first()
            .map(|(child, nodes)| format!("{child} is not declared and runs on {nodes:?}"))
    }
}
