//! A node's certificate while the node runs, and the judgement of its peers' certificates. `process-hub-tcp` uses this
//! module too, so typed and embedded nodes behave alike. Any release may change it.

use std::borrow::ToOwned;
use std::ops::Range;
use std::string::{String, ToString};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};
use std::vec::Vec;
use std::{format, io};

use process_hub_core::id::NodeId;
use rustls::{AlertDescription, CertificateError, ConnectionCommon, Error};

use super::files::Stamp;
pub use super::files::{Configs, stamp};
use super::{Identity, TlsError, TlsFiles};

/// The ALPN identifier of the protocol inside TLS.
pub(super) const ALPN: &[u8] = b"processhub/1";
/// The label under which both ends export a value unique to their TLS session (the channel binding of RFC 9266).
const EXPORTER_LABEL: &[u8] = b"EXPORTER-Channel-Binding";
/// The limit on a stream's write buffer, in bytes: about one TLS record.
pub(super) const MAX_BUFFER_BYTES: usize = 16 << 10;
/// A placeholder for the server name that rustls requires. Nodes are identified by [`Identity`] instead.
pub const PLACEHOLDER_NAME: &str = "node.processhub.invalid";

/// The last usable contents of a node's files.
#[derive(Debug)]
pub struct Credentials {
    files: TlsFiles,
    identity: Identity,
    loaded: Mutex<Loaded>,
}

#[derive(Debug)]
struct Loaded {
    configs: Configs,
    validity: Range<SystemTime>,
    /// The files' metadata (modification time, length and so on) at the time when `configs` was loaded.
    stamp: Stamp,
    /// The last reload error that was logged, so that it is not logged again.
    logged_error: String,
    /// When the last warning about certificate expiry was logged.
    warned_at: Option<SystemTime>,
}

impl Loaded {
    fn new(configs: Configs, stamp: Stamp) -> Self {
        Self {
            validity: configs.validity(),
            configs,
            stamp,
            logged_error: String::new(),
            warned_at: None,
        }
    }
}

/// The interval of the background check for changed files. Metrics show a renewed certificate within this time.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long before the certificate expires the warnings start.
const EXPIRY_WARNING_LEAD: Duration = Duration::from_secs(14 * 24 * 3_600);
/// How often those warnings repeat.
pub const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(24 * 3_600);

impl Credentials {
    /// Reads the files, and checks that other nodes would accept them for `identity`.
    pub fn new(files: TlsFiles, identity: Identity) -> Result<Self, TlsError> {
        let stamp = stamp(&files);
        let this = Self {
            loaded: Mutex::new(Loaded::new(load(&files, &identity)?, stamp)),
            files,
            identity,
        };
        this.warn_of_expiry();
        Ok(this)
    }

    /// For tests: reads files that other nodes should reject.
    pub fn unchecked(files: TlsFiles, identity: Identity) -> Result<Self, TlsError> {
        Ok(Self {
            loaded: Mutex::new(Loaded::new(Configs::load(&files)?, stamp(&files))),
            files,
            identity,
        })
    }

    /// For tests: returns and forgets the time of the last warning about expiry.
    pub fn take_warning(&self) -> Option<SystemTime> {
        self.loaded().warned_at.take()
    }

    /// The configurations for a new link.
    pub fn configs(&self) -> Configs {
        self.loaded().configs.clone()
    }

    /// The period in which peers accept the certificate.
    pub fn validity(&self) -> Range<SystemTime> {
        self.loaded().validity.clone()
    }

    /// Extracts the channel binding and the peer's certified node names after the TLS handshake.
    pub fn channel<D>(&self, stream: &mut ConnectionCommon<D>) -> io::Result<([u8; 32], Vec<NodeId>)> {
        if stream.alpn_protocol() != Some(ALPN) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the peer uses another protocol inside TLS"));
        }

        // Keep the TLS buffer small, so that unsent data waits in the link's own queue, where the link can see whether
        // a slow peer is still reading.
        stream.set_buffer_limit(Some(MAX_BUFFER_BYTES));

        let exporter = stream
            .export_keying_material([0; 32], EXPORTER_LABEL, Some(&[]))
            .map_err(io::Error::other)?;
        let shown = stream.peer_certificates().and_then(<[_]>::first);
        let identities = Identity::of_certificate(shown.map_or(&[], |shown| shown)).map_err(io::Error::other)?;
        let here = identities
            .into_iter()
            .filter(|identity| identity.cluster == self.identity.cluster);
        Ok((exporter, here.map(|identity| identity.node).collect()))
    }

    fn loaded(&self) -> MutexGuard<'_, Loaded> {
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reloads the files if they have changed. Invalid files are retried next time, because they may be half copied.
    pub fn reload_if_changed(&self) {
        let stamp = stamp(&self.files);
        if self.loaded().stamp != stamp {
            let read = load(&self.files, &self.identity).map(|configs| Loaded::new(configs, stamp));
            let mut loaded = self.loaded();
            match read {
                Ok(read) => {
                    *loaded = read;
                    crate::log::info!("the files for TLS were reloaded");
                }
                Err(error) => {
                    let complaint = error.to_string();
                    if loaded.logged_error != complaint {
                        crate::log::warn!(
                            error = error.to_string(),
                            "the files for TLS have changed and cannot be used: keeping the previous ones"
                        );
                        loaded.logged_error = complaint;
                    }
                }
            }
        }
        self.warn_of_expiry();
    }

    /// Logs a warning once a day while the certificate is about to expire or has expired, and also when it expires.
    fn warn_of_expiry(&self) {
        let now = SystemTime::now();
        let mut loaded = self.loaded();
        let Range { start, end } = loaded.validity;
        let is_due = |warned| warned + EXPIRY_WARNING_PERIOD < now || (warned <= end && end < now);
        if !loaded.warned_at.is_none_or(is_due) {
            return;
        }

        // A short-lived certificate is always close to expiry, so warn only in the last quarter of its validity period.
        let notice = EXPIRY_WARNING_LEAD.min(end.duration_since(start).unwrap_or_default() / 4);
        let when = match end.duration_since(now) {
            Ok(left) if left >= notice => return,
            Ok(left) => format!("expires in {} hours", left.as_secs() / 3_600),
            Err(_) => "has expired, so a link that breaks stays down".to_owned(),
        };

        loaded.warned_at = Some(now);
        let path = self.files.certificate.display();
        crate::log::warn!("the certificate in {path} {when}: replace it, no restart is needed");
    }
}

fn load(files: &TlsFiles, identity: &Identity) -> Result<Configs, TlsError> {
    let configs = Configs::load(files)?;
    let path = files.certificate.clone();
    let refused = |problem| TlsError::File { path: path.clone(), problem };
    let names = Identity::of_certificate(configs.own_chain.first().map_or(&[], |own| own));
    if !names.map_err(|error| refused(error.to_string()))?.contains(identity) {
        return Err(TlsError::Identity { path, identity: identity.clone() });
    }

    let served = configs.verify_own_chain(SystemTime::now());
    served.map_err(|error| refused(format!("which no node would take ({})", describe_error(&error))))?;
    Ok(configs)
}

/// Describes a TLS error. The text has no timestamps, so repeats of the same error compare equal.
#[must_use]
pub fn describe_error(error: &Error) -> String {
    use AlertDescription::{DecodeError, NoApplicationProtocol, ProtocolVersion, UnexpectedMessage};
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext, UnknownIssuer};

    match error {
        Error::InvalidCertificate(Expired | ExpiredContext { .. }) => "the certificate has expired".to_owned(),
        Error::InvalidCertificate(NotValidYet | NotValidYetContext { .. }) => {
            "the certificate is not valid yet, or a clock is wrong".to_owned()
        }
        Error::InvalidCertificate(UnknownIssuer) => "another authority has signed the certificate".to_owned(),
        Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => "the certificate is signed with an unsupported algorithm: its authority needs a key of RSA, P-256, P-384 or \
              Ed25519"
            .to_owned(),
        Error::AlertReceived(alert @ (DecodeError | UnexpectedMessage)) => format!(
            "the other side could not read the handshake ({alert:?}): a proxy in between must add nothing, such as a \
             PROXY header"
        ),
        Error::AlertReceived(alert @ (NoApplicationProtocol | ProtocolVersion)) => {
            format!("the other side is another service, or a proxy that terminates TLS ({alert:?})")
        }
        // One text for all, or a stranger could fill the table of logged causes.
        Error::AlertReceived(AlertDescription::Unknown(_)) => "the other side has sent an unknown alert".into(),
        Error::AlertReceived(alert) => format!("the other side does not take this node's certificate ({alert:?})"),
        Error::InvalidMessage(_) => "the other side does not speak TLS".to_owned(),
        other => other.to_string(),
    }
}

/// Whether one side has rejected the other. A client without a certificate does not count: it is no node, but perhaps a
/// health check.
#[must_use]
pub fn is_rejection(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(_) | Error::AlertReceived(_))
}
