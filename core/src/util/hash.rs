//! The hash that all nodes compute alike.

/// The hash that decides placement. It is the same on every platform and in every version, which the tests check
/// against fixed values.
#[must_use]
pub fn stable_hash(bytes: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(bytes)
}
