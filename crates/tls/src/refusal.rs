//! A provider for a processor on which no cryptography runs. It lets a client be configured, and refuses each handshake.

use std::sync::Arc;

use rustls::crypto::{ActiveKeyExchange, CryptoProvider, GetRandomFailed, KeyProvider, SecureRandom, SupportedKxGroup};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SigningKey;
use rustls::{Error, NamedGroup};

use crate::NO_PROVIDER;

/// Keeps the lists of `provider`, without which rustls makes no configuration. None of their code runs, because a
/// client's first message needs its share of the key.
pub(crate) fn of(provider: CryptoProvider) -> CryptoProvider {
    CryptoProvider {
        kx_groups: vec![&Refusal],
        secure_random: &Refusal,
        key_provider: &Refusal,
        ..provider
    }
}

#[derive(Debug)]
struct Refusal;

impl SupportedKxGroup for Refusal {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        Err(Error::General(NO_PROVIDER.to_owned()))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519
    }
}

impl SecureRandom for Refusal {
    /// A handshake asks for these bytes first, and their error could not name the remedy.
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        getrandom::fill(bytes).map_err(|_| GetRandomFailed)
    }
}

impl KeyProvider for Refusal {
    fn load_private_key(&self, _: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        Err(Error::General(NO_PROVIDER.to_owned()))
    }
}

#[cfg(all(test, any(target_arch = "x86_64", target_arch = "aarch64")))]
mod tests {
    use rustls::{ClientConfig, ClientConnection, RootCertStore};

    use super::*;

    #[test]
    fn a_client_is_configured_and_its_handshake_fails_with_the_remedy() {
        let builder = ClientConfig::builder_with_provider(of(crate::graviola().unwrap()).into());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let config = builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth();

        let error = ClientConnection::new(config.into(), "localhost".try_into().unwrap()).unwrap_err();
        assert!(error.to_string().contains(NO_PROVIDER), "{error}");
    }
}
