//! Issues fencing tokens above all that this node has seen.

use crate::membership::Membership;
use crate::saved::SavedPart;
use crate::step::Step;

/// A restore advances the fencing token counter by this much, since tokens may have been issued after the last save.
const RESTORE_TOKEN_GAP: u64 = 1 << 20;

impl Membership {
    /// Records a token, so that this node issues only higher ones.
    pub(crate) fn record_token(&mut self, token: u64) {
        if sabotaged!(self.config, IgnoreTokens) {
            return;
        }
        self.quorum.saw_token(token.min(1 << 62));
    }

    /// Records the token of another member's row. With leases, only a confirmed view changes the lineage.
    pub(crate) fn record_row_token(&mut self, lineage: u32, token: u64) {
        self.record_token(token);
        if self.quorum.votes_needed().is_none() {
            self.quorum.saw_lineage(lineage);
        }
    }

    /// Continues above the tokens of a saved registry.
    pub(super) fn restore_tokens(&mut self, part: &SavedPart) {
        self.quorum.saw_token(part.token.saturating_add(RESTORE_TOKEN_GAP).min(1 << 62));
        self.quorum.saw_lineage(part.lineage);
    }

    /// Issues the next fencing token. `None` if this node's ballot or lineage is outdated: the members must then
    /// confirm the view again.
    pub(crate) fn issue_token(&mut self, step: &Step<'_>) -> Option<u64> {
        invariant!(!self.quorum.is_locked(), "[lock] a locked hub issues a token");
        invariant!(
            !self.quorum.must_confirm() || self.quorum.leased_until() > Some(step.now),
            "[lock] a token is issued without a lease"
        );

        let token = self.quorum.issue_token();
        if token.is_none() {
            self.reopen_view(step);
        }

        token
    }
}
