//! The errors of an embedded node.

use alloc::boxed::Box;
use alloc::string::String;

use process_hub_core::config::ConfigError;
use process_hub_core::id::{Addr, NodeId};

/// Any error of your code. `?` converts into this type, and so does `"a text".into()`.
pub type BoxError = Box<dyn core::error::Error>;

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
