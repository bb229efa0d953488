//! Whether a member can run a child, as one value. `unfit.rs` has the facts of the first two rows, and `refusals.rs`
//! those of the last two.
//!
//! | cause | the member is skipped | it replaces another member | a copy elsewhere |
//! |---|---|---|---|
//! | unreadable arguments | until it restarts | never | *stands in* without a pin; a new replica is pinned |
//! | failures in a row, or a precondition | until a later pin names it | as a last resort, oldest report first | is pinned |
//! | unknown kind, on a member that announces its kinds | until it restarts | never | stays; a new copy is pinned |
//! | failed moves | until a child that tries again serves | only if the child has no copy and no other place | stands in |
//!
//! So a child that fails everywhere visits its nodes in turn, and no report needs a timer or a withdrawal. And failed
//! moves leave no trace: once the refusal ends, the child goes to its owner.

use smol_str::{SmolStr, format_smolstr};

use super::Placement;
use super::unfit::Report;
use crate::id::{Kind, NodeId};
use crate::registry::{Key, Record};
use crate::site::Site;
use crate::wire::protocol::Assignment;

/// All that speaks against running one child on one member. Several causes may hold at once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fitness<'a> {
    node: &'a NodeId,
    /// The child's kind, unless the child is not declared.
    kind: Option<&'a Kind>,
    /// The error with which the member has failed to read the arguments.
    unreadable: Option<&'a SmolStr>,
    failing: Option<&'a Report>,
    lacks_kind: bool,
    /// The error for which the member's trials refuse the child.
    failed_move: Option<&'a SmolStr>,
}

impl<'a> Fitness<'a> {
    pub(crate) fn is_fit(self) -> bool {
        self.takes_child() && self.failing.is_none()
    }

    /// Whether the member's release has the child's kind and reads its arguments, as far as this node knows.
    pub(crate) fn reads_spec(self) -> bool {
        !self.lacks_kind && self.unreadable.is_none()
    }

    /// Whether the child may move to the member. Failures in a row allow that, as a last resort.
    pub(crate) fn takes_child(self) -> bool {
        self.reads_spec() && self.failed_move.is_none()
    }

    /// Whether the member has announced that it takes no such child. Even a pin does not override that.
    pub(super) fn is_refused(self) -> bool {
        self.lacks_kind || self.failed_move.is_some()
    }

    /// Whether the member is skipped under this pin.
    pub(super) fn is_skipped(self, pin: Option<&Assignment>) -> bool {
        !self.takes_child() || self.fails_under(pin)
    }

    /// Whether the child keeps failing on the member, and this pin gives it no new try there.
    pub(super) fn fails_under(self, pin: Option<&Assignment>) -> bool {
        self.failing.is_some_and(|report| report.applies_to(self.node, pin))
    }

    /// Whether the member is skipped only for failed moves, or for a release with other arguments. Both end without an
    /// operator's command for the child. A pin would also hide the child from the trials of the next such node.
    pub(super) fn is_skipped_for_now(self, copies: usize) -> bool {
        if self.failing.is_some() || self.lacks_kind {
            return false;
        }

        // A node that does not announce its kinds may lack this one. A stand-in does no harm in that case either.
        if self.unreadable.is_some() {
            copies == 1
        } else {
            self.failed_move.is_some()
        }
    }

    /// The member's report that the child keeps failing there.
    pub(crate) fn failing(self) -> Option<&'a Report> {
        self.failing
    }

    /// The child's kind and the error, if the member cannot read the arguments.
    pub(super) fn unreadable(self) -> Option<(&'a Kind, &'a SmolStr)> {
        self.kind.zip(self.unreadable)
    }

    /// The text for operators, unless [`Self::is_fit`].
    pub(crate) fn why_unfit(self) -> Option<SmolStr> {
        self.failing
            .map(|report| report.reason().clone())
            .or_else(|| self.why_not_taken())
    }

    /// The text for operators, unless [`Self::takes_child`].
    pub(super) fn why_not_taken(self) -> Option<SmolStr> {
        self.unreadable.cloned().or_else(|| self.why_refused())
    }

    /// The text for operators, if [`Self::is_refused`].
    pub(super) fn why_refused(self) -> Option<SmolStr> {
        match self.kind {
            Some(kind) if self.lacks_kind => {
                Some(format_smolstr!("node `{}` does not know the kind `{kind}`", self.node))
            }
            _ => self.failed_move.cloned(),
        }
    }
}

impl Placement {
    /// Whether `node`, a member of the view, can run the child's current start.
    pub(crate) fn fitness<'a>(&'a self, site: &'a Site, node: &'a NodeId, key: &Key) -> Fitness<'a> {
        self.fitness_for_record(site, node, key, site.registry.record(key))
    }

    /// Like [`Placement::fitness`], for a caller that asks about many nodes.
    pub(super) fn fitness_for_record<'a>(
        &'a self,
        site: &'a Site,
        node: &'a NodeId,
        key: &Key,
        record: Option<&'a Record>,
    ) -> Fitness<'a> {
        let start = record.and_then(Record::winner);
        let kind = start.map(|start| &start.spec.kind);
        let report = start.and_then(|start| self.unfit.report_of(site, node, key, start.dot));

        Fitness {
            node,
            kind,
            unreadable: report.filter(|report| report.failed_round().is_none()).map(Report::reason),
            failing: report.filter(|report| report.failed_round().is_some()),
            lacks_kind: kind.is_some_and(|kind| self.refusals.lacks(site, node, kind)),
            failed_move: record.and_then(|record| self.refusals.failed_move(site, node, key, record)),
        }
    }

    /// The child's kind and the error, if this node has that kind but cannot read the child's arguments.
    pub(crate) fn unreadable_arguments<'a>(&'a self, site: &'a Site, key: &Key) -> Option<(&'a Kind, &'a SmolStr)> {
        let unreadable = self.fitness(site, &site.me.node, key).unreadable();
        unreadable.filter(|(kind, _)| self.refusals.has_own_kind(kind))
    }
}
