//! A trial that changes one shared setting in an idle cluster. Nothing else happens, so if a child is stopped, the
//! change is the cause.

use super::Run;
use crate::base::HostId;
use crate::base::names::node_name;
use crate::base::random::{Random, Stream};
use crate::oracles::seen::Seen;
use crate::oracles::truth::Key;
use crate::plan::generator::other_settings;

impl Run {
    /// Changes one shared setting. Checks that all children end up where the new value places them, and that no copy is
    /// stopped on a node that still owns it.
    pub(super) fn change_setting(&mut self, survivors: &[HostId]) {
        let mut random = Random::new(self.setup.seed, Stream::Trial);
        self.wait_until_idle(survivors);
        let Some(by) = random.pick(survivors).filter(|_| !self.is_over()) else { return };
        let before = self.world.hub_in_effect().shared_fields();
        // Change the partition strategy only if all nodes are present, because a randomly drawn quorum size assumes
        // that they are.
        let is_whole = survivors.len() == self.world.hosts.len();
        let mut changes = other_settings(&self.world, &mut random);
        changes.retain(|(field, value)| {
            (is_whole || field != "partition") && !before.contains(&(field.into(), value.into()))
        });
        random.shuffle(&mut changes);
        let Some((field, value)) = changes.pop() else { return };
        self.agree(survivors);
        let truth = &self.world.observer.truth;
        let serves = |key: &Key| survivors.contains(&key.0) && truth.instances[key].serves();
        let serving: Vec<_> = truth.live.values().flatten().copied().filter(serves).collect();

        self.world.notify_oracles(&Seen::Healed { survivors });
        self.world.set_shared_setting(by, &field, &value);
        self.agree(survivors);
        let Some(hub) = self.world.hub(by).filter(|_| !self.is_over()) else { return };
        let truth = &self.world.observer.truth;
        // As an exception, a change of `redundancy` may stop a copy on a node that still owns the child. If children
        // hand over their state, the member that places a child cannot distinguish two replicas from the source and
        // target of a move. It assumes that the active or newer copy has the state, so it replaces the owner's copy
        // with a standby that receives this state.
        let makes_room = |key: &Key| {
            let instance = &truth.instances[key];
            let succeeds = |next: &Key| next != key && next.0 == key.0 && truth.instances[next].standby;
            field == "redundancy" && truth.live(&instance.id).iter().any(succeeds)
        };
        let restarted = serving.iter().find_map(|key| {
            let instance = truth.instances.get(key).filter(|_| !makes_room(key))?;
            let why = instance
                .stop_reason
                .filter(|_| hub.owners(&instance.id).contains(&&node_name(key.0)))?;
            Some(format!(
                "{field} = {value} has stopped {} of {} ({why:?}), which belongs there still",
                instance.pid, instance.id
            ))
        });
        if hub.config().shared_fields() != before {
            self.world.count("trial_setting");
        }
        if let Some(text) = restarted {
            self.world.observer.fail("CFG", self.world.now, text);
        }
    }
}
