//! Fencing tokens under a quorum. A token consists of a ballot, which a quorum has recorded before its use, and a
//! counter within that ballot.
//!
//! The members of a confirmed view choose its ballot as one more than the highest ballot that any of them reported on
//! installing the view. Each member records the new ballot before any token with it is issued. Any two confirmed views
//! share a member, so the later view has a higher ballot and higher tokens.

/// The number of low bits of a fencing token that hold its counter. It limits the number of starts by one node in one
/// view.
const BITS: u32 = 32;

/// The highest possible ballot (the upper part of a fencing token).
pub(crate) const MOST: u64 = (1 << (63 - BITS)) - 1;

/// The lowest fencing token whose upper part is `ballot`.
pub(crate) const fn first(ballot: u64) -> u64 {
    (if ballot < MOST { ballot } else { MOST }) << BITS
}

/// Extracts a fencing token's ballot: the bits above its counter.
pub(crate) const fn ballot(token: u64) -> u64 {
    token >> BITS
}

/// The next fencing token with this node's ballot (upper part) `own`, where `seen` is the highest token known to be in
/// use. `None` if `seen` has a later ballot, or if the counter within `own` is used up.
pub(crate) fn next(own: u64, seen: u64) -> Option<u64> {
    let token = (seen + 1).max(first(own));
    (ballot(token) == own.min(MOST)).then_some(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_grow_within_and_across_ballots() {
        assert_eq!(next(0, 0), Some(1));
        assert_eq!(next(3, 0), Some(first(3)));
        assert_eq!(next(3, first(3) + 7), Some(first(3) + 8));
        assert_eq!(next(3, first(4)), None);
        assert_eq!(next(3, first(4) - 1), None);
        assert!(next(4, first(4) - 1) > next(3, first(3) + 7));
        assert!(first(u64::MAX) < 1 << 63);
    }
}
