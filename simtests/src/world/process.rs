//! Starts and crashes the process of a host.

use std::collections::{BTreeMap, VecDeque};

use process_hub_core::Node;
use process_hub_core::driver::Request;
use process_hub_core::id::Boot;

use super::World;
use super::act::Act;
use super::host::{Arrival, Process};
use super::moment::Moment;
use super::net::SocketState;
use super::rollout::change_local_setting;
use crate::base::HostId;
use crate::base::random::{Purpose, Random};
use crate::oracles::seen::Seen;

impl World {
    /// Starts a new incarnation. Its boot number comes from the clock or, if `lower`, is below the previous one.
    pub(crate) fn boot(&mut self, host: HostId, lower: bool) {
        self.boot_with(host, lower, false);
    }

    /// Like [`Self::boot`]. If `skewed`, the hub's settings differ from those of all other hosts.
    pub(crate) fn boot_with(&mut self, host: HostId, lower: bool, skewed: bool) {
        if self.is_up(host) {
            return;
        }
        let former = self.hosts[host].boots.last().copied();
        let key = [host as u64, u64::from(self.hosts[host].incarnation)];
        let mut random = Random::keyed(self.config.seed, Purpose::Nodes, key);
        let mut boot = Boot(1_000_000_000 + self.now / 1_000 * 1_000 + random.between(0, 999));
        if let (true, Some(former)) = (lower, former) {
            boot = Boot(former.0.saturating_sub(random.between(1, 1_000_000)));
        }
        if self.clocks_jump && random.chance(200_000) {
            // Set the clock a second to a day ahead. The next incarnation then gets a lower boot number, unless its
            // clock is ahead too.
            boot.0 += random.log_between(1_000_000, 86_400_000_000);
            self.count("clock_ahead");
        }
        while self.hosts[host].boots.contains(&boot) {
            boot.0 += 1;
        }
        let seed = random.next_u64();
        let this = &mut self.hosts[host];
        let Ok(node) = Node::new(this.config.clone(), boot, seed) else {
            unreachable!("the configuration was checked")
        };
        this.boots.push(boot);
        if this.incarnation > 0 {
            // A real driver's clock starts near zero with its process, so reset the clock on a restart.
            (this.clock.began_at, this.clock.offset) = (self.now, 1);
        }
        this.incarnation += 1;
        self.contract_state.is_whole = false;
        this.left_before = std::mem::take(&mut this.has_left);
        this.has_skewed_settings = skewed;
        this.powered = true;
        this.tick_at = None;
        this.busy_until = 0;
        this.spins = (self.now, 0);
        this.inbox.clear();
        let member = node.member().clone();
        let (number, instances, altering) = (this.incarnation, BTreeMap::new(), BTreeMap::new());
        this.process = Some(Process {
            number,
            node,
            shortcuts: Default::default(),
            instances,
            cluster_size: 0,
            lease: None,
            ballot: None,
            pending_altered_specs: altering,
            view_hash: 0,
            phase: None,
            leaving: None,
            delayed_events: VecDeque::new(),
            delayed_until: 0,
            to_restore: VecDeque::new(),
        });
        self.notify_oracles(&Seen::Booted { host, member: &member });
        self.trace.record(self.now, host, "boot", boot.0);
        let options = self.install_release(host);
        self.create_links(host);
        // A driver opens its hub before it restores it, however slow its host is.
        let service = std::mem::take(&mut self.hosts[host].service_time);
        self.begin_look_ups(host);
        let mut hub = self.config.hub.clone();
        hub.first_start = self.hosts[host].incarnation == 1;
        if let Some(setting) = self.hosts[host].changed_local_setting {
            change_local_setting(&mut hub, setting);
        }
        let second = hub.clone();
        if skewed {
            super::host::change_shared_settings(&mut hub, random.next_u64(), host);
        } else {
            self.apply_flags(host, &mut hub);
        }
        self.note_wish(host, &hub);
        self.maybe_fail_disk(host);
        self.load_state_file(host);
        self.request(host, Request::OpenHub(hub.into(), options.clone()));
        if self.has_alter_handlers {
            self.arrive(host, Arrival::Altering);
        }
        self.open_second_hub(host, second, options);
        self.restore(host);
        self.hosts[host].service_time = service;
        if self.want_moments {
            self.moments.push((host, Moment::Boot));
        }
    }

    /// Ends the process of a host at once. If `silent`, the machine stops answering; otherwise its sockets close.
    pub(crate) fn crash(&mut self, host: HostId, silent: bool) {
        self.note_act(&Act::Crash { host, silent });
        self.end_process(host, silent);
    }

    /// Ends a process gracefully: its sockets close without losing frames.
    pub(crate) fn exit(&mut self, host: HostId) {
        self.write_links(host, true);
        self.close_all(host, SocketState::Closed, false);
        self.count("left");
        self.persist_on_exit(host);
        self.end_process(host, false);
        self.hosts[host].has_left = true;
    }

    pub(super) fn end_process(&mut self, host: HostId, silent: bool) {
        if !self.is_up(host) {
            return;
        }
        if self.has_disks && !self.disks_lag {
            self.save_on_exit(host);
        }
        self.abort_save(host);
        self.interrupt_write(host);
        self.notify_oracles(&Seen::Died { host });
        self.trace.record(self.now, host, "crash", u64::from(silent));
        let this = &mut self.hosts[host];
        (this.process, this.link_driver) = (None, None);
        this.powered = !silent;
        let unread = std::mem::take(&mut this.inbox);
        this.tick_at = None;
        this.busy_until = 0;
        self.close_all(host, if silent { SocketState::Vanished } else { SocketState::Closed }, true);
        for arrival in unread {
            if let Arrival::LateFrame { letter, .. } = arrival {
                self.record_lost(letter.number, "its receiver is no more");
            }
        }
    }
}
