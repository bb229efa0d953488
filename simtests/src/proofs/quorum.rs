//! "Quorum": leases, fences, confirmations and ballots. `roster.rs` has the rules on which names count.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::Effect;
use process_hub_core::hook::HookEvent;
use process_hub_core::id::Member;
use process_hub_core::internals::{HubMessage, Known, Mark, Standing};
use process_hub_core::spec::Role;
use process_hub_core::status::Phase;

use super::record::{LeaseAnswer, LeaseRule, Node, Process};
use super::{CheckContext, Event};
use crate::base::{HostId, micros};
use crate::oracles::seen::Seen;

/// A node that begins more rounds within two leases is in a loop. Its run would take minutes to miss a deadline.
const MAX_RECENT_ROUNDS: usize = 1_000;

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<LeaseHolder>,
    /// Each host's last vote for each member, in any of the host's incarnations.
    votes: BTreeMap<HostId, BTreeMap<Member, Vote>>,
    /// For each lineage and ballot, the view that was confirmed under them, and the tick at which that first happened.
    ballots: BTreeMap<(u32, u64), (u64, u64)>,
}

#[derive(Debug, Default)]
struct LeaseHolder {
    /// When the lease ends.
    lease_until: u64,
    /// Whether the node leaves, and has released its lease for good.
    has_released: bool,
    /// The tick at which the node got each lease, and the time by which the instances under that lease have ended.
    leases: Vec<(u64, u64)>,
    /// The ballot that the node's rounds ask for, and the tick at which the first of those rounds began.
    requested_ballot: Option<(u64, u64)>,
    /// The lineage of the last confirmed view.
    lineage: Option<u32>,
    /// The promises that this incarnation has on its disk.
    promises_on_disk: Option<(Known, Vec<Member>)>,
    /// The lease request that this step handles: its sender, its round and its quorum state.
    current_request: Option<(Member, u64, Known)>,
}

#[derive(Debug)]
struct Vote {
    by: Process,
    round: u64,
    /// When the vote was given, and when F has passed since, under the settings of that time.
    given_at: u64,
    fence_ends_at: u64,
}

fn runs_none(at: &CheckContext<'_>, host: HostId) -> bool {
    at.truth.live.values().flatten().all(|key| key.0 != host)
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let node = at.node;
        let own = at.node_entry(&mut self.nodes);
        own.check_release_is_final(at, event);

        match event {
            Event::Other(&Seen::StatePersisted { promises, .. }) => {
                own.promises_on_disk = promises.map(|(known, grantees)| (known, grantees.to_vec()));
            }
            Event::Other(&Seen::Leased { until, .. }) => own.check_lease(at, until),
            Event::Other(&Seen::Confirmed { ballot, .. }) => self.confirmed(at, ballot),
            Event::Other(Seen::Died { .. }) => {
                *own = LeaseHolder::default();
                let remembered = self.nodes.iter().filter_map(|node| node.lineage).max();
                self.ballots
                    .retain(|(lineage, _), _| at.truth.has_disks || Some(*lineage) <= remembered);
            }
            // Only a rule that guards restarts keeps the promises of earlier incarnations.
            Event::Other(Seen::Configured { .. }) if !node.is_guarded() => {
                let is_kept = |vote: &Vote| vote.by == node.id && node.rule().is_some();
                self.votes.entry(node.host).or_default().retain(|_, vote| is_kept(vote));
            }
            Event::Sent(_, &HubMessage::LeaseAsk { ballot, .. })
                if own.requested_ballot.is_none_or(|(last, _)| last != ballot) =>
            {
                own.requested_ballot = Some((ballot, at.record.tick));
            }
            Event::Received(from, &HubMessage::LeaseAsk { round, known, .. }) => {
                own.current_request = Some((from.clone(), round, known));
            }
            Event::StepEnded if node.rounds.len() > MAX_RECENT_ROUNDS => {
                at.check("ROUND", false, || format!("it begins {} rounds within two leases", node.rounds.len()));
            }
            Event::StepEnded => own.current_request = None,
            Event::Sent(to, &HubMessage::LeaseGrant { round, granted: true, mark, standing, known }) => {
                own.check_size(at, to, round, known);
                own.check_lease_grant(at, to, standing, known);
                if standing != Standing::Waited {
                    self.check_vote(at, to, round, mark, known.ballot);
                }
            }
            Event::Sent(_, HubMessage::LeaseRelease { .. })
                if at.truth.hosts[node.host].phase == Some(Phase::Leaving) =>
            {
                at.check("RELEASE", runs_none(at, node.host), || "it releases its lease while an instance runs".into());
                own.lease_until = 0;
                // With the same message, a rejected newcomer only returns its places.
                own.has_released |= node.answers.iter().all(|answer| answer.standing != Standing::Waiting);
            }
            Event::Received(from, &HubMessage::LeaseRelease { round }) => {
                let is_released = |vote: &Vote| vote.round <= round || vote.by != node.id;
                self.votes
                    .entry(node.host)
                    .or_default()
                    .retain(|to, vote| to != from || !is_released(vote));
            }
            Event::Effect(Effect::Start { pid, .. }) if node.is_guarded() && !node.has_switched => {
                at.check("LEASE", at.truth.now <= own.lease_until, || format!("it starts {pid} without a lease"));
            }
            Event::Effect(
                Effect::BeginServing { id, .. }
                | Effect::Serve { id, .. }
                | Effect::SetRole { id, role: Role::Active, .. }
                | Effect::Deliver { id, .. },
            ) if node.is_guarded() && !node.has_switched => {
                at.check("LEASE", at.truth.now <= own.lease_until, || format!("it lets {id} work without a lease"));
            }
            _ => {}
        }
    }

    /// FENCE: a node answers from within a view only F after its last vote for any outsider. RESTART: its vote confirms
    /// the view only its present F after such votes of its earlier incarnations.
    fn check_vote(&mut self, at: &CheckContext<'_>, to: &Member, round: u64, mark: u64, ballot: u64) {
        let node = at.node;
        let now = at.truth.now;
        let votes = self.votes.entry(node.host).or_default();
        if mark != 0 && node.view_hash == node.view_hash_before {
            let confirms = node.marks.get(&mark).is_some_and(|(mark, _)| ballot > mark.ballot);
            let counts = |vote: &Vote| vote.by == node.id || confirms && at.record.nodes[vote.by].is_guarded();
            for (member, vote) in votes
                .iter()
                .filter(|(member, vote)| !node.view.contains(member) && counts(vote))
            {
                let (step, ends) = if vote.by == node.id {
                    ("FENCE", vote.fence_ends_at)
                } else {
                    ("RESTART", vote.fence_ends_at.min(vote.given_at + node.true_fence_duration()))
                };
                at.check(step, ends <= now, || {
                    format!("it votes in a view without {member}, {} us too early", ends - now)
                });
            }
            votes.retain(|_, vote| vote.fence_ends_at > now);
        }

        let last = votes
            .get(to)
            .filter(|last| last.by == node.id)
            .map_or((0, 0), |last| (last.round, last.fence_ends_at));
        let vote = Vote {
            by: node.id,
            round: round.max(last.0),
            given_at: now,
            fence_ends_at: (now + node.true_fence_duration()).max(last.1),
        };

        votes.insert(to.clone(), vote);
    }

    fn confirmed(&mut self, at: &CheckContext<'_>, ballot: (u32, u64)) {
        let own = at.node_entry(&mut self.nodes);
        let began = own
            .requested_ballot
            .filter(|(asked, _)| *asked == ballot.1)
            .map_or(at.record.tick, |(_, tick)| tick);
        own.lineage = Some(ballot.0);

        // The other two arguments assume that any two quorums share a member.
        if !at.truth.bounds.tokens {
            self.ballots.clear();
        } else if !at.record.has_excess_drift {
            self.check_outsiders(at, began);
        }

        // New settings replace the view in the very step that confirms it.
        if !at.node.has_switched {
            check_round(at, confirmed_view(at.node), ballot.1);
            if at.truth.bounds.tokens {
                self.check_ballot(at, ballot, began);
            }
        }
    }

    /// FENCE: a view is confirmed only once each running node outside it has had time to end its instances after its
    /// last lease, even if it stalled for `pause_bound`. Leases that it got after the confirming rounds began do not
    /// count: it starts nothing on them until it confirms a later view.
    fn check_outsiders(&self, at: &CheckContext<'_>, began: u64) {
        for (holder, other) in self.nodes.iter().zip(&at.record.nodes) {
            let Some((_, ended)) = holder.leases.iter().rfind(|(got, _)| *got < began) else { continue };
            let is_other = |member| at.record.node(member).is_some_and(|node| node.id == other.id);
            // A leaver releases its lease early, once it runs nothing.
            let has_released = || at.truth.hosts[other.host].phase != Some(Phase::Ready) && runs_none(at, other.host);
            if !at.node.view.iter().any(is_other) && !has_released() {
                at.check("FENCE", *ended <= at.truth.now, || {
                    format!("it confirms a view without n{}, {} us too early", other.host + 1, ended - at.truth.now)
                });
            }
        }
    }

    /// BALLOT: while a node or disk remembers a lineage, no two views have one ballot in it, and a view's ballot
    /// exceeds that of each other view that was confirmed before its rounds began.
    fn check_ballot(&mut self, at: &CheckContext<'_>, ballot: (u32, u64), began: u64) {
        let confirmed = confirmed_view(at.node);
        let is_rival = |(other, (view, tick)): &(&(u32, u64), &(u64, u64))| {
            *view != confirmed && (**other == ballot || *tick < began)
        };
        let rival = self
            .ballots
            .range(ballot..=(ballot.0, u64::MAX))
            .find(is_rival)
            .map(|(other, _)| other);
        at.check("BALLOT", rival.is_none(), || format!("it confirms {ballot:?} after another view had {rival:?}"));
        self.ballots.entry(ballot).or_insert((confirmed, at.record.tick));
    }
}

/// The hash of the view that the present step has confirmed. A node may go on to leave in that step, and so install the
/// same members anew. A view with other members needs their answers, so no step both installs and confirms it.
fn confirmed_view(node: &Node) -> u64 {
    if node.view.len() > 1 && node.view == node.view_before() {
        node.view_hash_before
    } else {
        node.view_hash
    }
}

/// ROUND: a node confirms a view only once each member has answered from within it, in a round that began after all
/// marks and asked for a ballot above theirs, and a quorum has reported that ballot.
fn check_round(at: &CheckContext<'_>, view: u64, ballot: u64) {
    let node = at.node;
    let record = at.record;
    let others = || {
        node.view
            .iter()
            .filter_map(|member| record.node(member))
            .filter(|other| other.id != node.id)
    };

    let follows_marks = |answer: &LeaseAnswer| {
        let precedes =
            |(mark, tick): &(Mark, u64)| mark.view == view && mark.ballot < ballot && *tick < answer.round.tick;
        others().all(|other| other.marks.get(&answer.mark).is_some_and(precedes))
    };

    let is_good = |answer: &&LeaseAnswer| answer.granted && answer.round.ballot == ballot && follows_marks(answer);
    let good: Vec<&LeaseAnswer> = node.answers.iter().filter(is_good).collect();
    let all: BTreeSet<_> = good.iter().map(|answer| &answer.from).collect();
    let votes: BTreeSet<_> = good
        .iter()
        .filter(|it| it.is_vote() && it.quorum_state.ballot >= ballot)
        .map(|it| &it.from)
        .collect();
    at.check("ROUND", all.len() == others().count() && votes.len() + 1 >= node.quorum().0, || {
        format!("it confirms ballot {ballot} for {:?} with answers of {all:?} and votes of {votes:?}", node.view)
    });
}

impl LeaseHolder {
    /// RELEASE: a leaver that has released its lease asks for no other. Nor does it lock, which would fail the calls
    /// that it still passes on.
    fn check_release_is_final(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        self.has_released &= at.truth.hosts[at.node.host].phase == Some(Phase::Leaving);
        let deed = match event {
            _ if !self.has_released => return,
            Event::Sent(_, HubMessage::LeaseAsk { .. }) => "asks for a lease",
            Event::Effect(Effect::Hook { event: HookEvent::QuorumLost { .. }, .. }) => "locks",
            _ => return,
        };
        at.check("RELEASE", false, || format!("it {deed} after its release"));
    }

    /// LEASE: a lease ends at most one `lease` after the node asked for each vote of a quorum, and none of those votes
    /// is from an epoch that the node has left. Its own vote needs its disk like any other.
    fn check_lease(&mut self, at: &CheckContext<'_>, until: u64) {
        let node = at.node;
        let now = at.truth.now;
        let after_lease = node.rule().map_or(0, |rule| micros(rule.after_lease));
        self.leases.push((at.record.tick, until + after_lease));

        if until <= std::mem::replace(&mut self.lease_until, until) {
            return;
        }

        let is_in_epoch = |answer: &LeaseAnswer| answer.quorum_state.epoch >= node.quorum_state.epoch;

        // The step that switches to a shorter lease may first have got a lease of the former length.
        let former = node.rules.iter().nth_back(1).and_then(Option::as_ref);
        let before = former
            .filter(|_| node.has_switched)
            .map_or(0, |rule| node.true_duration(micros(rule.lease)));
        let asked = until.saturating_sub(node.true_lease_duration().max(before));
        let votes = node
            .answers
            .iter()
            .filter(|it| it.round.began_at >= asked && it.is_vote() && is_in_epoch(it));
        let voters: BTreeSet<_> = votes.map(|answer| &answer.from.node).collect();
        let is_me = |member| at.record.node(member).is_some_and(|it| it.id == node.id);
        let is_saved = self
            .promises_on_disk
            .as_ref()
            .is_some_and(|(_, grantees)| grantees.iter().any(is_me));
        let own = is_saved || !(at.truth.saves_states && node.is_guarded()) || node.has_switched;

        // A node that served without a lease takes its first one unasked.
        let needed = if node.has_switched && !former.is_some_and(LeaseRule::is_guarded) {
            1
        } else {
            node.quorum().0
        };
        at.check("LEASE", asked <= now && voters.len() + usize::from(own) >= needed, || {
            format!("its lease lasts until {until} on the votes of {voters:?} (its own: {own}), and needs {needed}")
        });
    }

    /// GRANT: a node that grants a request of its own epoch has adopted the asker's size, if that is larger.
    fn check_size(&self, at: &CheckContext<'_>, to: &Member, round: u64, known: Known) {
        let Some((from, asked, theirs)) = &self.current_request else { return };
        if (from, *asked, theirs.epoch) == (to, round, known.epoch) && !at.node.has_switched {
            at.check("GRANT", known.size >= theirs.size, || {
                format!("it grants a lease with size {} to {to}, which has size {}", known.size, theirs.size)
            });
        }
    }

    /// GRANT: a node grants a lease only within its view, and to a node that has had its rule. VOTE: with a disk, it
    /// votes only if the disk names the asker and the epoch, and reports no ballot that the disk lacks.
    fn check_lease_grant(&self, at: &CheckContext<'_>, to: &Member, standing: Standing, known: Known) {
        let node = at.node;
        let is_member = node.view.contains(to) || node.view_before().contains(to);
        at.check("GRANT", is_member, || format!("it grants a lease to {to}, which is not in its view"));
        if node.has_switched {
            return;
        }

        let has_rule = at
            .record
            .node(to)
            .is_some_and(|asker| asker.rules.iter().any(|it| it.as_ref() == node.rule()));
        at.check("GRANT", has_rule, || format!("it grants a lease to {to}, which has another rule"));

        if standing != Standing::Waited && at.truth.saves_states && node.is_guarded() {
            let holds = |(saved, grantees): &(Known, Vec<Member>)| {
                saved.epoch == known.epoch && saved.ballot >= known.ballot && grantees.contains(to)
            };
            at.check("VOTE", self.promises_on_disk.as_ref().is_some_and(holds), || {
                format!("it votes for {to} with {known:?}, and its disk has {:?}", self.promises_on_disk)
            });
        }
    }
}
