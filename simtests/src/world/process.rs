//! Starts and crashes the process of a host.

use process_hub_core::Node;
use process_hub_core::driver::Request;

use super::World;
use super::act::Act;
use super::child::Children;
use super::context::context;
use super::event::Timer;
use super::host::{Arrival, Process};
use super::moment::Moment;
use super::net::SocketState;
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

        let key = [host as u64, u64::from(self.hosts[host].incarnation)];
        let mut random = Random::keyed(self.config.seed, Purpose::Nodes, key);
        let boot = self.hosts[host]
            .clock
            .boot(context!(self), &mut random, lower, self.clocks_jump);

        let seed = random.next_u64();
        let this = &mut self.hosts[host];
        let Ok(node) = Node::new(this.config.clone(), boot, seed) else {
            unreachable!("the configuration was checked")
        };

        this.incarnation += 1;
        self.contract_state.is_whole = false;
        this.left_before = std::mem::take(&mut this.has_left);
        this.has_skewed_settings = skewed;
        this.powered = true;
        this.busy_until = 0;
        this.children = Children::new((host, this.incarnation));
        this.inbox.clear();

        let member = node.member().clone();
        this.process = Some(Process {
            number: this.incarnation,
            node,
            shortcuts: Default::default(),
            cluster_size: 0,
            lease: None,
            ballot: None,
            view_hash: 0,
            phase: None,
            leaving: None,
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
        self.operator.configure(host, &mut hub);

        let second = hub.clone();
        if skewed {
            super::host::change_shared_settings(&mut hub, random.next_u64(), host);
        } else {
            self.apply_flags(host, &mut hub);
        }

        self.note_wish(host, &hub);
        self.mount_disk(host);
        self.request(host, Request::OpenHub(hub.into(), options.clone()));
        if self.has_alter_handlers {
            self.arrive(host, Arrival::Altering);
        }

        self.open_second_hub(host, second, options);
        self.hosts[host].disk.begin_restore();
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
        self.hosts[host].disk.flush_state();
        self.end_process(host, false);
        self.hosts[host].has_left = true;
    }

    pub(super) fn end_process(&mut self, host: HostId, silent: bool) {
        if !self.is_up(host) {
            return;
        }

        if self.has_disks && !self.disks_lag {
            // Finish the save in progress, and then save any later changes.
            self.continue_save(host, false);
            self.begin_save(host, false);
        }

        self.hosts[host].disk.interrupt(context!(self));
        self.notify_oracles(&Seen::Died { host });
        self.trace.record(self.now, host, "crash", u64::from(silent));

        let this = &mut self.hosts[host];
        this.process = None;
        this.link_driver = None;
        this.powered = !silent;

        let unread = std::mem::take(&mut this.inbox);
        this.children = Children::default();
        this.tick = Timer::default();
        this.busy_until = 0;
        self.close_all(host, if silent { SocketState::Vanished } else { SocketState::Closed }, true);

        for arrival in unread {
            if let Arrival::LateFrame { letter, .. } = arrival {
                self.record_lost(letter.number, "its receiver is no more");
            }
        }
    }
}
