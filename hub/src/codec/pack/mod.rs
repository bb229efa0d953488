//! Serde's data model as MessagePack, with the names of fields and variants.
//!
//! Structs are maps, a unit variant is its name, and any other variant is a map of one entry, as in `rmp-serde`. That
//! crate is not used because it reads `Some(None)` and `Some(())` back as `None`, as CBOR libraries do: a child would
//! receive a different message than its caller sent. Here those values are extension types, as are integers of more
//! than 64 bits.
//!
//! The format declares itself human-readable. Serde buffers tagged enums and flattened fields and always reads them as
//! human-readable, so a type with two forms, like `IpAddr`, could not be read back from its compact form.

mod read;
mod write;

use std::fmt::Display;

pub(super) use read::read;
pub(super) use write::write;

/// Extension type: nil wrapped in `Some`s. Its one byte is the number of `Some`s.
const SOME_NIL: u8 = 0;
/// Extension type: a big-endian `u128`.
const U128: u8 = 1;
/// Extension type: a big-endian `i128`.
const I128: u8 = 2;
/// How deep arrays and maps may nest. It bounds the reader's stack.
const DEPTH: usize = 256;

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Error(Box<str>);

impl Error {
    #[cold]
    fn new(text: impl Display) -> Self {
        Self(text.to_string().into())
    }

    fn too_deep() -> Self {
        Self::new(format_args!("it is nested more than {DEPTH} levels deep"))
    }
}

impl serde::ser::Error for Error {
    fn custom<T: Display>(text: T) -> Self {
        Self::new(text)
    }
}

impl serde::de::Error for Error {
    fn custom<T: Display>(text: T) -> Self {
        Self::new(text)
    }
}
