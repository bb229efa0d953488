//! "Streams" and "Requests and messages": the acknowledgements for which answers and goodbyes wait.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{ChildEvent, Effect, Input, Reply, Request};
use process_hub_core::id::{ChildId, Member, RequestId};
use process_hub_core::internals::{HubMessage, Snapshot};
use process_hub_core::request::{StartOutcome, StopOutcome};

use super::record::{Process, batch_of};
use super::{CheckContext, Event};

/// An epoch of a stream, and the number of its next batch.
type Position = (u32, u64);

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<Sender>,
}

#[derive(Debug, Default)]
struct Sender {
    peers: BTreeMap<Process, Peer>,
    open: BTreeMap<RequestId, OpenRequest>,
    /// The members that have received a goodbye since the node's last instance ended.
    goodbye_receivers: BTreeSet<Process>,
    has_left: bool,
    /// Whether the node has closed its hub without waiting for the members.
    has_closed: bool,
}

#[derive(Debug, Default)]
struct Peer {
    sent: Position,
    arrived: Position,
    /// The tick of the last acknowledgement that counts, and the later ones with the position for which each waits.
    acknowledged: u64,
    early_acks: Vec<(u64, Position)>,
}

/// An open start or stop, with the tick at which each member first received its change of each child. A new stream
/// omits a start that is removed by then, so its beginning stands for all starts (`None`).
#[derive(Debug, Default)]
struct OpenRequest {
    is_stop: bool,
    received: BTreeMap<(Process, Option<ChildId>), u64>,
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let own = at.node_entry(&mut self.nodes);
        match event {
            Event::Input(Input::Request { id, request: request @ (Request::Start { .. } | Request::Stop { .. }) }) => {
                own.open.insert(
                    *id,
                    OpenRequest { is_stop: matches!(request, Request::Stop { .. }), ..OpenRequest::default() },
                );
            }
            Event::Input(Input::Child { sequence, event: ChildEvent::Exited { .. }, .. })
                if at.instance(*sequence).is_some_and(|it| it.gone_at == Some(at.truth.now)) =>
            {
                own.goodbye_receivers.clear();
            }
            Event::Sent(to, body) => own.sent(at, to, body),
            Event::Received(from, body) => {
                own.received(at, from, body);
                self.deliver(at, from, body);
            }
            Event::Effect(Effect::Reply { id, reply }) => own.replied(at, *id, reply),
            // GOODBYE: a leave ends in time only once all members have received a goodbye after the last instance
            // ended. The goodbye is an inquiry, since that overtakes no message on the link.
            Event::StepEnded if own.has_left && !own.has_closed && !at.truth.hosts[at.node.host].locked => {
                let all_know = at
                    .node
                    .stable_peers(at.record)
                    // The step that closes the hub may just have learned of a member's end.
                    .filter(|(member, _)| at.truth.host_of(member).is_some())
                    .all(|(_, other)| own.goodbye_receivers.contains(&other.id));
                at.check("GOODBYE", all_know, || {
                    format!("it leaves before all of {:?} have its goodbye", at.node.view)
                });
            }
            _ => {}
        }
    }

    /// Notes at its author that a batch or a goodbye has arrived.
    fn deliver(&mut self, at: &CheckContext<'_>, from: &Member, body: &HubMessage) {
        let (batch, origin) = batch_of(body).unzip();
        let author = origin.flatten().unwrap_or(from);
        let Some(author) = at.record.node(author).and_then(|it| self.nodes.get_mut(it.id)) else { return };

        if matches!(body, HubMessage::CallInquiry(_)) {
            author.goodbye_receivers.insert(at.node.id);
        }

        let Some(batch) = batch else { return };
        for OpenRequest { is_stop, received } in author.open.values_mut() {
            let mut note =
                |id: Option<&ChildId>| _ = received.entry((at.node.id, id.cloned())).or_insert(at.record.tick);
            if *is_stop {
                for stop in &batch.stops {
                    note(Some(&stop.id));
                }
            } else if batch.snapshot == Snapshot::Not {
                for start in &batch.starts {
                    note(Some(&start.spec.id));
                }
            } else {
                note(None);
            }
        }
    }
}

impl Sender {
    fn peer(&mut self, at: &CheckContext<'_>, member: &Member) -> Option<&mut Peer> {
        Some(self.peers.entry(at.record.node(member)?.id).or_default())
    }

    /// ACK: an acknowledgement says how far its sender's own stream is.
    fn sent(&mut self, at: &CheckContext<'_>, to: &Member, body: &HubMessage) {
        match *body {
            HubMessage::Batch { epoch, number, .. } => {
                if let Some(peer) = self.peer(at, to) {
                    peer.sent = peer.sent.max((epoch, number + 1));
                }
            }
            HubMessage::BatchAck { told: sender_position, .. } => {
                let sent = self.peer(at, to).map(|peer| peer.sent).unwrap_or_default();
                at.check("ACK", sender_position >= sent, || {
                    format!("it gives {sender_position:?} for its stream to {to}, not {sent:?}")
                });
            }
            HubMessage::Bye => self.has_closed = true,
            _ => {}
        }
    }

    fn received(&mut self, at: &CheckContext<'_>, from: &Member, body: &HubMessage) {
        let (from, arrived, sender_position) = match body {
            HubMessage::Batch { epoch, number, batch } => {
                (from, (*epoch, number + 1), (!batch.acks.is_empty()).then_some((0, 0)))
            }
            // A rumor does not show its position in the stream.
            HubMessage::Rumor { origin, .. } => (origin, (u32::MAX, 0), None),
            HubMessage::BatchAck { told: sender_position, .. } => (from, (0, 0), Some(*sender_position)),
            HubMessage::Hello(hello) => (from, (0, 0), hello.position.map(|_| hello.told)),
            _ => return,
        };
        let Some(Peer { arrived: upto, acknowledged, early_acks: early, .. }) = self.peer(at, from) else { return };

        *upto = arrived.max(*upto);
        early.extend(sender_position.map(|sender_position| (at.record.tick, sender_position)));
        let counting = early.extract_if(.., |(_, sender_position)| *sender_position <= *upto);
        *acknowledged = counting.map(|(tick, _)| tick).fold(*acknowledged, u64::max);
    }

    /// REMOVED: a stop succeeds only once all members have received and acknowledged it. RECORDED: a start, only once
    /// one other member has, or with leases a quorum. An acknowledgement counts only behind the batches that it names.
    fn replied(&mut self, at: &CheckContext<'_>, id: RequestId, reply: &Reply) {
        let node = at.node;
        let open = self.open.remove(&id).unwrap_or_default();
        let others: Vec<Process> = node.stable_peers(at.record).map(|(_, other)| other.id).collect();
        let has = |other: Process, child: &ChildId| {
            let received = [Some(child.clone()), None].map(|child| open.received.get(&(other, child)));
            received
                .into_iter()
                .flatten()
                .any(|tick| self.peers.get(&other).is_some_and(|it| it.acknowledged > *tick))
        };

        match reply {
            Reply::Stop(Ok(StopOutcome::Done(result))) => {
                for (child, _) in &result.stopped {
                    if node.is_guarded() && node.view_hash == node.view_hash_before {
                        let is_complete = node
                            .stable_peers(at.record)
                            .all(|(_, other)| other.first_marked_at(node.view_hash).is_some());
                        at.check("REMOVED", is_complete, || {
                            format!("the stop of {child} succeeds in an incomplete view")
                        });
                    }

                    let lacking = others.iter().find(|other| !has(**other, child));
                    at.check("REMOVED", lacking.is_none(), || {
                        let host = lacking.map_or(0, |other| at.record.nodes[*other].host + 1);
                        format!("the stop of {child} succeeds before n{host} has acknowledged it")
                    });
                }
            }
            Reply::Start(Ok(StartOutcome::Done(result))) if !result.rollback && !node.has_switched => {
                let one = others.len().min(1);
                let needed = node
                    .quorum()
                    .0
                    .checked_sub(1)
                    .map_or(one, |it| if node.is_guarded() { it } else { it.min(one) });

                for (child, _) in &result.started {
                    let have = self.peers.keys().filter(|other| has(**other, child)).count();
                    at.check("RECORDED", have >= needed, || {
                        format!("the start of {child} succeeds with {have} of {needed} acknowledgements")
                    });
                }
            }
            Reply::Left(_) => self.has_left = true,
            _ => {}
        }
    }
}
