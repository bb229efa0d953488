//! TLS that accepts the certificates which libpq accepts.

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use process_hub_tls::pem;
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{
    ALL_VERSIONS, CertificateError, ClientConfig, DigitallySignedStruct, Error, ProtocolVersion, RootCertStore,
    SignatureScheme,
};
use x509_cert::Certificate;
use x509_cert::der::oid::db::{rfc4519::COMMON_NAME, rfc5280::ID_CE_SUBJECT_ALT_NAME};
use x509_cert::der::{Decode, Encode};

use crate::store::url::bad_url;
use crate::store::{StoreError, StoreTrouble};

static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});

/// How much of the server's certificate is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    Nothing,
    Authority,
    /// The authority and the host's name.
    Name,
}

pub(super) struct Tls {
    pub(super) check: Check,
    /// The file with the trusted certificates. `None` for those of the system.
    pub(super) roots: Option<PathBuf>,
    /// The files with the client's certificate and key.
    pub(super) identity: Option<(PathBuf, PathBuf)>,
    pub(super) sends_name: bool,
    pub(super) allows_tls12: bool,
}

impl Tls {
    /// Reads the files. `is_required` says whether some host cannot be reached without TLS.
    pub(super) fn connector(&self, is_required: bool) -> Result<MakeRustlsConnect, StoreError> {
        let provider = process_hub_tls::client_provider(is_required || self.identity.is_some())
            .map_err(|text| StoreError::new(StoreTrouble::Misconfigured, text))?;
        let (roots, listed) = match (self.check, &self.roots) {
            (Check::Nothing, _) => (Arc::new(RootCertStore::empty()), Vec::new()),
            (_, None) => (SYSTEM_ROOTS.clone(), Vec::new()),
            (_, Some(path)) => {
                let mut roots = RootCertStore::empty();
                let listed = certificates("sslrootcert", path)?;
                roots.add_parsable_certificates(listed.iter().cloned());
                (Arc::new(roots), listed)
            }
        };

        let verifier = Verifier {
            check: self.check,
            roots,
            listed,
            algorithms: provider.signature_verification_algorithms,
        };

        let versions = ALL_VERSIONS.iter().copied();
        let versions: Vec<_> = versions
            .filter(|it| self.allows_tls12 || it.version != ProtocolVersion::TLSv1_2)
            .collect();
        let builder = ClientConfig::builder_with_provider(provider.clone()).with_protocol_versions(&versions);
        let builder = builder
            .map_err(bad_url)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some((certificate, path)) => {
                let unfit = |problem: &str| bad_url(format!("`sslkey` {path:?} {problem}"));
                let bytes = std::fs::read(path).map_err(|error| unfit(&format!("cannot be read: {error}")))?;
                let key = pem::private_key(&bytes).or_else(|cause| PrivateKeyDer::try_from(bytes).map_err(|_| cause));
                let key = key.and_then(|key| process_hub_tls::signing_key(&provider, key));
                let key = key.map_err(|cause| unfit(&format!("has no usable key, because {cause}")))?;
                // `with_client_auth_cert` would refuse a certificate of X.509 version 1, which servers accept.
                let identity = CertifiedKey::new(certificates("sslcert", certificate)?, key);
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
            }
        };

        config.enable_sni = self.sends_name;
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(MakeRustlsConnect::new(config))
    }
}

fn certificates(option: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let bytes = std::fs::read(path).map_err(|error| bad_url(format!("`{option}` {path:?} cannot be read: {error}")))?;
    let none = |cause: &str| bad_url(format!("`{option}` {path:?} has no certificate in PEM, because {cause}"));
    pem::certificates(&bytes).map_err(none)
}

#[derive(Debug)]
struct Verifier {
    check: Check,
    roots: Arc<RootCertStore>,
    /// The certificates in `sslrootcert`. A server may present one of them itself, as a self-signed server does.
    listed: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

fn decode(certificate: &CertificateDer<'_>) -> Result<x509_cert::TbsCertificate, Error> {
    Ok(Certificate::from_der(certificate)
        .map_err(|_| CertificateError::BadEncoding)?
        .tbs_certificate)
}

fn check_dates(certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), Error> {
    let validity = decode(certificate)?.validity;
    let [from, to] = [validity.not_before, validity.not_after].map(|time| time.to_unix_duration().as_secs());
    match now.as_secs() {
        now if now < from => Err(CertificateError::NotValidYet.into()),
        now if now > to => Err(CertificateError::Expired.into()),
        _ => Ok(()),
    }
}

/// Like libpq, falls back to the common name if the certificate has no alternative names.
fn check_name(certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> Result<(), Error> {
    let decoded = decode(certificate)?;
    if decoded
        .extensions
        .iter()
        .flatten()
        .any(|extension| extension.extn_id == ID_CE_SUBJECT_ALT_NAME)
    {
        return verify_server_name(&ParsedCertificate::try_from(certificate)?, host);
    }

    let common = decoded
        .subject
        .0
        .iter()
        .flat_map(|part| part.0.iter())
        .find(|part| part.oid == COMMON_NAME);

    let common = common.map_or(&[][..], |part| part.value.value());
    let text = host.to_str();
    let wildcard = text.split_once('.').filter(|_| matches!(host, ServerName::DnsName(_)));
    let mut names = wildcard
        .map(|(_, domain)| format!("*.{domain}"))
        .into_iter()
        .chain([text.to_string()]);
    match names.any(|name| name.as_bytes().eq_ignore_ascii_case(common)) {
        true => Ok(()),
        false => Err(CertificateError::NotValidForName.into()),
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.listed.contains(certificate) {
            check_dates(certificate, now)?;
        } else if self.check != Check::Nothing {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
        }

        if self.check == Check::Name {
            check_name(certificate, host)?;
        }

        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    /// Takes the key out of the certificate here, because rustls cannot parse X.509 version 1.
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = decode(certificate)?
            .subject_public_key_info
            .to_der()
            .map_err(|_| CertificateError::BadEncoding)?;
        crypto::verify_tls13_signature_with_raw_key(message, &key.into(), signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
