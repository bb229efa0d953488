//! Fuzzes `Links` and the helpers for embedding. The first byte chooses one of three tests:
//!
//! - The bytes are the acts of a conformance test, which `Embedded` must pass.
//! - The bytes arrive on a link, before or after its handshake. The node must go on serving its own child.
//! - The bytes replace a part of a file. The node must start, or name the file.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]
#![allow(clippy::unwrap_used, reason = "a fuzz target fails by panicking")]

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::config::{HubConfig, NodeConfig};
use process_hub_core::driver::{Effect, Reply};
use process_hub_core::id::{Boot, ChildId, HubId, Kind, NodeId};
use process_hub_core::links::LinkId;
use process_hub_core::spec::ChildSpec;
use process_hub_core::wire::Cookie;
use process_hub_embed::conformance::Conformance;
use process_hub_embed::{BoxError, Children, EmbedError, Embedded, Files, Instance, Setup, SocketEvent, Sockets};

pub fn run(bytes: &[u8]) {
    match bytes {
        [0, acts @ ..] => drop(Conformance::new().bytes(acts).run(Embedded::new).unwrap()),
        [which, at, rest @ ..] if which % 2 == 1 => link(*at, usize::from(which / 2) + 1, rest),
        [which, at, rest @ ..] => file(usize::from(which / 2), usize::from(*at), rest),
        _ => {}
    }
}

struct Echo;

impl Children for Echo {
    type Child = ();

    fn start(&mut self, _: &Instance) -> Result<(), BoxError> {
        Ok(())
    }

    fn handle(&mut self, (): &mut (), message: &[u8]) -> Result<Vec<u8>, BoxError> {
        Ok(message.to_vec())
    }

    fn save(&mut self, (): &mut ()) -> Result<Vec<u8>, BoxError> {
        Ok(Vec::new())
    }

    fn load(&mut self, (): &mut (), _: &[u8]) -> Result<(), BoxError> {
        Ok(())
    }
}

/// Files whose writes succeed at once.
#[derive(Clone, Default)]
pub struct Memory(pub Arc<Mutex<BTreeMap<String, Vec<u8>>>>);

impl Files for Memory {
    fn read(&mut self, name: &str) -> Result<Option<Vec<u8>>, BoxError> {
        Ok(self.0.lock().unwrap().get(name).cloned())
    }

    fn replace(&mut self, name: &str, content: Bytes) {
        self.0.lock().unwrap().insert(name.into(), content.into());
    }

    fn outcome(&mut self, _: &str) -> Option<Result<(), BoxError>> {
        Some(Ok(()))
    }
}

/// One end of a single connection.
#[derive(Default)]
pub struct Wire {
    is_called: bool,
    link: Option<LinkId>,
    arrived: VecDeque<Vec<u8>>,
    written: Vec<u8>,
}

impl Sockets for Wire {
    fn accept(&mut self, name: &mut dyn FnMut() -> Option<LinkId>) {
        if std::mem::take(&mut self.is_called) {
            self.link = name();
        }
    }

    fn poll(&mut self, report: &mut dyn FnMut(SocketEvent<'_>)) {
        let Some(link) = self.link else { return };
        for bytes in self.arrived.drain(..) {
            report(SocketEvent::Received(link, &bytes));
        }
    }

    fn connect(&mut self, link: LinkId, _: &str) {
        self.link.get_or_insert(link);
    }

    fn write(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        if self.link == Some(link) {
            self.written.extend(bytes);
        }
        bytes.len()
    }

    fn close(&mut self, _: LinkId) {}
}

/// The setup of a node that founds its own hub at once.
pub fn setup(name: &str, boot: u8) -> Setup {
    let mut hub = HubConfig::new(HubId::new(name).unwrap());
    hub.set("partition", "majority:1").unwrap();
    hub.first_start = true;
    hub.recovery_grace = Duration::from_millis(1);

    let node = NodeConfig::new(NodeId::new(name).unwrap(), name);
    let cookie = Cookie::new("the secret of a fuzzer");
    Setup::with_seed(node, hub, cookie.unwrap(), Boot(boot.into()), [boot; 32])
}

/// Starts a child if needed, and calls it.
fn assert_serves(node: &mut Embedded<()>, wire: &mut Wire) {
    let id = ChildId::new("echo").unwrap();
    let mut start = None;
    for _ in 0..2_000 {
        if node.readiness().is_ok() && start.is_none() {
            start = Some(node.start([ChildSpec::new(id.clone(), Kind::new("echo").unwrap(), [])]));
        }

        for effect in node.pump(node.now() + Duration::from_millis(100), wire, &mut Echo).unwrap() {
            match effect {
                Effect::Reply { reply: Reply::Start(_), .. } => _ = node.call(id.clone(), "hi", Duration::MAX),
                Effect::Reply { reply, .. } => {
                    return assert_eq!((reply, node.node().breaches()), (Reply::Call(Ok("hi".into())), &[][..]));
                }
                _ => {}
            }
        }
    }
    panic!("the node does not serve: {:?}", node.readiness());
}

/// The nodes talk for some rounds, and then `bytes` arrive at the accepting one, in pieces.
fn link(rounds: u8, piece: usize, bytes: &[u8]) {
    let mut dialling = setup("b", 2);
    dialling.node.join = vec!["a".into()];

    let mut nodes = [setup("a", 1), dialling].map(|setup| Embedded::without_disk(setup).unwrap());
    let mut wires = [Wire { is_called: true, ..Wire::default() }, Wire::default()];
    for round in 0..rounds % 16 {
        let at = usize::from(1 - round % 2);
        nodes[at]
            .pump(Time::from_millis(round.into()), &mut wires[at], &mut Echo)
            .unwrap();
        let written = std::mem::take(&mut wires[at].written);
        wires[1 - at].arrived.push_back(written);
    }

    wires[0].arrived.extend(bytes.chunks(piece).map(<[u8]>::to_vec));
    assert_serves(&mut nodes[0], &mut wires[0]);
}

fn file(which: usize, at: usize, bytes: &[u8]) {
    let files = Memory::default();
    let mut node = Embedded::new(setup("a", 1), files.clone()).unwrap();
    assert_serves(&mut node, &mut Wire::default());

    let name = {
        let mut all = files.0.lock().unwrap();
        let (name, content) = all.iter_mut().nth(which % 2).unwrap();
        let at = at.min(content.len());
        content.splice(at..content.len().min(at + bytes.len() + which / 2), bytes.iter().copied());
        name.clone()
    };

    match Embedded::new(setup("a", 2), files) {
        Ok(mut node) => assert_serves(&mut node, &mut Wire::default()),
        Err(error) => assert!(matches!(&error, EmbedError::File { name: named, .. } if *named == name), "{error}"),
    }
}
