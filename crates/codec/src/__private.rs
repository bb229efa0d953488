//! What the other crates of ProcessHub need of this one. Programs do not need it, and it may change in any release.

use std::any::Any;

use bytes::Bytes;
use serde::de::DeserializeOwned;

pub use crate::redact::without_value;
use crate::{Error, MAX_STATE_IN_MEMORY, PACK_PREFIX, decode, read};

/// Keeps the fields of a stored value that its type does not know.
pub mod carry {
    pub use crate::carry::*;
}

/// Compares the fields of a stored value with those of its type.
pub mod fields {
    pub use crate::fields::*;
}

/// Private files, and their atomic replacement.
pub mod files {
    pub use crate::files::*;
}

/// Reads messages that a release with other parameters has written.
pub mod parameters {
    pub use crate::parameters::*;
}

/// Text in files and requests.
pub mod text {
    pub use crate::text::*;
}

/// The user's default cookie and token.
pub mod user_secrets {
    pub use crate::user_secrets::*;
}

/// The MessagePack marker of a blob whose length takes four bytes.
const LARGE_BLOB: u8 = 0xc6;

/// The smallest blob that [`decode_shared`] does not copy. A blob that is not copied keeps its whole buffer alive.
pub(crate) const MIN_SHARED_LEN: usize = 128 << 10;

/// The fields of a value that its reader has skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IgnoredFields {
    /// The first 32 distinct names.
    pub names: Vec<String>,
    /// The size of all skipped values.
    pub bytes: usize,
}

/// Like [`decode`], but if the whole value is a large [`Bytes`], the result shares the memory of `bytes`.
///
/// # Errors
/// As [`decode`].
pub fn decode_shared<T: DeserializeOwned + 'static>(bytes: &Bytes) -> Result<T, Error> {
    // Serde can give a `Bytes` only a slice to copy. So a `Bytes` inside another value cannot share memory.
    let mut shared: Option<T> = None;
    if let Some(blob) = (&mut shared as &mut dyn Any).downcast_mut::<Option<Bytes>>() {
        *blob = large_blob(bytes);
    }
    shared.map_or_else(|| decode(bytes), Ok)
}

/// The content of `bytes`, if they are exactly one large blob in MessagePack.
fn large_blob(bytes: &Bytes) -> Option<Bytes> {
    let body = bytes.strip_prefix(&PACK_PREFIX)?.strip_prefix(&[LARGE_BLOB])?;
    let (len, blob) = body.split_first_chunk()?;
    let is_whole = u32::try_from(blob.len()) == Ok(u32::from_be_bytes(*len));
    (is_whole && blob.len() >= MIN_SHARED_LEN).then(|| bytes.slice_ref(blob))
}

/// Like [`decode`], for a value that may be as large as a state.
///
/// # Errors
/// As [`decode`].
pub fn decode_large<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    read::<T, MAX_STATE_IN_MEMORY>(bytes, None)
}

/// Like [`decode_large`], and also returns the fields that `T` has ignored, at any depth. Serde hides
/// those of a flattened struct, and of an enum with `tag` or `untagged`.
///
/// # Errors
/// As [`decode`].
pub fn decode_large_with_ignored<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, IgnoredFields), Error> {
    let mut ignored = IgnoredFields::default();
    let value = read::<T, MAX_STATE_IN_MEMORY>(bytes, Some(&mut ignored))?;
    Ok((value, ignored))
}
