//! The original, deprecated interface between a node and its driver (the event loop that runs it). It is frozen,
//! meaning that its types never change, and is implemented as an adapter over [`driver`](crate::driver).
//!
//! Old programs match these enums exhaustively and write literals of these structs, so no type here may change. They
//! are exported under their old paths, and no other module of the core depends on their shape.
//!
//! | new in `driver` | an old driver gets |
//! |---|---|
//! | a message | an envelope, which it queues, encodes and decodes like any message |
//! | an input, from [`Links`](crate::links::Links) or a flight record | an envelope, which it passes to the node |
//! | an effect or a reply | nothing |

#![allow(deprecated, missing_docs, reason = "the successors of these items are documented")]

/// Implements conversions between a frozen (deprecated) enum and its successor. `same` lists the variants that are
/// equal in both. The match arms for the remaining variants are in `up` (old to new) and `down` (new to old). A variant
/// that only the successor has is returned as the error.
macro_rules! convert {
    (
        $old:ident, $new:ty;
        same: $($variant:ident $({ $($field:ident),* })? $(($item:ident))?),*;
        up: { $($up:pat => $raised:expr,)* }
        down: { $($down:pat $(if $guard:expr)? => $lowered:expr,)* }
    ) => {
        impl From<$old> for $new {
            fn from(old: $old) -> Self {
                match old {
                    $($old::$variant $({ $($field),* })? $(($item))? => Self::$variant $({ $($field),* })? $(($item))?,)*
                    $($up => $raised,)*
                }
            }
        }

        impl TryFrom<$new> for $old {
            type Error = $new;

            #[allow(unreachable_patterns, reason = "the successor may have no new variant yet")]
            fn try_from(new: $new) -> Result<Self, $new> {
                type New = $new;
                Ok(match new {
                    $(New::$variant $({ $($field),* })? $(($item))? => Self::$variant $({ $($field),* })? $(($item))?,)*
                    $($down $(if $guard)? => $lowered,)*
                    newer => return Err(newer),
                })
            }
        }
    };
}

mod batch;
mod codec;
mod effect;
mod envelope;
mod input;
mod links;
pub mod message;
mod record;
mod step;
#[cfg(feature = "testing")]
pub mod testing;

pub use codec::{decode, encode, encode_frame, encode_in};
pub use effect::{Effect, Effects, Fingerprint, Reply};
pub(crate) use envelope::is_envelope;
pub use input::{ChildEvent, Input, LinkEvent, Request};
pub use record::Entry;
pub(crate) use record::{decode_step, encode_step};
pub use step::HubInput;
pub(crate) use step::max_protocol;
