//! Name servers that fail while a node starts.

use process_hub_core::driver::{Input, SearchEvent};

use super::World;
use super::host::Arrival;
use crate::base::HostId;

impl World {
    /// Makes all name look-ups of a host fail for `span` microseconds. Its peers can still dial it.
    pub(super) fn lose_name_server(&mut self, host: HostId, span: u64) {
        self.count("name_server_lost");
        self.note_trouble(span + self.config.dial_timeout);
        self.hosts[host].resolves_from = Some(self.now + span);
    }

    /// If the name server of a host that has just booted is failing, notifies its node that the look-ups of its join
    /// addresses are under way.
    pub(super) fn begin_look_ups(&mut self, host: HostId) {
        let this = &mut self.hosts[host];
        this.resolves_from = this.resolves_from.filter(|from| *from > self.now);
        if this.resolves_from.is_some() {
            for seed in this.config.join.clone() {
                self.step(host, Input::Search(SearchEvent::LookingUp { seed }));
            }
        }
    }

    /// Looks up an address that a node dials. Returns whether that succeeds.
    pub(super) fn look_up(&mut self, host: HostId, addr: &str) -> bool {
        let Some(from) = self.hosts[host].resolves_from else { return true };
        let (seed, resolves) = (addr.into(), from <= self.now || self.healed);
        let event = if resolves { SearchEvent::Resolved { seed } } else { SearchEvent::LookUpFailed { seed } };
        self.defer_arrival(host, Arrival::Search(event));
        resolves
    }
}
