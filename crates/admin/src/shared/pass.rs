//! Admits a user's commands to that user's nodes, without sending the user's token.
//!
//! Any local user can listen on an admin port, also between two requests of one command. So a node that uses the
//! user's token draws a nonce when it begins to serve, and derives two values from the token, the nonce and its address:
//!
//! - Its *proof* is public. It shows a command that a node of the same user serves, or has served, at this address.
//! - Its *pass* stands in for the token, until this server stops.
//!
//! A listener that relays a node's proof has another address, so it gets no pass. A listener that has taken over the
//! address gets the pass of a server that has stopped.

use std::fmt;
use std::net::SocketAddr;

use data_encoding::HEXLOWER;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use subtle::ConstantTimeEq;

/// The header `NONCE.PROOF`, in each answer to a request that has lacked the token and the pass.
pub const PROOF_HEADER: &str = "process-hub-proof";

/// The values that one server derives from the user's token.
pub struct Pass {
    /// The value of [`PROOF_HEADER`].
    pub proof: String,
    /// The secret that a client sends in place of the token.
    pub secret: String,
}

impl Pass {
    /// The pass of the server at `addr` that has drawn `nonce`.
    pub fn new(token: &str, addr: SocketAddr, nonce: &str) -> Self {
        Self::on_machine(&machine_names()[0], token, addr, nonce)
    }

    fn on_machine(machine: &str, token: &str, addr: SocketAddr, nonce: &str) -> Self {
        let server = format!("{machine} {} {} {nonce}", addr.ip().to_canonical(), addr.port());

        Self {
            proof: format!("{nonce}.{}", sign(token, "proof", &server)),
            secret: sign(token, "pass", &server),
        }
    }

    /// The pass of the server at `addr`, if `proof` was made for that address with `token`.
    pub fn from_proof(token: &str, addr: SocketAddr, proof: &str) -> Option<Self> {
        Self::from_proof_on(&machine_names(), token, addr, proof)
    }

    fn from_proof_on(machine_names: &[String], token: &str, addr: SocketAddr, proof: &str) -> Option<Self> {
        let (nonce, _) = proof.split_once('.')?;
        let mut passes = machine_names.iter().map(|name| Self::on_machine(name, token, addr, nonce));
        passes.find(|pass| pass.proof.as_bytes().ct_eq(proof.as_bytes()).into())
    }
}

/// The names of this machine that this process can read, the best first, or else one empty name. Machines that share a
/// home directory have the same token and the same loopback addresses, so a proof includes such a name.
fn machine_names() -> Vec<String> {
    // systemd's `ProcSubset=pid` hides the first from a node, but not from its commands.
    let files = ["/proc/sys/kernel/random/boot_id", "/etc/machine-id"];
    let texts = files.into_iter().filter_map(|file| std::fs::read_to_string(file).ok());
    let names = Vec::from_iter(texts.map(|text| text.trim().to_owned()).filter(|name| !name.is_empty()));
    if names.is_empty() { vec![String::new()] } else { names }
}

impl fmt::Debug for Pass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pass(redacted)")
    }
}

#[expect(clippy::expect_used, reason = "HMAC takes keys of any length")]
fn sign(token: &str, purpose: &str, server: &str) -> String {
    let mac = Hmac::<Sha256>::new_from_slice(token.as_bytes()).expect("a key of any length");
    let mac = mac.chain_update(format!("process-hub admin {purpose} {server}"));
    HEXLOWER.encode(&mac.finalize().into_bytes())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use super::*;

    #[test]
    fn a_proof_holds_under_any_name_of_its_machine_and_on_no_other() {
        let here = "127.0.0.1:7501".parse().unwrap();
        let names = ["boot".to_owned(), "machine".to_owned()];
        for (name, holds) in [("boot", true), ("machine", true), ("another", false), ("", false)] {
            let pass = Pass::on_machine(name, "token", here, "1");
            let found = Pass::from_proof_on(&names, "token", here, &pass.proof);
            assert_eq!(found.map(|found| found.secret), holds.then_some(pass.secret), "{name}");
        }
    }

    #[test]
    fn a_proof_holds_only_for_its_token_address_and_nonce() {
        let here = "127.0.0.1:7501".parse().unwrap();
        let pass = Pass::new("token", here, "1");
        assert_eq!(Pass::from_proof("token", here, &pass.proof).unwrap().secret, pass.secret);
        assert!(!pass.proof.contains(&pass.secret));
        assert_ne!(Pass::new("token", here, "2").secret, pass.secret);

        assert!(Pass::from_proof("another", here, &pass.proof).is_none());
        for elsewhere in ["127.0.0.1:7502", "127.0.0.2:7501", "[::1]:7501"] {
            assert!(Pass::from_proof("token", elsewhere.parse().unwrap(), &pass.proof).is_none(), "{elsewhere}");
        }
        for forged in ["", ".", "1.", "1", &pass.proof.replacen('1', "2", 1), &format!("{}0", pass.proof)] {
            assert!(Pass::from_proof("token", here, forged).is_none(), "{forged}");
        }
    }
}
