//! Detects and closes links on which nothing arrives, so that a link works in both directions or not at all.
//!
//! In a small cluster both ends of a link send a keep-alive in every period. In a large cluster that would be most of
//! an idle node's work, so a node pings instead, and only on links where it expects a frame: after it has sent a
//! message or a probe, and to a suspect. A suspicion may mean a partition, so the node then checks all links. A slow
//! node always has suspects, and checks all links only if a suspect is silent.
//!
//! After the first ping on a link the peer need not send keep-alives, except while it receives hub messages and sends
//! none: on a slow link a ping would wait behind those messages. A short answer needs neither a ping nor a
//! keep-alive. If that answer is lost, its receiver repeats the question, and then notices the broken link.
//!
//! Each end decides for itself, so the two need not agree on the size of the cluster.

use alloc::vec::Vec;

use super::{Due, Fact, FailureDetector};
use crate::id::Member;
use crate::time::Time;
use crate::wire::protocol::Message;

/// A node with more links than this pings instead of expecting keep-alives.
pub(super) const MAX_KEEPALIVE_LINKS: usize = 12;

/// In a large cluster, the pause between announcements to a member that is down doubles up to this many ticks.
const MAX_ANNOUNCE_TICKS: u32 = 16;

const REASON_SILENT: &str = "silent for three keep-alive periods";

impl FailureDetector {
    /// Records that a hub has sent a message on the link to `to`.
    pub(crate) fn frame_sent(&mut self, now: Time, to: &Member, message: &Message) {
        if let Some(link) = self.names.link_mut(to).filter(|link| link.peer_pings) {
            link.sent_at = now;
            link.owes_keepalive = false;
        }

        if message.expects_frame() {
            self.expect_frame(now, to);
        }
    }

    /// Begins to wait for a frame on the link to `from`, unless the peer sends keep-alives anyway.
    pub(crate) fn expect_frame(&mut self, now: Time, from: &Member) {
        if self.has_pinged
            && let Some(link) = self.names.link_mut(from)
        {
            link.waiting_since.get_or_insert(now);
        }
    }

    /// Answers a ping.
    pub(crate) fn answer_ping(&mut self, from: &Member, facts: &mut Vec<Fact>) {
        if let Some(link) = self.names.link_mut(from)
            && !self.has_left
        {
            link.peer_pings = true;
            link.sent_at = self.now;
            facts.push(Fact::Send { to: from.clone(), message: Message::Keepalive });
        }
    }

    /// Whether a suspect's link is silent too. A suspect that is only slow still answers pings.
    pub(super) fn has_silent_suspect(&self) -> bool {
        let limit = self.config.keepalive / 2 * self.timeout_factor();
        self.suspects
            .iter()
            .filter_map(|node| self.names.get(node))
            .any(|name| match &name.link {
                Some(link) => link.waiting_since.is_some_and(|since| self.now.since(since) >= limit),
                None => name.fell_silent,
            })
    }

    /// Sends the keep-alives and pings that are due, and closes the links on which nothing arrives.
    pub(super) fn keepalive_tick(&mut self, facts: &mut Vec<Fact>) {
        let silence = self.config.keepalive * 3 * self.timeout_factor();
        let is_large = self.names.linked().nth(MAX_KEEPALIVE_LINKS).is_some();
        self.has_pinged |= is_large;

        let checks_all = !self.suspects.is_empty() && (self.timeout_factor() == 1 || self.has_silent_suspect());
        let Self { names, swim, config, now, suspects, .. } = self;
        let half = config.keepalive / 2;
        let mut silent = Vec::new();
        for (node, name) in names.iter_mut() {
            let Some(link) = &mut name.link else { continue };
            let boot = link.boot;
            let member = || Member { node: node.clone(), boot };

            let silent_since = if link.pinged_at.is_some() {
                link.waiting_since
            } else {
                Some(link.received_at)
            };
            if silent_since.is_some_and(|since| now.since(since) >= silence) {
                silent.push(member());
                continue;
            }

            let is_due = |last| now.since(last) + half > config.keepalive;
            let pings = match link.pinged_at {
                // An open link loses no ping, so repeats stretch with the timeout.
                Some(last) if link.received_at < last && now.since(last) + half <= silence / 3 => false,
                Some(last) => is_due(last) && link.waiting_since.is_some_and(|since| now.since(since) >= half),
                None => is_large,
            };

            if pings || ((link.owes_keepalive || !link.peer_pings) && is_due(link.sent_at)) {
                facts
                    .push(Fact::Send { to: member(), message: if pings { Message::Ping } else { Message::Keepalive } });
                link.sent_at = *now;
                link.pinged_at = pings.then_some(*now).or(link.pinged_at);
                link.owes_keepalive = false;
            }

            // Start waiting for a frame from the peer. Always do so if the peer does not ping, because such a peer
            // would not notice that its own frames are lost.
            let is_doubted = checks_all || suspects.binary_search(node).is_ok();
            if pings || !link.peer_pings || name.up_incarnation.is_none() || is_doubted {
                link.waiting_since.get_or_insert(*now);
            }

            let is_down = name.up_incarnation.is_none() && !name.id.has_left();
            link.ticks_down = if is_down { link.ticks_down.wrapping_add(1) } else { 0 };

            let is_turn = link.ticks_down.is_power_of_two() || link.ticks_down.is_multiple_of(MAX_ANNOUNCE_TICKS);
            if is_down && (is_turn || !is_large) {
                // The peer is linked but considered down. Announce this node to it: the exchange that follows makes the
                // side that was declared down rejoin.
                swim.announce(name.id.clone());
            }
        }

        for member in silent {
            self.hang_up(&member, REASON_SILENT, facts);
            if let Some(name) = self.names.get_mut(&member.node) {
                name.fell_silent = true;
            }
            self.suspect(&member.node);
        }

        self.is_keepalive_scheduled = self.names.linked().next().is_some();
        if self.is_keepalive_scheduled {
            self.timers.push(self.now + half, Due::KeepAlive);
        }
    }
}
