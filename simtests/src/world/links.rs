//! Simulated connections. They are dialled, carry frames in order, and may lose the last frames when they close.

use process_hub_core::driver::{Input, LinkEvent};
use process_hub_core::id::{Addr, Member};
use process_hub_core::internals::{HubMessage, Message};
use process_hub_core::{DialFailure, Lane};

use super::World;
use super::event::Event;
use super::host::Arrival;
use super::net::{Dial, End, Frame, InFlight, Link, lane_index};
use super::quirks::{Occasion, QuirkKind, Roll};
use crate::base::HostId;
use crate::base::names::{address, alias, node_name};
use crate::base::random::{Purpose, Random};

/// The retransmission interval of a connection attempt that gets no answer, in microseconds.
const RETRANSMIT_INTERVAL: u64 = 200_000;

/// How often closing a link loses some of the frames in flight, in millionths.
const TAIL_LOSS_RATE: u32 = 800_000;

impl World {
    /// Draws the latency of a frame that is sent now, including jitter.
    fn draw_latency(&mut self, from: HostId, to: HostId) -> u64 {
        let delay = self.net.delay(from, to);
        let jitter = delay.saturating_mul(self.net_faults.jitter) / 1_000_000;
        let nth = self.net.count_latency_draw(from, to);
        let key = [from as u64, to as u64, nth];
        delay + Random::keyed(self.config.seed, Purpose::Network, key).between(0, jitter)
    }

    pub(crate) fn enqueue(&mut self, link: u32, dir: usize, lane: Lane, frame: Frame) {
        let Some((from, to)) = self.net.sender_and_receiver(link, dir) else { return };
        let at = self.now + self.draw_latency(from, to);
        let latest = self.latest_arrival();
        let Some(this) = self.net.links.get_mut(&link) else { return };
        let direction = &mut this.dirs[dir];
        if direction.fin {
            return self.lose_frames([frame], "its link was closed");
        }
        if direction.congested && lane == Lane::Bulk {
            self.lose_frames([frame], "the queue of its link was full");
            return self.count("frame_dropped_by_congestion");
        }
        let index = lane_index(lane);
        let last = direction.last_arrivals[index];
        let at = at.max(last).max((last + self.frame_gap).min(latest));
        direction.last_arrivals[index] = at;
        if matches!(frame, Frame::Accept(_)) {
            direction.last_arrivals = [at; 2];
        }
        direction.lanes[index].push_back(frame);
        self.queue.push(at, Event::Frame { link, dir, lane });
    }

    pub(crate) fn frame_due(&mut self, link: u32, dir: usize, lane: Lane) {
        let Some((from, to)) = self.net.sender_and_receiver(link, dir) else { return };
        let cut = self.net.is_cut(from, to);
        let index = lane_index(lane);
        let slot = self.net.held_link(to, from);
        let Some(this) = self.net.links.get_mut(&link) else { return };
        if cut {
            this.dirs[dir].held_frame_counts[index] += 1;
            return;
        }
        let end = &this.ends[1 - dir];
        let gone = self.hosts[to].process.as_ref().is_none_or(|process| process.number != end.incarnation);
        if gone && this.dirs[1 - dir].is_close_visible {
            // The receiver has closed the connection and its FIN is sent, so later frames are dropped.
            let frame = this.dirs[dir].lanes[index].pop_front();
            if let Some(Frame::Message(letter)) = &frame {
                // The frame is dropped anyway. If the receiving host now uses another wire encoding, `can_decode`
                // checks that its decoder would have rejected the frame.
                self.can_decode(to, letter);
            }
            return self.lose_frames(Vec::from_iter(frame), "its link was closed");
        }
        if gone {
            // The receiving process is gone. If its machine is still on, it resets the connection; otherwise it does
            // not answer.
            let silent = !self.hosts[to].powered;
            return self.close_end(link, to, silent);
        }
        let pending = dir == 1 && slot != Some(link);
        let first = this.dirs[dir].lanes[1].front();
        if lane == Lane::Probe && pending && matches!(first, Some(Frame::Accept(_))) {
            return self.queue.push(self.now + 1_000, Event::Frame { link, dir, lane });
        }
        let Some(frame) = this.dirs[dir].lanes[index].pop_front() else { return };
        match frame {
            Frame::Accept(dial) => self.arrive(to, Arrival::Accept { link, dial }),
            Frame::Message(letter) => {
                if let Message::Relayed { .. } = &letter.message
                    && self.delay_or_duplicate(from, to, &letter)
                {
                    return;
                }
                if self.is_corrupted(from, to, &letter) {
                    return self.close_corrupted(to, from, link);
                }
                self.arrive(to, Arrival::Frame { link, dir, letter });
            }
        }
    }

    /// Decides at random whether a frame is corrupted: bits flipped, truncated or reordered. If so, checks that
    /// decoding it either succeeds or returns a proper error. The frame is dropped in both cases, as the real
    /// transport's checksums would catch the corruption.
    fn is_corrupted(&mut self, from: HostId, to: HostId, letter: &InFlight) -> bool {
        let rate = if self.healed { 0 } else { self.net_faults.corrupted };
        let of = node_name(from);
        let Some(mut roll) = self.dice.roll_for(QuirkKind::Corrupted, rate, Occasion::Frame, to, of.as_str()) else {
            return false;
        };
        self.count("frame_corrupted");
        self.record_lost(letter.number, "it was corrupted");
        let flip = |byte: &mut u8, roll: &mut Roll| *byte ^= 1 << roll.below(8);
        match super::codec::round_trip_mutated(&letter.message, |bytes| {
            let at = roll.below(bytes.len());
            flip(&mut bytes[at], &mut roll);
            match roll.below(4) {
                0 | 1 => bytes.truncate(at + 1),
                // Reorder the bytes.
                2 => bytes.rotate_left(at),
                _ => {}
            }
        }) {
            Ok(_) => self.count("corruption_that_decodes"),
            Err(error) if error.is_empty() => {
                self.observer.fail("ROBUST", self.now, "an error without words".to_owned())
            }
            Err(_) => {}
        }
        true
    }

    /// The driver closes its end of a link after a corrupt frame.
    fn close_corrupted(&mut self, host: HostId, peer: HostId, link: u32) {
        if self.net.held_link(host, peer) != Some(link) {
            return self.close_end(link, host, false);
        }
        let Some(this) = self.net.links.get(&link) else { return };
        let member = this.ends[usize::from(this.ends[0].host != peer)].member.clone();
        self.close_end(link, host, false);
        self.net.set_held_link(host, peer, None);
        self.arrive(host, Arrival::Hungup { member });
    }

    /// Records lost frames in the history, if one is kept.
    fn lose_frames(&mut self, frames: impl IntoIterator<Item = Frame>, why: &str) {
        if self.history.is_none() {
            return;
        }
        for frame in frames {
            if let Frame::Message(letter) = frame {
                self.record_lost(letter.number, why);
            }
        }
    }

    /// Records the frames in flight on a removed link as lost.
    fn lose_link(&mut self, link: Link) {
        let frames = link.dirs.into_iter().flat_map(|direction| direction.lanes).flatten();
        self.lose_frames(frames, "its link broke");
    }

    /// Draws whether a relayed frame is duplicated or delayed. Returns true if it is delayed.
    fn delay_or_duplicate(&mut self, from: HostId, to: HostId, letter: &InFlight) -> bool {
        self.count("relayed_frame");
        if let Message::Relayed { origin, body: HubMessage::Call { .. }, .. } = &letter.message {
            self.relayed_calls.insert((to, self.hosts[to].incarnation, origin.clone()), (from, letter.clone()));
        }
        let mut roll = self.dice.roll(Occasion::Relay, to, node_name(from).as_str());
        let late = self.dice.occurs(&roll, QuirkKind::RelayedLate, self.net_faults.relayed_late);
        if !late && !self.dice.occurs(&roll, QuirkKind::RelayedTwice, self.net_faults.relayed_twice) {
            return false;
        }
        self.count(if late { "relayed_frame_late" } else { "relayed_frame_twice" });
        self.arrives_after(roll.span(1_000, 20_000_000), to, from, letter.clone());
        late
    }

    /// Repeats the last relayed call of each caller that has returned to a host's view. Drawn repeats seldom come then.
    pub(super) fn repeat_calls(&mut self, host: HostId, view: &[Member]) {
        for caller in view {
            if !self.observer.truth.hosts[host].view.contains(caller)
                && let Some((relay, letter)) =
                    self.relayed_calls.remove(&(host, self.hosts[host].incarnation, caller.clone()))
            {
                self.count("relayed_call_after_return");
                self.arrives_after(1_000, host, relay, letter);
            }
        }
    }

    /// Delivers a message after `wait`, outside the link's order. Only the receiver's current incarnation gets it,
    /// because a relay knows which incarnation it is linked to.
    pub(super) fn arrives_after(&mut self, wait: u64, to: HostId, from: HostId, letter: InFlight) {
        let index = self.late_frames.len();
        self.late_frames.push(Some((to, self.hosts[to].incarnation, from, letter)));
        self.queue.push(self.now + wait, Event::LateFrame { index });
    }

    pub(crate) fn late_frame_due(&mut self, index: usize) {
        let Some((to, incarnation, from, letter)) = self.late_frames[index].take() else { return };
        if self.hosts[to].incarnation != incarnation {
            return self.record_lost(letter.number, "its receiver is no more");
        }
        self.arrive(to, Arrival::LateFrame { from, letter });
    }

    pub(crate) fn dial(&mut self, host: HostId, incarnation: u32, addr: &str) {
        let Some(node) = self.hosts[host].process.as_ref() else { return };
        let member = node.node.member().clone();
        let to = (0..self.hosts.len()).find(|other| address(*other) == addr || alias(&address(*other)) == addr);
        let to = to.filter(|_| self.look_up(host, addr));
        let dial = u32::try_from(self.net.dials.len()).unwrap_or(u32::MAX);
        self.net.dials.push(Dial { from: host, incarnation, to, addr: addr.into(), member, done: false });
        match to {
            Some(to) if to == host => {
                self.defer_arrival(host, Arrival::DialFailed { dial, reason: DialFailure::Myself })
            }
            Some(to) => {
                // The handshake takes three one-way trips: the dialler's hello, the peer's hello, and the dialler's
                // proof that it knows the cluster's secret.
                let at =
                    self.now + self.draw_latency(host, to) + self.draw_latency(to, host) + self.draw_latency(host, to);
                self.queue.push(at, Event::Syn { dial });
            }
            None => {}
        }
        self.queue.push(self.now + self.config.dial_timeout, Event::DialTimeout { dial });
    }

    pub(crate) fn syn_due(&mut self, dial: u32) {
        let Dial { from, to: Some(to), done: false, .. } = self.net.dials[dial as usize] else { return };
        if self.net.is_cut(from, to) || self.net.is_cut(to, from) || !self.hosts[to].powered {
            return self.queue.push(self.now + RETRANSMIT_INTERVAL, Event::Syn { dial });
        }
        if !self.is_up(to) {
            self.count("dial_refused");
            let at = self.now + self.draw_latency(to, from);
            return self.queue.push(at, Event::Refuse { dial });
        }
        self.arrive(to, Arrival::Syn { dial });
    }

    pub(crate) fn refuse_due(&mut self, dial: u32) {
        let from = self.net.dials[dial as usize].from;
        self.arrive(from, Arrival::DialFailed { dial, reason: DialFailure::Refused });
    }

    pub(crate) fn dial_timeout(&mut self, dial: u32) {
        let Dial { from, done, .. } = self.net.dials[dial as usize];
        if !done {
            self.count("dial_timeout");
            self.arrive(from, Arrival::DialFailed { dial, reason: DialFailure::Unreachable });
        }
    }

    pub(crate) fn dial_failed(&mut self, host: HostId, dial: u32, reason: DialFailure) {
        let this = &mut self.net.dials[dial as usize];
        let current = self.hosts[host].process.as_ref().is_some_and(|process| process.number == this.incarnation);
        if std::mem::replace(&mut this.done, true) || !current {
            return;
        }
        // A peer that rejects the link as a duplicate has already identified itself in the handshake, so the failure
        // can name that node.
        let answered = this.to.filter(|_| reason == DialFailure::Duplicate);
        let (addr, node) = (this.addr.clone(), answered.map(node_name));
        self.step(host, Input::Link(LinkEvent::Failed { addr, reason, node }));
    }

    pub(crate) fn abandon_dials(&mut self, host: HostId) {
        self.net.dials.iter_mut().filter(|dial| dial.from == host).for_each(|dial| dial.done = true);
    }

    /// The dialled host accepts the connection, or rejects it as incompatible or as a duplicate.
    pub(crate) fn answer_dial(&mut self, host: HostId, dial: u32) {
        let Dial { from, incarnation, done, ref member, .. } = self.net.dials[dial as usize];
        let member = member.clone();
        let current = self.hosts[from].process.as_ref().is_some_and(|there| there.number == incarnation);
        if done || !current {
            return;
        }
        if self.hosts[from].encoding != self.hosts[host].encoding {
            self.count("dial_rejected");
            return self.arrive(from, Arrival::DialFailed { dial, reason: DialFailure::Rejected });
        }
        let Some(own) = self.member(host) else { return };
        let preferred = member.node < own.node;
        let again = self.dialled_by(host, from);
        if self.keeps_older_link(from, host, &own, preferred)
            || (!again && self.keeps_older_link(host, from, &member, preferred))
        {
            self.count("dial_duplicate");
            return self.arrive(from, Arrival::DialFailed { dial, reason: DialFailure::Duplicate });
        }
        let (Some(here), Some(there)) = (self.node(host), self.node(from)) else { return };
        let known_here = there.known_boot(&own.node);
        let known_there = here.known_boot(&member.node);
        let number = self.hosts[host].incarnation;
        let dialler = End { host: from, incarnation, member: member.clone(), known_boot: known_there, open: false };
        let responder = End { host, incarnation: number, member: own, known_boot: known_here, open: true };
        let link = self.net.add_link([dialler, responder]);
        self.enqueue(link, 1, Lane::Bulk, Frame::Accept(dial));
        self.install_link(host, from, link, member, known_here, None);
    }

    /// Whether the driver of `host` keeps its existing link to `peer`, and rejects a new link to `member`, an
    /// incarnation of that peer.
    fn keeps_older_link(&self, host: HostId, peer: HostId, member: &Member, preferred: bool) -> bool {
        let Some(link) = self.net.held_link(host, peer).and_then(|link| self.net.links.get(&link)) else {
            return false;
        };
        let end = usize::from(link.ends[0].host != peer);
        link.ends[end].member == *member && (link.is_preferred() || !preferred)
    }

    /// Whether `peer` dialled the existing link between it and `host`. If so, a new dial from `peer` shows that `peer`
    /// has lost that link.
    fn dialled_by(&self, host: HostId, peer: HostId) -> bool {
        let link = self.net.held_link(host, peer).and_then(|link| self.net.links.get(&link));
        link.is_some_and(|link| link.ends[0].host == peer)
    }

    /// The dialler learns that the connection is open.
    pub(crate) fn accept(&mut self, host: HostId, link: u32, dial: u32) {
        let Some(this) = self.net.links.get(&link) else { return };
        let (peer, member) = (this.ends[1].host, this.ends[1].member.clone());
        let (known, preferred) = (this.ends[0].known_boot, this.is_preferred());
        let state = &mut self.net.dials[dial as usize];
        let current = self.hosts[host].process.as_ref().is_some_and(|process| process.number == state.incarnation);
        let addr = state.addr.clone();
        if std::mem::replace(&mut state.done, true) || !current {
            return self.close_end(link, host, false);
        }
        if self.keeps_older_link(host, peer, &member, preferred) {
            self.close_end(link, host, false);
            self.count("dial_duplicate");
            let failed = LinkEvent::Failed { addr, reason: DialFailure::Duplicate, node: Some(member.node) };
            return self.step(host, Input::Link(failed));
        }
        if let Some(this) = self.net.links.get_mut(&link) {
            this.ends[0].open = true;
        }
        self.install_link(host, peer, link, member, known, Some(addr));
    }

    /// Installs a new link in the host's driver, replacing any older link to the same peer.
    fn install_link(
        &mut self,
        host: HostId,
        peer: HostId,
        link: u32,
        member: Member,
        known: Option<process_hub_core::id::Boot>,
        dialled: Option<Addr>,
    ) {
        if let Some(old) = self.net.held_link(host, peer) {
            self.count("link_replaced");
            self.close_end(old, host, false);
        }
        self.net.set_held_link(host, peer, Some(link));
        let addr = self.hosts[peer].config.advertise.clone();
        self.step(host, Input::Link(LinkEvent::Up { member, addr, dialled, known }));
    }

    pub(crate) fn hangup(&mut self, host: HostId, member: &Member) {
        let Some(peer) = self.host_named(&member.node) else { return };
        let Some(link) = self.net.held_link(host, peer) else { return };
        let Some(this) = self.net.links.get(&link) else { return };
        let end = usize::from(this.ends[0].host != peer);
        if this.ends[end].member != *member {
            return;
        }
        self.count("hangup");
        self.close_end(link, host, false);
        self.net.set_held_link(host, peer, None);
        self.defer_arrival(host, Arrival::Hungup { member: member.clone() });
    }

    /// Closes a host's end of a link. Its last frames may be lost. The peer sees the close unless the machine is
    /// `silent`.
    pub(crate) fn close_end(&mut self, link: u32, host: HostId, silent: bool) {
        self.close(link, host, silent, true);
    }

    fn close(&mut self, link: u32, host: HostId, silent: bool, lossy: bool) {
        let Some(this) = self.net.links.get_mut(&link) else { return };
        let dir = usize::from(this.ends[0].host != host);
        this.ends[dir].open = false;
        let (from, to) = (host, this.ends[1 - dir].host);
        let mut lost: Vec<Frame> = std::mem::take(&mut this.dirs[1 - dir].lanes).into_iter().flatten().collect();
        if this.dirs[dir].is_close_visible || silent && this.dirs[dir].fin {
            return self.lose_frames(lost, "its link was closed");
        }
        let unread = lost.len();
        if lossy && this.dirs[dir].lanes.iter().any(|lane| !lane.is_empty()) {
            let mut roll = self.dice.roll(Occasion::Close, from, node_name(to).as_str());
            let loses = self.dice.occurs(&roll, QuirkKind::TailLost, TAIL_LOSS_RATE);
            for lane in this.dirs[dir].lanes.iter_mut().filter(|lane| loses && !lane.is_empty()) {
                // Once the faults are over, never lose a pending `Accept`: a connection reset loses data only if the
                // other end has sent data too, and a dialler sends none before it is accepted.
                let arrives = usize::from(self.healed && matches!(lane.front(), Some(Frame::Accept(_))));
                lost.extend(lane.split_off(roll.below(lane.len()).max(arrives)));
            }
        }
        this.dirs[dir].fin = true;
        this.dirs[dir].is_close_visible |= !silent;
        let last = this.dirs[dir].last_arrivals[0].max(this.dirs[dir].last_arrivals[1]);
        if lost.len() > unread {
            self.count("tail_lost");
        }
        if !silent {
            let at = (self.now + self.draw_latency(from, to)).max(last);
            self.queue.push(at, Event::Fin { link, dir });
        }
        self.lose_frames(lost, "its link was closed");
    }

    pub(crate) fn fin_due(&mut self, link: u32, dir: usize) {
        let Some((from, to)) = self.net.sender_and_receiver(link, dir) else { return };
        let cut = self.net.is_cut(from, to);
        let Some(this) = self.net.links.get_mut(&link) else { return };
        if cut {
            this.dirs[dir].fin_stalled = true;
            return;
        }
        if this.dirs[dir].lanes.iter().any(|lane| !lane.is_empty()) {
            let at = this.dirs[dir].last_arrivals[0].max(this.dirs[dir].last_arrivals[1]).max(self.now + 100);
            return self.queue.push(at, Event::Fin { link, dir });
        }
        if self.is_up(to) {
            self.arrive(to, Arrival::Fin { link, dir });
        } else if let Some(gone) = self.net.links.remove(&link) {
            self.lose_link(gone);
        }
    }

    /// A driver finds that the other end is closed.
    pub(crate) fn end_of_link(&mut self, host: HostId, link: u32, dir: usize) {
        let Some(this) = self.net.links.remove(&link) else { return };
        let peer = this.ends[dir].host;
        if self.net.held_link(host, peer) == Some(link) {
            self.net.set_held_link(host, peer, None);
            let member = this.ends[dir].member.clone();
            self.lose_link(this);
            self.step(host, Input::Link(LinkEvent::Down { member }));
        }
    }

    /// Ends a process gracefully: its sockets close without losing frames.
    pub(crate) fn exit(&mut self, host: HostId) {
        for (peer, link) in self.net.open_links(host) {
            self.close(link, host, false, false);
            self.net.set_held_link(host, peer, None);
        }
        self.count("left");
        self.persist_on_exit(host);
        self.end_process(host, false);
        self.hosts[host].has_left = true;
    }

    /// The connection between two hosts breaks at both ends at once.
    pub(crate) fn disconnect(&mut self, one: HostId, other: HostId) -> bool {
        let Some(link) = self.net.held_link(one, other) else { return false };
        if self.net.held_link(other, one) != Some(link) {
            return false;
        }
        let mut members = Vec::new();
        for (host, peer) in [(one, other), (other, one)] {
            if let Some(this) = self.net.links.get(&link) {
                let end = usize::from(this.ends[0].host != peer);
                members.push((host, this.ends[end].member.clone()));
            }
            self.net.set_held_link(host, peer, None);
        }
        // Frames that have arrived are already delivered; those in flight are lost.
        if let Some(gone) = self.net.links.remove(&link) {
            self.lose_link(gone);
        }
        for (host, member) in members {
            self.arrive(host, Arrival::Hungup { member });
        }
        true
    }

    /// Cuts one direction between two hosts. Its frames are held back until the cut ends.
    pub(crate) fn cut(&mut self, from: HostId, to: HostId) {
        self.note_act(&super::act::Act::Cut { from, to });
        if self.net.cut(from, to) {
            self.notify_oracles(&crate::oracles::seen::Seen::Cut { from, to, on: true });
            self.trace.record(self.now, from, "cut", to as u64);
        }
    }

    /// Ends one cut of the traffic from `from` to `to`. Cuts may overlap, and frames flow again only once none remains.
    pub(crate) fn uncut(&mut self, from: HostId, to: HostId) {
        if self.net.uncut(from, to) {
            self.release_held_frames(from, to);
        }
    }

    /// Ends all cuts of the traffic from `from` to `to`.
    pub(crate) fn uncut_all(&mut self, from: HostId, to: HostId) {
        if self.net.uncut_all(from, to) {
            self.release_held_frames(from, to);
        }
    }

    fn release_held_frames(&mut self, from: HostId, to: HostId) {
        self.notify_oracles(&crate::oracles::seen::Seen::Cut { from, to, on: false });
        self.trace.record(self.now, from, "heal", to as u64);
        let way = self.draw_latency(from, to);
        for (number, link) in self.net.links.iter_mut() {
            let Some(dir) = (0..2).find(|dir| link.ends[*dir].host == from && link.ends[1 - dir].host == to) else {
                continue;
            };
            let direction = &mut link.dirs[dir];
            for lane in [Lane::Probe, Lane::Bulk] {
                let index = lane_index(lane);
                let at = (self.now + way).max(direction.last_arrivals[index]);
                direction.last_arrivals[index] = at;
                for _ in 0..std::mem::take(&mut direction.held_frame_counts[index]) {
                    self.queue.push(at, Event::Frame { link: *number, dir, lane });
                }
            }
            if std::mem::take(&mut direction.fin_stalled) {
                let at = direction.last_arrivals[0].max(direction.last_arrivals[1]);
                self.queue.push(at, Event::Fin { link: *number, dir });
            }
        }
    }

    /// Simulates a full send queue on the link from `from` to `to`, until the time `until`.
    pub(crate) fn congest(&mut self, from: HostId, to: HostId, until: u64) {
        let Some(link) = self.net.held_link(from, to) else { return };
        let Some(this) = self.net.links.get_mut(&link) else { return };
        let dir = usize::from(this.ends[0].host != from);
        if std::mem::replace(&mut this.dirs[dir].congested, true) {
            return;
        }
        self.notify_oracles(&crate::oracles::seen::Seen::Disturbed { host: from });
        self.arrive(from, Arrival::Congested { link, dir });
        self.queue.push(until, Event::Drain { link, dir });
    }

    pub(crate) fn drain(&mut self, link: u32, dir: usize) {
        let Some(this) = self.net.links.get_mut(&link) else { return };
        if !std::mem::replace(&mut this.dirs[dir].congested, false) {
            return;
        }
        let host = this.ends[dir].host;
        self.notify_oracles(&crate::oracles::seen::Seen::Disturbed { host });
        self.arrive(host, Arrival::Drained { link, dir });
    }
}
