//! Fencing tokens under a quorum. A token consists of a ballot, which a quorum has recorded before its use, and a
//! counter within that ballot.
//!
//! The members of a confirmed view compute its ballot from each other's marks: one more than the highest that any of
//! them has recorded. Each member records the ballot before any token of it is handed out. A later confirmed view
//! shares a member with this one, so its ballot and all its tokens are higher.

/// The width of the counter within a ballot, in bits. It limits the number of starts by one node in one view.
const BITS: u32 = 32;

/// The highest ballot there can be.
pub(crate) const MOST: u64 = (1 << (63 - BITS)) - 1;

/// The first token of a ballot.
pub(crate) const fn first(ballot: u64) -> u64 {
    (if ballot < MOST { ballot } else { MOST }) << BITS
}

/// The ballot of a token.
pub(crate) const fn ballot(token: u64) -> u64 {
    token >> BITS
}

/// The next token in this node's ballot `own`, where `seen` is the highest token known to be in use. `None` if `seen`
/// is from a later ballot, or if the ballot is used up.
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
