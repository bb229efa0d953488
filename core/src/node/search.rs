//! A node's search for its cluster: passes the facts to the parts in `founding`, and their decisions to the hubs.

use super::{MemberState, Node};
use crate::coordinator::Hub;
use crate::driver::{Input, Request, SearchEvent};
use crate::id::Addr;
use crate::membership::founding::{self, Contacts, NameConflict};
use crate::membership::peers::readiness::NotReady;
use crate::wire::protocol::Phase;

impl Node {
    /// Precedes every step, because the step in which a hub loses its last peer may also found the cluster.
    pub(super) fn feed_search(&mut self, input: &Input) {
        let now = self.now;
        let detector = &self.detector;
        let is_up = |addr: &Addr| {
            detector
                .members()
                .iter()
                .any(|info| info.addr == *addr && info.state == MemberState::Up)
        };

        match input {
            Input::Search(event) => {
                self.search_leads.apply_search_report(now, event);
                if let Some(obstacles) = &mut self.founding_obstacles {
                    obstacles.apply_search_report(now, event, is_up);
                }
            }
            Input::Link(event) => {
                self.search_leads.apply_link_event(event);
                if let Some(obstacles) = &mut self.founding_obstacles {
                    obstacles.apply_link_event(now, event, is_up);
                }
            }
            _ => {}
        }
        self.review_search_reasons(input);

        let ends = match input {
            Input::Request { request: Request::OpenHub(..), .. } => now + SearchEvent::PERIOD,
            // A hub that was ready at once goes back to joining, without a search.
            Input::Request { request: Request::Restore { .. }, .. } => now,
            _ => return,
        };
        self.contacts.get_or_insert(Contacts::new(ends));
    }

    /// Extends the search if the coming step could end the search, although there are signs of a cluster.
    fn review_search_reasons(&mut self, input: &Input) {
        let Some(contacts) = &mut self.contacts else { return };
        let searching = || {
            self.hubs
                .values()
                .filter(|hub| hub.phase() == Phase::Joining && !hub.config().first_start)
        };

        if searching().next().is_none() {
            self.contacts = None;
            return;
        }

        let serves_alone = searching().any(|hub| founding::serves_alone(&hub.config().partition));
        let now = self.now;
        if serves_alone {
            for hub in searching() {
                let members = hub.peers().accepted().filter(|peer| peer.has_declared_set());
                for peer in members {
                    contacts.record_registry(now, peer.member.clone(), &hub.config().id);
                }
            }
            contacts.observe(now, input, || self.detector.members());
        }

        if !contacts.may_end_search(now) {
            return;
        }

        contacts.keep_hubs(|id| searching().any(|hub| hub.config().id == *id));
        let members = self.detector.members();
        let mut reason = contacts.search_reason(now, &members).filter(|_| serves_alone);

        // Once the node has found its cluster, a stale address to join holds up none of its other hubs.
        if self.hubs.values().all(|hub| hub.phase() == Phase::Joining) {
            // One address whose handshakes keep breaking must not hold up the joiners that make a quorum anyway.
            let has_peer = members
                .iter()
                .any(|it| it.member != *self.detector.me() && it.state == MemberState::Up);
            let lead = if serves_alone || !has_peer {
                self.search_leads.search_reason(now)
            } else {
                self.search_leads.transient_search_reason(now)
            };
            reason = reason.max(lead);
        }

        if let Some(reason) = reason {
            contacts.record_extension(now);
            self.search_log.log_extension(now, &reason);
            self.extend_search();
        }
    }

    pub(super) fn extend_search(&mut self) {
        for hub in self.hubs.values_mut() {
            hub.membership_mut().extend_search(self.now);
        }
    }

    pub(super) fn search_event(&mut self, event: SearchEvent) {
        match event {
            SearchEvent::Unfinished => self.extend_search(),
            SearchEvent::NameTaken { holder, addr, by } => {
                let is_accepted = self.detector.linked_members().next().is_some();
                if !(is_accepted && NameConflict::keeps_name(self.member(), &holder, &by)) {
                    self.name_conflict.record_rejection(self.now, addr);
                    self.extend_search();
                }
            }
            _ => {}
        }
    }

    /// Passes to the hubs any reason why this node must not found a new cluster. The obstacles end as soon as this node
    /// joins one hub: the node has then found its cluster, so a stale join address must not hold up its other hubs.
    pub(super) fn review_obstacles(&mut self) {
        let Some(obstacles) = &mut self.founding_obstacles else { return };
        obstacles.expire(self.now);

        let has_joined = self.hubs.values().any(|hub| hub.presence().has_joined());
        let obstacle = obstacles.strongest().filter(|_| !has_joined);
        for hub in self.hubs.values_mut() {
            hub.membership_mut().set_obstacle(self.now, obstacle.map(|(why, _)| why));
        }

        if let Some((why, addr)) = obstacle
            && self.hubs.values().map(Hub::readiness).any(|readiness| readiness == Err(why))
        {
            let is_name_taken = self.name_conflict.is_ongoing(self.now);
            self.search_log.log_obstacle(self.now, why, addr, is_name_taken);
        }

        if has_joined {
            self.founding_obstacles = None;
        }
    }

    /// The reason why this node must not assume that it is the first of its cluster, and the address that the reason
    /// concerns. `None` once the node has joined a hub. [`Hub::readiness`] shows whether a hub waits because of it.
    #[must_use]
    pub fn search_obstacle(&self) -> Option<(NotReady, &Addr)> {
        self.founding_obstacles.as_ref()?.strongest()
    }

    /// An address that has accepted this node's latest dial within the last 20 s, and has sent nothing.
    #[must_use]
    pub fn silent_address(&self) -> Option<&Addr> {
        self.search_leads.silent_address(self.now)
    }

    /// The address of another process that has won this node's name. The driver must then end this node. Only a step
    /// with [`SearchEvent::NameTaken`] changes the result.
    #[must_use]
    pub fn name_taken(&self) -> Option<&Addr> {
        self.name_conflict.winner()
    }
}
