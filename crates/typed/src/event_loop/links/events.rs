//! Turns link events into inputs for the core.

use process_hub_core::Time;
use process_hub_core::driver::{DialFailure, Input, Lane, LinkEvent, Packet};
use process_hub_core::id::Member;

use crate::event_loop::{Driver, LIVENESS_PERIOD};
use crate::links::{Dialled, Opened, Received, SessionEvent};

impl Driver {
    pub(crate) fn handle_session_event(&mut self, now: Time, event: SessionEvent) {
        match event {
            SessionEvent::Opened(opened) => self.link_opened(now, opened),
            SessionEvent::Messages(Received { link, from, messages, handled, room, .. }) => {
                // Frames may still arrive from a link that was replaced or closed. Drop them.
                for message in messages {
                    let now = self.maintain_if_due();
                    if !self.links.is_open(link, &from) {
                        break;
                    }
                    self.handle(now, Input::Message { from: from.clone(), message });
                }

                // Lend first, so that the link's next messages find their shortcuts ready.
                self.maintain_shortcuts(now);
                drop((handled, room));
            }
            SessionEvent::Urgent => self.handle_urgent(),
            SessionEvent::Drained { link, member } => {
                if self.links.is_open(link, &member) {
                    self.journal.log_drained(now, &member);
                    self.handle(now, Input::Link(LinkEvent::Drained { member }));
                }
            }
            SessionEvent::Down { link, member, why } => {
                if self.links.link_down(link, &member) {
                    self.link_down(member, &why);
                    self.run_follow_ups(now);
                }
            }
            SessionEvent::DialFailed { addr, reason } => self.handle(now, Input::Link(reason.event(addr))),
            SessionEvent::Search(event) => self.search_event(now, event),
            SessionEvent::NotListening => crate::log::error!("no more links are accepted"),
        }
    }

    /// Handles the links' urgent messages and then accepted links, ahead of all queued inputs.
    pub(crate) fn handle_urgent(&mut self) {
        self.handle_urgent_messages();
        while let Ok(opened) = self.accepted_links.try_recv() {
            self.link_opened(self.now(), opened);
            // Many links may wait, and their first frames and the leases must not.
            self.handle_urgent_messages();
            self.shared.stall_guard.record_turn(self.now());
            self.report_live_peers(self.now());
            self.tick(self.now());
            self.links.flush();
        }
    }

    fn handle_urgent_messages(&mut self) {
        let Some(senders) = self.shared.urgent.take() else { return };
        for from in senders {
            let Some((link, messages)) = self.links.take_urgent(&from) else { continue };
            for message in messages {
                if self.links.is_open(link, &from) {
                    self.links.clear_activity(&from);
                    self.handle(self.now(), Input::Message { from: from.clone(), message });
                }
            }
        }
    }

    /// Passes the core a keep-alive for each peer that has sent data, because its real messages may still be queued.
    pub(crate) fn report_live_peers(&mut self, now: Time) {
        if now.since(self.liveness_reported_at) < LIVENESS_PERIOD {
            return;
        }

        self.liveness_reported_at = now;
        for from in self.links.take_activity() {
            self.handle(self.now(), Input::Message { from, message: Packet::KEEPALIVE });
        }
    }

    fn link_opened(&mut self, now: Time, opened: Opened) {
        let Opened { link, member, addr, known_boot, version, dialled, outbox, urgent, keep_reply } = opened;

        // Drop the new link if a lookup of a host name led to a member that already has a link. The member will not
        // keep it either, because the accepting end follows the decision of the dialling end (see the core's
        // `Table::offer`).
        let superfluous = dialled.as_ref().is_some_and(Dialled::is_from_lookup) && self.links.has(&member)
            // Also drop the link if another process with the member's name has connected meanwhile. The rejected
            // process learns the reason in the handshake of its next dial.
            || self.shared.is_name_taken(&member, &addr);

        let dialled = dialled.map(|dialled| dialled.requested);
        let is_kept = !superfluous && self.links.offer(link, &member, dialled.is_some(), outbox, urgent);

        // The link's task runs the link only after this reply, and ends if the sender is dropped.
        let will_run = is_kept && keep_reply.send(true).is_ok();
        if !will_run {
            self.links.link_down(link, &member);
            if let Some(addr) = dialled {
                let node = Some(member.node);
                self.handle(now, Input::Link(LinkEvent::Failed { addr, reason: DialFailure::Duplicate, node }));
            }
            return;
        }

        self.shared.stats.links_up.increment();
        crate::log::info!(peer = %member, %addr, opened_by_us = dialled.is_some(), protocol = version, "link up");

        // The first frame confirms to the peer that this node keeps the link.
        self.links.send(now, &member, Lane::Probe, Packet::KEEPALIVE);
        self.handle(now, Input::Link(LinkEvent::Up { member, addr, dialled, known: known_boot }));
    }

    /// Logs and counts a closed link, and reports it to the core after the current step.
    pub(crate) fn link_down(&mut self, member: Member, why: &str) {
        self.shared.stats.links_down.increment();
        crate::log::info!(peer = %member, why, "link down");
        self.follow_ups.push_back(Input::Link(LinkEvent::Down { member }));
    }
}
