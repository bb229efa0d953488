//! Decides which secret a request shows, and where that request goes.
//!
//! A token that the operator has named goes to the address that the operator has named. The user's own token is never
//! sent: a node that proves to have it gets its [`Pass`].

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use process_hub_admin::__private::pass::{PROOF_HEADER, Pass};
use process_hub_codec::__private::user_secrets::UserSecret;
use ureq::http::HeaderMap;

use crate::output::warn;
use crate::secret::Secret;

/// How a client gets into one node's admin API.
#[derive(Clone, Debug)]
pub(super) enum Access {
    Token(Secret),
    /// The clones of a client share the outcome of the node's last proof.
    OfUser(Arc<Mutex<Known>>),
}

/// The knowledge about a node, from its answers so far.
#[derive(Debug, Default)]
pub(super) struct Known {
    has_answered: bool,
    /// The last proof, valid or not.
    proof: Option<String>,
    pass: Option<Credential>,
}

/// A secret, and the only base URL to which it may be sent.
#[derive(Clone, Debug)]
pub(super) struct Credential {
    pub(super) base_url: String,
    pub(super) secret: Secret,
}

impl Access {
    pub(super) fn new(token: Option<Secret>) -> Self {
        token.map_or_else(|| Self::OfUser(Arc::default()), Self::Token)
    }

    /// The access to another node.
    pub(super) fn for_peer(&self) -> Self {
        match self {
            Self::Token(_) => self.clone(),
            Self::OfUser(_) => Self::new(None),
        }
    }

    /// Whether the node may ask for a pass that this client does not have yet.
    pub(super) fn is_untried(&self) -> bool {
        matches!(self, Self::OfUser(known) if !locked(known).has_answered)
    }

    /// The pass of the node, if it is one of this user's.
    pub(super) fn pass(&self) -> Option<Credential> {
        match self {
            Self::Token(_) => None,
            Self::OfUser(known) => locked(known).pass.clone(),
        }
    }

    /// The secret for the next request to the node at `base_url`.
    pub(super) fn credential(&self, base_url: &str) -> Option<Credential> {
        match self {
            Self::Token(token) => Some(Credential { base_url: base_url.to_owned(), secret: token.clone() }),
            Self::OfUser(_) => self.pass(),
        }
    }

    /// Reads the headers of the answer to a request that has shown `shown`. Returns whether to send the request again,
    /// with another credential. That is safe, because a node sends its proof only with a refusal or a probe's answer.
    pub(super) fn learn(&self, base_url: &str, shown: Option<&Credential>, headers: &HeaderMap) -> bool {
        let Self::OfUser(known) = self else { return false };
        let mut known = locked(known);
        known.has_answered = true;

        let Some(proof) = headers.get(PROOF_HEADER).and_then(|proof| proof.to_str().ok()) else { return false };
        if known.proof.as_deref() != Some(proof) {
            known.pass = pass_for(base_url, proof);
            known.proof = Some(proof.to_owned());
        }

        known.pass.as_ref().map(|pass| pass.secret.expose()) != shown.map(|shown| shown.secret.expose())
    }
}

fn pass_for(base_url: &str, proof: &str) -> Option<Credential> {
    let authority = base_url.strip_prefix("http://")?;
    let addrs = authority
        .to_socket_addrs()
        .or_else(|_| format!("{authority}:80").to_socket_addrs());
    let mut addrs = addrs.ok()?;
    let token = UserSecret::Token.read().unwrap_or_else(|error| {
        warn(format_args!("{error}"));
        None
    })?;

    // A name such as `localhost` has several addresses, and another user may listen at one of them. So the pass goes to
    // the address in the proof, and not to the name.
    addrs.find_map(|addr: SocketAddr| {
        let pass = Pass::from_proof(&token, addr, proof)?;
        Some(Credential { base_url: format!("http://{addr}"), secret: pass.secret.into() })
    })
}

fn locked(known: &Mutex<Known>) -> MutexGuard<'_, Known> {
    known.lock().unwrap_or_else(PoisonError::into_inner)
}
