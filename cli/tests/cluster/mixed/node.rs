//! A node that drives only the core, on non-blocking sockets in a thread of its own.

use std::collections::{BTreeMap, VecDeque};
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use process_hub_core::config::NodeConfig;
use process_hub_core::driver::{Effect, Effects, Input, Reply, Request};
use process_hub_core::id::{Boot, RequestId};
use process_hub_core::links::{Links, Socket};
use process_hub_core::wire::{Cookie, HandshakeConfig};
use process_hub_core::{Node, Time};

use crate::support::WAIT_TIMEOUT;

type Asked = (Request, Sender<Reply>);

/// The node ends when this is dropped.
pub(super) struct Embedded(Sender<Asked>);

impl Embedded {
    /// `children` gets the effects that are not the network's, and returns the answer, if any.
    pub(super) fn start(
        mut config: NodeConfig,
        children: impl FnMut(Effect) -> Option<Input> + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        config.advertise = listener.local_addr().unwrap().to_string().into();
        let (requests, asked) = mpsc::channel();
        thread::spawn(move || drive(config, &listener, &asked, children));
        Self(requests)
    }

    pub(super) fn ask(&self, request: Request) -> Reply {
        let (caller, reply) = mpsc::channel();
        self.0.send((request, caller)).unwrap();
        reply.recv_timeout(WAIT_TIMEOUT).unwrap()
    }
}

fn drive(
    config: NodeConfig,
    listener: &TcpListener,
    asked: &Receiver<Asked>,
    mut children: impl FnMut(Effect) -> Option<Input>,
) {
    let addr = config.advertise.clone();
    let cookie = Cookie::new(crate::support::user_cookie()).unwrap();
    let began = Instant::now();
    let mut node = Node::new(config, Boot(1), 1).unwrap();
    let mut links = Links::new(HandshakeConfig::new(node.member().clone(), addr, "default", &cookie).unwrap(), [1; 32]);
    let mut sockets = BTreeMap::new();
    let mut inputs = VecDeque::new();
    let mut callers = Vec::new();
    loop {
        match asked.recv_timeout(Duration::from_millis(2)) {
            Ok((request, caller)) => {
                inputs.push_back(Input::Request { id: RequestId(callers.len() as u64), request });
                callers.push(caller);
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }

        let now = Time::ZERO + began.elapsed();
        while let Ok((socket, _)) = listener.accept() {
            sockets.extend(links.accepted(now, &node).zip(Some(prepared(socket))));
        }

        for (link, socket) in &mut sockets {
            let mut buffer = [0; 16 << 10];
            match socket.read(&mut buffer) {
                Ok(len @ 1..) => links.received(&node, *link, &buffer[..len]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                _ => links.closed(*link),
            }
        }

        let mut tick = Some(Input::Tick);
        let mut effects = Effects::new();
        while let Some(input) = inputs.pop_front().or_else(|| links.next_input()).or_else(|| tick.take()) {
            node.step(now, input, &mut effects);
            for effect in effects.drain().filter_map(|effect| links.apply(now, &node, effect)) {
                match effect {
                    Effect::Reply { id, reply } => drop(callers[usize::try_from(id.0).unwrap()].send(reply)),
                    other => inputs.extend(children(other)),
                }
            }
        }

        while let Some(job) = links.socket() {
            match job {
                Socket::Close(link) => drop(sockets.remove(&link)),
                Socket::Connect(link, addr) => match TcpStream::connect(addr.as_str()) {
                    Ok(socket) => drop(sockets.insert(link, prepared(socket))),
                    Err(_) => links.refused(link),
                },
            }
        }
        links.write(now, |link, bytes| sockets.get_mut(&link).and_then(|socket| socket.write(bytes).ok()).unwrap_or(0));
    }
}

fn prepared(socket: TcpStream) -> TcpStream {
    socket.set_nonblocking(true).unwrap();
    // A socket that has failed already may reject this, and the next read reports the failure.
    let _ = socket.set_nodelay(true);
    socket
}
