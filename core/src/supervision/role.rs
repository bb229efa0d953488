//! Makes a local copy active or passive, as decided by the child's home (the member that places it).

use crate::driver::Effect;
use crate::hook::HookEvent;
use crate::hub::{Hub, Step};
use crate::registry::{Key, Row};
use crate::spec::Role;

impl Hub {
    /// Promotes or demotes this node's running copy of a child, and broadcasts that.
    pub(crate) fn change_role(&mut self, step: &mut Step<'_>, key: &Key, role: Role) {
        if !self.take_role(step, key, role) {
            return;
        }
        let Some(row) = self.publish(key) else { return };
        self.emit_role(step, key, &row);
        let (id, pid) = (key.id.clone(), self.registry.pid(&row));
        step.hook(HookEvent::ChildRoleChanged { id, pid, role });
        self.changed(step, &key.id);
        if role == Role::Active {
            self.calls.retry_waiting(step, routes!(self), key);
        }
        self.placement.grants.done(key);
        step.look_at(key);
    }

    /// Sets the role in this node's registry entry for a child. Returns false if a promotion has to wait for its new
    /// fencing token.
    pub(super) fn take_role(&mut self, step: &Step<'_>, key: &Key, role: Role) -> bool {
        let may = role == Role::Passive || !self.quorum.is_locked() && self.renew_token(step, key);
        may && self.registry.edit_mine(key, |row| row.role = role).is_some()
    }

    /// Emits `SetRole`, which notifies a local instance of its role and token.
    pub(crate) fn emit_role(&self, step: &mut Step<'_>, key: &Key, row: &Row) {
        step.fx.push(Effect::SetRole {
            hub: self.config.id.clone(),
            id: key.id.clone(),
            sequence: row.sequence,
            role: row.role,
            token: self.registry.token(row),
        });
    }
}
