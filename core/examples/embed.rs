//! The core in a custom event loop, on mio: three nodes share twelve counters, one node is killed, and the others take
//! over its children. `docs/tutorial-core.md` builds this program step by step.
//!
//! ```sh
//! cargo run -p process-hub-core --example embed
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime};

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};
use process_hub_core::config::{HubConfig, NodeConfig};
use process_hub_core::driver::{ChildEvent, Effect, Effects, Input, Reply, Request};
use process_hub_core::id::{Boot, ChildId, HubId, Kind, NodeId, RequestId};
use process_hub_core::links::{LinkId, Links, Socket};
use process_hub_core::request::{StartOptions, Target};
use process_hub_core::spec::ChildSpec;
use process_hub_core::wire::{Cookie, HandshakeConfig};
use process_hub_core::{ExitReason, Hub, Node, Time};

type Outcome<T> = Result<T, Box<dyn Error>>;

const TIMEOUT: Duration = Duration::from_secs(60);

/// One node, its sockets and its children.
struct Driver {
    node: Node,
    links: Links,
    poll: Poll,
    listener: TcpListener,
    sockets: BTreeMap<LinkId, TcpStream>,
    began: Instant,
    /// The instances that run on this node, by sequence number.
    counters: BTreeMap<u64, usize>,
    /// Requests and child events that the node has yet to handle.
    inputs: VecDeque<Input>,
    requests: u64,
    replies: BTreeMap<RequestId, Reply>,
}

impl Driver {
    fn new(name: &str, mut listener: TcpListener, join: &[SocketAddr], cookie: &Cookie) -> Outcome<Driver> {
        let (addr, poll, mut seed) = (listener.local_addr()?.to_string(), Poll::new()?, [0; 32]);
        poll.registry().register(&mut listener, Token(0), Interest::READABLE)?;
        getrandom::fill(&mut seed)?;
        let mut config = NodeConfig::new(NodeId::new(name)?, &addr);
        config.join = join.iter().map(|addr| addr.to_string().into()).collect();
        let boot = Boot(u64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_micros())?);
        let node = Node::new(config, boot, getrandom::u64()?)?;
        let links = Links::new(HandshakeConfig::new(node.member().clone(), addr, "example", cookie)?, seed);
        let (sockets, counters, inputs, requests, replies) = Default::default();
        Ok(Driver { node, links, poll, listener, sockets, began: Instant::now(), counters, inputs, requests, replies })
    }

    fn now(&self) -> Time {
        Time::ZERO + self.began.elapsed()
    }

    fn request(&mut self, request: Request) -> RequestId {
        self.requests += 1;
        self.inputs.push_back(Input::Request { id: RequestId(self.requests), request });
        RequestId(self.requests)
    }
}

impl Driver {
    /// Runs one iteration of the event loop, blocking for at most `most`.
    fn turn(&mut self, most: Duration) -> Outcome<()> {
        let due = self.node.next_timeout().into_iter().chain(self.links.next_timeout()).min();
        let mut events = Events::with_capacity(64);
        self.poll.poll(&mut events, Some(due.map_or(most, |due| due.since(self.now()).min(most))))?;
        while let Ok((socket, _)) = self.listener.accept() {
            self.links.accepted(self.now(), &self.node).map_or(Ok(()), |link| self.register(link, socket))?;
        }
        events.iter().for_each(|event| self.read(LinkId(event.token().0 as u64)));

        let (mut tick, mut effects) = (Some(Input::Tick), Effects::new());
        while let Some(input) = self.inputs.pop_front().or_else(|| self.links.next_input()).or_else(|| tick.take()) {
            self.node.step(self.now(), input, &mut effects);
            effects.drain().for_each(|effect| self.carry_out(effect));
        }

        let (now, Driver { links, sockets, .. }) = (self.now(), &mut *self);
        // Write only to connected sockets. A write to any other would consume the error of a refused connection, which
        // `read` needs to see.
        let connected = |link| sockets.get(&link).filter(|socket| socket.peer_addr().is_ok());
        links.write(now, |link, bytes| connected(link).and_then(|mut socket| socket.write(bytes).ok()).unwrap_or(0));
        while let Some(job) = self.links.socket() {
            match job {
                Socket::Close(link) => drop(self.sockets.remove(&link)),
                Socket::Connect(link, addr) => match addr.parse().ok().map(TcpStream::connect) {
                    Some(Ok(socket)) => self.register(link, socket)?,
                    Some(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => self.links.refused(link),
                    _ => self.links.closed(link),
                },
            }
        }
        Ok(())
    }

    fn register(&mut self, link: LinkId, mut socket: TcpStream) -> Outcome<()> {
        // Ignore the result: some systems reject `set_nodelay` on a socket that has already failed, and `read` reports
        // that failure.
        let _ = socket.set_nodelay(true);
        self.poll.registry().register(
            &mut socket,
            Token(link.0.try_into()?),
            Interest::READABLE | Interest::WRITABLE,
        )?;
        self.sockets.insert(link, socket);
        Ok(())
    }

    fn read(&mut self, link: LinkId) {
        let mut buffer = [0; 16 << 10];
        while let Some(socket) = self.sockets.get_mut(&link) {
            match socket.read(&mut buffer).map_err(|error| error.kind()) {
                Ok(len @ 1..) => self.links.received(&self.node, link, &buffer[..len]),
                Err(ErrorKind::WouldBlock | ErrorKind::NotConnected) => return,
                Err(ErrorKind::ConnectionRefused) => return self.links.refused(link),
                _ => return self.links.closed(link),
            }
        }
    }
}

impl Driver {
    fn carry_out(&mut self, effect: Effect) {
        match self.links.apply(self.now(), &self.node, effect) {
            Some(Effect::Start { hub, pid, .. }) => {
                self.counters.insert(pid.sequence, 0);
                self.inputs.push_back(Input::Child { hub, sequence: pid.sequence, event: ChildEvent::Started });
            }
            Some(Effect::Stop { hub, sequence, .. }) => {
                self.counters.remove(&sequence);
                let event = ChildEvent::Exited { reason: ExitReason::Shutdown };
                self.inputs.push_back(Input::Child { hub, sequence, event });
            }
            Some(Effect::Deliver { hub, sequence, call: Some(call), .. }) => {
                let Some(count) = self.counters.get_mut(&sequence) else { return };
                *count += 1;
                let event = ChildEvent::Replied { call, reply: Ok(count.to_string().into()) };
                self.inputs.push_back(Input::Child { hub, sequence, event });
            }
            Some(Effect::Reply { id, reply }) => drop(self.replies.insert(id, reply)),
            // This example has no casts, hooks or handovers.
            _ => {}
        }
    }
}

/// Gives the nodes turns until `done` returns true.
fn until(nodes: &mut [Driver], done: impl Fn(&[Driver]) -> bool) -> Outcome<()> {
    let began = Instant::now();
    while !done(nodes) {
        assert!(began.elapsed() < TIMEOUT, "the cluster is stuck");
        nodes.iter_mut().try_for_each(|node| node.turn(Duration::from_millis(1)))?;
    }
    Ok(())
}

/// Makes a request through the first node, and waits for its reply.
fn ask(nodes: &mut [Driver], request: Request) -> Outcome<Reply> {
    let id = nodes[0].request(request);
    until(nodes, |nodes| nodes[0].replies.contains_key(&id))?;
    Ok(nodes[0].replies.remove(&id).ok_or("no reply")?)
}

/// Waits until the nodes see each other and run these children, then calls each child. Returns the sum of the replies.
fn call_all(nodes: &mut [Driver], hub: &HubId, ids: &[ChildId]) -> Outcome<usize> {
    until(nodes, |nodes| {
        let is_settled = |hub: &Hub| hub.readiness().is_ok() && hub.is_settled() && hub.view().len() == nodes.len();
        nodes.iter().all(|driver| driver.node.hub(hub).is_some_and(is_settled))
            && nodes.iter().map(|driver| driver.counters.len()).sum::<usize>() == ids.len()
    })?;
    let mut sum = 0;
    for to in ids.iter().cloned().map(Target::Child) {
        match ask(nodes, Request::Call { hub: hub.clone(), to, payload: "count".into(), timeout: TIMEOUT })? {
            Reply::Call(reply) => sum += str::from_utf8(&reply?)?.parse::<usize>()?,
            other => return Err(format!("{other:?}").into()),
        }
    }
    let shares = nodes.iter().map(|it| format!("{} {:?}", it.node.member().node, it.counters.values()));
    println!("{}", shares.collect::<Vec<_>>().join("  "));
    Ok(sum)
}

fn main() -> Outcome<()> {
    let (hub, cookie) = (HubId::new("jobs")?, Cookie::new("the secret of this example")?);
    let (mut nodes, mut join) = (Vec::new(), Vec::new());
    for name in ["n1", "n2", "n3"] {
        let mut driver = Driver::new(name, TcpListener::bind("127.0.0.1:0".parse()?)?, &join, &cookie)?;
        driver.request(Request::open_hub(HubConfig::new(hub.clone())));
        join.push(driver.listener.local_addr()?);
        nodes.push(driver);
    }
    call_all(&mut nodes, &hub, &[])?;

    let ids = (1..=12).map(|n| ChildId::new(format!("c{n}"))).collect::<Result<Vec<_>, _>>()?;
    let kind = Kind::new("counter")?;
    let children = ids.iter().map(|id| ChildSpec::new(id.clone(), kind.clone(), [])).collect();
    ask(&mut nodes, Request::Start { hub: hub.clone(), children, options: StartOptions::default() })?;
    assert_eq!(call_all(&mut nodes, &hub, &ids)?, 12);

    // Dropping a driver closes its sockets, as a crash would.
    let lost = nodes.remove(2).counters.len();
    assert!(lost > 0);
    assert_eq!(call_all(&mut nodes, &hub, &ids)?, 24 - lost);
    Ok(())
}

#[test]
fn the_others_take_over_from_a_killed_node() -> Outcome<()> {
    main()
}
