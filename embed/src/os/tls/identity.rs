//! The node identity in a certificate.

use std::fmt;
use std::str::FromStr;
use std::vec::Vec;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use process_hub_core::id::{IdError, NodeId};
use rustls::pki_types::CertificateDer;
use smol_str::SmolStr;
use webpki::EndEntityCert;

const SCHEME: &str = "processhub://";
/// The characters to percent-encode: all except the unreserved characters of RFC 3986.
const ESCAPED_CHARS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A node's identity in a certificate: the URI `processhub://CLUSTER/NODE` among the subject alternative names. In both
/// parts, characters other than letters, digits and `-._~` are percent-encoded.
///
/// ```
/// let identity: process_hub_embed::Identity = "processhub://default/n1".parse()?;
/// assert_eq!((identity.cluster.as_str(), identity.node.as_str()), ("default", "n1"));
/// # Ok::<(), process_hub_embed::IdentityError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    /// The cluster's name.
    pub cluster: SmolStr,
    /// The node's name.
    pub node: NodeId,
}

impl Identity {
    /// All identities in a DER certificate; its other names are ignored. Does not verify the certificate.
    ///
    /// # Errors
    /// Fails if `der` is not a valid X.509 certificate.
    pub fn of_certificate(der: &[u8]) -> Result<Vec<Self>, IdentityError> {
        let der = CertificateDer::from(der);
        let certificate = EndEntityCert::try_from(&der).map_err(|_| IdentityError::Certificate)?;
        Ok(certificate.valid_uri_names().filter_map(|uri| uri.parse().ok()).collect())
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |text| utf8_percent_encode(text, ESCAPED_CHARS);
        write!(f, "{SCHEME}{}/{}", part(&self.cluster), part(self.node.as_str()))
    }
}

impl FromStr for Identity {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let parts = text.strip_prefix(SCHEME).and_then(|rest| rest.split_once('/'));
        let (cluster, node) = parts.ok_or(IdentityError::Form)?;
        let decode = |part| percent_decode_str(part).decode_utf8().map_err(|_| IdentityError::Form);
        let cluster = decode(cluster)?;
        // Further path segments are reserved for future use.
        if cluster.is_empty() || node.contains('/') {
            return Err(IdentityError::Form);
        }

        Ok(Self { cluster: SmolStr::new(cluster), node: NodeId::new(decode(node)?)? })
    }
}

/// A text or certificate does not identify a node.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// The text does not have the form `processhub://CLUSTER/NODE`.
    #[error("it names no node: write processhub://CLUSTER/NODE")]
    Form,
    /// The node's name is invalid.
    #[error(transparent)]
    Name(#[from] IdError),
    /// The bytes are not an X.509 certificate.
    #[error("it is not an X.509 certificate: give one of version 3")]
    Certificate,
}

process_hub_core::debug_as_sentence!(IdentityError);
