//! The parts of TLS that the crates of ProcessHub share. Programs do not need this crate, and any release may change it.
//!
//! rustls picks a program's provider of cryptography from its own features, and panics unless exactly one is on. So a
//! library that turns on `ring` or `aws-lc-rs` breaks the programs that have the other. Our libraries turn on neither,
//! and install no provider for the process.

#![forbid(unsafe_code)]

pub mod pem;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// The provider that the program has installed for its process, or else graviola.
///
/// # Errors
/// A sentence with the remedy, if no provider is installed and graviola does not run on this processor.
pub fn provider() -> Result<Arc<CryptoProvider>, &'static str> {
    CryptoProvider::get_default().cloned().or_else(built_in).ok_or(
        "the built-in cryptography does not run on this processor: install a provider of rustls at the start of the \
         program, as with `rustls::crypto::aws_lc_rs::default_provider().install_default()`",
    )
}

#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
fn built_in() -> Option<Arc<CryptoProvider>> {
    // Graviola would panic at its first use.
    graviola::util::is_cpu_supported().then(|| Arc::new(rustls_graviola::default_provider()))
}

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn built_in() -> Option<Arc<CryptoProvider>> {
    None
}
