//! The parts of TLS that the crates of ProcessHub share. Programs do not need this crate, and any release may change it.
//!
//! rustls picks a program's provider of cryptography from its own features, and panics unless exactly one is on. So a
//! library that turns on `ring` or `aws-lc-rs` breaks the programs that have the other. Our libraries turn on neither,
//! and install no provider for the process.

#![forbid(unsafe_code)]

pub mod pem;
mod refusal;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SigningKey;

const NO_PROVIDER: &str = "the built-in cryptography does not run on this processor: install a provider of rustls at the \
                           start of the program, as with `rustls::crypto::aws_lc_rs::default_provider().install_default()`";

/// The provider that the program has installed for its process, or else graviola.
///
/// # Errors
/// A sentence with the remedy, if no provider is installed and graviola does not run on this processor.
pub fn provider() -> Result<Arc<CryptoProvider>, &'static str> {
    CryptoProvider::get_default().cloned().or_else(built_in).ok_or(NO_PROVIDER)
}

/// The [`provider`] of a client, which needs a configuration of TLS even for plain connections. Unless the client
/// `needs_tls`, a processor without graviola's instructions fails only the handshakes, if there ever are any.
///
/// # Errors
/// As [`provider`], if the client needs TLS or graviola does not exist for this architecture.
pub fn client_provider(needs_tls: bool) -> Result<Arc<CryptoProvider>, &'static str> {
    match provider() {
        Err(problem) if !needs_tls => graviola().map(refusal::of).map(Arc::new).ok_or(problem),
        found => found,
    }
}

/// Prepares a private key for signing.
///
/// # Errors
/// The cause and its remedy. The provider's own error names neither.
pub fn signing_key(
    provider: &CryptoProvider,
    key: PrivateKeyDer<'static>,
) -> Result<Arc<dyn SigningKey>, &'static str> {
    provider.key_provider.load_private_key(key).map_err(|_| {
        "it is not RSA of 2,048 bits or more, P-256, P-384 or Ed25519, or it has attributes, as Windows adds them, which \
         `openssl pkey -in KEY -out NEW` removes"
    })
}

fn built_in() -> Option<Arc<CryptoProvider>> {
    // Graviola would panic at its first use.
    if runs_graviola() { graviola().map(Arc::new) } else { None }
}

cfg_select! {
    any(target_arch = "x86_64", target_arch = "aarch64") => {
        use graviola::util::is_cpu_supported as runs_graviola;

        fn graviola() -> Option<CryptoProvider> {
            Some(rustls_graviola::default_provider())
        }
    }
    _ => {
        fn runs_graviola() -> bool {
            false
        }

        fn graviola() -> Option<CryptoProvider> {
            None
        }
    }
}
