//! How a member goes: by its own leave, under any fault, and never by a third node's list.

use process_hub_core::driver::{Effect, Input, Reply, Request};
use process_hub_core::id::Member;
use process_hub_core::internals::HubMessage;
use process_hub_core::status::Phase;

use super::{CheckContext, Event, MIN_DETECTION_TIME};
use crate::base::{SECOND, micros};
use crate::oracles::seen::Seen;

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<Presence>,
}

#[derive(Debug, Default)]
struct Presence {
    phase: Option<Phase>,
    /// The earliest deadline of a leave.
    leave_deadline: Option<u64>,
    /// The instances that the answer to a leave of the hub has counted. They end with their hub.
    closed_instances: u64,
    /// Whether any node has answered a comparison of this node, and whether this step handles such an answer.
    has_compared: bool,
    is_comparing: bool,
    /// Whether the node has ever listed a child.
    has_children: bool,
    /// The peer whose stream the node has acknowledged last, and when.
    last_acknowledged_peer: Option<(Member, u64)>,
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let own = at.node_entry(&mut self.nodes);
        let node = at.node;
        let now = at.truth.now;
        match event {
            Event::Input(
                Input::Request {
                    request:
                        Request::Leave { deadline }
                        | Request::LeaveHub { deadline, .. }
                        | Request::TryLeave { deadline, .. },
                    ..
                }
                | Input::ServiceEnded { time_left: deadline },
            ) => {
                let ends = now + node.true_duration(micros(*deadline).min(86_400 * SECOND)).saturating_sub(3);
                own.leave_deadline = Some(own.leave_deadline.map_or(ends, |earlier| earlier.min(ends)));
            }
            // LEAVE: a leave ends beside a running instance only at its deadline, and its answer counts those
            // instances. One that never served is no loss.
            Event::Effect(Effect::Reply { reply: reply @ (Reply::Left(left) | Reply::HubLeft(Ok(left))), .. }) => {
                let here = || at.truth.live.values().flatten().filter(|key| key.0 == node.host);
                let is_spare = |key| at.truth.instances.get(key).is_some_and(|it| it.up_at.is_none());
                let running = here().filter(|key| !is_spare(*key)).count() as u64;
                let closed = if let Reply::Left(_) = reply {
                    own.closed_instances
                } else {
                    own.closed_instances = *left;
                    0
                };
                let may_end = here().next().is_none() || own.leave_deadline <= Some(now) && running <= left + closed;
                at.check("LEAVE", may_end, || format!("the node leaves {running} instances, and reports {left}"));
            }
            Event::Sent(to, HubMessage::BatchAck { .. }) if node.view.len() == 1 => {
                own.last_acknowledged_peer = Some((to.clone(), now))
            }
            Event::Received(_, HubMessage::Bye) | Event::Sent(_, HubMessage::Bye) => own.last_acknowledged_peer = None,
            Event::Received(_, HubMessage::Same { .. } | HubMessage::Digests { .. }) => {
                own.has_compared = true;
                own.is_comparing = true;
            }
            Event::Other(Seen::Row { lookup: Some(_), .. }) => own.has_children = true,
            Event::Other(&Seen::View { phase, .. }) => {
                let before = own.phase.replace(phase);
                if (before, phase) == (Some(Phase::Ready), Phase::Leaving)
                    && own.leave_deadline.is_some()
                    && own.has_children
                {
                    self.check_last_leaver(at);
                }
            }
            // STAYS: the list of names in a comparison removes no running member from the view.
            Event::StepEnded if own.is_comparing => {
                own.is_comparing = false;
                let is_dropped = |it: &&Member| !node.view.contains(it) && at.truth.host_of(it).is_some();
                let dropped = node
                    .view_before()
                    .iter()
                    .find(is_dropped)
                    .filter(|_| own.phase == Some(Phase::Ready));
                at.check("STAYS", dropped.is_none(), || format!("a comparison removes {dropped:?}"));
            }
            // LEAVE: a leaving node begins no instance.
            Event::Effect(_) if own.phase == Some(Phase::Leaving) && node.view_hash == node.view_hash_before => {
                if let Some(spec) = at.starting_child(event) {
                    at.check("LEAVE", false, || format!("the leaving node starts {}", spec.id));
                }
            }
            _ => {}
        }
    }

    /// LEAVE: the only ready node does not begin to leave while a joiner has yet to fetch its children.
    fn check_last_leaver(&self, at: &CheckContext<'_>) {
        let Some((member, since)) = &self.nodes[at.node.id].last_acknowledged_peer else { return };
        let joins = at.truth.host_of(member).is_some_and(|host| at.truth.is_down_or_joining(host));
        if joins && at.node.view.len() == 1 && at.truth.now < since + MIN_DETECTION_TIME {
            let has_list = at
                .record
                .node(member)
                .and_then(|it| self.nodes.get(it.id))
                .is_some_and(|it| it.has_compared);
            at.check("LEAVE", has_list, || format!("the node leaves before {member} has the declared children"));
        }
    }
}
