//! The errors of an embedded node.

use alloc::boxed::Box;
use alloc::string::String;

use process_hub_core::config::ConfigError;
use process_hub_core::id::{Addr, NodeId};

/// Any error of your code. `?` converts into this type, and so does `"a text".into()`.
pub type BoxError = Box<dyn core::error::Error>;

/// The error with which [`Children::handle`](crate::Children::handle) refuses a message that it cannot decode. The
/// caller learns that the message was not handled, and a cast counts as dropped. So return it only before the child
/// has acted on the message.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct Undecodable(BoxError);

impl Undecodable {
    /// Wraps the decoder's error, as in `decode(message).map_err(Undecodable::new)?`.
    pub fn new(error: impl Into<BoxError>) -> Self {
        Self(error.into())
    }
}

/// A node cannot start, or cannot go on.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EmbedError {
    /// A setting is out of its range.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// One of the hub's files cannot be restored. The file is unchanged.
    #[error("the file {name} cannot be restored, {problem}")]
    #[non_exhaustive]
    File {
        /// The file's name.
        name: String,
        /// The problem and its remedy.
        problem: String,
    },
    /// The members keep rejecting this node, because another process has its name.
    #[error(
        "the node at {addr:?} knows another process as `{node}`: end this process, and give each node its own name"
    )]
    #[non_exhaustive]
    NameTaken {
        /// The name.
        node: NodeId,
        /// The address of the last rejection.
        addr: Addr,
    },
}

process_hub_core::debug_as_sentence!(EmbedError);
