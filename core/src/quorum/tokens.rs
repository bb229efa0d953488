//! Fencing tokens under a quorum. A token consists of a ballot, which a quorum has recorded before its use, and a
//! counter within that ballot.
//!
//! The members of a confirmed view choose its ballot as one more than the highest ballot that any of them reported on
//! installing the view. Each member records the new ballot before any token with it is issued. Any two confirmed views
//! share a member, so the later view has a higher ballot and higher tokens.

use super::Quorum;

/// The number of low bits of a fencing token that hold its counter. It limits the number of starts by one node in one
/// view.
const COUNTER_BITS: u32 = 32;

/// The highest possible ballot.
pub(crate) const MAX_BALLOT: u64 = (1 << (63 - COUNTER_BITS)) - 1;

/// The lowest fencing token whose upper part is `ballot`.
pub(crate) const fn first_token_of(ballot: u64) -> u64 {
    (if ballot < MAX_BALLOT { ballot } else { MAX_BALLOT }) << COUNTER_BITS
}

/// Extracts a fencing token's ballot: the bits above its counter.
pub(crate) const fn ballot_of_token(token: u64) -> u64 {
    token >> COUNTER_BITS
}

/// The next fencing token with this node's ballot `own`, where `seen` is the highest token known to be in use. `None`
/// if `seen` has a later ballot, or if the counter within `own` is used up.
fn token_after(own: u64, seen: u64) -> Option<u64> {
    let token = (seen + 1).max(first_token_of(own));
    (ballot_of_token(token) == own.min(MAX_BALLOT)).then_some(token)
}

impl Quorum {
    /// The highest token counter that this node has seen or issued.
    pub(crate) fn highest_token(&self) -> u64 {
        self.highest_token
    }

    /// The ballot in the tokens that this node issues.
    pub(crate) fn ballot(&self) -> u64 {
        self.ballot
    }

    /// The lineage of the tokens that this node issues.
    pub(crate) fn lineage(&self) -> u32 {
        self.lineage
    }

    pub(crate) fn saw_token(&mut self, token: u64) {
        self.highest_token = self.highest_token.max(token);
    }

    /// Records that tokens of this lineage were already in use.
    pub(crate) fn saw_lineage(&mut self, lineage: u32) {
        self.memory.continue_lineage(lineage);
    }

    /// The next fencing token, if this node may issue one.
    pub(crate) fn next_token(&self) -> Option<u64> {
        if !self.is_leased() {
            return Some(self.highest_token + 1);
        }
        // Issue no token if an operator's reset has begun a new lineage: other members may already be issuing tokens
        // from it.
        token_after(self.ballot, self.highest_token).filter(|_| self.lineage >= self.known().lineage)
    }

    /// Issues the next fencing token. `None` if this node's ballot or lineage is outdated, until a view is confirmed.
    pub(crate) fn issue_token(&mut self) -> Option<u64> {
        if sabotaged!(self.defect, RepeatTokens) && self.highest_token > 0 {
            return Some(self.highest_token);
        }

        if !self.is_leased() {
            // Without leases no confirmed view sets the lineage. A reset or an earlier strategy may have raised it.
            self.lineage = self.lineage.max(self.known().lineage);
        }

        let token = self.next_token()?;
        invariant!(token > self.highest_token, "[tokens] fencing token {token} does not grow");
        self.highest_token = token;
        Some(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_grow_within_and_across_ballots() {
        assert_eq!(token_after(0, 0), Some(1));
        assert_eq!(token_after(3, 0), Some(first_token_of(3)));
        assert_eq!(token_after(3, first_token_of(3) + 7), Some(first_token_of(3) + 8));
        assert_eq!(token_after(3, first_token_of(4)), None);
        assert_eq!(token_after(3, first_token_of(4) - 1), None);
        assert!(token_after(4, first_token_of(4) - 1) > token_after(3, first_token_of(3) + 7));
        assert!(first_token_of(u64::MAX) < 1 << 63);
    }
}
