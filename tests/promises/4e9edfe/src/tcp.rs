//! The driver on loopback TCP: a thread for each connection, and handshakes and frames from `wire`.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use process_hub_core::id::{Addr, Member};
use process_hub_core::request::{Reply, Request};
use process_hub_core::wire::{self, Cookie, FrameReader, Handshake, HandshakeConfig, Nonce, Peer, Step};
use process_hub_core::{DialFailure, Effect, Input, LinkEvent, Message, Time};

use crate::Outcome;
use crate::driver::{Driver, TIMEOUT, node_config};

const TICK: Duration = Duration::from_millis(5);

/// A node whose threads run until the process ends.
#[derive(Clone)]
pub struct TcpNode {
    /// The address of its listener.
    pub addr: String,
    handshake: HandshakeConfig,
    began: Instant,
    state: Arc<Mutex<State>>,
}

struct State {
    driver: Driver,
    links: BTreeMap<Member, Link>,
}

struct Link {
    socket: Arc<TcpStream>,
    dialled: bool,
}

impl TcpNode {
    /// Starts a node of the cluster `default` on a free port.
    pub fn start(name: &str, join: &[&str], cookie: &str) -> Outcome<TcpNode> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let addr = listener.local_addr()?.to_string();
        let driver = Driver::new(node_config(name, &addr, join), None);
        let handshake = HandshakeConfig::new(driver.node.member().clone(), &addr, "default", &Cookie::new(cookie)?)?;
        let state = Arc::new(Mutex::new(State { driver, links: BTreeMap::new() }));
        let node = TcpNode { addr, handshake, began: Instant::now(), state };
        node.spawn(move |node| {
            for socket in listener.incoming().flatten() {
                node.spawn(move |node| drop(node.serve(socket, None)));
            }
        });
        node.spawn(|node| {
            loop {
                node.step(&mut node.lock(), Input::Tick);
                thread::sleep(TICK);
            }
        });
        Ok(node)
    }

    /// Waits until `check` returns a value.
    pub fn wait_for<T>(&self, goal: &str, mut check: impl FnMut(&mut Driver) -> Option<T>) -> T {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(value) = check(&mut self.lock().driver) {
                return value;
            }
            assert!(Instant::now() < deadline, "timed out: {goal}");
            thread::sleep(TICK);
        }
    }

    /// Makes a request and waits for its reply.
    pub fn ask(&self, request: Request) -> Reply {
        let id = self.lock().driver.request(request);
        self.wait_for("a reply", |driver| driver.replies.remove(&id))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn spawn(&self, work: impl FnOnce(TcpNode) + Send + 'static) {
        let node = self.clone();
        thread::spawn(move || work(node));
    }

    fn step(&self, state: &mut State, input: Input) {
        for effect in state.driver.step(Time::ZERO + self.began.elapsed(), input) {
            match effect {
                Effect::Send { to, lane: _, message } => state.links.get(&to).into_iter().for_each(|link| {
                    link.send(&message);
                }),
                Effect::Dial { addr } => self.spawn(|node| node.dial(addr)),
                // The connection's thread then reports `LinkEvent::Down`.
                Effect::Hangup { member, reason: _ } => state.links.get(&member).into_iter().for_each(Link::close),
                _ => {}
            }
        }
    }

    fn dial(&self, addr: Addr) {
        let reason = match TcpStream::connect(addr.as_str()).map(|socket| self.serve(socket, Some(addr.clone()))) {
            Ok(Ok(())) => return,
            Ok(Err(_)) => DialFailure::Rejected,
            Err(_) => DialFailure::Refused,
        };
        self.step(&mut self.lock(), Input::Link(LinkEvent::Failed { addr, reason, node: None }));
    }

    /// Serves one connection until it closes. Fails if the handshake does.
    fn serve(&self, socket: TcpStream, dialled: Option<Addr>) -> Outcome {
        let (socket, mut frames) = (Arc::new(socket), FrameReader::new());
        socket.set_nodelay(true)?;
        let peer = self.shake_hands(&socket, &mut frames, dialled.is_some())?;
        let member = peer.member.clone();
        self.open(Link { socket: socket.clone(), dialled: dialled.is_some() }, peer, dialled);
        loop {
            let (frame, mut state) = (read_frame(&socket, &mut frames), self.lock());
            if !state.links.get(&member).is_some_and(|link| Arc::ptr_eq(&link.socket, &socket)) {
                return Ok(());
            }
            let Ok(bytes) = frame else {
                state.links.remove(&member);
                self.step(&mut state, Input::Link(LinkEvent::Down { member }));
                return Ok(());
            };
            self.step(&mut state, Input::Frame { from: member.clone(), bytes });
        }
    }

    fn shake_hands(&self, socket: &TcpStream, frames: &mut FrameReader, dialled: bool) -> Outcome<Peer> {
        let random = RandomState::new();
        let nonce: Nonce = std::array::from_fn(|at| random.hash_one(at) as u8);
        let mut handshake = if dialled {
            let (handshake, hello) = Handshake::initiator(self.handshake.clone(), nonce)?;
            write_frame(socket, &hello)?;
            handshake
        } else {
            Handshake::responder(self.handshake.clone(), nonce)
        };
        loop {
            match handshake.handle(&read_frame(socket, frames)?, |node| self.lock().driver.node.known_boot(node))? {
                Step::Send(send) => write_frame(socket, &send)?,
                Step::Done { send, peer } => {
                    send.map_or(Ok(()), |send| write_frame(socket, &send))?;
                    return Ok(peer);
                }
            }
        }
    }

    /// If two nodes dial each other at once, both keep the link that the node with the lower name dialled.
    fn open(&self, link: Link, Peer { member, addr, known, version: _ }: Peer, dialled: Option<Addr>) {
        let mut state = self.lock();
        let is_lower = state.driver.node.member().node < member.node;
        let stays = |old: &Link| {
            if old.dialled == link.dialled {
                old.dialled
            } else {
                old.dialled == is_lower
            }
        };
        if state.links.get(&member).is_some_and(stays) {
            link.close();
            if let Some(addr) = dialled {
                let failed = LinkEvent::Failed { addr, reason: DialFailure::Duplicate, node: Some(member.node) };
                self.step(&mut state, Input::Link(failed));
            }
            return;
        }
        link.send(&Message::Keepalive);
        state.links.insert(member.clone(), link).iter().for_each(Link::close);
        self.step(&mut state, Input::Link(LinkEvent::Up { member, addr, dialled, known }));
    }
}

impl Link {
    fn send(&self, message: &Message) {
        let mut bytes = Vec::new();
        wire::encode(message, &mut bytes).unwrap();
        if write_frame(&self.socket, &bytes).is_err() {
            self.close();
        }
    }

    fn close(&self) {
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

fn write_frame(mut socket: &TcpStream, payload: &[u8]) -> Outcome {
    let mut frame = Vec::new();
    wire::write_frame(payload, &mut frame)?;
    Ok(socket.write_all(&frame)?)
}

fn read_frame(mut socket: &TcpStream, frames: &mut FrameReader) -> Outcome<Bytes> {
    let mut buffer = [0; 4096];
    loop {
        if let Some(frame) = frames.next()? {
            return Ok(frame);
        }
        match socket.read(&mut buffer)? {
            0 => return Err("the connection is closed".into()),
            len => frames.push(&buffer[..len]),
        }
    }
}
