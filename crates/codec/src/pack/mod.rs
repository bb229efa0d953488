//! Serde's data model as MessagePack, with the names of fields and variants.
//!
//! Structs are maps, a unit variant is its name, and any other variant is a map of one entry, as in `rmp-serde`. That
//! crate is not used because it reads `Some(None)` and `Some(())` back as `None`, as CBOR libraries do: a child would
//! receive a different message than its caller sent. Here those values are extension types, as are integers of more
//! than 64 bits.
//!
//! The format reports itself to serde as human-readable. Serde buffers tagged enums and flattened fields, and always
//! reads the buffer as human-readable. Without this setting, a type like `IpAddr` would be written in its compact form
//! and could not be read back.
//!
//! The *dense* form holds the same data in fewer bytes, and decodes to the same values. It begins with [`TABLE`] and an
//! array of lists of names. After that, [`NAMED`] followed by the number `n` stands for a map whose keys are list `n`,
//! and only the map's values follow. `NAMED` followed by `-1 - n` stands for the single name in list `n`. An array of
//! bytes is written as a MessagePack extension.

mod error;
mod json_number;
mod names;
pub(super) mod parts;
mod read;
mod write;

use error::Error;
pub(super) use read::{Splitter, read};
pub(super) use write::{write, write_dense};

/// Extension type: nil wrapped in `Some`s. Its one byte is the number of `Some`s.
const SOME_NIL: u8 = 0;
/// Extension type: a big-endian `u128`.
const U128: u8 = 1;
/// Extension type: a big-endian `i128`.
const I128: u8 = 2;
/// Extension type: an array of numbers below 256, one byte each.
const BYTE_ARRAY: u8 = 3;
/// The beginning of a dense value: an empty extension.
const TABLE: [u8; 3] = [0xc7, 0, 4];
/// Begins a reference to the table of a dense value. MessagePack does not use this byte.
const NAMED: u8 = 0xc1;
/// The longest name in a table, in bytes. It is limited because the reader may copy the name for each reference.
const MAX_NAME_LEN: usize = 128;
/// How deep arrays and maps may nest. Earlier releases cannot read deeper values.
const MAX_DEPTH: usize = 256;
/// How deep arrays and maps may nest in a dense value.
const MAX_DENSE_DEPTH: usize = 1_024;
