//! The gateway's certificate.

use std::net::SocketAddr;
use std::sync::Arc;
use std::{fmt, io};

use process_hub_tls::pem;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::version::{TLS12, TLS13};

use super::error::GatewayError;
use super::limits::WarningThrottle;
use crate::server::connections::{Handshake, Io};

/// A certificate with its key, for TLS 1.2 and 1.3. Clones share it.
#[derive(Clone)]
pub struct Tls(watch::Sender<TlsAcceptor>);

fn acceptor(chain: &[u8], key: &[u8]) -> Result<TlsAcceptor, GatewayError> {
    let unusable = |problem: &dyn fmt::Display| {
        GatewayError(format!("the gateway cannot use its certificate ({problem}): give a chain and its key, in PEM"))
    };
    let no_chain = |cause: &str| unusable(&format!("there is no certificate, because {cause}"));
    let no_key = |cause: &str| unusable(&format!("there is no unencrypted private key, because {cause}"));
    let chain = pem::certificates(chain).map_err(no_chain)?;
    let key = pem::private_key(key).map_err(no_key)?;

    let provider = process_hub_tls::provider().map_err(|text| GatewayError(text.to_owned()))?;
    process_hub_tls::signing_key(&provider, key.clone_key())
        .map_err(|cause| GatewayError(format!("the gateway cannot use its private key, because {cause}")))?;

    let config = ServerConfig::builder_with_provider(provider);
    let config = config.with_protocol_versions(&[&TLS13, &TLS12]);
    let config = config.and_then(|config| config.with_no_client_auth().with_single_cert(chain, key));
    Ok(Arc::new(config.map_err(|error| unusable(&error))?).into())
}

impl Tls {
    /// Reads a certificate chain and its private key, both in PEM.
    ///
    /// # Errors
    /// When one cannot be read, or the key belongs to another certificate.
    pub fn new(chain: &[u8], key: &[u8]) -> Result<Self, GatewayError> {
        acceptor(chain, key).map(watch::Sender::new).map(Self)
    }

    /// Uses another certificate for new connections.
    ///
    /// # Errors
    /// The same as for [`Tls::new`]. The former certificate then stays.
    pub fn renew(&self, chain: &[u8], key: &[u8]) -> Result<(), GatewayError> {
        acceptor(chain, key).map(|acceptor| drop(self.0.send_replace(acceptor)))
    }

    pub(super) fn handshake(self) -> Handshake {
        let warnings = Arc::new(WarningThrottle::new());
        Arc::new(move |socket, from| {
            let accepted = self.0.borrow().accept(socket);
            let warnings = warnings.clone();
            Box::pin(async move { Ok(Box::pin(accepted.await.inspect_err(|it| log(it, from, &warnings))?) as Io) })
        })
    }
}

fn log(error: &io::Error, from: SocketAddr, warnings: &WarningThrottle) {
    // A balancer's check of the port connects and closes. Only errors of TLS itself are invalid data.
    if error.kind() == io::ErrorKind::InvalidData && warnings.is_due() {
        crate::log::warn!(
            %from,
            error = error.to_string(),
            "a TLS handshake with the gateway has failed: the client must speak TLS 1.2 or 1.3, and trust the certificate"
        );
    } else {
        crate::log::debug!(%from, error = error.to_string(), "a TLS handshake with the gateway has failed");
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}
