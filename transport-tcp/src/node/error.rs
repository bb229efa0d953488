//! The reasons why a node cannot start.

use std::io;
use std::path::PathBuf;

use process_hub_core::id::{Addr, IdError};
use process_hub_typed::StartNodeError;

use crate::DataDirError;
#[cfg(feature = "tls")]
use crate::TlsError;

/// A node could not be started. Nothing is left running.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The node's name is invalid.
    #[error(transparent)]
    Name(#[from] IdError),
    /// An address is invalid.
    #[error("`{addr}` is not a valid address ({problem}): give HOST:PORT, such as 127.0.0.1:7401")]
    BadAddress {
        /// The address.
        addr: Addr,
        /// The reason why the address is invalid.
        problem: String,
    },
    /// The host of the listen address cannot be resolved. This may be temporary.
    #[error("the host of {addr} cannot be looked up ({source}): check the name, and that the name server answers")]
    Unresolved {
        /// The address.
        addr: Addr,
        /// The resolver's error.
        source: io::Error,
    },
    /// The port is in use.
    #[error("{addr} is in use: stop the process that listens there, or choose another port (0 takes a free one)")]
    PortInUse {
        /// The address.
        addr: Addr,
    },
    /// The node would listen on all interfaces, but has no address to advertise to its peers.
    #[error("{addr} is every address of this machine: say at which one others reach it (advertise)")]
    AdvertiseNeeded {
        /// The listen address.
        addr: Addr,
    },
    /// The node would listen beyond loopback without TLS, and
    /// [`NodeBuilder::accept_plaintext`](super::NodeBuilder::accept_plaintext) was not called.
    #[error(
        "{addr} can be reached from other machines, and its traffic is not encrypted: listen at 127.0.0.1, give files for TLS, or accept plaintext"
    )]
    PlaintextRefused {
        /// The listen address.
        addr: Addr,
    },
    /// The node would listen beyond loopback with its user's cookie, which other machines do not have.
    #[error("{addr} can be reached from other machines, and no cookie was given: give the cluster's secret")]
    CookieNeeded {
        /// The listen address.
        addr: Addr,
    },
    /// The operating system has no random numbers for the default cookie.
    #[error("the system has no random numbers for a cookie ({0}): give the cluster's secret")]
    NoRandomness(#[source] io::Error),
    /// The directory for the recording of the node's inputs cannot be written to.
    #[error("{} cannot hold the node's record ({source}): name a directory that can be written to", dir.display())]
    Record {
        /// The directory.
        dir: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The data directory cannot be read or written.
    #[error(transparent)]
    Data(#[from] DataDirError),
    /// The TLS files cannot be used.
    #[cfg(feature = "tls")]
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// An environment variable that `NodeBuilder::run` reads is invalid.
    #[error("the environment variable {name} is invalid: {problem}")]
    #[non_exhaustive]
    Variable {
        /// The variable's name.
        name: &'static str,
        /// The fault of its value, and the accepted forms.
        problem: String,
    },
    /// Any other failure to start the node.
    #[error(transparent)]
    Node(StartNodeError),
}

process_hub_core::debug_as_sentence!(StartError);
