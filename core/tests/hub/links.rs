//! Nodes that talk through [`Links`], over streams in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::config::NodeConfig;
use process_hub_core::driver::{DialFailure, Effect, Effects, Input, Lane, LinkEvent, Packet, Request};
use process_hub_core::id::{Boot, RequestId};
use process_hub_core::internals::{HubMessage, Message};
use process_hub_core::links::{LinkId, Links, Socket};
use process_hub_core::status::{MemberState, Phase};
use process_hub_core::wire::{Cookie, HandshakeConfig};
use process_hub_core::{Node, Time};

use crate::world::build::config;
use crate::world::{hub_id, node};

/// One end of a stream: the address of its process, and the link id in that process.
type End = (String, LinkId);

struct Process {
    node: Node,
    links: Links,
    events: Vec<LinkEvent>,
}

#[derive(Default)]
struct Net {
    now: Time,
    processes: BTreeMap<String, Process>,
    streams: BTreeMap<End, End>,
    /// Addresses of the processes whose sockets are full and accept no writes.
    full: BTreeSet<String>,
    /// If set, the maximum number of bytes that a socket accepts per write.
    piece: Option<usize>,
    started: u8,
    /// The processes to which the address `balancer` passes its next connections. The last one gets all further ones.
    balanced: Vec<&'static str>,
}

impl Net {
    fn start(&mut self, name: &str, addr: &str, boot: u64, cookie: &str, join: &[&str]) {
        let mut config = NodeConfig::new(node(name), addr);
        config.join = join.iter().map(|addr| (*addr).into()).collect();
        let node = Node::new(config, Boot(boot), boot).unwrap();
        let handshake = HandshakeConfig::new(node.member().clone(), addr, "c", &Cookie::new(cookie).unwrap()).unwrap();
        self.started += 1;

        let links = Links::new(handshake, [self.started; 32]);
        self.processes.insert(addr.into(), Process { node, links, events: Vec::new() });
    }

    /// Two nodes that dial each other simultaneously.
    fn pair(piece: Option<usize>) -> Net {
        let mut net = Net { piece, ..Net::default() };
        net.start("a", "a", 5, SECRET, &["b"]);
        net.start("b", "b", 5, SECRET, &["a"]);
        net.run_for(3_000);
        net
    }

    fn kill(&mut self, addr: &str) {
        self.processes.remove(addr);
        for end in self.streams.keys().filter(|end| end.0 == addr).cloned().collect::<Vec<_>>() {
            self.close(&end);
        }
    }

    fn close(&mut self, end: &End) {
        let Some(other) = self.streams.remove(end) else { return };
        self.streams.remove(&other);
        if let Some(process) = self.processes.get_mut(&other.0) {
            process.links.closed(other.1);
        }
    }

    fn run_for(&mut self, millis: u64) {
        for _ in 0..millis {
            self.now += Duration::from_millis(1);
            for addr in &self.processes.keys().cloned().collect::<Vec<_>>() {
                self.turn(addr);
            }
        }
    }

    fn turn(&mut self, addr: &str) {
        let now = self.now;
        let Process { node, links, events } = self.processes.get_mut(addr).unwrap();
        let mut tick = Some(Input::Tick);
        while let Some(input) = links.next_input().or_else(|| tick.take()) {
            if let Input::Link(event) = &input {
                events.push(event.clone());
            }

            let mut effects = Effects::new();
            node.step(now, input, &mut effects);
            for effect in effects {
                drop(links.apply(now, node, effect));
            }
        }

        let mut written = Vec::new();
        links.write(now, |link, bytes| {
            let Some(to) = self.streams.get(&(addr.into(), link)).filter(|_| !self.full.contains(addr)) else {
                return 0;
            };
            let len = bytes.len().min(self.piece.unwrap_or(usize::MAX));
            written.push((to.clone(), bytes[..len].to_vec()));
            len
        });

        let jobs: Vec<Socket> = std::iter::from_fn(|| links.socket()).collect();
        for ((to, link), bytes) in written {
            let Process { node, links, .. } = self.processes.get_mut(&to).unwrap();
            links.received(node, link, &bytes);
        }

        for job in jobs {
            match job {
                Socket::Close(link) => self.close(&(addr.into(), link)),
                Socket::Connect(link, to) => self.connect((addr.into(), link), &to),
            }
        }
    }

    fn connect(&mut self, from: End, to: &str) {
        let to = match (to, self.balanced.len()) {
            ("balancer", 1) => self.balanced[0],
            ("balancer", _) => self.balanced.remove(0),
            _ => to,
        };

        match self
            .processes
            .get_mut(to)
            .and_then(|there| there.links.accepted(self.now, &there.node))
        {
            Some(link) => self
                .streams
                .extend([(from.clone(), (to.into(), link)), ((to.into(), link), from)]),
            None => self.processes.get_mut(&from.0).unwrap().links.refused(from.1),
        }
    }

    fn up(&self, addr: &str) -> usize {
        self.processes[addr]
            .node
            .members()
            .iter()
            .filter(|info| info.state == MemberState::Up)
            .count()
    }

    fn saw(&self, addr: &str, wanted: impl Fn(&LinkEvent) -> bool) -> usize {
        self.processes[addr].events.iter().filter(|event| wanted(event)).count()
    }

    fn flood(&mut self, from: &str, to: &str) {
        let to = self.processes[to].node.member().clone();
        let Process { node, links, .. } = self.processes.get_mut(from).unwrap();
        let body = HubMessage::CallReply { number: 1, reply: Ok(Bytes::from(vec![0; 256 << 10])) };
        let send = Effect::Send { to, lane: Lane::Mail, message: Packet(Message::Hub { hub: hub_id(), body }) };
        for _ in 0..40 {
            drop(links.apply(self.now, node, send.clone()));
        }
    }
}

const SECRET: &str = "a secret of the cluster";

fn failed(why: DialFailure) -> impl Fn(&LinkEvent) -> bool {
    move |event| matches!(event, LinkEvent::Failed { reason, .. } if *reason == why)
}

#[test]
fn simultaneous_dials_leave_one_link() {
    for piece in [None, Some(1)] {
        let mut net = Net::pair(piece);
        assert_eq!((net.up("a"), net.up("b"), net.streams.len()), (2, 2, 2));
        let streams = net.streams.clone();
        net.run_for(10_000);
        assert_eq!(net.streams, streams);
    }
}

#[test]
fn killed_node_rejoins_with_clock_set_back() {
    let mut net = Net::pair(None);
    net.kill("b");
    net.run_for(100);
    assert!(net.up("a") == 1 && net.saw("a", failed(DialFailure::Refused)) > 0);

    net.start("b", "b", 1, SECRET, &["a"]);
    net.run_for(10_000);
    assert_eq!((net.up("a"), net.up("b")), (2, 2));
    assert!(net.processes["b"].node.member().boot > Boot(5));
    assert!(net.saw("b", |event| matches!(event, LinkEvent::Up { .. })) < 10);
}

#[test]
fn wrong_cookie_and_duplicate_name_are_rejected() {
    let mut net = Net::pair(None);
    net.start("c", "c", 1, "another secret", &["a"]);
    net.start("b", "second", 9, SECRET, &["a"]);
    net.run_for(2_000);
    assert_eq!((net.up("a"), net.up("c"), net.up("second")), (2, 1, 1));
    assert!(net.saw("c", failed(DialFailure::Rejected)) > 0);
    assert!(
        net.saw("second", |event| matches!(event, LinkEvent::Failed { node: Some(name), .. } if *name == node("b")))
            > 1,
        "a process whose name is taken keeps dialling"
    );
}

#[test]
fn only_one_of_two_simultaneous_namesakes_gets_a_link() {
    for delay in 0..4 {
        let mut net = Net::default();
        net.start("a", "a", 5, SECRET, &[]);
        net.start("b", "first", 5, SECRET, &["a"]);
        net.run_for(delay);
        net.start("b", "second", 9, SECRET, &["a"]);
        net.run_for(2_000);
        assert_eq!(net.saw("a", |event| matches!(event, LinkEvent::Up { .. })), 1, "{delay}");
    }
}

#[test]
fn a_joiner_that_reaches_itself_through_a_balancer_looks_further() {
    let mut net = Net { balanced: [["b"; 15].as_slice(), &["a"]].concat(), ..Net::default() };
    net.start("a", "a", 5, SECRET, &[]);
    net.start("b", "b", 5, SECRET, &["balancer"]);

    let Process { node, links, .. } = net.processes.get_mut("b").unwrap();
    let request = Request::open_hub(config(&[]));
    let mut effects = Effects::new();
    node.step(net.now, Input::Request { id: RequestId(1), request }, &mut effects);

    for effect in effects {
        drop(links.apply(net.now, node, effect));
    }
    net.run_for(2_500);
    assert_eq!(net.up("b"), 2, "the search would end without the cluster");

    net.run_for(10_000);
    assert_eq!((net.processes["b"].node.hub(&hub_id()).unwrap().phase(), net.streams.len()), (Phase::Ready, 2));
}

#[test]
fn congestion_and_drain_are_reported_once() {
    let mut net = Net::pair(None);
    net.full.insert("a".into());
    net.flood("a", "b");
    net.run_for(10);

    let seen = |net: &Net| {
        let congested = net.saw("a", |event| matches!(event, LinkEvent::Congested { .. }));
        (congested, net.saw("a", |event| matches!(event, LinkEvent::Drained { .. })))
    };
    assert_eq!(seen(&net), (1, 0));

    net.full.clear();
    net.run_for(10);
    assert_eq!(seen(&net), (1, 1));
}

#[test]
fn idle_connections_give_way_to_new_ones() {
    let mut net = Net::pair(None);
    let Process { node, links, .. } = net.processes.get_mut("a").unwrap();
    let strangers: Vec<LinkId> = std::iter::from_fn(|| links.accepted(net.now, node)).take(1_000).collect();
    assert!(links.accepted(net.now + std::time::Duration::from_secs(1), node).is_some());
    assert_eq!((links.socket(), links.socket()), (Some(Socket::Close(strangers[0])), None));
}

#[test]
fn unauthenticated_links_are_limited_and_closed() {
    let mut net = Net::pair(None);
    let Process { node, links, .. } = net.processes.get_mut("a").unwrap();
    let strangers: Vec<LinkId> = std::iter::from_fn(|| links.accepted(net.now, node)).take(1_000).collect();
    assert_eq!(strangers.len(), 128);

    links.received(node, strangers[0], b"GET / HTTP/1.1\r\n");
    links.write(net.now, |_, bytes| bytes.len());
    assert_eq!((links.socket(), links.socket()), (Some(Socket::Close(strangers[0])), None));

    links.write(links.next_timeout().unwrap(), |_, bytes| bytes.len());
    assert_eq!(std::iter::from_fn(|| links.socket()).count(), 127);
}

#[test]
fn the_rest_of_a_large_frame_is_read_in_place() {
    use bytes::BufMut;
    use process_hub_core::wire::FrameReader;

    let payload = Vec::from_iter((0..=250).cycle().take(100_000));
    let mut frames = FrameReader::new();
    assert!(frames.rest_of_frame(0).is_none());
    frames.push(&100_000_u32.to_be_bytes());
    assert!(frames.rest_of_frame(100_001).is_none());
    let mut read = 0;
    while let Some(mut rest) = frames.rest_of_frame(0) {
        let room = rest.chunk_mut().len();
        assert!((1..=64 + 4 * read).contains(&room), "{room} bytes of room after {read}");
        rest.put_slice(&payload[read..read + room]);
        read += room;
    }
    assert!(frames.next().unwrap().unwrap() == payload);
    frames.push(&u32::MAX.to_be_bytes());
    assert!(frames.rest_of_frame(0).is_none());
}
