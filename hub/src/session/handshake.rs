//! The opening of a link: the core's sans-IO handshake, carried over a stream.

use std::io;
use std::ops::RangeInclusive;

use bytes::Bytes;
use process_hub_core::config::ConfigError;
use process_hub_core::id::{Addr, Boot, Member, NodeId};
use process_hub_core::wire::{
    self, FrameError, FrameReader, HANDSHAKE_LIMIT, Handshake, HandshakeConfig, HandshakeError, Peer, Step,
};
use smol_str::SmolStr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::error::StartNodeError;
use crate::handle::NodeShared;
use crate::options::NodeOptions;
use crate::runtime::Runtime;
use crate::transport::Channel;

/// What this node brings into every handshake.
#[derive(Debug)]
pub(crate) struct Credentials {
    cluster: SmolStr,
    addr: Addr,
    current: wire::Cookie,
    previous: Option<wire::Cookie>,
    versions: RangeInclusive<u16>,
}

impl Credentials {
    /// The first cookie is the current one, the second the one before.
    pub(crate) fn new(options: &NodeOptions, member: &Member, advertises: &Addr) -> Result<Self, StartNodeError> {
        complaints(&options.cookies).for_each(|complaint| tracing::warn!("{complaint}"));
        let mut cookies = options.cookies.iter().cloned();
        let current = cookies.next().ok_or(StartNodeError::NoCookie)?;
        let previous = cookies.next();
        let versions = wire::versions_up_to(options.max_protocol)?;
        let this = Self { cluster: options.cluster.clone(), addr: advertises.clone(), current, previous, versions };
        this.config(member, Channel::default())?;
        Ok(this)
    }

    /// For one handshake, in the life that the node goes by now.
    fn config(&self, member: &Member, channel: Channel) -> Result<HandshakeConfig, ConfigError> {
        let mut config = HandshakeConfig::new(member.clone(), &self.addr, &self.cluster, &self.current)?;
        config = config.exporter(channel.exporter).versions(self.versions.clone());
        if let Some(names) = channel.certified {
            config = config.certified(names);
        }
        Ok(match &self.previous {
            Some(previous) => config.previous(previous),
            None => config,
        })
    }
}

/// What an operator should know about a node's cookies.
fn complaints(cookies: &[wire::Cookie]) -> impl Iterator<Item = &'static str> {
    let weak = cookies.iter().any(wire::Cookie::is_weak);
    let weak = weak.then_some("a cookie of fewer than 32 bytes can be guessed: use 32 random ones beyond loopback");
    let unused = cookies.len() > 2;
    let unused = unused
        .then_some("more than two cookies were given: only the current and the previous one, the first two, are used");
    weak.into_iter().chain(unused)
}

/// A peer that has proved itself.
#[derive(Debug)]
pub(crate) struct Proved {
    pub(crate) member: Member,
    pub(crate) addr: Addr,
    pub(crate) known: Option<Boot>,
    /// The protocol version of the link.
    pub(crate) version: u16,
    /// What has arrived beyond the handshake.
    pub(crate) frames: FrameReader,
}

/// Why there is no link.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(
        "the peer did not speak this protocol ({0}): another service listens there, or speaks TLS where this node does not"
    )]
    Frame(#[from] FrameError),
    #[error("the stream broke: {0}")]
    Stream(#[from] io::Error),
    #[error("the other end closed the stream while the link was being opened")]
    Closed,
    /// As health checks do.
    #[error("the other end closed the stream before it sent anything")]
    Silent,
    /// It has proved itself.
    #[error("the other end keeps another link")]
    NotKept,
    /// It has proved itself, and is told.
    #[error(
        "the node at {addr} calls itself `{node}`, as another process does, which is up at {first}: give each node of a cluster a name of its own"
    )]
    SecondProcess { node: NodeId, addr: Addr, first: Addr },
}

/// Proves this node to whom it has dialled, and has that node prove itself.
pub(crate) async fn initiate<R: Runtime, S: AsyncRead + AsyncWrite + Unpin>(
    runtime: &R,
    credentials: &Credentials,
    node: &NodeShared,
    stream: &mut S,
    channel: Channel,
) -> Result<Proved, Refusal> {
    let config = credentials.config(&node.goes_by(), channel)?.age(runtime.now().since(node.started));
    let (mut handshake, hello) = Handshake::initiator(config, nonce(runtime))?;
    let mut frames = FrameReader::with_limit(HANDSHAKE_LIMIT);
    if let Err(unsent) = send(stream, &hello).await {
        // The other end may have said why before it hung up.
        return match receive(stream, &mut frames).await {
            Err(Refusal::Stream(why)) => Err(why.into()),
            _ => Err(unsent),
        };
    }
    converse(&mut handshake, node, stream, frames).await
}

/// Has a stranger prove itself, and proves this node to it. Returns once the other end has said its first word beyond
/// the handshake: only then is it certain that it keeps the link.
pub(crate) async fn respond<R: Runtime, S: AsyncRead + AsyncWrite + Unpin>(
    runtime: &R,
    credentials: &Credentials,
    node: &NodeShared,
    stream: &mut S,
    channel: Channel,
) -> Result<Proved, Refusal> {
    let config = credentials.config(&node.goes_by(), channel)?.age(runtime.now().since(node.started));
    let mut handshake = Handshake::responder(config, nonce(runtime));
    let mut frames = FrameReader::with_limit(HANDSHAKE_LIMIT);
    receive(stream, &mut frames).await.map_err(|_| Refusal::Silent)?;
    let mut proved = converse(&mut handshake, node, stream, frames).await?;
    while proved.frames.peek().is_none() && proved.frames.buffered() < HANDSHAKE_LIMIT {
        receive(stream, &mut proved.frames).await.map_err(|_| Refusal::NotKept)?;
    }
    let word = proved.frames.peek().unwrap_or_default();
    if let Err(error @ HandshakeError::NameTaken { .. }) = handshake.handle(word, |_| None) {
        return Err(error.into());
    }
    Ok(proved)
}

async fn converse<S: AsyncRead + AsyncWrite + Unpin>(
    handshake: &mut Handshake,
    node: &NodeShared,
    stream: &mut S,
    mut frames: FrameReader,
) -> Result<Proved, Refusal> {
    loop {
        let said = listen(stream, &mut frames).await?;
        match handshake.handle(&said, |name| node.known_boot(name)) {
            Ok(Step::Send(answer)) => send(stream, &answer).await?,
            Ok(Step::Done { send: last, peer }) => {
                if let Some(first) = node.holder(&peer.member, &peer.addr) {
                    send(stream, &handshake.name_taken(&first.member, &first.addr)?).await?;
                    let Peer { member, addr, .. } = peer;
                    return Err(Refusal::SecondProcess { node: member.node, addr, first: first.addr });
                }
                if let Some(last) = last {
                    send(stream, &last).await?;
                }
                frames.set_limit(process_hub_core::config::limits::FRAME);
                let Peer { member, addr, known, version } = peer;
                return Ok(Proved { member, addr, known, version, frames });
            }
            Err(error) => {
                if let Some(refusal) = handshake.refusal() {
                    send(stream, refusal).await?;
                }
                return Err(error.into());
            }
        }
    }
}

/// The next frame's payload.
async fn listen<S: AsyncRead + Unpin>(stream: &mut S, frames: &mut FrameReader) -> Result<Bytes, Refusal> {
    loop {
        if let Some(payload) = frames.next()? {
            return Ok(payload);
        }
        receive(stream, frames).await?;
    }
}

async fn receive<S: AsyncRead + Unpin>(stream: &mut S, frames: &mut FrameReader) -> Result<(), Refusal> {
    let mut piece = [0; 1_024];
    match stream.read(&mut piece).await? {
        0 => Err(Refusal::Closed),
        count => {
            frames.push(&piece[..count]);
            Ok(())
        }
    }
}

async fn send<S: AsyncWrite + Unpin>(stream: &mut S, payload: &[u8]) -> Result<(), Refusal> {
    let mut frame = Vec::with_capacity(wire::PREFIX + payload.len());
    wire::write_frame(payload, &mut frame)?;
    stream.write_all(&frame).await?;
    Ok(stream.flush().await?)
}

fn nonce(runtime: &impl Runtime) -> wire::Nonce {
    let mut nonce = [0; 32];
    runtime.fill(&mut nonce);
    nonce
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_that_are_weak_or_not_used_are_told_of() {
        let said = |texts: &[&str]| {
            let cookies: Vec<_> = texts.iter().map(|text| wire::Cookie::new(text).unwrap()).collect();
            complaints(&cookies).collect::<Vec<_>>().join("; ")
        };
        let long = "a cookie that has thirty-two bytes";
        assert_eq!(said(&[long, long]), "");
        assert!(said(&[long, "too short"]).contains("can be guessed"));
        assert!(said(&[long, long, long]).contains("the first two"));
    }
}
