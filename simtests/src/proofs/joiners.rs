//! "Requests and messages": the leave of a joiner that has no declared set.

use std::collections::BTreeMap;

use process_hub_core::driver::{Effect, Input, Reply, Request};
use process_hub_core::id::Member;
use process_hub_core::internals::{HubMessage, Mark};
use process_hub_core::status::Phase;

use super::{CheckContext, Event};
use crate::base::SECOND;
use crate::oracles::seen::Seen;

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<Joiner>,
}

#[derive(Debug, Default)]
struct Joiner {
    /// Whether the node has been ready, or has restored or fetched a child.
    has_list: bool,
    /// When the node was first asked to leave, or has since got a new acknowledgement, batch or view.
    progress_at: Option<u64>,
    peers: BTreeMap<Member, Peer>,
}

/// Each position is an epoch and a number of batches.
#[derive(Debug, Default)]
struct Peer {
    sent: (u32, u64),
    acknowledged: (u32, u64),
    arrived: (u32, u64),
    announced: (u32, u64),
    mark: Option<Mark>,
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let own = at.node_entry(&mut self.nodes);
        if !own.has_list && own.see(at, event) {
            own.progress_at = own.progress_at.map(|_| at.truth.now);
        }
    }
}

impl Joiner {
    /// Returns whether the event is progress.
    fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) -> bool {
        let raise = |last: &mut (u32, u64), next: (u32, u64)| std::mem::replace(last, next.max(*last)) < next;
        match event {
            Event::Input(Input::Request { request, .. }) => match request {
                Request::Restore { .. } => self.has_list = true,
                Request::Leave { .. } | Request::LeaveHub { .. } | Request::TryLeave { .. } => {
                    self.progress_at.get_or_insert(at.truth.now);
                }
                _ => {}
            },
            Event::Other(Seen::Row { lookup: Some(_), .. } | Seen::View { phase: Phase::Ready, .. }) => {
                self.has_list = true
            }
            Event::Other(Seen::View { .. }) => return true,
            Event::Sent(to, &HubMessage::Batch { epoch, number, .. }) => {
                raise(&mut self.peer(to).sent, (epoch, number + 1));
            }
            Event::Received(from, &HubMessage::BatchAck { epoch, number, told: sender_position }) => {
                raise(&mut self.peer(from).announced, sender_position);
                return raise(&mut self.peer(from).acknowledged, (epoch, number + 1));
            }
            Event::Received(from, HubMessage::Batch { epoch, number, batch }) => {
                let peer = self.peer(from);
                let is_next = *number == 0 || peer.arrived == (*epoch, *number);
                let is_new = is_next && raise(&mut peer.arrived, (*epoch, number + 1));
                peer.mark = batch.installed.filter(|_| is_new).or(peer.mark);
                return is_new;
            }
            Event::Effect(Effect::Reply { reply: Reply::Left(_) | Reply::HubLeft(Ok(_)), .. }) => self.check(at),
            _ => {}
        }

        false
    }

    fn peer(&mut self, member: &Member) -> &mut Peer {
        self.peers.entry(member.clone()).or_default()
    }

    /// EMPTY: such a joiner waits only for acknowledgements, for marks and, with leases, for a confirming round.
    fn check(&self, at: &CheckContext<'_>) {
        let node = at.node;
        let host = &at.truth.hosts[at.node.host];
        let Some(progress) = self.progress_at else { return };
        let own = node.marks.values().next_back().map(|(mark, _)| (mark.view, mark.number));
        let has_marked = |member| {
            self.peers
                .get(member)
                .and_then(|it| it.mark)
                .is_some_and(|it| Some((it.view, it.number)) == own && it.view == node.view_hash)
        };

        let has_answers = self
            .peers
            .values()
            .all(|it| it.acknowledged >= it.sent && it.arrived >= it.announced)
            && node.stable_peers(at.record).all(|(member, _)| has_marked(member));
        if has_answers && (node.rule().is_none() || host.locked) {
            let idle = at.truth.now - progress.max(host.disturbed_at);
            at.check("EMPTY", idle <= SECOND, || {
                format!("the empty joiner waits {idle} us for nothing, and then leaves")
            });
        }
    }
}
