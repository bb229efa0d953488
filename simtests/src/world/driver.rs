//! The simulated driver: carries out a node's effects and feeds it inputs.

use process_hub_core::driver::{Effect, Input, LinkEvent, Packet, Reply};
use process_hub_core::id::{ChildId, HubId, Member};
use process_hub_core::internals::{HandoverStep, HubMessage, Message};
use process_hub_core::{Lane, LoadSample};

use super::World;
use super::host::{Arrival, RunningInstance};
use super::moment::Moment;
use super::net::{Frame, InFlight};
use super::traffic::MessageClass;
use crate::base::HostId;
use crate::base::random::{Purpose, Random};
use crate::oracles::seen::Seen;

impl World {
    /// Carries out one effect of the current step.
    pub(crate) fn apply_effect(&mut self, host: HostId, incarnation: u32, effect: Effect, changed: &mut Vec<ChildId>) {
        if self.want_moments {
            self.note_moment(host, &effect);
        }
        self.count_get_or_start(host, &effect);
        let Some(effect) = self.apply_to_mail(host, incarnation, effect) else { return };
        match effect {
            Effect::Send { to, lane, message: Packet(message) } => self.send(host, &to, lane, message),
            Effect::Dial { addr } => self.dial(host, incarnation, &addr),
            Effect::Hangup { member, .. } => self.hangup(host, &member),
            Effect::Start { hub, pid, spec, standby, .. } => {
                self.start_child(
                    host,
                    incarnation,
                    RunningInstance::starting(hub, spec.id.clone(), standby),
                    pid.sequence,
                );
            }
            Effect::Alter { pid, spec, .. } => self.alter_child(host, incarnation, pid.sequence, spec),
            Effect::Stop { sequence, deadline, .. } => self.stop_child(host, incarnation, sequence, deadline),
            // Simulated children ignore roles. The oracles see the effect itself.
            Effect::SetRole { .. } => {}
            Effect::TakeState { sequence, attempt, .. } => self.request_snapshot(host, incarnation, sequence, attempt),
            Effect::GiveState { sequence, state, why, .. } => {
                self.offer_state(host, incarnation, sequence, state, &why)
            }
            Effect::Serve { sequence, .. } => self.serve_child(host, incarnation, sequence),
            Effect::Reply { id, reply } => self.replied(host, id, reply),
            Effect::Hook { event, .. } => {
                self.ask_in_hook(host, &event);
                if self.keep_replies {
                    self.hooks.push((self.now, host, event));
                }
            }
            Effect::RegistryChanged { id, .. } => {
                self.check_spec(host, &id);
                self.check_precondition(host, &id);
                changed.push(id);
            }
            // Neither effect needs an action. After `HubClosed`, the node replies to the leave request, and that reply
            // ends the process.
            Effect::ViewChanged { .. } | Effect::HubClosed { .. } => {}
            // The simulated drivers send no datagrams, so only a corrupted frame can cause this effect.
            Effect::Datagram { .. } => {}
            Effect::SampleLoad { hub } => self.sample_load(host, hub),
            Effect::Persist { number, state } => self.persist(host, number, &state),
            other => panic!("the simulator does not know the effect {other:?}"),
        }
    }

    /// Answers a load request with a random sample. A quarter of the requests get no answer.
    fn sample_load(&mut self, host: HostId, hub: HubId) {
        let mut random = Random::keyed(self.config.seed, Purpose::Load, [self.now, host as u64]);
        if random.chance(250_000) {
            return;
        }
        let children = self.hosts[host].process.as_ref().map_or(0, |process| process.instances.len());
        let sample = LoadSample {
            cpu_permille: u32::try_from(random.between(0, 1_000)).unwrap_or(0),
            run_queue: u32::try_from(random.log_between(1, 200)).unwrap_or(0),
            children: u32::try_from(children).unwrap_or(u32::MAX),
            memory_bytes: random.log_between(1 << 20, 1 << 31),
        };
        self.defer_arrival(host, Arrival::Load { hub, sample });
    }

    fn replied(&mut self, host: HostId, id: process_hub_core::id::RequestId, reply: Reply) {
        if matches!(reply, Reply::Start(Ok(_)) | Reply::Stop(Ok(_))) {
            self.note_answer(host, matches!(reply, Reply::Stop(_)));
        }
        self.count_monitor(&reply);
        if matches!(reply, Reply::Left(_) | Reply::HubLeft(Ok(_))) {
            self.departed_hosts.push(host);
        }
        if let (Reply::Stayed(_), Some(process)) = (&reply, &mut self.hosts[host].process) {
            process.leaving.take_if(|leave| *leave == id);
            self.count("stayed_for_quorum");
        }
        if self.keep_replies {
            self.replies.insert((host, id), reply);
        }
    }

    /// Queues an incoming event (`Arrival`) in the host's inbox, to be handled after the current step.
    pub(crate) fn defer_arrival(&mut self, host: HostId, arrival: Arrival) {
        self.hosts[host].inbox.push_back(arrival);
        let at = self.hosts[host].busy_until.max(self.now);
        self.wake_at(host, at);
    }

    fn send(&mut self, host: HostId, to: &Member, lane: Lane, message: Message) {
        let Some(peer) = self.host_named(&to.node) else { return };
        let number = self.history.as_mut().map_or(0, |history| history.sent(self.now, host, peer, &message));
        let way = self.net.held_link(host, peer).and_then(|number| {
            let link = self.net.links.get(&number)?;
            let dir = usize::from(link.ends[0].host != host);
            (link.ends[1 - dir].member == *to).then_some((number, dir))
        });
        let Some((link, dir)) = way else { return self.record_lost(number, "there was no link") };
        self.sent[host] += 1;
        if let Some(traffic) = &mut self.traffic {
            *traffic.entry(MessageClass::of(&message)).or_default() += 1;
        }
        if let Message::Hub { body: HubMessage::Batch { batch, .. }, .. } = &message
            && !(batch.starts.is_empty() && batch.stops.is_empty() && batch.rows.is_empty() && batch.gone.is_empty())
        {
            self.batches += 1;
        }
        let message = self.forge(host, peer, message);
        let Some(message) = self.through_codec(message).and_then(|message| self.in_version_of(link, message)) else {
            return;
        };
        let letter = InFlight { number, message, encoding: self.hosts[host].encoding };
        if !self.is_acknowledged_late(host, peer, &letter) {
            self.enqueue(link, dir, lane, Frame::Message(letter));
        }
    }

    /// Records a lost message in the history, if one is kept.
    pub(crate) fn record_lost(&mut self, number: u64, why: &str) {
        if let Some(history) = &mut self.history {
            history.lost(self.now, number, why);
        }
    }

    /// Delivers a message to a node.
    fn deliver_to_node(&mut self, host: HostId, from: Member, letter: InFlight) {
        if !self.can_decode(host, &letter) {
            return self.record_lost(letter.number, "it was in another encoding");
        }
        // Sometimes deliver a misaddressed copy first. That runs an extra step, so it must happen before the history
        // records the real message's arrival.
        self.misdeliver(host, &from, &letter.message);
        if let Some(history) = &mut self.history {
            history.arriving(letter.number);
        }
        self.capture(host, &letter.message);
        self.step(host, Input::Message { from, message: Packet(letter.message) });
    }

    /// Encodes and decodes a message, in runs that have `codec` enabled.
    fn through_codec(&mut self, message: Message) -> Option<Message> {
        if !self.net_faults.uses_codec {
            return Some(message);
        }
        self.count("codec_round_trip");
        match super::codec::round_trip(&message) {
            Ok(decoded) => {
                if decoded != message {
                    self.observer.fail("ROBUST", self.now, "a message does not survive its encoding".to_owned());
                }
                Some(decoded)
            }
            Err(error) => {
                self.observer.fail("ROBUST", self.now, format!("a message that was sent does not decode: {error}"));
                None
            }
        }
    }

    /// Passes an incoming event to the host's node, unless the event is stale, such as a frame on a link that has been
    /// replaced.
    pub(crate) fn handle_arrival(&mut self, host: HostId, arrival: Arrival) {
        match arrival {
            Arrival::Frame { link, dir, letter } => {
                let Some(from) = self.peer_of(host, link, dir) else {
                    return self.record_lost(letter.number, "its link was replaced");
                };
                self.deliver_to_node(host, from, letter);
            }
            Arrival::Accept { link, dial } => self.accept(host, link, dial),
            Arrival::Syn { dial } => self.answer_dial(host, dial),
            Arrival::Fin { link, dir } => self.end_of_link(host, link, dir),
            Arrival::DialFailed { dial, reason } => self.dial_failed(host, dial, reason),
            Arrival::LateFrame { from, letter } => {
                // Deliver a delayed relayed message over the current link to the node that relayed it (`from`).
                let Some(link) = self.net.held_link(host, from) else { return };
                let Some(member) = self.net.links.get(&link).map(|link| {
                    let dir = usize::from(link.ends[0].host != from);
                    link.ends[dir].member.clone()
                }) else {
                    return;
                };
                self.count("relayed_frame_astray");
                // A frame that crosses a cut makes the link look alive, so the relays take over that much later.
                if self.net.is_cut(from, host) {
                    self.notify_oracles(&Seen::Disturbed { host });
                }
                self.deliver_to_node(host, member, letter);
            }
            Arrival::Child { hub, sequence, event } => self.step(host, Input::Child { hub, sequence, event }),
            Arrival::Room { sequence } => self.report_room(host, sequence),
            Arrival::Dropped { id, cause } => {
                self.step(host, Input::Dropped { hub: self.hub_id().clone(), id, cause, count: 1 })
            }
            Arrival::Sender { child, rest } => self.send_burst(host, child, rest),
            Arrival::Load { hub, sample } => self.step(host, Input::Load { hub, sample }),
            Arrival::Request { id, request } => self.step(host, Input::Request { id, request }),
            Arrival::Cancel { id } => self.step(host, Input::Cancel { hub: self.hub_id().clone(), id }),
            Arrival::Search(event) => self.step(host, Input::Search(event)),
            Arrival::Altering => self.step(host, Input::Altering { hub: crate::base::names::hub_id(), wanted: true }),
            Arrival::Unreadable { id } => {
                let (hub, reason) = (self.hub_id().clone(), "its arguments do not fit".into());
                self.step(host, Input::Unreadable { hub, id, reason });
            }
            Arrival::DeferMove { sequence, limit } => {
                self.step(host, Input::DeferMove { hub: self.hub_id().clone(), sequence, limit });
            }
            Arrival::CannotRun { id } => {
                self.step(
                    host,
                    Input::CannotRun { hub: self.hub_id().clone(), id, reason: "a file is missing".into() },
                );
            }
            Arrival::Persisted { number } => self.step(host, Input::Persisted { hub: self.hub_id().clone(), number }),
            Arrival::Hungup { member } => self.step(host, Input::Link(LinkEvent::Down { member })),
            Arrival::Congested { link, dir } => {
                let Some(member) = self.peer_of(host, link, 1 - dir) else { return };
                self.count("congestion");
                self.step(host, Input::Link(LinkEvent::Congested { member }));
            }
            Arrival::Drained { link, dir } => {
                let Some(member) = self.peer_of(host, link, 1 - dir) else { return };
                self.step(host, Input::Link(LinkEvent::Drained { member }));
            }
        }
    }

    /// The member that sends in direction `dir` of `link`, provided that `host` is the receiver and still has that link
    /// open.
    pub(super) fn peer_of(&self, host: HostId, link: u32, dir: usize) -> Option<Member> {
        let ends = &self.net.links.get(&link)?.ends;
        let held = self.net.held_link(host, ends[dir].host) == Some(link);
        (held && ends[1 - dir].host == host).then(|| ends[dir].member.clone())
    }

    fn note_moment(&mut self, host: HostId, effect: &Effect) {
        if let Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. } = effect
            && matches!(body, HubMessage::Handover { step: HandoverStep::Commit, .. })
        {
            self.moments.extend(self.host_named(&to.node).map(|target| (target, Moment::Commit)));
        }
        if let Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. } = effect
            && let Some(moment) = Moment::of_exchange(body)
        {
            let receiver = self.host_named(&to.node).filter(|_| self.input_count.is_multiple_of(2));
            self.moments.push((receiver.unwrap_or(host), moment));
        }
        let is_receipt = match effect {
            Effect::Send { message: Packet(Message::Hub { body: HubMessage::Handover { step, .. }, .. }), .. } => {
                matches!(step, HandoverStep::Taken(_) | HandoverStep::Commit)
            }
            other => matches!(other, Effect::Serve { .. }),
        };
        // Offer only a third of these effects as targets for a fault. A waiting fault takes the first one offered, so
        // it would otherwise nearly always hit the first of a move's three steps.
        if is_receipt && self.input_count.is_multiple_of(3) {
            self.moments.push((host, Moment::Receipt));
        }
        let moment = match effect {
            Effect::Start { .. } => Moment::Start,
            Effect::TakeState { .. } | Effect::GiveState { .. } | Effect::Serve { .. } => Moment::Move,
            Effect::Stop { .. } => Moment::Stop,
            Effect::Reply { reply: Reply::Start(Ok(_)) | Reply::Stop(Ok(_)), .. } => Moment::Answer,
            Effect::Send { message: Packet(Message::Hub { body, .. }), .. } => match body {
                HubMessage::Hello(_) => Moment::Hello,
                HubMessage::Batch { batch, .. } => {
                    if !batch.starts.is_empty() {
                        self.moments.push((host, Moment::Declaration));
                    }
                    Moment::Batch
                }
                HubMessage::Listing { .. } => Moment::Listing,
                HubMessage::Handover { .. } => Moment::Move,
                _ => return,
            },
            _ => return,
        };
        self.moments.push((host, moment));
    }
}
