//! The rule for removing an idle child.

use smallvec::SmallVec;

use crate::registry::{Dot, Key, Row};
use crate::site::Site;
use crate::spec::Role;
use crate::wire::protocol::{Phase, RowState};

/// The starts to remove because this node's instance of a child is idle. `None` unless that instance is the only one
/// that can have received the child's messages.
pub(crate) fn idle_starts_to_remove(site: &Site, key: &Key) -> Option<SmallVec<Dot, 1>> {
    let record = site.registry.record(key)?;
    let mine = record.own_row()?;
    let winner = record.winner()?;
    let runs_as = |row: &Row, role| row.state == RowState::Running && row.role == role && row.dot() == winner.dot;
    let is_alone =
        runs_as(mine, Role::Active) && record.peer_rows(&site.registry).all(|row| runs_as(row, Role::Passive));
    let knows_all = site.phase == Phase::Ready && site.view.is_complete() && !site.quorum().is_locked();
    (is_alone && knows_all).then(|| record.starts().iter().map(|start| start.dot).collect())
}
