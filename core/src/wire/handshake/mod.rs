//! The opening of a link: two nodes prove to each other that they hold the same cookie (the cluster's shared secret).
//!
//! ```text
//! initiator                                  responder
//!     hello ------------------------------------->      who, which cluster, which versions, a nonce
//!           <------------------------------------- hello
//!     proof ------------------------------------->      HMAC over role, channel, both hellos, itself
//!           <------------------------------------- proof   the same, and over the first proof
//! ```
//!
//! The responder sends its proof last, so an unauthenticated client gets nothing to test cookie guesses against. Each
//! side rejects its own nonce. A rejected peer learns only that it was rejected; the reason is in the local error.
//!
//! Two processes with the same name authenticate each other first. The one that has held the name longer then keeps it,
//! and the other receives a rejection. A third node that knows the name's holder rejects the newcomer in the same way:
//! see [`Handshake::name_taken`].

mod error;
mod messages;
mod secret;

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::mem;
use core::ops::RangeInclusive;
use core::time::Duration;

use smol_str::SmolStr;

use crate::config::ConfigError;
use crate::id::{Addr, Boot, Member, NodeId};
use crate::wire::VERSIONS;

pub use error::HandshakeError;
pub use messages::HANDSHAKE_LIMIT;
pub use secret::{Cookie, CookieError};

use messages::{Hello, MessageKind, Proof, Taken};
use secret::{HASH_LEN, Key, ProofInput, Prover};

/// Random bytes that no handshake uses twice.
pub type Nonce = [u8; HASH_LEN];

/// A node's identity and secrets for one handshake. Build it from [`Node::member`](crate::Node::member) each time,
/// because a node's boot can increase while it runs.
#[derive(Clone, Debug)]
pub struct HandshakeConfig {
    member: Member,
    addr: Addr,
    cluster: SmolStr,
    keys: Vec<Key>,
    exporter: [u8; HASH_LEN],
    certified: Option<Vec<NodeId>>,
    age: Duration,
    versions: RangeInclusive<u16>,
}

impl HandshakeConfig {
    /// Creates the configuration for `member`, which listens at `addr` in the cluster `cluster`, for a channel without
    /// TLS.
    ///
    /// # Errors
    /// When the cluster name is not 1 to 128 bytes long, or the address is not 1 to 256 bytes long.
    pub fn new(
        member: Member,
        addr: impl AsRef<str>,
        cluster: impl AsRef<str>,
        cookie: &Cookie,
    ) -> Result<Self, ConfigError> {
        let addr = addr.as_ref();
        let cluster = cluster.as_ref();
        if !(1..=128).contains(&cluster.len()) {
            return Err(ConfigError::new("cluster", cluster, "must be a name of 1 to 128 bytes"));
        }
        if !(1..=256).contains(&addr.len()) {
            return Err(ConfigError::new("advertise", addr, "must be an address of 1 to 256 bytes"));
        }

        Ok(Self {
            member,
            addr: Addr::new(addr),
            cluster: SmolStr::new(cluster),
            keys: Vec::from([cookie.key()]),
            exporter: [0; HASH_LEN],
            certified: None,
            age: Duration::ZERO,
            versions: VERSIONS,
        })
    }

    /// Also accepts the previous cookie, so that cookies can be rotated node by node.
    #[must_use]
    pub fn previous(mut self, cookie: &Cookie) -> Self {
        self.keys.truncate(1);
        self.keys.push(cookie.key());
        self
    }

    /// Binds the handshake to the TLS channel that exported these bytes (label `EXPORTER-Channel-Binding`).
    #[must_use]
    pub fn exporter(mut self, exporter: [u8; 32]) -> Self {
        self.exporter = exporter;
        self
    }

    /// Accepts only a peer with one of these names, taken from its certificate.
    #[must_use]
    pub fn certified(mut self, names: Vec<NodeId>) -> Self {
        self.certified = Some(names);
        self
    }

    /// Sets how long this process has held its name; the default is zero. Of two processes with the same name, the
    /// younger is rejected.
    #[must_use]
    pub fn age(mut self, age: Duration) -> Self {
        self.age = age;
        self
    }

    /// Speaks these versions instead of [`VERSIONS`].
    #[must_use]
    pub fn versions(mut self, versions: RangeInclusive<u16>) -> Self {
        self.versions = versions;
        self
    }

    /// A copy of this configuration for the node's current incarnation.
    pub(crate) fn set_member(&mut self, member: &Member) {
        self.member.clone_from(member);
    }

    pub(crate) fn addr(&self) -> &Addr {
        &self.addr
    }

    pub(crate) fn node(&self) -> &NodeId {
        &self.member.node
    }

    fn hello(&self, nonce: Nonce, known: Option<Boot>) -> Result<Vec<u8>, HandshakeError> {
        let hello = Hello {
            cluster: self.cluster.clone(),
            member: self.member.clone(),
            addr: self.addr.clone(),
            limits: messages::limits_digest(),
            nonce,
            known,
        };

        messages::write(&self.versions, MessageKind::Hello, &hello)
    }
}

/// The authenticated peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The peer's name and incarnation.
    pub member: Member,
    /// The address at which the peer can be reached.
    pub addr: Addr,
    /// The highest boot that the peer knows for this node's name.
    pub known: Option<Boot>,
    /// The version of the protocol to speak.
    pub version: u16,
}

/// The caller's next action in a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this and wait for the answer.
    Send(Vec<u8>),
    /// The handshake has succeeded. Send the last message, if there is one; the link is then open.
    Done {
        /// The last message for the peer.
        send: Option<Vec<u8>>,
        /// The peer.
        peer: Peer,
    },
}

/// One side of a handshake. Each message that it takes or returns is the payload of one frame.
#[derive(Debug)]
pub struct Handshake {
    config: HandshakeConfig,
    nonce: Nonce,
    state: State,
    refusal: Option<Vec<u8>>,
    agreed: Option<Agreed>,
}

/// The state that both sides share once they are authenticated.
#[derive(Debug)]
struct Agreed {
    key: Key,
    transcript: [u8; HASH_LEN],
    /// This node's role in the handshake.
    prover: Prover,
}

#[derive(Debug)]
enum State {
    /// The responder waits for the initiator's hello.
    Listening,
    /// The initiator has sent this hello and waits for the responder's.
    HelloSent { hello: Vec<u8> },
    /// The responder waits for the proof.
    AwaitingProof { peer: Peer, transcript: [u8; HASH_LEN] },
    /// The initiator has sent its proof and waits for the responder's.
    ProofSent { peer: Peer, transcript: [u8; HASH_LEN] },
    /// The responder is done; the initiator may yet refuse it.
    Open { peer: Member, transcript: [u8; HASH_LEN] },
    /// Done or failed.
    Finished,
}

impl Handshake {
    /// Starts the handshake on the side that opened the stream, and returns the first message to send. The nonce must
    /// be fresh and unpredictable.
    ///
    /// # Errors
    /// Never for a configuration that [`HandshakeConfig::new`] has accepted.
    pub fn initiator(config: HandshakeConfig, nonce: Nonce) -> Result<(Self, Vec<u8>), HandshakeError> {
        let hello = config.hello(nonce, None)?;
        let state = State::HelloSent { hello: hello.clone() };
        Ok((Self { config, nonce, state, refusal: None, agreed: None }, hello))
    }

    /// Starts the handshake on the side that accepted the stream. The nonce must be fresh, as in
    /// [`Handshake::initiator`].
    #[must_use]
    pub fn responder(config: HandshakeConfig, nonce: Nonce) -> Self {
        Self { config, nonce, state: State::Listening, refusal: None, agreed: None }
    }

    /// Sets [`HandshakeConfig::exporter`] and [`HandshakeConfig::certified`]. The first hello depends on neither.
    pub(crate) fn bind(&mut self, exporter: [u8; HASH_LEN], certified: Option<Vec<NodeId>>) {
        self.config.exporter = exporter;
        self.config.certified = certified;
    }

    /// Handles the peer's next message. `known` returns the highest boot known for a node name; it is called at most
    /// once, with the name that the peer claims.
    ///
    /// # Errors
    /// The handshake failed and is over; see [`Handshake::refusal`].
    pub fn handle(
        &mut self,
        message: &[u8],
        known: impl FnOnce(&NodeId) -> Option<Boot>,
    ) -> Result<Step, HandshakeError> {
        let state = mem::replace(&mut self.state, State::Finished);
        let step = self.step(state, message, known);
        if let Err(error) = &step {
            self.refuse(error);
        }
        step
    }

    /// The bytes to send after a failure, before closing the stream. They do not reveal the reason.
    #[must_use]
    pub fn refusal(&self) -> Option<&[u8]> {
        self.refusal.as_deref()
    }

    /// Builds the message that rejects an authenticated peer because `holder`, at `addr`, has the peer's name. Send
    /// only this message, then close the stream. On receiving it, the peer's [`Handshake::handle`] returns
    /// [`HandshakeError::NameTaken`]. A responder must therefore also pass the first frame that arrives after its own
    /// proof to `handle`.
    ///
    /// # Errors
    /// When the peer is not authenticated.
    pub fn name_taken(&self, holder: &Member, addr: &Addr) -> Result<Vec<u8>, HandshakeError> {
        let Some(Agreed { key, transcript, prover }) = &self.agreed else { return Err(HandshakeError::Over) };
        let covered = covered_taken_bytes(&messages::head(&self.config.versions, MessageKind::Taken), holder, addr);
        let mac = key.prove(&self.proof_input(*prover, transcript, &covered));
        messages::write(
            &self.config.versions,
            MessageKind::Taken,
            &Taken { holder: holder.clone(), addr: addr.clone(), mac },
        )
    }

    fn step(
        &mut self,
        state: State,
        message: &[u8],
        known: impl FnOnce(&NodeId) -> Option<Boot>,
    ) -> Result<Step, HandshakeError> {
        if matches!(state, State::Finished) {
            return Err(HandshakeError::Over);
        }

        let (version, kind, body) = messages::read_head(&self.config.versions, message)?;
        match (state, kind) {
            (_, MessageKind::Refusal) => Err(HandshakeError::Refused),
            (State::Listening, MessageKind::Hello) => {
                let (peer, _) = self.check_hello(version, body)?;
                let known = if self.has_same_name(&peer) { None } else { known(&peer.member.node) };
                let hello = self.config.hello(self.nonce, known)?;
                let transcript = secret::transcript(message, &hello);
                self.state = State::AwaitingProof { peer, transcript };
                Ok(Step::Send(hello))
            }
            (State::HelloSent { hello }, MessageKind::Hello) => {
                let (peer, boot) = self.check_hello(version, body)?;
                let peer = Peer { known: boot, ..peer };
                let first = secret::transcript(&hello, message);
                let known = if self.has_same_name(&peer) {
                    Some(self.age())
                } else {
                    known(&peer.member.node)
                };
                let proof = self.prove(&first, known)?;
                self.state = State::ProofSent { peer, transcript: secret::transcript(&first, &proof) };
                Ok(Step::Send(proof))
            }
            (State::AwaitingProof { peer, transcript }, MessageKind::Proof) => {
                self.answer_proof(peer, &transcript, message, body)
            }
            (State::ProofSent { peer, transcript }, MessageKind::Proof) => {
                let proof: Proof = messages::read(body)?;
                let covered = covered_proof_bytes(message, None);
                let claim = self.proof_input(Prover::Responder, &transcript, &covered);
                // The responder must send exactly one proof, for the cookie that matched.
                let key = self
                    .matching_key(&claim, &proof.macs)
                    .filter(|_| proof.macs.len() == 1 && proof.known.is_none());
                let Some(key) = key.cloned() else { return Err(HandshakeError::Cookie { node: peer.member.node }) };
                if self.has_same_name(&peer) {
                    return Err(HandshakeError::Malformed("it takes another process for itself"));
                }

                self.agreed = Some(Agreed { key, transcript, prover: Prover::Initiator });
                Ok(Step::Done { send: None, peer })
            }
            (State::ProofSent { peer, transcript }, MessageKind::Taken) => {
                Err(self.receive_taken(Prover::Responder, peer.member, &transcript, message, body)?)
            }
            (State::Open { peer, transcript }, MessageKind::Taken) => {
                Err(self.receive_taken(Prover::Initiator, peer, &transcript, message, body)?)
            }
            (State::Open { .. }, _) => Err(HandshakeError::Over),
            (_, MessageKind::Hello | MessageKind::Proof | MessageKind::Taken) => {
                Err(HandshakeError::Malformed("a message is out of order"))
            }
        }
    }

    /// Validates the peer's hello. Returns the peer, and the highest boot that it knows for this node's name.
    fn check_hello(&self, version: u16, body: &[u8]) -> Result<(Peer, Option<Boot>), HandshakeError> {
        let Hello { cluster, member, addr, limits, nonce, known } = messages::read(body)?;
        if cluster != self.config.cluster {
            let ours = self.config.cluster.clone();
            return Err(HandshakeError::Cluster { node: member.node, ours, theirs: cluster });
        }
        if limits != messages::limits_digest() {
            return Err(HandshakeError::Limits { node: member.node });
        }

        if nonce == self.nonce {
            return Err(HandshakeError::Reflected);
        }
        if member == self.config.member {
            return Err(HandshakeError::Myself);
        }

        if self
            .config
            .certified
            .as_ref()
            .is_some_and(|names| !names.contains(&member.node))
        {
            return Err(HandshakeError::Certificate { node: member.node });
        }

        if !(1..=256).contains(&addr.len()) {
            return Err(HandshakeError::Malformed("its address has an impossible length"));
        }

        Ok((Peer { member, addr, known: None, version }, known))
    }

    fn has_same_name(&self, peer: &Peer) -> bool {
        peer.member.node == self.config.member.node
    }

    /// How long this process has held its name, in milliseconds. It is a `Boot` because it travels in the proof's
    /// `known` field.
    fn age(&self) -> Boot {
        Boot(u64::try_from(self.config.age.as_millis()).unwrap_or(u64::MAX))
    }

    /// Resolves a conflict with an initiator that has held this node's name for `age` milliseconds. The older process
    /// keeps the name; on a tie, the one with the lower boot does.
    fn resolve_name_conflict(&mut self, peer: Peer, age: Boot) -> HandshakeError {
        let own = self.config.member.clone();
        let addr = self.config.addr.clone();
        let keeps = (self.age(), Reverse(own.boot)) > (age, Reverse(peer.member.boot));
        let (holder, addr) = if keeps { (own, addr) } else { (peer.member.clone(), peer.addr) };
        match self.name_taken(&holder, &addr) {
            Ok(refusal) => self.refusal = Some(refusal),
            Err(error) => return error,
        }

        self.name_conflict_error(holder, addr, peer.member)
    }

    /// The error for a name conflict that `holder` wins: `SameName` if this node is the holder, otherwise `NameTaken`.
    fn name_conflict_error(&self, holder: Member, addr: Addr, by: Member) -> HandshakeError {
        if holder == self.config.member {
            return HandshakeError::SameName { node: by.node, boot: by.boot };
        }
        HandshakeError::NameTaken { holder, addr, by }
    }

    fn receive_taken(
        &self,
        prover: Prover,
        by: Member,
        transcript: &[u8; HASH_LEN],
        message: &[u8],
        body: &[u8],
    ) -> Result<HandshakeError, HandshakeError> {
        let Taken { holder, addr, mac } = messages::read(body)?;
        let covered = covered_taken_bytes(message, &holder, &addr);
        if self
            .matching_key(&self.proof_input(prover, transcript, &covered), &[mac])
            .is_none()
        {
            return Err(HandshakeError::Cookie { node: by.node });
        }

        if holder.node != self.config.member.node {
            return Err(HandshakeError::Malformed("it speaks of another name"));
        }

        Ok(self.name_conflict_error(holder, addr, by))
    }

    /// Builds the initiator's proof message, with one MAC for each of its cookies.
    fn prove(&self, transcript: &[u8; HASH_LEN], known: Option<Boot>) -> Result<Vec<u8>, HandshakeError> {
        let covered = covered_proof_bytes(&messages::head(&self.config.versions, MessageKind::Proof), known);
        let claim = self.proof_input(Prover::Initiator, transcript, &covered);
        let macs = self.config.keys.iter().map(|key| key.prove(&claim)).collect();
        messages::write(&self.config.versions, MessageKind::Proof, &Proof { known, macs })
    }

    /// Verifies the initiator's proof, and builds the responder's proof with the cookie that matched.
    fn answer_proof(
        &mut self,
        peer: Peer,
        transcript: &[u8; HASH_LEN],
        message: &[u8],
        body: &[u8],
    ) -> Result<Step, HandshakeError> {
        let Proof { known, macs } = messages::read(body)?;
        if macs.len() > 2 {
            return Err(HandshakeError::Malformed("it gives too many proofs"));
        }

        let received = covered_proof_bytes(message, known);
        let Some(key) = self
            .matching_key(&self.proof_input(Prover::Initiator, transcript, &received), &macs)
            .cloned()
        else {
            return Err(HandshakeError::Cookie { node: peer.member.node });
        };

        let transcript = secret::transcript(transcript, message);
        self.agreed = Some(Agreed { key: key.clone(), transcript, prover: Prover::Responder });
        if self.has_same_name(&peer) {
            return Err(self.resolve_name_conflict(peer, known.unwrap_or_default()));
        }

        let covered = covered_proof_bytes(&messages::head(&self.config.versions, MessageKind::Proof), None);
        let mac = key.prove(&self.proof_input(Prover::Responder, &transcript, &covered));
        let proof = Proof { known: None, macs: Vec::from([mac]) };
        let send = messages::write(&self.config.versions, MessageKind::Proof, &proof)?;
        self.state = State::Open { peer: peer.member.clone(), transcript };
        Ok(Step::Done { send: Some(send), peer: Peer { known, ..peer } })
    }

    fn proof_input<'a>(&'a self, prover: Prover, transcript: &'a [u8; HASH_LEN], covered: &'a [u8]) -> ProofInput<'a> {
        ProofInput { prover, exporter: &self.config.exporter, transcript, other_fields: covered }
    }

    /// The key that verifies one of `proofs`. All keys are tried, even after a match.
    fn matching_key(&self, claim: &ProofInput<'_>, proofs: &[[u8; HASH_LEN]]) -> Option<&Key> {
        self.config
            .keys
            .iter()
            .fold(None, |found, key| match key.verifies(claim, proofs) {
                true => found.or(Some(key)),
                false => found,
            })
    }

    fn refuse(&mut self, error: &HandshakeError) {
        self.refusal = match error {
            HandshakeError::Stranger | HandshakeError::Refused | HandshakeError::Over => None,
            // Keep the refusal that `resolve_name_conflict` has stored, if this side detected the conflict.
            HandshakeError::SameName { .. } | HandshakeError::NameTaken { .. } => return,
            // Reply with a hello, so that a node that dialled itself notices. This reveals nothing: any unauthenticated
            // client would get the same hello.
            HandshakeError::Myself => self.config.hello(self.nonce, None).ok(),
            _ => Some(messages::head(&self.config.versions, MessageKind::Refusal)),
        };
    }
}

/// The bytes of a `Taken` message that its proof covers: the header, and the holder's name, address and boot.
fn covered_taken_bytes(message: &[u8], holder: &Member, addr: &Addr) -> Vec<u8> {
    let mut bytes = message[..message.len().min(messages::HEADER_LEN)].to_vec();
    bytes.extend_from_slice(&secret::transcript(holder.node.as_str().as_bytes(), addr.as_bytes()));
    bytes.extend_from_slice(&holder.boot.0.to_be_bytes());
    bytes
}

/// The bytes of a `Proof` message, other than its MACs, that the proof covers: the header and the `known` field.
fn covered_proof_bytes(message: &[u8], known: Option<Boot>) -> Vec<u8> {
    let mut bytes = message[..message.len().min(messages::HEADER_LEN)].to_vec();
    bytes.push(u8::from(known.is_some()));
    bytes.extend_from_slice(&known.unwrap_or_default().0.to_be_bytes());
    bytes
}
