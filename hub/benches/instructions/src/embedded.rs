//! Calls on two embedded nodes, one at a time. Each call needs its own pumps.

use std::time::Duration;

use process_hub::core::config::{HubConfig, NodeConfig};
use process_hub::core::driver::{Effect, Reply};
use process_hub::core::id::Boot;
use process_hub::core::links::LinkId;
use process_hub::core::spec::ChildSpec;
use process_hub::core::wire::Cookie;
use process_hub_embed::{Children, Embedded, Instance, Setup, SocketEvent, Sockets};

use crate::{CALLS, Result, counted};

const TIMEOUT: Duration = Duration::from_secs(5);

type Outcome<T> = std::result::Result<T, Box<dyn std::error::Error>>;

struct Echoes;

impl Children for Echoes {
    type Child = ();

    fn start(&mut self, _: &Instance) -> Outcome<()> {
        Ok(())
    }

    fn handle(&mut self, (): &mut (), message: &[u8]) -> Outcome<Vec<u8>> {
        Ok(message.into())
    }

    fn save(&mut self, (): &mut ()) -> Outcome<Vec<u8>> {
        Ok(Vec::new())
    }

    fn load(&mut self, (): &mut (), _: &[u8]) -> Outcome<()> {
        Ok(())
    }
}

/// The one connection, which n2 dials.
#[derive(Default)]
struct Wire {
    /// The node whose turn it is.
    node: usize,
    links: [Option<LinkId>; 2],
    incoming: [Vec<u8>; 2],
}

impl Sockets for Wire {
    fn accept(&mut self, name: &mut dyn FnMut() -> Option<LinkId>) {
        if let (0, [accepted @ None, Some(_)]) = (self.node, &mut self.links) {
            *accepted = name();
        }
    }

    fn poll(&mut self, report: &mut dyn FnMut(SocketEvent<'_>)) {
        let bytes = &mut self.incoming[self.node];
        if let Some(link) = self.links[self.node].filter(|_| !bytes.is_empty()) {
            report(SocketEvent::Received(link, bytes));
            bytes.clear();
        }
    }

    fn connect(&mut self, link: LinkId, _: &str) {
        self.links[self.node].get_or_insert(link);
    }

    fn write(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        if self.links[self.node] != Some(link) {
            return 0;
        }
        self.incoming[1 - self.node].extend(bytes);
        bytes.len()
    }

    fn close(&mut self, _: LinkId) {}
}

struct Cluster {
    nodes: [Embedded<()>; 2],
    wire: Wire,
}

impl Cluster {
    /// Returns whether a call has succeeded.
    fn pump(&mut self, node: usize, elapsed: Duration) -> Result<bool> {
        self.wire.node = node;
        let now = self.nodes[node].now() + elapsed;
        let effects = self.nodes[node].pump(now, &mut self.wire, &mut Echoes)?;
        Ok(effects
            .iter()
            .any(|effect| matches!(effect, Effect::Reply { reply: Reply::Call(Ok(_)), .. })))
    }

    fn settle(&mut self) -> Result<()> {
        (0..1_000).try_for_each(|turn| self.pump(turn % 2, Duration::from_millis(10)).map(drop))
    }
}

fn open(name: &str, join: &[&str], has_child: bool) -> Result<Embedded<()>> {
    let mut config = NodeConfig::new(name.parse()?, name);
    config.join = join.iter().map(|addr| (*addr).into()).collect();
    config.weight = has_child.into();

    let hub = HubConfig::new("bench".parse()?);
    let cookie = Cookie::new("the secret of a benchmark's cluster")?;
    Ok(Embedded::without_disk(Setup::with_seed(config, hub, cookie, Boot(1), [name.as_bytes()[1]; 32]))?)
}

/// Calls a child on `node`.
pub fn calls(node: &str) -> Result<usize> {
    let nodes = [open("n1", &[], node == "n1")?, open("n2", &["n1"], node == "n2")?];
    let mut cluster = Cluster { nodes, wire: Wire::default() };
    cluster.settle()?;

    let spec = ChildSpec::new("c".parse()?, "echo".parse()?, []);
    cluster.nodes[0].start([spec.clone()]);
    cluster.settle()?;

    counted(&mut || {
        for _ in 0..CALLS {
            cluster.nodes[0].call(spec.id.clone(), "message", TIMEOUT);
            if node == "n2" {
                cluster.pump(0, Duration::ZERO)?;
                cluster.pump(1, Duration::ZERO)?;
            }
            assert!(cluster.pump(0, Duration::ZERO)?, "a call is not answered");
        }
        Ok(())
    })?;
    Ok(CALLS)
}
