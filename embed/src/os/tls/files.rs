//! Loads the node's certificate, key and trusted authorities from files, which may be replaced while the node runs.

use std::borrow::ToOwned;
use std::ops::Range;
#[cfg(unix)]
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::string::{String, ToString};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::vec::Vec;
use std::{format, vec};

use process_hub_tls::pem;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, InconsistentKeys, RootCertStore, ServerConfig,
    SignatureScheme,
};

use super::Identity;
use super::credentials::ALPN;

/// Three PEM files. They can be replaced at any time: links that open later use the new ones.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// The node's certificate, followed by any intermediate ones. It must name the node (see
    /// [`Identity`]), and allow both server and client usage.
    pub certificate: PathBuf,
    /// The private key of the node's certificate.
    pub key: PathBuf,
    /// The certificate of the cluster's certificate authority. The file holds several while the authority is being
    /// replaced.
    pub authority: PathBuf,
}

/// The metadata of each of the three TLS files. If any of it changes, the files are reloaded.
pub(super) type Stamp = [Option<FileStamp>; 3];

/// A file's modification time and length. On Unix it also has the inode and ctime, because a copy can preserve the
/// modification time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileStamp {
    modified: SystemTime,
    length: u64,
    #[cfg(unix)]
    inode_and_ctime: (u64, i64, i64),
}

impl TlsFiles {
    /// The files in `dir`: `node.pem`, `node.key` and `authority.pem`, as `process-hub certificate` writes them. If
    /// `dir` has a `tls.crt` and no `node.pem` at the time of this call, uses cert-manager's names instead: `tls.crt`,
    /// `tls.key` and `ca.crt`.
    #[must_use]
    pub fn in_dir(dir: impl AsRef<Path>) -> Self {
        let named = |names: [&str; 3]| {
            let [certificate, key, authority] = names.map(|name| dir.as_ref().join(name));
            Self { certificate, key, authority }
        };
        let usual = named(["node.pem", "node.key", "authority.pem"]);
        let kubernetes = named(["tls.crt", "tls.key", "ca.crt"]);
        if kubernetes.certificate.exists() && !usual.certificate.exists() {
            kubernetes
        } else {
            usual
        }
    }
}

/// Reads the metadata of the files.
#[must_use]
pub fn stamp(files: &TlsFiles) -> Stamp {
    [&files.certificate, &files.key, &files.authority].map(|path| {
        let found = std::fs::metadata(path).ok()?;
        Some(FileStamp {
            modified: found.modified().ok()?,
            length: found.len(),
            #[cfg(unix)]
            inode_and_ctime: (found.ino(), found.ctime(), found.ctime_nsec()),
        })
    })
}

/// A node's files for TLS cannot be used.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file is unreadable or invalid.
    #[error("TLS needs {}, {problem}: give files such as `process-hub certificate` writes", path.display())]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The reason why the file cannot be used.
        problem: String,
    },
    /// The certificate names another node or cluster.
    #[error("the certificate in {} is not for {identity}: have one made with this name", path.display())]
    Identity {
        /// The certificate's file.
        path: PathBuf,
        /// The identity that the certificate should name.
        identity: Identity,
    },
    /// The built-in cryptography does not run on this processor, and the program has installed no provider for rustls.
    #[error("{0}")]
    Provider(&'static str),
}

process_hub_core::debug_as_sentence!(TlsError);

/// The rustls configurations for outgoing and incoming links.
#[derive(Clone, Debug)]
pub struct Configs {
    /// For dialled links.
    pub client: Arc<ClientConfig>,
    /// For accepted links.
    pub server: Arc<ServerConfig>,
    /// The node's own certificate, followed by any intermediate certificates.
    pub own_chain: Vec<CertificateDer<'static>>,
    /// The verifiers for server and client certificates. The node's own certificate must pass both.
    server_verifier: Arc<AuthorityVerifier>,
    client_verifier: Arc<dyn ClientCertVerifier>,
}

impl Configs {
    pub(super) fn load(files: &TlsFiles) -> Result<Self, TlsError> {
        let chain = certificates(&files.certificate)?;
        let mut roots = RootCertStore::empty();
        for root in certificates(&files.authority)? {
            roots
                .add(root)
                .map_err(|error| file_error(&files.authority, error.to_string()))?;
        }
        let roots = Arc::new(roots);
        let provider = process_hub_tls::provider().map_err(TlsError::Provider)?;
        let identity = Arc::new(SingleCertAndKey::from(certified_key(files, chain.clone(), &provider)?));
        let bad = |error: Error| file_error(&files.certificate, error.to_string());

        let algorithms = provider.signature_verification_algorithms;
        let dialled = Arc::new(AuthorityVerifier { roots: roots.clone(), algorithms });
        let client = ClientConfig::builder_with_provider(provider.clone());
        let client = client.with_protocol_versions(&[&TLS13]).map_err(bad)?.dangerous();
        let client = client.with_custom_certificate_verifier(dialled.clone());
        let mut client = client.with_client_cert_resolver(identity.clone());
        client.alpn_protocols = vec![ALPN.to_vec()];
        client.resumption = Resumption::disabled();
        client.enable_sni = false;

        let dialling = WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).build();
        let dialling = dialling.map_err(|error| file_error(&files.authority, error.to_string()))?;
        let server = ServerConfig::builder_with_provider(provider);
        let server = server
            .with_protocol_versions(&[&TLS13])
            .map_err(bad)?
            .with_client_cert_verifier(dialling.clone());
        let mut server = server.with_cert_resolver(identity);
        server.alpn_protocols = vec![ALPN.to_vec()];
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        Ok(Self {
            client: Arc::new(client),
            server: Arc::new(server),
            own_chain: chain,
            server_verifier: dialled,
            client_verifier: dialling,
        })
    }

    /// Checks that peers with the same authority file would accept this node's certificate at time `at`.
    pub(super) fn verify_own_chain(&self, at: SystemTime) -> Result<(), Error> {
        let (own, between) = self.own_chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let at = UnixTime::since_unix_epoch(at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
        self.server_verifier.check(own, between, at)?;
        self.client_verifier.verify_client_cert(own, between, at).map(|_| ())
    }

    /// The period in which peers would accept this node's certificate. An intermediate certificate may shorten it.
    pub(super) fn validity(&self) -> Range<SystemTime> {
        /// The last second of the year 9999, which X.509 cannot exceed.
        const MAX_X509_TIME: Duration = Duration::from_secs(253_402_300_799);

        // Find each end of the period by verifying at an extreme time. The verifier's error names the `not_before` or
        // `not_after` limit that this time violates, so verify again at that limit. Each certificate of the chain needs
        // at most one such retry.
        let bound = |from: Duration| {
            self.own_chain
                .iter()
                .fold(SystemTime::UNIX_EPOCH + from, |at, _| match self.verify_own_chain(at) {
                    Err(Error::InvalidCertificate(
                        CertificateError::ExpiredContext { not_after: bound, .. }
                        | CertificateError::NotValidYetContext { not_before: bound, .. },
                    )) => SystemTime::UNIX_EPOCH + Duration::from_secs(bound.as_secs()),
                    _ => at,
                })
        };

        bound(Duration::ZERO)..bound(MAX_X509_TIME)
    }
}

/// Reads the node's key, and checks that it belongs to `chain`.
fn certified_key(
    files: &TlsFiles,
    chain: Vec<CertificateDer<'static>>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let key = pem::private_key(&read(&files.key)?).map_err(|cause| pem_error(&files.key, "private key", cause))?;
    let key = process_hub_tls::signing_key(provider, key)
        .map_err(|cause| file_error(&files.key, format!("whose key cannot be used ({cause})")))?;

    let certified = CertifiedKey::new(chain, key);
    match certified.keys_match() {
        // A provider need not reveal the public key.
        Ok(()) | Err(Error::InconsistentKeys(InconsistentKeys::Unknown)) => Ok(certified),
        Err(Error::InconsistentKeys(_)) => {
            Err(file_error(&files.key, format!("which is not the key of {}", files.certificate.display())))
        }
        Err(error) => Err(file_error(&files.certificate, error.to_string())),
    }
}

/// Reads all certificates in a PEM file. Fails if there are none.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    pem::certificates(&read(path)?).map_err(|cause| pem_error(path, "certificate", cause))
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|error| file_error(path, format!("which cannot be read ({error})")))
}

fn pem_error(path: &Path, expected: &str, cause: &str) -> TlsError {
    file_error(path, format!("which holds no {expected} in PEM ({cause})"))
}

fn file_error(path: &Path, problem: String) -> TlsError {
    TlsError::File { path: path.to_owned(), problem }
}

/// Verifies that the cluster's authority signed the server's certificate. The hub's handshake checks the name later,
/// because the dialled address does not determine which node listens there.
#[derive(Debug)]
struct AuthorityVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl AuthorityVerifier {
    fn check(&self, own: &CertificateDer<'_>, between: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(own)?;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, between, now, self.algorithms.all)
    }
}

impl ServerCertVerifier for AuthorityVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(certificate, between, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("TLS 1.2 is not supported".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
