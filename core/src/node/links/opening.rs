//! The opening of a link, from its first bytes until both ends are authenticated.

use alloc::vec::Vec;
use core::mem;

use crate::api::status::{MemberInfo, MemberState};
use crate::config::limits;
use crate::id::{Addr, Boot, Member, NodeId};
use crate::wire::{
    FrameError, FrameReader, HANDSHAKE_LIMIT, Handshake, HandshakeConfig, HandshakeError, Nonce, Peer, Step,
    write_frame,
};

/// A [`Handshake`] over a stream of bytes.
#[derive(Debug)]
pub struct Opening {
    pub(super) handshake: Handshake,
    frames: FrameReader,
    dialled: bool,
    peer: Option<Peer>,
}

/// An authenticated stream.
#[derive(Debug)]
pub struct Proved {
    /// The other end.
    pub peer: Peer,
    /// A reader holding any bytes that arrived after the handshake. Push all further bytes into it.
    pub frames: FrameReader,
}

/// Opening a link failed. Send any pending output, then close the stream.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The handshake failed.
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    /// The bytes are not valid frames.
    #[error(
        "the peer did not speak this protocol ({0}): another service listens there, or speaks TLS where this node does not"
    )]
    Frame(#[from] FrameError),
    /// The peer is authenticated, but another process holds its name. The output contains the rejection for the peer.
    #[error(
        "the node at {addr} calls itself `{node}`, as another process does, which is up at {first}: give each node of a cluster a name of its own"
    )]
    SecondProcess {
        /// The node name that both processes use.
        node: NodeId,
        /// Where the peer listens.
        addr: Addr,
        /// Where the process that holds the name listens.
        first: Addr,
    },
}

crate::debug_as_sentence!(OpenError);

impl Opening {
    /// Begins the handshake on a stream that this node has dialled. Appends the first bytes to send to `out`.
    ///
    /// # Errors
    /// As [`Handshake::initiator`].
    pub fn dialled(config: HandshakeConfig, nonce: Nonce, out: &mut Vec<u8>) -> Result<Self, OpenError> {
        let (handshake, hello) = Handshake::initiator(config, nonce)?;
        write_frame(&hello, out)?;
        Ok(Self::new(handshake, true))
    }

    /// Begins the handshake on a stream that this node has accepted.
    #[must_use]
    pub fn accepted(config: HandshakeConfig, nonce: Nonce) -> Self {
        Self::new(Handshake::responder(config, nonce), false)
    }

    fn new(handshake: Handshake, dialled: bool) -> Self {
        Self { handshake, frames: FrameReader::with_limit(HANDSHAKE_LIMIT), dialled, peer: None }
    }

    /// Takes the next bytes of the stream, and appends the answer to `out`.
    /// `members` are [`crate::Node::handshake_members`].
    ///
    /// An accepted stream yields [`Proved`] only once its first frame after the handshake arrives: see
    /// [`super::Table::offer`].
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn receive(
        &mut self,
        bytes: &[u8],
        members: &[MemberInfo],
        out: &mut Vec<u8>,
    ) -> Result<Option<Proved>, OpenError> {
        self.frames.push(bytes);
        while self.peer.is_none() {
            let Some(frame) = self.frames.next()? else { return Ok(None) };
            self.peer = self.answer(&frame, members, out)?;
        }

        if !self.dialled {
            let first = self.frames.peek();
            if first.is_none() && self.frames.buffered() < HANDSHAKE_LIMIT {
                return Ok(None);
            }
            if let Err(error @ HandshakeError::NameTaken { .. }) =
                self.handshake.handle(first.unwrap_or_default(), |_| None)
            {
                return Err(error.into());
            }
        }

        self.frames.set_limit(limits::FRAME);
        Ok(self
            .peer
            .take()
            .map(|peer| Proved { peer, frames: mem::take(&mut self.frames) }))
    }

    /// Whether the peer is authenticated. If such a peer closes the stream, it has chosen to keep another link.
    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        self.peer.is_some()
    }

    fn answer(&mut self, frame: &[u8], members: &[MemberInfo], out: &mut Vec<u8>) -> Result<Option<Peer>, OpenError> {
        let (send, peer) = match self.handshake.handle(frame, |name| known_boot(members, name)) {
            Ok(Step::Send(send)) => (Some(send), None),
            Ok(Step::Done { send, peer }) => (send, Some(peer)),
            Err(error) => {
                self.handshake.refusal().map_or(Ok(()), |refusal| write_frame(refusal, out))?;
                return Err(error.into());
            }
        };

        if let Some(Peer { member, addr, .. }) = &peer
            && let Some(first) = holder(members, member, addr)
        {
            write_frame(&self.handshake.name_taken(&first.member, &first.addr)?, out)?;
            return Err(OpenError::SecondProcess {
                node: member.node.clone(),
                addr: addr.clone(),
                first: first.addr.clone(),
            });
        }

        send.map_or(Ok(()), |send| write_frame(&send, out))?;
        Ok(peer)
    }
}

/// Finds another process that holds the name of `member` and is up, not suspect. `addr` is where `member` listens. Two
/// processes cannot share an address, so a match at `addr` is an earlier incarnation and does not count.
#[must_use]
pub fn holder<'a>(members: &'a [MemberInfo], member: &Member, addr: &Addr) -> Option<&'a MemberInfo> {
    let other = members
        .iter()
        .find(|info| info.member.node == member.node && info.member.boot != member.boot)?;
    (other.state == MemberState::Up && other.addr != *addr).then_some(other)
}

/// The lowest boot that a node of this name may use: its highest known boot, plus one if that incarnation has left. An
/// incarnation that has left cannot return, even if another node forged its goodbye.
fn known_boot(members: &[MemberInfo], name: &NodeId) -> Option<Boot> {
    let known = members.iter().filter(|info| info.member.node == *name);
    known
        .map(|info| Boot(info.member.boot.0.saturating_add(u64::from(info.state == MemberState::Left))))
        .max()
}
