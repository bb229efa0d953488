//! "Quorum": when a name begins and ends to count. These are the rules for restarts, growing, places, shrinking and
//! leaves.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::config::Partition;
use process_hub_core::driver::{Input, LinkEvent, Request};
use process_hub_core::id::{Member, NodeId};
use process_hub_core::internals::{HubMessage, Standing, WireMemory};
use process_hub_core::status::Phase;
use process_hub_core::steering::Steer;

use super::record::{LeaseAnswer, Process, quorum_state_of};
use super::{CheckContext, Event};
use crate::base::{HostId, micros};
use crate::oracles::seen::Seen;

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<Entry>,
    /// Whether an operator has tried to forget a node.
    has_forgotten: bool,
}

#[derive(Debug, Default)]
struct Entry {
    /// The incarnation whose promises the node found on its disk.
    inherited_from: Option<Member>,
    /// Whether a peer has shown a later incarnation than that one.
    is_stale: bool,
    /// Whether the node has ever had a rule under which a restarted node counts at once.
    is_unguarded: bool,
    has_joined: bool,
    /// The size of the quorum from which the node has read.
    read_quorum: Option<usize>,
    /// Whether the node may begin a lineage: all possible names have answered, or an operator has reset the size.
    may_found: bool,
    /// Whether this step handles an operator's reset.
    is_resetting: bool,
    /// The names in all lists that the node has received, and of the other members of its views.
    known_names: BTreeSet<NodeId>,
    /// The members that have voted for the node.
    witnesses: BTreeSet<Process>,
    has_voted: bool,
    /// The epoch on the node's disk, until the node first asks for a lease.
    saved_quorum_epoch: Option<u32>,
    /// The last list of names that the node has sent, and the highest epoch that it has sent or received.
    last_sent_names: WireMemory,
    highest_quorum_epoch: u32,
    /// The places that the node has promised in this epoch, each with the last round for which it did.
    promised_places: BTreeMap<Member, u64>,
    /// The last round of each member's promise of a place to the joining node, and the last round returned to it.
    own_places: BTreeMap<Member, (Option<u64>, Option<u64>)>,
    /// Whether this step handles an answer to a lease request. Only such a step takes a step of shrinking.
    handles_lease_answer: bool,
    /// The view and the new epoch of the node's last step of shrinking.
    last_shrink_step: Option<(u64, u32)>,
    /// The number of old and new names together, while the node handles another node's step.
    joint_size: Option<usize>,
    /// The epoch and lineage of a step that has dropped the node's name, until a member may have admitted it again.
    dropped_in: Option<(u32, u32)>,
    departure: Departure,
}

#[derive(Debug, Default)]
struct Departure {
    ticket: Option<u64>,
    clock: u64,
    /// Until when the node waits for its turn to leave, at least. Zero once it was ordered to leave in any case.
    waits_until: Option<u64>,
    /// The members that have seen the ticket and have no earlier one, and those that have a ticket.
    queued_behind: BTreeSet<Member>,
    leaving: BTreeSet<Member>,
}

fn memory_of(body: &HubMessage) -> Option<&WireMemory> {
    match body {
        HubMessage::Memory(memory) | HubMessage::Reset(memory) => Some(memory),
        HubMessage::Hello(hello) => Some(&hello.memory),
        _ => None,
    }
}

fn count<'a>(answers: impl Iterator<Item = &'a LeaseAnswer>) -> usize {
    answers.map(|answer| &answer.from.node).collect::<BTreeSet<_>>().len()
}

/// RESET: a reset names each ready member of the view in which the operator ordered it.
fn check_size_reset(at: &CheckContext<'_>, to: &Member, memory: &WireMemory) {
    let is_ready = at
        .truth
        .host_of(to)
        .is_some_and(|host| at.truth.hosts[host].phase == Some(Phase::Ready));
    if is_ready && at.node.view_before().contains(to) {
        at.check("RESET", memory.names.contains(&to.node), || format!("its reset omits {to}: {:?}", memory.names));
    }
}

impl Checks {
    /// Stands for a disk with promises, which only a real node can write.
    #[cfg(test)]
    pub(super) fn inherit(&mut self, process: Process) {
        self.nodes[process].saved_quorum_epoch = Some(0);
    }

    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let node = at.node;
        let own = at.node_entry(&mut self.nodes);
        own.departure.see(at, event);
        own.check_dropped_name(at, event);

        match event {
            Event::Input(Input::Disk { last: Some(state), .. }) => {
                own.inherited_from = state.promised_by();
                own.saved_quorum_epoch = state.promised().map(|(known, _)| known.epoch);
            }
            Event::Input(Input::Request { request: Request::ResetClusterSize { .. }, .. }) => {
                own.may_found = true;
                own.is_resetting = true;
            }
            Event::Input(Input::Request { request: Request::Steer { act: Steer::Forget { .. }, .. }, .. }) => {
                self.has_forgotten = true
            }
            Event::Input(&Input::Link(LinkEvent::Up { known: Some(boot), .. })) if !own.has_joined => {
                let Some(disk) = &own.inherited_from else { return };
                let shown = at.record.node(&Member { node: disk.node.clone(), boot });
                own.is_stale |= boot.0 > disk.boot.0 + 1 && shown.is_some_and(|it| it.id < node.id);
            }
            Event::Other(Seen::Configured { .. }) => own.is_unguarded |= !node.is_guarded(),
            Event::Other(Seen::View { member, view, .. }) => {
                own.known_names
                    .extend(view.iter().filter(|other| other != member).map(|other| other.node.clone()));
            }
            Event::Received(from, body) => own.received(at, from, body),
            Event::Sent(to, &HubMessage::LeaseRelease { round }) if !own.has_joined => {
                own.own_places.entry(to.clone()).or_default().1 = Some(round);
            }
            Event::Sent(to, body) => {
                if let &HubMessage::LeaseGrant { round, granted, standing: Standing::Counted, .. } = body {
                    if !granted {
                        own.check_newcomer_place(at, to, round);
                    } else if !std::mem::replace(&mut own.has_voted, true) {
                        own.check_first_vote(at, to);
                    }
                }

                if let &HubMessage::LeaseAsk { ballot, known, .. } = body {
                    own.check_first_round(at, ballot, known.epoch);
                }

                if let HubMessage::Reset(memory) = body
                    && own.is_resetting
                {
                    check_size_reset(at, to, memory);
                }
                own.sent(at, body, self.has_forgotten);
            }
            Event::StepEnded => {
                if let Some(names) = own.joint_size.take().filter(|_| node.grows() && !node.has_switched) {
                    at.check("SHRINK", node.size as usize >= names.min(node.size_before as usize), || {
                        format!("it follows a step to size {}, with {names} old and new names", node.size)
                    });
                }

                own.handles_lease_answer = false;
                own.is_resetting = false;
                own.note_reading(at);
                own.has_joined = at.truth.hosts[node.host].phase.is_some_and(|phase| phase != Phase::Joining);
            }
            _ => {}
        }
    }
}

impl Entry {
    fn received(&mut self, at: &CheckContext<'_>, from: &Member, body: &HubMessage) {
        match body {
            HubMessage::LeaseGrant { round, granted, standing, .. } => {
                if *standing == Standing::Counted && !self.has_joined {
                    let (promised, _) = self.own_places.entry(from.clone()).or_default();
                    *promised = Some(*round).max(*promised);
                }

                self.handles_lease_answer = true;
                self.witnesses
                    .extend(at.record.node(from).filter(|_| *granted).map(|node| node.id));
                self.note_reading(at);
            }
            HubMessage::Reset(_) => self.may_found = true,
            HubMessage::LeaseRelease { round } => self.promised_places.retain(|to, last| to != from || *last > *round),
            HubMessage::Bye => drop(self.promised_places.remove(from)),
            _ => {}
        }

        if let Some(WireMemory { known, names, .. }) = memory_of(body) {
            self.known_names.extend(names.iter().cloned());
            let mine = self.last_sent_names.known;
            if known.epoch == mine.epoch + 1 && self.highest_quorum_epoch == mine.epoch && known.lineage <= mine.lineage
            {
                self.joint_size = Some(names.iter().chain(&self.last_sent_names.names).collect::<BTreeSet<_>>().len());
            }
        }

        self.highest_quorum_epoch = self
            .highest_quorum_epoch
            .max(quorum_state_of(body).map_or(0, |known| known.epoch));
    }

    fn sent(&mut self, at: &CheckContext<'_>, body: &HubMessage, has_forgotten: bool) {
        let Some(known) = quorum_state_of(body) else { return };
        if let Some(memory) = memory_of(body) {
            if known.epoch > self.highest_quorum_epoch && self.handles_lease_answer && !at.node.has_switched {
                self.check_shrink_step(at, memory);
                self.check_leavers(at, memory, has_forgotten);
            }
            self.last_sent_names.clone_from(memory);
        }

        if known.epoch != at.node.quorum_state.epoch {
            self.promised_places.clear();
        }
        self.highest_quorum_epoch = self.highest_quorum_epoch.max(known.epoch);
    }

    fn note_reading(&mut self, at: &CheckContext<'_>) {
        if self.has_joined || !at.node.is_guarded() {
            return;
        }

        let node = at.node;
        let (needed, most) = at.node.quorum();
        let last = node.rounds.back().map(|round| round.number);
        let answers = || node.answers.iter().filter(|answer| Some(answer.round.number) == last);
        if count(answers().filter(|answer| answer.standing == Standing::Counted)) >= needed {
            self.read_quorum.get_or_insert(needed);
        } else if at.truth.now >= node.booted_at + node.true_fence_duration() {
            self.may_found |= count(answers().filter(|answer| answer.standing != Standing::Waiting)) + 1 >= most;
        }
    }

    /// RESTART: a restarted node without promises on its disk votes only after F, and once it has read from a quorum or
    /// may begin a lineage. The same holds if a peer has shown a later incarnation than the disk's. GROW: a
    /// newcomer votes only once as many members have voted for it as it has read from. RETURN: that quorum
    /// includes no promise that the node has returned.
    fn check_first_vote(&self, at: &CheckContext<'_>, to: &Member) {
        let node = at.node;
        let host = &at.truth.hosts[at.node.host];
        if host.incarnation == 1 || self.is_unguarded || self.inherited_from.is_some() && !self.is_stale {
            return;
        }

        let has_waited = at.truth.now >= node.booted_at + node.true_fence_duration() || node.rules.len() > 1;
        at.check("RESTART", has_waited && (self.read_quorum.is_some() || self.may_found), || {
            format!("it votes for {to} with the disk of {:?}; it has waited: {has_waited}", self.inherited_from)
        });

        if !self.may_found && node.rules.len() == 1 && self.own_places.values().any(|(_, returned)| returned.is_some())
        {
            let kept = self
                .own_places
                .values()
                .filter(|(promised, returned)| promised > returned)
                .count();
            at.check("RETURN", kept >= self.read_quorum.unwrap_or(usize::MAX).min(node.quorum().0), || {
                format!("it votes for {to}, and has returned all but {kept} promises of a place")
            });
        }

        let is_new = host.member.as_ref().is_some_and(|me| !self.known_names.contains(&me.node));
        if let Some(needed) = self.read_quorum.filter(|_| is_new && node.grows() && !self.may_found) {
            at.check("GROW", self.witnesses.len() >= needed || node.rules.len() > 1, || {
                format!("it votes for {to}, and {} of {needed} members know its name", self.witnesses.len())
            });
        }
    }

    /// FIRST: a node that has its promises from its disk asks for its first lease in a confirming round. A node that
    /// finds its name dropped in a later epoch, or its disk stale after F, reads from a quorum instead.
    fn check_first_round(&mut self, at: &CheckContext<'_>, ballot: u64, epoch: u32) {
        let counts = self.saved_quorum_epoch.take() == Some(epoch)
            && at.truth.now < at.node.booted_at + at.node.true_fence_duration();
        if counts && at.node.is_guarded() && at.node.rules.len() == 1 {
            at.check("FIRST", ballot > 0, || "the restarted node asks for a lease before a confirming round".into());
        }
    }

    /// PLACE: where the number of names is fixed, a node promises a newcomer only a place that it has not given away.
    /// A returned place is free, unless the node has promised it again in a later round.
    fn check_newcomer_place(&mut self, at: &CheckContext<'_>, to: &Member, round: u64) {
        self.promised_places
            .entry(to.clone())
            .and_modify(|last| *last = round.max(*last));

        let node = at.node;
        let is_new = |member: &Member| !self.known_names.contains(&member.node);
        let is_current = self.last_sent_names.known.epoch == self.highest_quorum_epoch && !node.has_switched;
        if !node.is_guarded() || node.grows() || self.inherited_from.is_some() || !is_current || !is_new(to) {
            return;
        }

        self.promised_places
            .retain(|member, _| is_new(member) && !at.truth.has_died(member));
        if self.promised_places.keys().all(|member| member.node != to.node) {
            let taken = self.last_sent_names.names.len() + self.promised_places.len();
            at.check("PLACE", taken < node.quorum().1, || format!("it promises {to} a place, and {taken} are taken"));
            self.promised_places.insert(to.clone(), round);
        }
    }

    /// SHRINK: a node whose name a step has dropped does not list that name again before a member has answered it.
    fn check_dropped_name(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let (Event::Sent(_, body) | Event::Received(_, body)) = event else { return };
        if matches!(event, Event::Received(_, HubMessage::LeaseGrant { .. })) {
            self.dropped_in = None;
        }

        let (Some(list), Some(me)) = (memory_of(body), &at.truth.hosts[at.node.host].member) else { return };
        let step = (list.known.epoch, list.known.lineage);
        let is_listed = list.names.contains(&me.node);
        let last = &self.last_sent_names;
        match event {
            // A change of rule can begin an epoch without a list of names.
            _ if !at.node.is_guarded() || at.node.rules.len() > 1 => {}
            Event::Sent(..) if self.dropped_in == Some(step) => {
                at.check("SHRINK", !is_listed, || format!("it takes its dropped name back unasked: {list:?}"));
            }
            Event::Received(..) if is_listed => self.dropped_in = self.dropped_in.filter(|it| it.0 > step.0),
            Event::Received(..) if step.0 > self.highest_quorum_epoch => {
                self.dropped_in = (step.1 == last.known.lineage && last.names.contains(&me.node)).then_some(step);
            }
            _ => {}
        }
    }

    /// LEAVERS: a step drops no member's name. It goes below the configured size only after an operator's forget.
    fn check_leavers(&self, at: &CheckContext<'_>, next: &WireMemory, has_forgotten: bool) {
        let last = &self.last_sent_names;
        let mut dropped = last
            .names
            .iter()
            .filter(|it| last.known.epoch + 1 == next.known.epoch && !next.names.contains(it));
        let member = dropped.find(|name| at.node.stable_peers(at.record).any(|(member, _)| member.node == **name));
        at.check("LEAVERS", member.is_none() || !at.node.is_guarded(), || format!("it drops the member {member:?}"));

        if next.known.size < at.node.size_before && !has_forgotten {
            let mut rules = at.record.nodes.iter().flat_map(|node| node.rules.iter().flatten());
            let is_allowed = rules.any(|rule| match rule.partition {
                Partition::MajorityQuorum { initial_cluster_size, .. } => initial_cluster_size <= next.known.size,
                _ => false,
            });
            at.check("LEAVERS", is_allowed, || format!("it shrinks to {}, below the configured size", next.known.size));
        }
    }

    /// SHRINK: a step waits until all members have answered from within the view, and a quorum has voted in the last
    /// epoch. It lowers the size at most by one, and only if it drops no name and follows the
    /// author's own step in this view.
    fn check_shrink_step(&mut self, at: &CheckContext<'_>, next: &WireMemory) {
        let node = at.node;
        let last = next.known.epoch - 1;
        let within = |hash| {
            let has_marked = move |it: &LeaseAnswer| {
                at.record.node(&it.from).is_some_and(|by| by.marked_at(hash, it.mark).is_some())
            };
            node.answers.iter().filter(move |answer| answer.granted && has_marked(answer))
        };

        // The input that completes a round can also change the view, after the quorum's step.
        let is_before = count(within(node.view_hash_before)) + 1 == node.view_before().len();
        let (hash, view) = if is_before {
            (node.view_hash_before, node.view_before())
        } else {
            (node.view_hash, &node.view[..])
        };
        let votes = count(within(hash).filter(|answer| answer.is_vote() && answer.quorum_state.epoch == last));
        let has_waited = count(within(hash)) + 1 == view.len() && votes + 1 >= node.quorum().0;
        let keeps_names = self.last_sent_names.known.epoch != last
            || self.last_sent_names.names.iter().all(|it| next.names.contains(it));
        let may_lower = keeps_names && self.last_shrink_step == Some((hash, last));
        let is_small = next.known.size + u32::from(may_lower) >= node.size_before;
        at.check("SHRINK", has_waited && is_small, || {
            format!(
                "it steps from {:?} to {next:?} with {votes} votes, after {:?}",
                self.last_sent_names, self.last_shrink_step
            )
        });
        self.last_shrink_step = Some((hash, next.known.epoch));
    }
}

impl Departure {
    /// TICKET: a new ticket is above all that the node has seen. A node that waits for its turn leaves a quorum only if
    /// the members behind it are a quorum, or all members wish to leave.
    fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let node = at.node;
        match event {
            Event::Input(Input::Request { request: Request::TryLeave { deadline, .. }, .. }) => {
                let until = at.truth.now + micros(*deadline) / 2;
                self.waits_until = Some(self.waits_until.filter(|_| self.ticket.is_some()).unwrap_or(until).min(until));
            }
            Event::Input(Input::Request { request: Request::Leave { .. } | Request::LeaveHub { .. }, .. }) => {
                self.waits_until = Some(0);
            }
            Event::Sent(_, &HubMessage::Departure { ticket, clock, .. }) => {
                let ticket = ticket.filter(|ticket| *ticket > 0);
                if std::mem::replace(&mut self.ticket, ticket) != ticket {
                    self.queued_behind.clear();
                    self.leaving.clear();
                    let is_above = ticket.is_none_or(|ticket| ticket > self.clock);
                    at.check("TICKET", is_above, || format!("it takes ticket {ticket:?} after {}", self.clock));
                }
                self.clock = self.clock.max(clock);
            }
            Event::Received(from, &HubMessage::Departure { ticket, clock, .. }) => {
                let Some((mine, me)) = self.ticket.zip(at.truth.hosts[node.host].member.as_ref()) else { return };
                self.leaving.extend(ticket.map(|_| from.clone()));
                let is_behind = ticket.map_or(clock >= mine, |ticket| (ticket, &from.node) > (mine, &me.node));
                self.queued_behind.extend(is_behind.then(|| from.clone()));
            }
            Event::Other(Seen::View { phase: Phase::Leaving, .. }) => {
                let waits = self.waits_until.take().is_some_and(|until| at.truth.now < until);
                let has_quorum = !at.truth.hosts[node.host].locked && node.view.len() >= node.quorum().0;
                if !waits || self.ticket.is_none() || !node.is_guarded() || !has_quorum {
                    return;
                }

                let is_ready = |host: HostId| at.truth.hosts[host].phase == Some(Phase::Ready);
                let all_leave = node
                    .stable_peers(at.record)
                    .all(|(member, it)| self.leaving.contains(member) || !is_ready(it.host));
                let behind = node.view.iter().filter(|member| self.queued_behind.contains(member));
                at.check("TICKET", all_leave || behind.count() >= node.quorum().0, || {
                    format!("it leaves {:?} with only {:?} behind it", node.view, self.queued_behind)
                });
            }
            _ => {}
        }
    }
}
