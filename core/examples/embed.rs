//! The core in a custom event loop: mio, TCP with the real handshake, and one thread for each node.
//!
//! [`Driver`] is all the code that an embedder has to write. In this example a child is only an entry in a map, and
//! does no work. The rest of the file is a demo: three nodes share twelve children, one node is killed, and the others
//! take over its children.
//!
//! ```sh
//! cargo run -p process-hub-core --example embed
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};
use process_hub_core::config::{HubConfig, NodeConfig};
use process_hub_core::driver::{ChildEvent, Effect, Effects, Input, Request};
use process_hub_core::id::{Boot, ChildId, HubId, Kind, NodeId, RequestId};
use process_hub_core::links::{LinkId, Links, Socket};
use process_hub_core::request::StartOptions;
use process_hub_core::spec::ChildSpec;
use process_hub_core::wire::{Cookie, HandshakeConfig};
use process_hub_core::{ExitReason, Node, Time};

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// One node, its sockets and its children.
struct Driver {
    node: Node,
    links: Links,
    poll: Poll,
    listener: TcpListener,
    sockets: BTreeMap<LinkId, TcpStream>,
    began: Instant,
    /// The instances that run on this node, by sequence number.
    running: BTreeMap<u64, ChildId>,
    /// Requests and child events that the node has yet to handle.
    inputs: VecDeque<Input>,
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
        let (sockets, running, inputs) = Default::default();
        Ok(Driver { node, links, poll, listener, sockets, began: Instant::now(), running, inputs })
    }

    fn now(&self) -> Time {
        Time::ZERO + self.began.elapsed()
    }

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

    fn carry_out(&mut self, effect: Effect) {
        match self.links.apply(self.now(), &self.node, effect) {
            Some(Effect::Start { hub, spec, pid, .. }) => {
                self.running.insert(pid.sequence, spec.id.clone());
                self.inputs.push_back(Input::Child { hub, sequence: pid.sequence, event: ChildEvent::Started });
            }
            Some(Effect::Stop { hub, sequence, .. }) => {
                self.running.remove(&sequence);
                let event = ChildEvent::Exited { reason: ExitReason::Shutdown };
                self.inputs.push_back(Input::Child { hub, sequence, event });
            }
            // This example has no calls, hooks or handovers.
            _ => {}
        }
    }
}

const CHILDREN: usize = 12;

/// Runs a node until it is killed, and reports each change of its status. The `first` node also requests the start of
/// the children.
fn serve(mut driver: Driver, first: bool, killed: &AtomicBool, report: &Sender<(NodeId, Status)>) -> Outcome<()> {
    let hub = HubId::new("jobs")?;
    let request = Request::open_hub(HubConfig::new(hub.clone()));
    driver.inputs.push_back(Input::Request { id: RequestId(0), request });
    if first {
        let spec = |n| Ok(ChildSpec::new(ChildId::new(format!("c{n}"))?, Kind::new("row")?, []));
        let children = (1..=CHILDREN).map(spec).collect::<Outcome<Vec<_>>>()?;
        let request = Request::Start { hub: hub.clone(), children, options: StartOptions::default() };
        driver.inputs.push_back(Input::Request { id: RequestId(1), request });
    }
    let mut last = Status::default();
    while !killed.load(Ordering::Relaxed) {
        driver.turn(Duration::from_millis(20))?;
        let Some(hub) = driver.node.hub(&hub) else { continue };
        let running: Vec<ChildId> = driver.running.values().cloned().collect();
        let settled = hub.is_settled() && running.iter().all(|id| hub.owner(id) == Some(&driver.node.member().node));
        let status = Status { members: hub.view().len(), running, settled };
        if status != last {
            report.send((driver.node.member().node.clone(), status.clone()))?;
            last = status;
        }
    }
    Ok(())
}

/// A node's state, as reported by that node.
#[derive(Clone, Debug, Default, PartialEq)]
struct Status {
    members: usize,
    running: Vec<ChildId>,
    /// Whether the node has nothing left to move, start or stop, all members agree on the membership, and the node runs
    /// only children that are assigned to it.
    settled: bool,
}

type Statuses = BTreeMap<NodeId, Status>;

/// Collects status reports in `all` until `done` returns true.
fn until(told: &Receiver<(NodeId, Status)>, all: &mut Statuses, done: impl Fn(&Statuses) -> bool) -> Outcome<()> {
    while !done(all) {
        let (node, status) = told.recv_timeout(Duration::from_secs(30)).map_err(|_| format!("stuck at {all:?}"))?;
        all.insert(node, status);
    }
    Ok(())
}

fn show(heading: &str, all: &Statuses) {
    println!("{heading}:");
    for (node, status) in all {
        println!("  {node} sees {} members and runs {:?}", status.members, status.running);
    }
}

/// Runs the demo. Each of the three nodes has its own thread and talks to the others only over TCP.
pub(crate) fn story() -> Outcome<()> {
    let (tell, told) = mpsc::channel();
    let (killed, cookie) = ([(); 3].map(|()| AtomicBool::new(false)), Cookie::new("the secret of this example")?);
    thread::scope(|scope| {
        let (mut join, mut nodes) = (Vec::new(), Vec::new());
        for (name, killed) in ["n1", "n2", "n3"].into_iter().zip(&killed) {
            let listener = TcpListener::bind("127.0.0.1:0".parse()?)?;
            let (addr, first, tell) = (listener.local_addr()?, join.is_empty(), tell.clone());
            let driver = Driver::new(name, listener, &join, &cookie)?;
            join.push(addr);
            nodes.push(scope.spawn(move || serve(driver, first, killed, &tell)));
        }
        let story = watch(&told, || killed[2].store(true, Ordering::Relaxed));
        killed.iter().for_each(|killed| killed.store(true, Ordering::Relaxed));
        for node in nodes {
            node.join().map_err(|_| "a node has panicked")??;
        }
        story
    })
}

fn watch(told: &Receiver<(NodeId, Status)>, kill_n3: impl FnOnce()) -> Outcome<()> {
    let share = |all: &Statuses, nodes| {
        let statuses = || all.values().take(nodes);
        let is_ready = |status: &Status| status.members == nodes && status.settled && !status.running.is_empty();
        all.len() == 3
            && statuses().all(is_ready)
            && statuses().map(|status| status.running.len()).sum::<usize>() == CHILDREN
    };
    let mut all = Statuses::new();
    until(told, &mut all, |all| share(all, 3))?;
    show("all have met and share the children", &all);
    kill_n3();
    let killed = Instant::now();
    until(told, &mut all, |all| share(all, 2))?;
    all.pop_last();
    show(&format!("n3 was killed; {} ms later the others have taken over", killed.elapsed().as_millis()), &all);
    Ok(())
}

#[allow(dead_code, reason = "the test calls the story")]
fn main() -> Outcome<()> {
    story()
}
