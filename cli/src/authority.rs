//! The authority that signs the certificates of a cluster's nodes.

use std::error::Error;
use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, SystemTime};

use process_hub_tcp::Identity;
use process_hub_tls::pem;
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use time::OffsetDateTime;
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use yasna::models::ObjectIdentifier;

use crate::certificate::{Access, replace_atomically};
use crate::failure::{Failure, Outcome};
use crate::input;
use crate::output::line;

/// The file names of the authority's certificate and key.
pub(crate) const CERTIFICATE_FILE: &str = "authority.pem";
pub(crate) const KEY_FILE: &str = "authority.key";
const DAY: Duration = Duration::from_secs(24 * 3_600);

/// A certificate authority that signs the certificates of a cluster's nodes.
pub(crate) struct Authority {
    pub(crate) certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Loads the authority in `dir`. If there is none and `may_create` is set, creates one first.
    pub(crate) fn open(dir: &Path, may_create: bool) -> Outcome<Self> {
        if !may_create && !has_authority_file(dir) {
            return Err(Failure::usage(format!("there is no authority in {}", dir.display()))
                .hint("say where it is: --authority DIR; or, for a new cluster, have one made: --new-authority"));
        }

        if may_create && !FILES.iter().all(|file| dir.join(file).exists()) {
            match create(dir) {
                Ok(true) => line(format_args!("{}: a new authority", dir.display())),
                Ok(false) => {}
                Err(error) => {
                    return Err(Failure::failed(format!("cannot make an authority in {}: {error}", dir.display())));
                }
            }
        }

        let unreadable = |file: &str, problem: &str| {
            Failure::usage(format!("cannot read {}: {problem}", dir.join(file).display()))
                .hint("an authority needs two files: its certificate and its signing key")
        };
        let read = |file: &str| input::read(&dir.join(file)).map_err(|problem| unreadable(file, &problem));

        let certificate = pem::mended(read(CERTIFICATE_FILE)?.as_bytes());
        pem::certificates(certificate.as_bytes()).map_err(|cause| unreadable(CERTIFICATE_FILE, cause))?;

        let key = pem::private_key(read(KEY_FILE)?.as_bytes()).map_err(|cause| unreadable(KEY_FILE, cause))?;
        let key = key_pair(&key).ok_or_else(|| {
            let path = dir.join(KEY_FILE);
            let path = path.display();
            Failure::usage(format!("{path} holds no key that can sign here: RSA, P-256, P-384 or Ed25519, in PEM"))
                .hint(format!("check the key with: openssl pkey -in {path} -noout -text_pub"))
        })?;

        let issuer = Issuer::from_ca_cert_pem(&certificate, key).map_err(|error| {
            Failure::usage(format!("{} cannot be used: {error}", dir.join(CERTIFICATE_FILE).display()))
        })?;
        Ok(Self { certificate, issuer })
    }

    /// Issues a certificate for `identity`, valid for `days`. Returns it and its private key, both in PEM.
    pub(crate) fn sign(&self, identity: &Identity, days: u32) -> Outcome<(String, String)> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, "ProcessHub node");

        let uri = Ia5String::try_from(identity.to_string()).map_err(Failure::failed)?;
        params.subject_alt_names = vec![SanType::URI(uri)];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;

        // Backdate by a day, because the clocks of other machines may be behind.
        params.not_before = OffsetDateTime::from(SystemTime::now() - DAY);
        params.not_after = OffsetDateTime::from(SystemTime::now() + DAY * days);

        let key = KeyPair::generate().map_err(Failure::failed)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(Failure::failed)?;
        Ok((certificate.pem(), key.serialize_pem()))
    }
}

const FILES: [&str; 2] = [CERTIFICATE_FILE, KEY_FILE];

fn has_authority_file(dir: &Path) -> bool {
    FILES.iter().any(|file| dir.join(file).exists())
}

/// Creates an authority in `dir`, which may already exist (a mounted volume, for example). Returns `false` if either of
/// the authority's files exists: a signing key is never overwritten.
fn create(dir: &Path) -> Result<bool, Box<dyn Error>> {
    fs::create_dir_all(dir)?;

    // Lock the directory, so that concurrent processes wait here and then find the new authority. If the system cannot
    // lock directories, continue without the lock.
    let lock = File::open(dir);
    if let Ok(directory) = &lock {
        let _ = directory.lock();
    }

    if has_authority_file(dir) {
        return Ok(false);
    }

    let key = KeyPair::generate()?;
    let mut params = CertificateParams::default();

    // Give each authority a unique name, so that a peer that trusts a different authority reports an unknown issuer
    // instead of a bad signature.
    let number: String = params
        .key_identifier(&key)
        .iter()
        .take(8)
        .map(|byte| format!("{byte:02x}"))
        .collect();

    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, format!("ProcessHub authority {number}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];

    let certificate = params.self_signed(&key)?;
    replace_atomically(&dir.join(KEY_FILE), &key.serialize_pem(), Access::Owner)?;
    if let Err(error) = replace_atomically(&dir.join(CERTIFICATE_FILE), &certificate.pem(), Access::World) {
        // Remove the key again: without its certificate, it would block the next attempt to create the authority.
        fs::remove_file(dir.join(KEY_FILE))?;
        return Err(error.into());
    }

    Ok(true)
}

/// Parses a key in any format that common tools write: PKCS#8, PKCS#1 (cert-manager) or SEC 1 (`openssl ecparam`).
/// The last two are converted to PKCS#8 first.
fn key_pair(key: &PrivateKeyDer<'_>) -> Option<KeyPair> {
    const RSA: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
    const EC: &[u64] = &[1, 2, 840, 10_045, 2, 1];
    const P256: &[u64] = &[1, 2, 840, 10_045, 3, 1, 7];
    const P384: &[u64] = &[1, 3, 132, 0, 34];

    let forms = match key {
        PrivateKeyDer::Pkcs8(key) => vec![key.secret_pkcs8_der().to_vec()],
        PrivateKeyDer::Pkcs1(key) => vec![pkcs8(RSA, None, key.secret_pkcs1_der())],
        // The curve is encoded inside the key. Try both P-256 and P-384: the key parses only with the matching curve.
        PrivateKeyDer::Sec1(key) => [P256, P384].map(|curve| pkcs8(EC, Some(curve), key.secret_sec1_der())).to_vec(),
        _ => Vec::new(),
    };

    forms
        .into_iter()
        .find_map(|key| KeyPair::try_from(&PrivatePkcs8KeyDer::from(key)).ok())
}

/// Wraps a key of the given algorithm and curve in PKCS#8 (RFC 5208).
fn pkcs8(algorithm: &[u64], curve: Option<&[u64]>, key: &[u8]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            writer.next().write_u8(0);
            writer.next().write_sequence(|writer| {
                writer.next().write_oid(&ObjectIdentifier::from_slice(algorithm));
                match curve {
                    Some(curve) => writer.next().write_oid(&ObjectIdentifier::from_slice(curve)),
                    None => writer.next().write_null(),
                }
            });
            writer.next().write_bytes(key);
        });
    })
}
