//! The simulated driver: carries out a node's effects and feeds it inputs.

use std::time::Duration;

use process_hub_core::Node;
use process_hub_core::driver::{ChildEvent, Effect, Input, LoadSample, Packet, Reply, StateUse};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{ChildId, HubId};
use process_hub_core::internals::{HandoverStep, HubMessage, Message, WireOffer};

use super::World;
use super::context::context;
use super::host::{Arrival, Host};
use super::moment::Moment;
use super::quirks::{Occasion, QuirkKind};
use crate::base::HostId;
use crate::base::names::node_name;
use crate::base::random::{Purpose, Random};
use crate::oracles::seen::Seen;

/// How long a move waits for the user's handlers, on nodes that have handlers.
const HANDLER_LIMIT: Duration = Duration::from_secs(1);

impl World {
    /// Carries out one effect of the current step.
    pub(crate) fn apply_effect(&mut self, host: HostId, effect: Effect, changed: &mut Vec<ChildId>) {
        if self.want_moments {
            self.note_moment(host, &effect);
        }
        self.count_get_or_start(host, &effect);

        let Some(effect) = self.apply_to_mail(host, effect) else { return };
        let Host { children, clock, .. } = &mut self.hosts[host];
        match effect {
            Effect::Send { to, lane, message: Packet(message) } => self.send(host, to, lane, message),
            Effect::Dial { .. } | Effect::Hangup { .. } => self.apply_to_links(host, effect),
            Effect::BeforeMove { hub, instances, .. } => self.run_move_handlers(host, &hub, instances),
            Effect::Start { pid, spec, standby, .. } => self.start_child(host, pid.sequence, &spec.id, standby),
            Effect::Alter { pid, spec, .. } => children.alter(context!(self), pid.sequence, spec),
            Effect::Stop { sequence, deadline, .. } => {
                children.stop(context!(self), sequence, clock.true_duration(deadline))
            }
            // Simulated children ignore roles. The oracles see the effect itself.
            Effect::SetRole { .. } => {}
            Effect::TakeState { sequence, attempt, .. } => {
                children.request_snapshot(context!(self), sequence, attempt, self.mail.setup.reports_work)
            }
            Effect::GiveState { sequence, state, why, .. } => {
                children.offer_state(context!(self), sequence, state, &why)
            }
            Effect::BeginServing { sequence, .. } => children.begin_serving(context!(self), sequence),
            Effect::Serve { sequence, .. } => self.serve_child(host, sequence),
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
            // A datagram is most likely to meet a missing link or member when the view changes.
            Effect::ViewChanged { hub: Some(_) } if self.net_faults.uses_codec && !self.healed => {
                let to = node_name(self.input_count as usize % self.hosts.len());
                self.defer_arrival(host, Arrival::Datagram { to });
            }
            // Neither effect needs an action. After `HubClosed`, the node replies to the leave request, and that reply
            // ends the process.
            Effect::ViewChanged { .. } | Effect::HubClosed { .. } => {}
            Effect::Datagram { .. } => self.count("datagram"),
            Effect::PeerLoss { .. } => self.count("peer_loss"),
            Effect::SampleLoad { hub } => self.sample_load(host, hub),
            Effect::Persist { number, state } => self.persist(host, number, &state),
            other => panic!("the simulator does not know the effect {other:?}"),
        }
    }

    /// Lets the instances move, unless the handlers hang.
    fn run_move_handlers(&mut self, host: HostId, hub: &HubId, instances: Vec<(ChildId, u64)>) {
        self.count("move_announced");
        let rate = self.child_faults.altered;
        if self
            .dice
            .roll_for(QuirkKind::MoveHandlerHangs, rate, Occasion::MoveHandler, host, "")
            .is_some()
        {
            return self.count("move_handler_hangs");
        }

        for (_, sequence) in instances {
            self.defer_arrival(host, Arrival::Child { hub: hub.clone(), sequence, event: ChildEvent::MayMove });
        }
    }

    /// Answers a load request with a random sample. A quarter of the requests get no answer.
    fn sample_load(&mut self, host: HostId, hub: HubId) {
        let mut random = Random::keyed(self.config.seed, Purpose::Load, [self.now, host as u64]);
        if random.chance(250_000) {
            return;
        }

        let children = self.hosts[host].children.count();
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
            let account = self.node(host).and_then(Node::leave_account);
            self.callbacks.accounts.extend(account.map(|account| (host, account)));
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

    /// Passes an incoming event to the host's node or its links.
    pub(crate) fn handle_arrival(&mut self, host: HostId, arrival: Arrival) {
        self.report_stall(host);
        match arrival {
            Arrival::Socket(id, event) => self.handle_socket_event(host, id, event),
            Arrival::LinksTimeout => self.pump_links(host, None),
            Arrival::LateFrame { from, letter } => {
                // Deliver a delayed relayed message over the current link to the node that relayed it (`from`).
                let Some(member) = self.open_link(host, from).map(|link| link.member.clone()) else { return };
                self.count("relayed_frame_astray");

                // A frame that crosses a cut makes the link look alive, so the relays take over that much later.
                if self.net.is_cut(from, host) {
                    self.notify_oracles(&Seen::Disturbed { host });
                }
                self.deliver_to_node(host, member, letter);
            }
            Arrival::Child { hub, sequence, event } => self.step(host, Input::Child { hub, sequence, event }),
            Arrival::Input(input) => self.step(host, input),
            Arrival::Room { sequence } => self.report_room(host, sequence),
            Arrival::Dropped { id, cause } => {
                self.step(host, Input::Dropped { hub: self.hub_id().clone(), id, cause, count: 1 })
            }
            Arrival::Sender { child, rest } => self.send_burst(host, child, rest),
            Arrival::Load { hub, sample } => self.step(host, Input::Load { hub, sample }),
            Arrival::Request { id, request } => self.step(host, Input::Request { id, request }),
            Arrival::Cancel { id } => self.step(host, Input::Cancel { hub: self.hub_id().clone(), id }),
            Arrival::Search(event) => self.step(host, Input::Search(event)),
            Arrival::Altering => {
                let hub = self.hub_id().clone();
                let limit = HANDLER_LIMIT;
                self.step(host, Input::HandlerLimits { hub: hub.clone(), starts: Duration::ZERO, moves: limit });
                self.step(host, Input::Altering { hub, wanted: true });
            }
            Arrival::Unreadable { id } => {
                let hub = self.hub_id().clone();
                self.step(host, Input::Unreadable { hub, id, reason: "its arguments do not fit".into() });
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
            Arrival::Datagram { to } => {
                self.step(host, Input::Datagram { hub: self.hub_id().clone(), to, payload: "an event".into() });
            }
        }
    }

    fn note_moment(&mut self, host: HostId, effect: &Effect) {
        if let Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. } = effect
            && matches!(body, HubMessage::Handover { step: HandoverStep::Commit, .. })
        {
            self.moments
                .extend(self.host_named(&to.node).map(|target| (target, Moment::Commit)));
        }

        if let Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. } = effect
            && let Some(moment) = Moment::of_exchange(body)
        {
            let receiver = self.host_named(&to.node).filter(|_| self.input_count.is_multiple_of(2));
            self.moments.push((receiver.unwrap_or(host), moment));
        }

        let is_receipt = match effect {
            Effect::Send {
                message: Packet(Message::Hub { body: HubMessage::Handover { step, .. }, .. }), ..
            } => {
                matches!(step, HandoverStep::Taken(_) | HandoverStep::Commit)
            }
            other => matches!(other, Effect::BeginServing { .. } | Effect::Serve { .. }),
        };

        // Offer only a third of these effects as targets for a fault. A waiting fault takes the first one offered, so
        // it would otherwise nearly always hit the first of a move's three steps.
        if is_receipt && self.input_count.is_multiple_of(3) {
            self.moments.push((host, Moment::Receipt));
        }

        let moment = match effect {
            Effect::Start { .. } => Moment::Start,
            Effect::Dial { .. } => Moment::Handshake,
            Effect::Hook { event: HookEvent::QuorumLost { .. }, .. } => Moment::Lock,
            Effect::GiveState { why: StateUse::Merge { .. }, .. } => Moment::Merge,
            Effect::TakeState { .. } | Effect::GiveState { .. } => Moment::Move,
            Effect::BeginServing { .. } | Effect::Serve { .. } => Moment::Move,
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
                HubMessage::Handover {
                    step: HandoverStep::Offer(WireOffer { why: StateUse::Merge { .. }, .. }),
                    ..
                } => Moment::Merge,
                HubMessage::Handover { .. } => Moment::Move,
                _ => return,
            },
            _ => return,
        };
        self.moments.push((host, moment));
    }
}
