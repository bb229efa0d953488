//! The driver's reports for a node that searches for its cluster: look-ups, the details of dials, and stalls.

use process_hub_core::Node;
use process_hub_core::driver::{DialFailure, Input, LinkEvent, SearchEvent};

use super::World;
use super::host::Arrival;
use super::net::SocketId;
use crate::base::HostId;
use crate::base::names::address;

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
        let seed = addr.into();
        let resolves = from <= self.now || self.healed;
        let event = if resolves {
            SearchEvent::Resolved { seed }
        } else {
            SearchEvent::LookUpFailed { seed }
        };
        self.defer_arrival(host, Arrival::Search(event));
        resolves
    }

    /// Reports the result at a dial's address ahead of the dial's outcome, as the async driver does.
    pub(super) fn report_dial(&mut self, host: HostId, outcome: &LinkEvent) {
        if self.is_embedded() || !self.observer.truth.is_down_or_joining(host) {
            return;
        }

        let event = match outcome.clone() {
            LinkEvent::Up { addr, dialled: Some(at), .. } => SearchEvent::Answered { is_direct: at == addr, at },
            LinkEvent::Failed { addr: at, reason: DialFailure::Refused, .. } => SearchEvent::Refused { at },
            LinkEvent::Failed { addr: at, reason: DialFailure::Rejected, .. } => {
                SearchEvent::Rejected { seed: at.clone(), at }
            }
            _ => return,
        };
        self.step(host, Input::Search(event));
    }

    /// Reports that a closing socket was dialled by an incompatible node, as the async driver does.
    pub(super) fn report_rejected_peer(&mut self, id: SocketId) {
        if let Some((host, dialler)) = self.net.incompatible_ends(id).filter(|_| id.is_accepted && !self.is_embedded())
        {
            let from = address(dialler).into();
            self.defer_arrival(host, Arrival::Search(SearchEvent::RejectedIncoming { from }));
        }
    }

    /// Reports a stall if the node's last step and its next timeout are both long past.
    pub(super) fn report_stall(&mut self, host: HostId) {
        if self.hosts[host]
            .clock
            .has_stalled(self.now, || self.node(host).and_then(Node::next_timeout))
        {
            self.count("stall_reported");
            self.step(host, Input::Search(SearchEvent::Stalled));
        }
    }
}
