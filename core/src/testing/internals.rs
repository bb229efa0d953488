//! The private message types and the input of a single hub, for simulators, model checkers and fuzzers. Needs the
//! feature `internals`.
//!
//! **Unstable:** any release may change these items. With this feature, the message in a
//! [`Packet`](crate::driver::Packet) is a public field.

pub use crate::coordinator::HubInput;
#[cfg(feature = "buggify")]
pub use crate::util::rare::branches::{RARE_BRANCHES, take_rare_branches};
pub use crate::wire::codec::{decode, encode, encode_frame, encode_in};
pub use crate::wire::protocol::*;
