//! Which copies in the registry take messages.

use crate::id::Kind;
use crate::registry::{Key, Record, Registry, Row};
use crate::request::Target;
use crate::spec::Role;
use crate::wire::protocol::RowState;

/// Whether the copy in `row` takes messages.
pub(super) fn serves(row: &Row, registry: &Registry) -> bool {
    row.state == RowState::Running && registry.is_visible(row.host)
}

/// The kind of the instance in `row`; `None` if this node lacks its start.
pub(super) fn kind_of<'a>(record: &'a Record, row: &Row) -> Option<&'a Kind> {
    record
        .starts()
        .iter()
        .find(|start| start.dot == row.dot())
        .map(|start| &start.spec.kind)
}

/// The sequence number of the local instance that a new message from this node would go to, or whose start the message
/// would wait for.
pub(crate) fn local_receiver(registry: &Registry, to: &Target) -> Option<u64> {
    let record = registry.record(&Key::new(to.id()))?;
    let mine = record.own_row()?;

    let receives = match to {
        Target::Pid(_, pid) => serves(mine, registry) && registry.pid(mine) == *pid,
        Target::Child(_) => {
            let is_active = serves(mine, registry) && mine.role == Role::Active;
            is_active || mine.state == RowState::Starting && record.peer_rows(registry).count() == 0
        }
    };
    receives.then_some(mine.sequence)
}
