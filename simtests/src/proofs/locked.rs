//! "States through a lock": the members' reports are true, and a kept state is used only on conditions 1 to 4.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{ChildEvent, Effect, Input};
use process_hub_core::hashing::stable_hash;
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{ChildId, Member};
use process_hub_core::internals::{HandoverStep, HubMessage, WireHistory};

use super::handover::instance_of;
use super::record::Process;
use super::{CheckContext, Event};
use crate::oracles::seen::Seen;

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<NodeState>,
}

#[derive(Debug, Default)]
struct NodeState {
    confirmed: Vec<ConfirmedView>,
    /// The ballot that this incarnation has on its disk.
    saved_ballot: u64,
    /// Whether this step has confirmed a view. The step's starts may belong to the view before.
    is_confirming: bool,
    /// The smallest quorum since the first confirmed view.
    min_quorum: Option<usize>,
    /// The ballot after which each member has asked, and the standbys that were reported as not having served.
    asked_ballots: BTreeMap<Member, u64>,
    unserved_standbys: BTreeSet<u64>,
    /// The instance of each snapshot, by its hash, and the standby that each frozen instance was committed to.
    snapshots: BTreeMap<u64, u64>,
    committed_standbys: BTreeMap<u64, (Member, u64)>,
    /// The instances that ran when the hub locked, each with the standby that it was committed to then.
    instances_at_lock: BTreeMap<u64, Option<(Member, u64)>>,
    /// The reports since the last lock, by the hash of their view.
    reports: BTreeMap<u64, Vec<(Member, WireHistory)>>,
}

#[derive(Debug)]
struct ConfirmedView {
    ballot: u64,
    tick: u64,
    members: BTreeSet<Process>,
    /// Whether the node's vote had to wait for its disk, and the other members' votes made a quorum without it.
    is_confirmed_by_others: bool,
    /// The instances that the node has started in the view.
    started: Vec<u64>,
}

fn hash(id: &ChildId) -> u64 {
    stable_hash(id.as_str().as_bytes())
}

fn processes(at: &CheckContext<'_>) -> BTreeSet<Process> {
    at.node
        .view
        .iter()
        .filter_map(|member| Some(at.record.node(member)?.id))
        .collect()
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let node = at.node;
        let own = at.node_entry(&mut self.nodes);
        match event {
            Event::Other(&Seen::StatePersisted { promises: Some((known, _)), .. }) => own.saved_ballot = known.ballot,
            Event::Other(&Seen::Confirmed { ballot: (_, ballot), .. }) => {
                let awaits_disk = at.truth.saves_states && node.is_guarded() && own.saved_ballot < ballot;
                let votes = node
                    .answers
                    .iter()
                    .filter(|it| it.is_vote() && it.round.ballot == ballot && it.quorum_state.ballot >= ballot);
                let voters: BTreeSet<_> = votes.map(|answer| &answer.from.node).collect();
                own.confirmed.push(ConfirmedView {
                    ballot,
                    tick: at.record.tick,
                    members: processes(at),
                    is_confirmed_by_others: awaits_disk && voters.len() >= node.quorum().0,
                    started: Vec::new(),
                });

                own.is_confirming = true;
                own.min_quorum = own.min_quorum.or(Some(usize::MAX));
            }
            Event::StepEnded => {
                own.is_confirming = false;
                own.min_quorum = own.min_quorum.min(Some(node.quorum().0));
                // New settings may clear the history.
                own.confirmed.retain(|_| !node.has_switched);
            }
            // A start that waited for alter handlers may belong to an earlier view.
            Event::Effect(Effect::Start { pid, standby: false, .. })
                if !own.is_confirming
                    && !at.truth.altering.contains_key(&(
                        node.host,
                        at.truth.hosts[node.host].incarnation,
                        pid.sequence,
                    )) =>
            {
                if let Some(view) = own.confirmed.last_mut() {
                    view.started.push(pid.sequence);
                }
            }
            Event::Effect(Effect::Hook { event: HookEvent::QuorumLost { .. }, .. }) => {
                for key in at.truth.live.values().flatten().filter(|key| key.0 == node.host) {
                    let committed = own
                        .committed_standbys
                        .remove(&key.2)
                        .filter(|_| at.truth.instances[key].stop_reason.is_none());
                    own.instances_at_lock.entry(key.2).or_insert(committed);
                }
                own.reports.clear();
            }
            Event::Effect(Effect::BeginServing { sequence, .. } | Effect::Serve { sequence, .. }) => {
                own.committed_standbys.remove(sequence);
                if own.unserved_standbys.contains(sequence) {
                    at.check("REPORT", false, || format!("standby {sequence} serves after it was reported"));
                }
            }
            Event::Input(Input::Child { sequence, event: ChildEvent::State { state: Ok(state), .. }, .. }) => {
                own.snapshots.insert(stable_hash(state), *sequence);
            }
            Event::Effect(Effect::GiveState { state, .. }) => {
                if let Some(source) = own.snapshots.get(&stable_hash(state)) {
                    own.check_kept_state_use(at, *source);
                }
            }
            Event::Sent(member, HubMessage::Handover { source, to, step, .. }) => match step {
                HandoverStep::Commit => drop(own.committed_standbys.insert(*source, (member.clone(), *to))),
                HandoverStep::Offer(_) => own.check_kept_state_use(at, *source),
                _ => {}
            },
            Event::Received(from, HubMessage::HistoryAsk { since, .. }) => {
                own.asked_ballots.insert(from.clone(), *since);
            }
            Event::Received(from, HubMessage::History { view, history }) => {
                own.reports.entry(view.0).or_default().push((from.clone(), history.clone()));
            }
            Event::Sent(to, HubMessage::History { history, .. }) => {
                own.unserved_standbys.extend(&history.unserved);
                self.check_report(at, to, history);
            }
            _ => {}
        }
    }

    /// REPORT: a report reaches back only if no earlier incarnation has voted for a view since (1). It is whole only if
    /// the members of its views without the asker are present (2), and it lists each child that came up in those views
    /// (3). A standby that it lists has not served, and never does (4).
    fn check_report(&self, at: &CheckContext<'_>, to: &Member, report: &WireHistory) {
        let own = &self.nodes[at.node.id];
        let Some((asker, since)) = at.record.node(to).zip(own.asked_ballots.get(to)) else { return };
        let is_missed = |view: &&ConfirmedView| view.ballot > *since && !view.members.contains(&asker.id);
        let basis = self
            .nodes
            .get(asker.id)
            .and_then(|it| it.confirmed.iter().find(|view| view.ballot == *since));
        let earlier = at.record.nodes[..at.node.id].iter().filter(|node| node.host == at.node.host);
        let mut forgotten = earlier.flat_map(|node| self.nodes[node.id].voted_views()).filter(is_missed);
        let has_gap = forgotten.any(|view| basis.is_some_and(|basis| basis.tick < view.tick));
        let present = processes(at);
        let missed = || own.confirmed.iter().filter(is_missed);
        let mut started = missed()
            .flat_map(|view| &view.started)
            .filter_map(|sequence| at.instance(*sequence));
        let is_whole = missed().all(|view| view.members.is_subset(&present))
            && started.all(|it| !it.known_up || report.started.contains(&hash(&it.id)));
        let has_served = report
            .unserved
            .iter()
            .any(|sequence| at.instance(*sequence).is_some_and(|it| it.up_at.is_some()));
        let is_true = !report.reaches_back || !has_gap && (is_whole || !report.is_whole);
        at.check("REPORT", is_true && !has_served, || {
            format!("it reports {report:?} to {to}; gap: {has_gap}, whole: {is_whole}, served: {has_served}")
        });
    }
}

impl NodeState {
    fn voted_views(&self) -> impl Iterator<Item = &ConfirmedView> {
        self.confirmed
            .iter()
            .filter(|view| !view.is_confirmed_by_others || view.ballot <= self.saved_ballot)
    }

    /// PROVEN: a node uses a state that it kept through a lock only once, in one view, all members have sent a whole
    /// report without the child (2, 3), a quorum's reports reach back (1), and no committed standby has served (4).
    fn check_kept_state_use(&self, at: &CheckContext<'_>, source: u64) {
        let Some((committed, instance)) = self.instances_at_lock.get(&source).zip(at.instance(source)) else { return };
        let is_clean = |report: &WireHistory| report.is_whole && !report.started.contains(&hash(&instance.id));
        let proves = |view: &u64| {
            let reports = self.reports.get(view).map_or(&[][..], Vec::as_slice);
            let can_report = |member: &&Member| at.record.node(member).is_some_and(|it| it.id != at.node.id);
            let mut members = at
                .node
                .views
                .get(view)
                .into_iter()
                .flat_map(|(members, _)| members)
                .filter(can_report);

            let witnesses: BTreeSet<_> =
                reports.iter().filter(|(_, it)| it.reaches_back).map(|(from, _)| from).collect();
            members.all(|member| reports.iter().any(|(from, report)| from == member && is_clean(report)))
                && Some(witnesses.len() + 1) >= self.min_quorum
        };

        let standby = committed
            .as_ref()
            .and_then(|(member, sequence)| instance_of(at, member, *sequence));
        let is_proven = at.node.views.keys().any(proves);
        at.check("PROVEN", is_proven && standby.is_none_or(|it| it.up_at.is_none()), || {
            format!("it uses the state of {} after {:?}, with the standby {standby:?}", instance.pid, self.reports)
        });
    }
}
