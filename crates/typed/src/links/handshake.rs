//! Runs the core's sans-IO handshake over a stream.

use std::io;
use std::ops::RangeInclusive;

use process_hub_core::config::ConfigError;
use process_hub_core::id::{Addr, Member};
use process_hub_core::links::{OpenError, Opening, Proved};
use process_hub_core::wire::{self, HandshakeConfig, HandshakeError};
use smol_str::SmolStr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::links::transport::Channel;
use crate::runtime::Runtime;
use crate::shared::NodeShared;
use crate::shared::error::StartNodeError;
use crate::shared::options::NodeOptions;

/// The answer to bytes that are no handshake. Without an answer, a node that speaks TLS, or whose proxy adds a header,
/// could not distinguish this node from a proxy with no node behind it.
const NOT_UNDERSTOOD: &[u8] = b"this port expects the handshake of a ProcessHub node\n";

/// This node's parameters for every handshake.
#[derive(Debug)]
pub(crate) struct Credentials {
    cluster: SmolStr,
    addr: Addr,
    current_cookie: wire::Cookie,
    previous_cookie: Option<wire::Cookie>,
    versions: RangeInclusive<u16>,
}

impl Credentials {
    /// Uses the first cookie in `options` as the current one, and the second as the previous one.
    pub(crate) fn new(options: &NodeOptions, member: &Member, advertises: &Addr) -> Result<Self, StartNodeError> {
        for complaint in cookie_warnings(&options.cookies) {
            crate::log::warn!("{complaint}");
        }

        let mut cookies = options.cookies.iter().cloned();
        let current = cookies.next().ok_or(StartNodeError::NoCookie)?;
        let previous = cookies.next();
        let versions = wire::versions_up_to(options.max_protocol)?;
        let this = Self {
            cluster: options.cluster.clone(),
            addr: advertises.clone(),
            current_cookie: current,
            previous_cookie: previous,
            versions,
        };

        this.config(member, Channel::default())?;
        Ok(this)
    }

    pub(crate) fn has_weak_cookie(&self) -> bool {
        self.current_cookie.is_weak() || self.previous_cookie.iter().any(wire::Cookie::is_weak)
    }

    pub(crate) fn has_previous_cookie(&self) -> bool {
        self.previous_cookie.is_some()
    }

    /// The configuration for one handshake. `member` must carry the node's current boot.
    fn config(&self, member: &Member, channel: Channel) -> Result<HandshakeConfig, ConfigError> {
        let mut config = HandshakeConfig::new(member.clone(), &self.addr, &self.cluster, &self.current_cookie)?;
        config = config.exporter(channel.exporter).versions(self.versions.clone());
        if let Some(names) = channel.certified {
            config = config.certified(names);
        }

        Ok(match &self.previous_cookie {
            Some(previous) => config.previous(previous),
            None => config,
        })
    }
}

/// Returns warnings about cookies that are weak or will not be used.
fn cookie_warnings(cookies: &[wire::Cookie]) -> impl Iterator<Item = &'static str> {
    let weak = cookies.iter().any(wire::Cookie::is_weak);
    let weak = weak.then_some("a cookie of fewer than 32 bytes can be guessed: use 32 random ones beyond loopback");
    let unused = cookies.len() > 2;
    let unused = unused
        .then_some("more than two cookies were given: only the current and the previous one, the first two, are used");
    weak.into_iter().chain(unused)
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("the stream broke: {0}")]
    Stream(#[from] io::Error),
    #[error("the other end closed the stream while the link was being opened")]
    Closed,
    /// The peer closed the stream without sending anything, as health checks do.
    #[error("the other end closed the stream before it sent anything")]
    Silent,
    /// The peer authenticated, but prefers another link to this node.
    #[error("the other end keeps another link")]
    NotKept,
    #[error("the node there could not read the handshake: a proxy in between must add nothing, such as a PROXY header")]
    NotUnderstood,
}

/// Opens a link on a stream that this node has dialled. Sets `has_answered` once a byte has arrived.
pub(crate) async fn initiate<R: Runtime, S: AsyncRead + AsyncWrite + Unpin>(
    runtime: &R,
    credentials: &Credentials,
    node: &NodeShared,
    stream: &mut S,
    channel: Channel,
    has_answered: &mut bool,
) -> Result<Proved, Refusal> {
    let config = credentials
        .config(&node.current_member(), channel)?
        .age(runtime.now().since(node.started_at));
    let mut hello = Vec::new();
    let mut opening = Opening::dialled(config, nonce(runtime), &mut hello)?;

    if let Err(unsent) = send(stream, &hello).await {
        // Read even though the write failed: the peer may have sent a reason, such as a TLS alert, before it closed the
        // stream.
        return match receive(stream).await {
            Err(Refusal::Stream(why)) => Err(why.into()),
            _ => Err(unsent.into()),
        };
    }

    let first = receive(stream).await?;
    *has_answered = true;
    if first.starts_with(NOT_UNDERSTOOD) {
        return Err(Refusal::NotUnderstood);
    }

    run_handshake(&mut opening, node, stream, first, || ()).await
}

/// Opens a link on a stream that this node has accepted. Calls `on_proof` once the peer has proved that it knows the
/// cookie, and perhaps again.
pub(crate) async fn respond<R: Runtime, S: AsyncRead + AsyncWrite + Unpin>(
    runtime: &R,
    credentials: &Credentials,
    node: &NodeShared,
    stream: &mut S,
    channel: Channel,
    on_proof: impl Fn(),
) -> Result<Proved, Refusal> {
    let config = credentials
        .config(&node.current_member(), channel)?
        .age(runtime.now().since(node.started_at));
    let mut opening = Opening::accepted(config, nonce(runtime));
    let first = receive(stream).await.map_err(|_| Refusal::Silent)?;
    let proved = run_handshake(&mut opening, node, stream, first, on_proof).await;
    if matches!(proved, Err(Refusal::Open(OpenError::Frame(_) | OpenError::Handshake(HandshakeError::Stranger)))) {
        let _ = send(stream, NOT_UNDERSTOOD).await;
    }

    proved
}

async fn run_handshake<S: AsyncRead + AsyncWrite + Unpin>(
    opening: &mut Opening,
    node: &NodeShared,
    stream: &mut S,
    mut piece: Vec<u8>,
    on_proof: impl Fn(),
) -> Result<Proved, Refusal> {
    loop {
        let mut answer = Vec::new();
        let members = node.handshake_members.borrow().clone();
        let proved = opening.receive(&piece, &members, &mut answer);
        let sent = if answer.is_empty() { Ok(()) } else { send(stream, &answer).await };
        // A rejection comes first: the peer may have closed the stream because of it.
        let proved = proved?;
        sent?;

        if opening.is_authenticated() {
            on_proof();
        }
        if let Some(proved) = proved {
            return Ok(proved);
        }

        piece = receive(stream)
            .await
            .map_err(|why| if opening.is_authenticated() { Refusal::NotKept } else { why })?;
    }
}

async fn receive<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Vec<u8>, Refusal> {
    let mut piece = Vec::with_capacity(1_024);
    match stream.read_buf(&mut piece).await? {
        0 => Err(Refusal::Closed),
        _ => Ok(piece),
    }
}

async fn send<S: AsyncWrite + Unpin>(stream: &mut S, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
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
    fn weak_or_unused_cookies_cause_warnings() {
        let warnings = |texts: &[&str]| {
            let cookies: Vec<_> = texts.iter().map(|text| wire::Cookie::new(text).unwrap()).collect();
            cookie_warnings(&cookies).collect::<Vec<_>>().join("; ")
        };
        let long = "a cookie that has thirty-two bytes";
        assert_eq!(warnings(&[long, long]), "");
        assert!(warnings(&[long, "too short"]).contains("can be guessed"));
        assert!(warnings(&[long, long, long]).contains("the first two"));
    }
}
