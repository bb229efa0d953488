//! Decides when this node declares a member down, and when it believes another node's report that a member is down.

use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use foca::{State, Timer};

use super::datagram::{self, Datagram, RawUpdate};
use super::identity::{FORGED_GENERATION, Id, is_farewell, is_forged};
use super::names::{Link, NodeRecord};
use super::{Due, Fact, FailureDetector, FinalProbes};
use crate::config::MembershipConfig;
use crate::id::{Boot, Member, NodeId};
use crate::time::Time;
use crate::wire::protocol::Message;

/// How many members are asked to probe a suspect in each round of [`FinalProbes`].
const INDIRECT_PROBERS: usize = 8;

/// The rounds of [`FinalProbes`] after a suspicion has timed out. Together they last one probe period.
const ROUNDS_AFTER_SUSPICION: u32 = 4;

/// The rounds of [`FinalProbes`] after a link has fallen silent. Together they last one suspicion timeout.
const ROUNDS_AFTER_SILENCE: u32 = 8;

/// The rounds after a link was closed. They have the same interval, and so last half a suspicion timeout.
const ROUNDS_AFTER_CLOSE: u32 = ROUNDS_AFTER_SILENCE / 2;

/// The most that slowness stretches the rounds for a member whose machine refuses connections. After a stall, a later
/// verdict would miss the other members' `barrier_timeout`, and they would take over this node's children.
const MAX_FACTOR_AFTER_REFUSAL: u32 = 2;

/// The result of inspecting a datagram before foca applies it.
#[derive(Debug, Default)]
pub(super) struct DatagramInspection {
    /// The byte ranges of the updates to discard.
    pub(super) dropped_updates: Vec<Range<usize>>,
    /// Members that are reported down, but are alive on their links to this node.
    pub(super) contested_deaths: Vec<Id>,
    /// Members that are reported up, but that this node considers down.
    pub(super) revived: Vec<NodeId>,
    /// The identity that this node must switch to, because other nodes know its incarnation under a higher generation.
    pub(super) new_identity: Option<Id>,
    /// Other nodes know this incarnation under an impossibly high generation, so this node must raise its boot.
    pub(super) must_raise_boot: bool,
    /// Whether an update reports a member as suspect or down.
    pub(super) has_suspicion: bool,
}

/// Whether a link to this incarnation is open and has received a frame within `lately`. An open link alone is not
/// enough: a stuck process may still complete a handshake.
fn has_live_link(name: &NodeRecord, boot: Boot, lately: Duration, now: Time) -> bool {
    let link = name
        .link
        .as_ref()
        .filter(|link| link.boot == boot && link.received_at > link.since);
    link.is_some_and(|link| now.since(link.received_at) < lately)
}

impl FailureDetector {
    /// Inspects a datagram's updates to find those that must be discarded or disputed, and records new names.
    pub(super) fn inspect_updates(&mut self, datagram: &Datagram<'_>) -> DatagramInspection {
        let mut sifted = DatagramInspection::default();
        for (range, update) in datagram.updates() {
            if is_forged(update.id.generation, update.state == State::Down) {
                sifted.dropped_updates.push(range);
                continue;
            }

            sifted.has_suspicion |= update.state != State::Alive;
            if update.id.node == self.me.node.as_str() {
                let own = self.swim.id();
                if update.id.boot == own.boot && update.id.generation > own.generation {
                    let next = update
                        .id
                        .id()
                        .ok()
                        .and_then(|id| Id { addr: own.addr.clone(), ..id }.next_generation());
                    sifted.new_identity = next.filter(|next| next.generation < FORGED_GENERATION);
                    sifted.must_raise_boot |= sifted.new_identity.is_none() && !is_farewell(update.id.generation);
                }
                continue;
            }

            let contested = self.names.get_str(update.id.node).is_some_and(|name| {
                update.id.node != datagram.sender.node && is_false_death(name, &update, &self.config, self.now)
            });
            if contested {
                sifted.contested_deaths.extend(update.id.id());
                sifted.dropped_updates.push(range);
            } else if self.names.get_str(update.id.node).is_none() && !self.learn_from(&update) {
                sifted.dropped_updates.push(range);
            } else if update.state != State::Down
                && self
                    .names
                    .get_str(update.id.node)
                    .is_some_and(|name| is_dead_incarnation(name, &update))
            {
                sifted.revived.extend(update.id.id().map(|id| id.node));
            }
        }

        sifted
    }

    /// Records a name that an update mentions for the first time. Returns whether the table had room for it.
    fn learn_from(&mut self, update: &RawUpdate<'_>) -> bool {
        let Ok(id) = update.id.id() else { return false };
        let room = self.learn_name(&id);
        if room && !id.has_left() {
            // Schedule the dial with the longest delay, since the node may be down. If it comes up, `came_up` dials it
            // sooner.
            self.dials
                .schedule_at(&id.addr, self.now + self.config.redial_max, &mut self.timers);
        }

        room
    }

    /// Notifies a member that other nodes have declared it down, although its link to this node is alive, so that it
    /// rejoins them.
    pub(super) fn contest_death(&mut self, id: &Id, facts: &mut Vec<Fact>) {
        let Some(name) = self.names.get_mut(&id.node) else { return };
        if name
            .contested_at
            .is_some_and(|last| self.now.since(last) < self.config.keepalive)
        {
            return;
        }

        name.contested_at = Some(self.now);
        if let Some(link) = &mut name.link {
            link.waiting_since.get_or_insert(self.now);
        }

        let bytes = datagram::encode_datagram(self.swim.id(), id, foca::Message::TurnUndead, None);
        if self.names.record_send(&id.node, id.boot, self.now) {
            facts.push(Fact::Send { to: id.member(), message: Message::Swim(bytes.into()) });
        }
    }

    /// Handles a message that `via` has relayed from `origin`, a member that this node considers down.
    pub(crate) fn relayed_from_down(&mut self, now: Time, via: &Member, origin: &Member, facts: &mut Vec<Fact>) {
        self.advance_clock(now);
        let Some(name) = self.names.get(&origin.node) else { return };
        if !self.has_left && name.id.boot == origin.boot && !name.id.has_left() {
            self.gossip_down_to(via, &origin.node, facts);
        } else if !self.has_left && name.id.boot < origin.boot {
            self.ask_relay_about(via, &origin.node, facts);
        }
    }

    /// Asks `via` for its members, because this node has missed the gossip about a later incarnation of `node`.
    fn ask_relay_about(&mut self, via: &Member, node: &NodeId, facts: &mut Vec<Fact>) {
        let Some(relay) = self.names.get(&via.node).map(|name| name.id.clone()) else { return };
        let Some(name) = self.names.get_mut(node) else { return };
        if name
            .contested_at
            .is_some_and(|last| self.now.since(last) < self.config.keepalive)
        {
            return;
        }

        name.contested_at = Some(self.now);
        self.swim.announce(relay);
        self.drain_outbox(facts);
    }

    /// Gossips to `via` that this node considers `node` down. This node may have no link to `node`, but `via` disputes
    /// the report by notifying `node`, which then rejoins.
    pub(super) fn gossip_down_to(&mut self, via: &Member, node: &NodeId, facts: &mut Vec<Fact>) {
        let Some(relay) = self.names.get(&via.node).map(|name| name.id.clone()) else { return };
        let Some(name) = self.names.get_mut(node) else { return };
        if name.up_incarnation.is_some()
            || name
                .contested_at
                .is_some_and(|last| self.now.since(last) < self.config.keepalive)
        {
            return;
        }

        name.contested_at = Some(self.now);
        let update = foca::Member::new(name.id.clone(), 0, State::Down);
        let bytes = datagram::encode_datagram(self.swim.id(), &relay, foca::Message::Gossip, Some(update));
        if self.names.record_send(&relay.node, relay.boot, self.now) {
            facts.push(Fact::Send { to: relay.member(), message: Message::Swim(bytes.into()) });
        }
    }

    pub(super) fn protocol_timer(&mut self, timer: Timer<Id>) {
        let probed = matches!(timer, Timer::ProbeRandomMember(_));
        self.swim.fire_timer(timer);
        if probed {
            self.refresh_suspects();
        }
    }

    /// Handles a suspicion that has timed out `times` times. If this node is slow it waits longer, since it may not
    /// have read the refutation yet. After the wait it asks for indirect probes, whereas foca would declare the suspect
    /// down at once.
    pub(super) fn on_suspicion_timeout(&mut self, id: Id, incarnation: u16, times: u32) {
        if times >= self.timeout_factor() {
            let interval = self.config.probe_period / ROUNDS_AFTER_SUSPICION;
            return self.begin_final_probes(id, incarnation, ROUNDS_AFTER_SUSPICION, interval);
        }

        if self.is_suspect(&id, incarnation) {
            self.timers
                .push(self.now + self.config.suspicion, Due::SuspicionTimeout { id, incarnation, times: times + 1 });
        }
    }

    /// Sends the suspicion again to a suspect whose link is alive, since its refutation has not arrived.
    fn resend_suspicion(&mut self, id: &Id, incarnation: u16, facts: &mut Vec<Fact>) {
        let update = foca::Member::new(id.clone(), incarnation, State::Suspect);
        let bytes = datagram::encode_datagram(self.swim.id(), id, foca::Message::Gossip, Some(update));
        if self.names.record_send(&id.node, id.boot, self.now) {
            facts.push(Fact::Send { to: id.member(), message: Message::Swim(bytes.into()) });
        }
    }

    fn is_suspect(&self, id: &Id, incarnation: u16) -> bool {
        self.swim.active_member(&id.node).is_some_and(|member| {
            member.id() == id && member.incarnation() == incarnation && member.state() == State::Suspect
        })
    }

    /// Suspects a member whose link cannot be reopened, once for each lost link. If the link was closed, half the usual
    /// timeout applies. If it fell silent, the full timeout applies, since the cause may be a brief network outage.
    pub(super) fn suspect(&mut self, node: &NodeId) {
        let Some(name) = self.names.get_mut(node) else { return };
        if name.up_incarnation.is_none() || name.is_link_loss_suspected {
            return;
        }

        name.is_link_loss_suspected = true;
        let rounds = if name.fell_silent { ROUNDS_AFTER_SILENCE } else { ROUNDS_AFTER_CLOSE };
        let Some(member) = self.swim.active_member(node) else { return };
        let id = member.id().clone();
        let incarnation = member.incarnation();

        self.swim.apply(id.clone(), incarnation, State::Suspect);
        self.swim.gossip();
        self.begin_final_probes(id, incarnation, rounds, self.config.suspicion / ROUNDS_AFTER_SILENCE);
        self.refresh_suspects();
    }

    /// Starts the final indirect probes of a suspect, unless they are running already.
    fn begin_final_probes(&mut self, id: Id, incarnation: u16, rounds: u32, every: Duration) {
        let Some(name) = self.names.get_mut(&id.node).filter(|name| !name.is_in_final_probes) else { return };
        name.is_in_final_probes = true;

        let probes = FinalProbes {
            id,
            swim_incarnation: incarnation,
            since: self.now,
            rounds_left: rounds,
            interval: every,
        };
        self.timers.push(self.now, Due::FinalProbes(probes));
    }

    /// Runs one round of the final indirect probes of a suspect, or declares it down if no rounds are left.
    pub(super) fn final_probe_round(&mut self, call: FinalProbes, facts: &mut Vec<Fact>) {
        let suspect = self.is_suspect(&call.id, call.swim_incarnation);
        let factor = self.timeout_factor();
        let Some(name) = self.names.get_mut(&call.id.node) else { return };

        name.is_in_final_probes = false;
        if !suspect {
            return;
        }
        if has_live_link(name, call.id.boot, self.config.keepalive * 2 * factor, self.now) {
            return self.resend_suspicion(&call.id, call.swim_incarnation, facts);
        }

        if let Some((by, _)) = name.last_indirect_ack.clone().filter(|(_, at)| *at >= call.since) {
            // Another member reached the suspect, so the suspect's refutation was lost. Send that member an
            // announcement, because its answer contains the refutation.
            return self.greet(&by);
        }
        if call.rounds_left == 0 {
            self.swim.apply(call.id, call.swim_incarnation, State::Down);
            return self.refresh_suspects();
        }

        let was_refused = name.refused_at.is_some_and(|at| at >= call.since);
        let factor = if was_refused { factor.min(MAX_FACTOR_AFTER_REFUSAL) } else { factor };
        name.is_in_final_probes = true;
        self.request_indirect_probes(&call, facts);
        let next = FinalProbes { rounds_left: call.rounds_left - 1, ..call };
        self.timers.push(self.now + next.interval * factor, Due::FinalProbes(next));
    }

    /// Asks up to [`INDIRECT_PROBERS`] linked members to probe a suspect. Each round asks the next group of members.
    fn request_indirect_probes(&mut self, call: &FinalProbes, facts: &mut Vec<Fact>) {
        let me = self.swim.id().clone();
        let linked: Vec<Id> = self.names.linked().map(|(_, name)| name.id.clone()).collect();
        let first = (call.rounds_left as usize * INDIRECT_PROBERS) % linked.len().max(1);
        for helper in linked[first..].iter().chain(&linked[..first]).take(INDIRECT_PROBERS) {
            let message = foca::Message::PingReq { target: call.id.clone(), probe_number: 0 };
            let bytes = datagram::encode_datagram(&me, helper, message, None);
            if self.names.record_send(&helper.node, helper.boot, self.now) {
                facts.push(Fact::Send { to: helper.member(), message: Message::Swim(bytes.into()) });
            }
        }
    }

    /// Handles a dial that a member's machine refused, which means that its process is probably gone. If the link had
    /// fallen silent instead of closing, the refusal may come from a firewall: then this node only suspects the member.
    pub(super) fn on_dial_refused(&mut self, node: &NodeId, facts: &mut Vec<Fact>) {
        let Some(name) = self.names.get_mut(node) else { return };
        let Some(boot) = name.up_incarnation else { return };
        if name.fell_silent {
            return self.suspect(node);
        }

        name.refused_at = Some(self.now);
        let member = Member { node: node.clone(), boot };
        self.suspect(node);

        for (other, name) in self.names.linked().filter(|(_, name)| name.up_incarnation.is_some()) {
            let Some(link) = &name.link else { continue };
            let to = Member { node: other.clone(), boot: link.boot };
            facts.push(Fact::Send { to, message: Message::Refused { member: member.clone() } });
        }

        self.drain_outbox(facts);
        self.count_refusals(node);
    }

    /// Handles a report by `from` that the machine of `member` refuses connections from `from`.
    pub(crate) fn on_refusal_report(&mut self, now: Time, from: &Member, member: &Member, facts: &mut Vec<Fact>) {
        self.advance_clock(now);
        if self.has_left || !self.is_up(from) || !self.is_up(member) || *member == self.me {
            return;
        }

        if let Some(name) = self.names.get_mut(&member.node).filter(|name| name.link.is_none()) {
            name.refusal_reports.insert(from.node.clone(), self.now);
            self.count_refusals(&member.node);
        }
        self.drain_outbox(facts);
        self.report_change(facts);
    }

    /// Declares a member down if its machine has recently refused connections from all other members, not counting
    /// members that are gone too.
    fn count_refusals(&mut self, node: &NodeId) {
        let Some(name) = self.names.get(node) else { return };
        if name.up_incarnation.is_none() || name.link.is_some() {
            return;
        }

        let recent = |at: &Time| self.now.since(*at) < self.refusal_ttl();
        let gone = |name: &NodeRecord| name.link.is_none() && name.refused_at.as_ref().is_some_and(recent);
        let mut witnesses = 0;
        let unanimous = self
            .names
            .iter()
            .filter(|(other, name)| *other != node && name.up_incarnation.is_some())
            .all(|(other, witness)| {
                witnesses += 1;
                name.refusal_reports.get(other).is_some_and(recent) || gone(witness)
            });

        // Without other members, or if they are all gone too, the evidence must be a refusal of this node's own dial.
        let witnessed = gone(name) || (witnesses > 0 && name.refusal_reports.values().any(recent));
        if !unanimous || !witnessed {
            return;
        }

        if let Some(member) = self.swim.active_member(node) {
            let id = member.id().clone();
            let incarnation = member.incarnation();
            self.swim.apply(id, incarnation, State::Down);
        }
        self.refresh_suspects();
    }

    /// Whether the process of a member that is down has ended, as far as this node can tell. Silence may also be a cut.
    pub(crate) fn has_ended(&self, member: &Member) -> bool {
        self.names
            .get(&member.node)
            .is_some_and(|name| name.id.boot != member.boot || name.went_down_refusing)
    }

    /// How long a refused dial counts as evidence that a member is down. Each further refusal restarts this time.
    fn refusal_ttl(&self) -> Duration {
        self.config.keepalive * 2
    }
}

/// Whether an update declares a member down whose link to this node is alive.
fn is_false_death(name: &NodeRecord, update: &RawUpdate<'_>, config: &MembershipConfig, now: Time) -> bool {
    let current = update.id.boot == name.id.boot && update.id.generation >= name.id.generation;
    let left = is_farewell(update.id.generation);
    let lately = config.keepalive * 2;
    // A link on which this node pings may be idle for a long time. It counts as alive unless an expected frame is
    // overdue.
    let is_resting =
        |link: &Link| link.pinged_at.is_some() && link.waiting_since.is_none_or(|since| now.since(since) < lately);
    let lately = if name.link.as_ref().is_some_and(is_resting) {
        Duration::MAX
    } else {
        lately
    };
    update.state == State::Down && current && !left && has_live_link(name, update.id.boot, lately, now)
}

/// Whether an update is about an incarnation that this node considers down, or about an earlier incarnation of a node
/// that is down.
fn is_dead_incarnation(name: &NodeRecord, update: &RawUpdate<'_>) -> bool {
    let same = name.id.boot == update.id.boot && name.id.generation >= update.id.generation && !name.id.has_left();
    name.up_incarnation.is_none() && (same || name.id.boot > update.id.boot)
}
