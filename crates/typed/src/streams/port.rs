//! Ports: the addresses under which the tasks of streams exchange datagrams, on one node or between two.

use std::collections::BTreeMap;
use std::task::{Context, Poll};

use bytes::Bytes;
use process_hub_core::config::limits;
use process_hub_core::id::NodeId;
use tokio::sync::mpsc;

use super::wire::{Address, Body, Datagram};
use super::{lock, pump};
use crate::child::codec;
use crate::shared::{Command, Hub};

#[derive(Debug)]
pub(super) enum Mail {
    Datagram(Address, Body),
}

/// The open ports. The channels need no bound, because a peer sends only when it is asked, or every few seconds.
#[derive(Debug, Default)]
pub(super) struct Ports {
    open: BTreeMap<u64, mpsc::UnboundedSender<Mail>>,
    is_closed: bool,
}

impl Ports {
    /// Delivers mail to a port. Returns whether the port is open.
    pub(super) fn deliver(&self, port: u64, mail: Mail) -> bool {
        self.open.get(&port).is_some_and(|port| port.send(mail).is_ok())
    }

    pub(super) fn close(&mut self) {
        *self = Self { open: BTreeMap::new(), is_closed: true };
    }
}

#[derive(Debug)]
pub(super) struct Port {
    hub: Hub,
    number: u64,
    mail: mpsc::UnboundedReceiver<Mail>,
}

impl Port {
    /// Opens a port. Its number is random, so that no datagram for an earlier incarnation of this node reaches it.
    pub(super) fn open(hub: &Hub) -> Self {
        let number = hub.runtime().random_u64();
        let (sender, mail) = mpsc::unbounded_channel();
        let mut ports = lock(&hub.0.streams.ports);
        if !ports.is_closed {
            ports.open.insert(number, sender);
        }

        Self { hub: hub.clone(), number, mail }
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    pub(super) fn send(&self, to: &Address, body: Body) {
        send(&self.hub, self.number, to, body);
    }

    /// The next mail; `None` once the hub has ended.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Mail>> {
        self.mail.poll_recv(cx)
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        lock(&self.hub.0.streams.ports).open.remove(&self.number);
    }
}

/// Sends a datagram without waiting. The caller must not hold any of the locks in `Streams`, because a datagram to this
/// node is handled at once, inside this call.
pub(super) fn send(hub: &Hub, from: u64, to: &Address, body: Body) {
    let datagram = Datagram { from, to: to.port, body };
    if to.node == hub.member().node {
        return handle(hub, to.node.clone(), datagram);
    }

    let Some(command) = command(hub, to.node.clone(), &datagram) else { return };
    if let Err(mpsc::error::TrySendError::Full(command)) = hub.commands().try_send(command) {
        let commands = hub.commands().clone();
        hub.runtime().spawn(Box::pin(async move { drop(commands.send(command).await) }));
    }
}

/// The command that makes the driver send a datagram; `None` if it is too large.
pub(super) fn command(hub: &Hub, to: NodeId, datagram: &Datagram) -> Option<Command> {
    let payload = codec::encode_named(datagram, limits::PAYLOAD).ok()?;
    Some(Command::Datagram { hub: hub.id().clone(), to, payload })
}

/// Handles a datagram from another node.
pub(crate) fn receive(hub: &Hub, from: NodeId, payload: &Bytes) {
    match codec::decode(payload) {
        Ok(datagram) => handle(hub, from, datagram),
        Err(error) => crate::log::debug!(hub = %hub.id(), %from, error = error.to_string(), "a datagram is unreadable"),
    }
}

fn handle(hub: &Hub, node: NodeId, datagram: Datagram) {
    let Datagram { from, to, body } = match datagram.body {
        Body::Requests(_) | Body::Pushes(_) | Body::Reset { .. } => {
            return pump::send(hub, pump::Mail::Datagram(node, datagram));
        }
        Body::Continued { epoch, by } => return lock(&hub.0.streams.outlet).logs.record_successor(epoch, by),
        _ => datagram,
    };

    let from = Address { node, port: from };
    let is_pull = matches!(body, Body::Pull { .. });
    let is_open = lock(&hub.0.streams.ports).deliver(to, Mail::Datagram(from.clone(), body));
    if is_pull && !is_open {
        send(hub, to, &from, Body::Gone);
    }
}
