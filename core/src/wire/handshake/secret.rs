//! The cookie (the cluster's shared secret), the keys derived from it, and the proofs made with those keys.

use alloc::vec::Vec;
use core::fmt;

use hkdf::Hkdf;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// The size of hashes, proofs and nonces, in bytes.
pub(super) const HASH_LEN: usize = 32;

/// The secret that the nodes of a cluster share. It is wiped from memory when dropped, and never printed.
///
/// Use 32 random bytes: without TLS, an eavesdropper can test guesses against a handshake offline.
#[derive(Clone)]
pub struct Cookie(Zeroizing<Vec<u8>>);

/// A text is too short to be a cookie.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a cookie of {len} bytes is too short: give it at least {min}, better 32 random ones", min = Cookie::MIN_LEN)]
pub struct CookieError {
    /// The length of the rejected cookie, in bytes.
    pub len: usize,
}

crate::debug_as_sentence!(CookieError);

impl Cookie {
    /// The minimum length of a cookie, in bytes.
    pub const MIN_LEN: usize = 8;
    /// A cookie with fewer bytes than this is [weak](Cookie::is_weak).
    pub const STRONG_LEN: usize = 32;

    /// Creates a cookie from the secret's bytes.
    ///
    /// # Errors
    /// When `secret` has fewer than [`Cookie::MIN_LEN`] bytes.
    pub fn new(secret: impl AsRef<[u8]>) -> Result<Cookie, CookieError> {
        let secret = secret.as_ref();
        if secret.len() < Self::MIN_LEN {
            return Err(CookieError { len: secret.len() });
        }
        Ok(Cookie(Zeroizing::new(secret.to_vec())))
    }

    /// Whether the cookie is too short to resist guessing.
    #[must_use]
    pub fn is_weak(&self) -> bool {
        self.0.len() < Self::STRONG_LEN
    }

    #[expect(clippy::expect_used, reason = "HKDF gives up to 255 hashes of output, this is one")]
    pub(super) fn key(&self) -> Key {
        let mut key = Zeroizing::new([0; HASH_LEN]);
        Hkdf::<Sha256>::new(None, &self.0)
            .expand(b"ph-auth-v1", &mut *key)
            .expect("one hash of output");
        Key(key)
    }
}

impl fmt::Debug for Cookie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cookie(redacted)")
    }
}

/// The role of the side that makes a proof. The proof covers the role, so it cannot be reflected back to its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Prover {
    Initiator = b'i',
    Responder = b'r',
}

/// The data that a proof authenticates: the prover's role, the TLS channel, and the handshake so far.
#[derive(Clone, Debug)]
pub(super) struct ProofInput<'a> {
    pub(super) prover: Prover,
    pub(super) exporter: &'a [u8; HASH_LEN],
    pub(super) transcript: &'a [u8; HASH_LEN],
    /// The other fields of the message that carries the proof.
    pub(super) other_fields: &'a [u8],
}

/// A key that is derived from a cookie, and used to make and verify handshake proofs.
#[derive(Clone)]
pub(super) struct Key(Zeroizing<[u8; HASH_LEN]>);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(redacted)")
    }
}

impl Key {
    /// Computes the proof: an HMAC over the data in `claim`.
    #[expect(clippy::expect_used, reason = "HMAC takes keys of any length")]
    pub(super) fn prove(&self, claim: &ProofInput<'_>) -> [u8; HASH_LEN] {
        let mac = <Hmac<Sha256> as KeyInit>::new_from_slice(&*self.0).expect("a key of any length");
        mac.chain_update([claim.prover as u8])
            .chain_update(claim.exporter)
            .chain_update(claim.transcript)
            .chain_update(claim.other_fields)
            .finalize()
            .into_bytes()
            .into()
    }

    /// Whether one of `proofs` is valid for the claim. The comparison takes constant time.
    pub(super) fn verifies(&self, claim: &ProofInput<'_>, proofs: &[[u8; HASH_LEN]]) -> bool {
        let expected = self.prove(claim);
        proofs
            .iter()
            .fold(subtle::Choice::from(0), |found, proof| found | expected.ct_eq(proof))
            .into()
    }
}

/// Hashes two byte strings. Each is prefixed with its length, so that different pairs never give the same input.
pub(super) fn transcript(first: &[u8], second: &[u8]) -> [u8; HASH_LEN] {
    let mut hash = Sha256::new();
    for part in [first, second] {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}
