//! The end of the faults.

use super::child::ChildFaults;
use super::{NetFaults, World};
use crate::base::HostId;
use crate::oracles::seen::Seen;

/// Ends all faults. The `survivors` are up and connected from now on; the others stay dead or cut off. No running
/// node of the core is restarted, unless its encoding differs.
pub(super) fn heal(world: &mut World, survivors: &[HostId], crashed: &[HostId], silenced: &[HostId]) {
    world.healed = true;
    world.note_quirk();
    world.observer.truth.troubled_until = world.observer.truth.troubled_until.min(world.now);
    world.operator.interrupt();

    world.want_moments = false;
    world.child_faults = ChildFaults::default();
    world.net_faults = NetFaults {
        jitter: world.net_faults.jitter,
        uses_codec: world.net_faults.uses_codec,
        ..NetFaults::default()
    };

    for number in world.detours.lose_all() {
        world.record_lost(number, "it went astray");
    }

    let hosts = world.hosts.len();
    let encoding = world.common_encoding();
    for host in 0..hosts {
        world.hosts[host].service_time = 0;
        world.hosts[host].busy_until = world.hosts[host].busy_until.min(world.now);
        world.wake_at(host, world.now);
        world.end_hangs(host);
        world.set_encoding(host, encoding);

        if crashed.contains(&host) || silenced.contains(&host) {
            world.crash(host, silenced.contains(&host));
        }
        if survivors.contains(&host) && !world.is_up(host) {
            world.boot(host, false);
        }
    }

    // The final checks need a single set of settings, so crash the hosts outside the core.
    if world.settings_differ() {
        for host in (0..hosts).filter(|host| !survivors.contains(host)) {
            world.crash(host, false);
        }
    }

    world.net.end_slowdowns();
    for from in 0..hosts {
        for to in 0..hosts {
            if survivors.contains(&from) && survivors.contains(&to) {
                world.uncut_all(from, to);
            } else if from != to {
                world.cut(from, to);
            }
        }
    }

    for id in world.net.flooded() {
        world.end_flood(id);
    }
    world.resume_work(survivors);
}

impl World {
    /// Undoes the operators' commands unless they are to last, and gives the second hub its children.
    pub(crate) fn resume_work(&mut self, survivors: &[HostId]) {
        if !self.has_lasting_steering {
            self.undo_steering(survivors);
        }
        for host in survivors {
            self.start_second_hub_children(*host);
        }
        self.notify_oracles(&Seen::Healed { survivors });
    }
}
