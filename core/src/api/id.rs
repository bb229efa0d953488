//! Identifiers of nodes, incarnations, hubs, children and instances.

use core::cmp::Ordering;
use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize};
use smol_str::SmolStr;

pub use super::token::TokenError;

/// The reason why a text is not a valid name.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdError {
    /// The text has no bytes.
    #[error("a {what} must not be empty: give it 1 to {limit} bytes of UTF-8")]
    Empty {
        /// The type of name that was being created, such as "node name".
        what: &'static str,
        /// The maximum length in bytes.
        limit: usize,
    },
    /// The text has too many bytes.
    #[error("a {what} is at most {limit} bytes long, this one has {len}: shorten it")]
    TooLong {
        /// The type of name that was being created, such as "node name".
        what: &'static str,
        /// The maximum length in bytes.
        limit: usize,
        /// The length that was given, in bytes.
        len: usize,
    },
    /// The text holds a control character.
    #[error("a {what} must not hold control characters: remove the one at byte {at}")]
    Control {
        /// The type of name that was being created, such as "node name".
        what: &'static str,
        /// The character's byte offset.
        at: usize,
    },
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $what:literal, $limit:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, Serialize)]
        #[serde(transparent)]
        pub struct $name(SmolStr);

        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                compare(&self.0, &other.0)
            }
        }

        impl PartialOrd for $name {
            #[inline]
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl $name {
            /// The maximum length of a name of this type, in bytes.
            pub const MAX_LEN: usize = $limit;

            /// Validates `text` and creates a name from it.
            ///
            /// # Errors
            /// When it is empty, longer than [`Self::MAX_LEN`] bytes, or holds a control character.
            pub fn new(text: impl AsRef<str>) -> Result<Self, IdError> {
                let text = text.as_ref();
                check($what, $limit, text)?;
                Ok(Self(SmolStr::new(text)))
            }

            /// The name as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                self.0.as_str()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                self.as_str()
            }
        }

        impl core::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                self.as_str()
            }
        }

        impl FromStr for $name {
            type Err = IdError;
            fn from_str(text: &str) -> Result<Self, IdError> {
                Self::new(text)
            }
        }

        impl TryFrom<&str> for $name {
            type Error = IdError;
            fn try_from(text: &str) -> Result<Self, IdError> {
                Self::new(text)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let text = SmolStr::deserialize(from)?;
                check($what, $limit, &text).map_err(serde::de::Error::custom)?;
                Ok(Self(text))
            }
        }
    };
}

/// Compares two names, testing for equality first as an optimization. Each step of the core looks up several names in
/// small maps, and for short names an equality test is much faster than `cmp`.
#[inline(always)]
fn compare(one: &SmolStr, other: &SmolStr) -> Ordering {
    if one == other { Ordering::Equal } else { order(one, other) }
}

/// Kept apart from [`compare`], so that each lookup inlines only the equality test.
#[inline(never)]
fn order(one: &SmolStr, other: &SmolStr) -> Ordering {
    one.cmp(other)
}

fn check(noun: &'static str, limit: usize, text: &str) -> Result<(), IdError> {
    if text.is_empty() {
        return Err(IdError::Empty { what: noun, limit });
    }
    if text.len() > limit {
        return Err(IdError::TooLong { what: noun, limit, len: text.len() });
    }
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Ok(());
    }

    match text.char_indices().find(|(_, c)| c.is_control()) {
        Some((at, _)) => Err(IdError::Control { what: noun, at }),
        None => Ok(()),
    }
}

name!(
    /// The name of a node. It stays the same across restarts, while a [`Boot`] identifies one incarnation (run) of the
    /// node.
    NodeId,
    "node name",
    128
);
name!(
    /// The name of a hub: one group of nodes and the children they share.
    HubId,
    "hub name",
    128
);
name!(
    /// The name of a child, unique within its hub.
    ChildId,
    "child id",
    256
);
name!(
    /// The name under which a program registers a type of child.
    Kind,
    "kind",
    128
);

/// The number of one incarnation (run) of a node. A later incarnation of the same node has a higher number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Boot(pub u64);

impl Boot {
    /// The highest boot number, 2⁶² - 1. The membership protocol rejects higher ones, so that a peer cannot announce an
    /// incarnation that no restart can supersede. The tokio driver's boot numbers (milliseconds since 1970, shifted
    /// left by 20 bits) reach this limit in the year 2109.
    pub const MAX: Boot = Boot((1 << 62) - 1);
}

impl fmt::Display for Boot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A node in one of its incarnations.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The name.
    pub node: NodeId,
    /// The incarnation.
    pub boot: Boot,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.node, self.boot)
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Identifies one instance (run) of a child, current or past. A pid is printed as `node/boot/sequence`, and is never
/// reused.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pid {
    /// The node that runs it.
    pub node: NodeId,
    /// The incarnation of the node in which the instance was started.
    pub boot: Boot,
    /// The instance's number within that incarnation.
    pub sequence: u64,
}

impl Pid {
    /// The sequence number that stands for a node's services. No instance has it.
    pub const SERVICES: u64 = u64::MAX - 1;

    /// The address of a node's services, in any incarnation. A call to it names the service in place of a child, also
    /// works while the hub is locked, and never goes to another node. The driver answers it like an instance.
    #[must_use]
    pub fn services(node: NodeId) -> Self {
        Self { node, boot: Boot(0), sequence: Self::SERVICES }
    }

    /// The member that started this instance.
    #[must_use]
    pub fn member(&self) -> Member {
        Member { node: self.node.clone(), boot: self.boot }
    }
}

impl fmt::Display for Pid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.node, self.boot, self.sequence)
    }
}

impl fmt::Debug for Pid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Pid {
    type Err = PidError;
    fn from_str(text: &str) -> Result<Pid, PidError> {
        let (rest, sequence) = text.rsplit_once('/').ok_or(PidError)?;
        let (node, boot) = rest.rsplit_once('/').ok_or(PidError)?;
        Ok(Pid {
            node: NodeId::new(node).map_err(|_| PidError)?,
            boot: Boot(boot.parse().map_err(|_| PidError)?),
            sequence: sequence.parse().map_err(|_| PidError)?,
        })
    }
}

/// The text is not a pid.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a pid is written node/boot/sequence, such as n1/1763841600000/7")]
pub struct PidError;

crate::debug_as_sentence!(IdError, PidError);

/// The fencing token of an instance: an ordered value with which an external resource can reject a child's former
/// owner. No two instances have the same token.
///
/// Under a quorum, a later owner of a child holds a greater token, as long as some node or its disk remembers the
/// earlier tokens. If all nodes restart without disks, tokens start over. Without a quorum (`Partition::Divergence`),
/// an owner's token is guaranteed to be greater only if that owner knew of the previous owner.
///
/// Tokens are ordered by `lineage`, then `counter`, `node` and `boot`. The text from `Display` does not sort that way,
/// so to compare stored tokens, use [`Token::to_sortable_bytes`] or [`Token::to_sortable_text`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token {
    /// The most significant part of the token. Under a quorum it rises when the counter cannot be trusted to continue:
    /// after an operator's reset, or when no member remembers how far the counter had got.
    pub lineage: u32,
    /// A hub-wide counter. The issuing node uses the highest value that it has seen, plus one.
    pub counter: u64,
    /// The issuing node.
    pub node: NodeId,
    /// The issuer's incarnation.
    pub boot: Boot,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}.{}", self.lineage, self.counter, self.node, self.boot)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The address of a node, such as `127.0.0.1:7401`. Only the transport interprets the text.
pub type Addr = SmolStr;

/// Identifies a request and its reply. The driver must not reuse the id of an open request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId(pub u64);
