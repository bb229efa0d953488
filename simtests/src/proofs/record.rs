//! The facts that several checks need: each process's settings, views and marks, and the answers to its lease rounds.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use process_hub_core::config::{HubConfig, Partition};
use process_hub_core::id::Member;
use process_hub_core::internals::{Batch, HubMessage, Known, Mark, Standing};

use super::Event;
use crate::base::{HostId, micros};
use crate::oracles::seen::Seen;
use crate::oracles::truth::Truth;

/// Numbers the processes of a run. A process that raises its boot keeps its number.
pub(super) type Process = usize;

/// A partition strategy with leases, and its times.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct LeaseRule {
    pub(super) partition: Partition,
    pub(super) lease: Duration,
    /// How long instances may outlast their node's lease.
    pub(super) after_lease: Duration,
    drift: u32,
}

/// An answer to a round of lease requests.
#[derive(Debug)]
pub(super) struct LeaseAnswer {
    pub(super) from: Member,
    pub(super) round: LeaseRound,
    pub(super) granted: bool,
    pub(super) mark: u64,
    pub(super) standing: Standing,
    pub(super) quorum_state: Known,
}

impl LeaseAnswer {
    pub(super) fn is_vote(&self) -> bool {
        self.granted && self.standing != Standing::Waited
    }
}

/// A round of lease requests, with the time and the tick of its first message.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaseRound {
    pub(super) number: u64,
    pub(super) ballot: u64,
    pub(super) began_at: u64,
    pub(super) tick: u64,
}

/// One process. A step may act before or after it changes the view or the size, so both values are kept until it ends.
#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) id: Process,
    pub(super) host: HostId,
    pub(super) booted_at: u64,
    ppm: i64,
    pub(super) config: Option<HubConfig>,
    /// Whether this step has changed the shared settings.
    pub(super) has_switched: bool,
    /// Whether this step has changed the partition strategy.
    pub(super) has_switched_strategy: bool,
    /// The rules so far, the present one last. `None` stands for a strategy without leases.
    pub(super) rules: Vec<Option<LeaseRule>>,
    pub(super) view: Vec<Member>,
    pub(super) view_hash: u64,
    pub(super) view_hash_before: u64,
    /// The members of each view by its hash, and the tick at which the node first had that view.
    pub(super) views: BTreeMap<u64, (Vec<Member>, u64)>,
    pub(super) size: u32,
    pub(super) size_before: u32,
    min_size: u32,
    /// The marks that the node has sent, by epoch, each with the tick at which it was first sent.
    pub(super) marks: BTreeMap<u64, (Mark, u64)>,
    /// The last quorum state that the node has sent before this step.
    pub(super) quorum_state: Known,
    sending: Known,
    /// The rounds of the last two leases, and their answers.
    pub(super) rounds: VecDeque<LeaseRound>,
    pub(super) answers: Vec<LeaseAnswer>,
}

impl Node {
    pub(super) fn rule(&self) -> Option<&LeaseRule> {
        self.rules.last()?.as_ref()
    }

    /// Whether the rule demands a lease from the start, and a wait after a restart.
    pub(super) fn is_guarded(&self) -> bool {
        self.rule().is_some_and(LeaseRule::is_guarded)
    }

    pub(super) fn grows(&self) -> bool {
        self.rule()
            .is_some_and(|rule| matches!(rule.partition, Partition::MajorityQuorum { track_max_size: true, .. }))
    }

    /// The smallest quorum during this step, and the most names that such quorums allow; zeros without leases.
    pub(super) fn quorum(&self) -> (usize, usize) {
        match self.rule().map(|rule| &rule.partition) {
            Some(Partition::StaticQuorum { quorum_size, .. }) => (*quorum_size as usize, 2 * *quorum_size as usize - 1),
            Some(_) => (self.min_size as usize / 2 + 1, self.min_size as usize),
            None => (0, 0),
        }
    }

    /// The true time, in microseconds, in which the node's clock advances by this many.
    pub(super) fn true_duration(&self, span: u64) -> u64 {
        span * 1_000_000 / 1_000_000_u64.saturating_add_signed(self.ppm)
    }

    /// How long a lease really lasts on this node's clock, rounded up.
    pub(super) fn true_lease_duration(&self) -> u64 {
        self.rule().map_or(0, |rule| self.true_duration(micros(rule.lease)) + 3)
    }

    /// How long F really lasts on this node's clock, rounded down.
    pub(super) fn true_fence_duration(&self) -> u64 {
        let Some(LeaseRule { lease, after_lease, drift, .. }) = self.rule() else { return 0 };
        let drift = u64::from(*drift);
        self.true_duration(micros(*lease + *after_lease) * (1_000_000 + drift) / (1_000_000 - drift))
            .saturating_sub(3)
    }

    pub(super) fn view_before(&self) -> &[Member] {
        self.views.get(&self.view_hash_before).map_or(&[], |(members, _)| members)
    }

    /// The other members that were in the view both before and after this step.
    pub(super) fn stable_peers<'a>(&'a self, record: &'a Record) -> impl Iterator<Item = (&'a Member, &'a Node)> {
        let stayed = self.view.iter().filter(|member| self.view_before().contains(member));
        stayed
            .filter_map(|member| Some((member, record.node(member)?)))
            .filter(|(_, node)| node.id != self.id)
    }

    /// The tick at which the node first sent this mark of a view.
    pub(super) fn marked_at(&self, hash: u64, epoch: u64) -> Option<u64> {
        self.marks
            .get(&epoch)
            .filter(|(mark, _)| mark.view == hash)
            .map(|(_, tick)| *tick)
    }

    /// The tick at which the node first marked a view, under any epoch.
    pub(super) fn first_marked_at(&self, hash: u64) -> Option<u64> {
        self.marks
            .values()
            .filter(|(mark, _)| mark.view == hash)
            .map(|(_, tick)| *tick)
            .min()
    }

    pub(super) fn end_step(&mut self) {
        self.view_hash_before = self.view_hash;
        self.size_before = self.size;
        self.min_size = self.size;
        self.quorum_state = self.sending;
        self.has_switched = false;
        self.has_switched_strategy = false;
    }

    fn configure(&mut self, config: &HubConfig) {
        self.has_switched = self
            .config
            .as_ref()
            .is_some_and(|last| last.shared_fields() != config.shared_fields());
        self.has_switched_strategy = self.config.as_ref().is_some_and(|last| last.partition != config.partition);

        let rule = config.partition.is_leased().then(|| LeaseRule {
            partition: config.partition.clone(),
            lease: config.lease,
            after_lease: config.stop_timeout + config.pause_bound,
            drift: config.clock_drift_ppm,
        });

        self.rules.push(rule);
        self.config = Some(config.clone());
    }

    fn sent(&mut self, body: &HubMessage, now: u64, tick: u64) {
        if let Some(known) = quorum_state_of(body) {
            self.sending = known;
            self.min_size = self.min_size.min(known.size);
        }

        if let HubMessage::LeaseAsk { round: number, ballot, .. } = *body
            && self.rounds.back().is_none_or(|last| last.number < number)
        {
            let oldest = now.saturating_sub(2 * self.true_lease_duration());
            self.rounds.retain(|round| round.began_at >= oldest);
            self.answers.retain(|answer| answer.round.began_at >= oldest);
            self.rounds.push_back(LeaseRound { number, ballot, began_at: now, tick });
        }
    }
}

impl LeaseRule {
    pub(super) fn is_guarded(&self) -> bool {
        !matches!(self.partition, Partition::StaticQuorum { startup_confirm: false, .. })
    }
}

/// The sender's quorum state in a message.
pub(super) fn quorum_state_of(body: &HubMessage) -> Option<Known> {
    match body {
        HubMessage::LeaseAsk { known, .. } | HubMessage::LeaseGrant { known, .. } => Some(*known),
        HubMessage::Memory(memory) | HubMessage::Reset(memory) => Some(memory.known),
        HubMessage::Hello(hello) => Some(hello.memory.known),
        _ => None,
    }
}

/// The batch in a message, with its author if the message is a rumor.
pub(super) fn batch_of(body: &HubMessage) -> Option<(&Batch, Option<&Member>)> {
    match body {
        HubMessage::Batch { batch, .. } => Some((batch, None)),
        HubMessage::Rumor { origin, batch, .. } => Some((batch, Some(origin))),
        _ => None,
    }
}

/// All processes of a run.
#[derive(Debug, Default)]
pub(super) struct Record {
    pub(super) nodes: Vec<Node>,
    running: BTreeMap<HostId, Process>,
    members: BTreeMap<Member, Process>,
    /// Counts the events, and so orders those of one instant.
    pub(super) tick: u64,
    /// Whether some clock drifts by more than the settings assume.
    pub(super) has_excess_drift: bool,
}

impl Record {
    pub(super) fn node(&self, member: &Member) -> Option<&Node> {
        self.members.get(member).map(|id| &self.nodes[*id])
    }

    /// The batch that `node` sends in this message, unless it only forwards the batch.
    pub(super) fn own_batch<'a>(&self, node: Process, body: &'a HubMessage) -> Option<&'a Batch> {
        let (batch, origin) = batch_of(body)?;
        origin
            .is_none_or(|origin| self.members.get(origin) == Some(&node))
            .then_some(batch)
    }

    /// Records an event, and returns the process at which it happens.
    pub(super) fn see(&mut self, host: HostId, event: Event<'_>, truth: &Truth) -> Option<Process> {
        self.tick += 1;
        if let Event::Other(Seen::Booted { .. }) = event {
            self.running.insert(host, self.nodes.len());
            self.nodes
                .push(Node { id: self.nodes.len(), host, booted_at: truth.now, ..Node::default() });
        }

        let id = *self.running.get(&host)?;
        let tick = self.tick;
        match event {
            Event::Sent(_, body) => {
                if let Some(mark) = self.own_batch(id, body).and_then(|batch| batch.installed) {
                    self.nodes[id].marks.entry(mark.number).or_insert((mark, tick));
                }
                self.nodes[id].sent(body, truth.now, tick);
            }
            Event::Received(from, &HubMessage::LeaseGrant { round, granted, mark, standing, known }) => {
                let Node { rounds, answers, .. } = &mut self.nodes[id];
                let round = rounds.iter().rfind(|asked| asked.number == round).copied();
                answers.extend(round.map(|round| LeaseAnswer {
                    from: from.clone(),
                    round,
                    granted,
                    mark,
                    standing,
                    quorum_state: known,
                }));
            }
            Event::Other(&Seen::Booted { member, .. }) => drop(self.members.insert(member.clone(), id)),
            Event::Other(&Seen::View { member, view, hash, .. }) => {
                self.members.insert(member.clone(), id);
                let node = &mut self.nodes[id];
                node.view = view.to_vec();
                node.view_hash = hash;
                node.views.entry(hash).or_insert_with(|| (view.to_vec(), tick));
            }
            Event::Other(&Seen::Size { size, .. }) => {
                let node = &mut self.nodes[id];
                node.size = size;
                node.min_size = node.min_size.min(size);
            }
            Event::Other(&Seen::Configured { config, ppm, .. }) => {
                self.has_excess_drift |= ppm.unsigned_abs() > config.clock_drift_ppm.into();
                let node = &mut self.nodes[id];
                node.ppm = ppm;

                if node.config.as_ref() != Some(config) {
                    node.configure(config);
                }
            }
            _ => {}
        }

        Some(id)
    }
}
