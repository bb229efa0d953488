//! A model node: its state and its step, which handles an event, applies the rules and sends the changes.

use crate::declared::Starts;
use crate::handover::Partner;
use crate::homes::Pending;
use crate::hub::Hub;
use crate::leases::Lease;
use crate::targets::Wanted;
use crate::truth::State;
use crate::words::{Body, Boot, CHILDREN, Claim, Grant, Message, NODES, Nodes, Phase, Report, Steer, View};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) at: usize,
    /// The current incarnation, or 0 if the node is down.
    pub(crate) boot: Boot,
    /// The node has not yet received the declared set (the known starts of all children), and takes no part in
    /// placement until it has.
    pub(crate) joining: bool,
    /// The incarnation of each node that this node considers up, including itself.
    pub(crate) peers: [Boot; NODES],
    /// The peers to which this node has begun a stream: a full listing of its state, followed by each change.
    pub(crate) streams: Nodes,
    /// The installed view.
    pub(crate) view: View,
    pub(crate) complete: bool,
    pub(crate) declared: [Starts; CHILDREN],
    /// The latest report from each node. The entry at `at` is this node's own state.
    pub(crate) reports: [Report; NODES],
    pub(crate) lease: Lease,
    /// The members that this node has sent a grant to, or accepted one from, in this view.
    pub(crate) grant_peers: Nodes,
    /// For each child, whether a copy might be running although no member has reported it to this node. Cleared once
    /// all members have confirmed the view.
    pub(crate) unseen: [bool; CHILDREN],
    /// The highest token that this node has seen or issued.
    pub(crate) token: u8,

    // State for the role of a member, which carries out grants:
    /// The accepted grant for each child, until it is carried out or dropped.
    pub(crate) received: [Option<Grant>; CHILDREN],
    /// The sequence number of this node's last instance of each child.
    pub(crate) sequences: [u8; CHILDREN],
    pub(crate) instances: [Instance; CHILDREN],

    // State for the role of a home, which decides where a child runs and issues grants:
    pub(crate) pending: Vec<Pending>,
    /// The sequence number of the last withdrawal of a grant that this node has sent in this view.
    pub(crate) withdrawals: u8,
    /// For each child, whether this node has been its home ever since the last view that all members confirmed. If so,
    /// no other node can have started the child.
    pub(crate) continuity: [bool; CHILDREN],
}

/// The state of an instance that is private to its node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Instance {
    /// While the instance is ending, its claim from before, which peers still see. Peers learn of the `Ending` phase
    /// only when this node acknowledges a withdrawal or sends a full listing.
    pub(crate) published: Option<Claim>,
    /// The standby to which this instance has committed a handover.
    pub(crate) heir: Option<Partner>,
    /// The instance whose state this standby has taken.
    pub(crate) source: Option<Partner>,
    /// The instance that has committed a handover to this one, and the fencing token that this instance had as a
    /// standby.
    pub(crate) predecessor: Option<(Partner, u8)>,
    /// The epoch in which this instance became a standby. To serve in a later epoch it needs a new token.
    pub(crate) standby_epoch: Option<u8>,
    /// While the instance's `begin_serving` runs, the nodes that were absent when that callback began.
    pub(crate) begins_without: Option<Nodes>,
    /// Whether the state outlives the instance, which is ending.
    pub(crate) keeps_state: bool,
    /// Whether the state was kept through a lock, and may no longer be the newest.
    pub(crate) is_unproven: bool,
    /// The truth about the instance's state. No rule reads it.
    pub(crate) state: State,
}

/// An input of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    Message {
        from: usize,
        message: Message,
    },
    /// A peer is considered down. **V4**: a peer that does not announce in time that it has installed the view is also
    /// considered down, until its next hello.
    MemberDown {
        node: usize,
    },
    /// Messages of the stream to a peer were lost.
    Gap {
        to: usize,
    },
    /// A joining node finds no member from which it could fetch the declared children.
    Alone,
    /// An instance has failed.
    Failed {
        child: usize,
    },
    Restarted {
        child: usize,
    },
    /// An instance has ended for good.
    Ended {
        child: usize,
    },
    /// The node carries out its pending grant.
    Obey {
        child: usize,
    },
    /// A standby is offered a state.
    Offered {
        child: usize,
        heir: Partner,
        source: Partner,
        state: State,
    },
    /// A source rejects a standby, and shows its own token.
    Aborted {
        child: usize,
        heir: Partner,
        token: u8,
    },
    /// A standby receives the commit of its source.
    Committed {
        child: usize,
    },
    /// An instance's `begin_serving` returns.
    Begun {
        child: usize,
        has_succeeded: bool,
    },
    /// The node lets a child try again whose successor has failed here.
    Retry,
    /// A node with an unproven state asks whether this node's instance has served.
    NotNeeded {
        child: usize,
    },
    /// The members have answered that question.
    Proven {
        child: usize,
        is_newest: bool,
    },
    /// Anti-entropy brings the declared set of another node.
    Compared([Starts; CHILDREN]),
    Start {
        child: usize,
        start: u8,
    },
    Stop {
        child: usize,
    },
    Move {
        child: usize,
        to: usize,
    },
    Steer(Steer),
    /// Time has passed.
    Tick,
    /// Another node has granted this one its lease.
    Lease {
        by: usize,
        in_my_view: bool,
    },
}

/// An output of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Effect {
    Send {
        to: usize,
        body: Body,
    },
    /// This node's instance of a child begins to serve.
    Serves {
        child: usize,
    },
    /// The instance serves after a failure, or after its `begin_serving`.
    ServesAgain {
        child: usize,
    },
    /// An instance is about to serve in the absence of these nodes.
    Overtakes {
        absent: Nodes,
    },
    Aborts {
        child: usize,
        heir: Partner,
    },
    HandsOver {
        child: usize,
        heir: Partner,
    },
    Promoted {
        child: usize,
    },
}

impl Node {
    /// A node that has just started, with no state.
    pub(crate) fn starting(at: usize, boot: Boot) -> Self {
        let mut peers = [0; NODES];
        peers[at] = boot;
        Self { at, boot, peers, joining: true, ..Self::default() }
    }

    pub(crate) fn down(at: usize) -> Self {
        Self { at, ..Self::default() }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.boot != 0
    }

    /// This node's own report.
    pub(crate) fn own(&self) -> &Report {
        &self.reports[self.at]
    }

    pub(crate) fn own_mut(&mut self) -> &mut Report {
        &mut self.reports[self.at]
    }

    /// Each member's claim for a child, as far as this node has received the reports.
    pub(crate) fn claims(&self, child: usize) -> impl Iterator<Item = (usize, Claim)> {
        (0..NODES).filter_map(move |node| Some((node, self.reports[node].claims[child]?)))
    }

    pub(crate) fn claim_of(&self, child: usize, node: usize, sequence: u8) -> Option<Claim> {
        self.reports[node].claims[child].filter(|claim| claim.sequence == sequence)
    }

    pub(crate) fn wanted(&self, hub: &Hub, child: usize) -> Option<Wanted> {
        Wanted::new(hub, child, &self.declared[child], self.view)
    }

    /// Whether this node's instance may handle messages.
    pub(crate) fn may_serve(&self, child: usize) -> bool {
        let phase = self.own().claims[child].map(|claim| claim.phase);
        let is_frozen = self.instances[child].heir.is_some() || self.is_beginning(child);
        matches!(phase, Some(Phase::Serving | Phase::Ending { serves: true })) && !is_frozen
    }

    pub(crate) fn step(&mut self, hub: &Hub, now: u8, event: Event) -> Vec<Effect> {
        let before = self.published();
        let mut effects = Vec::new();
        let begins = self.handle(hub, now, event, &mut effects);
        if !self.joining {
            self.install(hub);
            self.begin_streams(hub, begins);
            self.mark(hub, now);
            self.complete_view(hub);

            for child in 0..hub.children {
                self.reconcile(hub, child, &mut effects);
            }
        }

        self.send_changes(begins, &before, &mut effects);
        effects
    }

    /// Applies the rules to a child until this node's instance no longer changes: first the rules of the child's home,
    /// which decides, and then those of a member.
    fn reconcile(&mut self, hub: &Hub, child: usize, effects: &mut Vec<Effect>) {
        loop {
            let before = (self.own().claims[child], self.instances[child]);
            self.act_as_home(hub, child, effects);
            self.supervise(hub, child);
            if before == (self.own().claims[child], self.instances[child]) {
                return;
            }
        }
    }

    /// Changes the declared set, and broadcasts the change.
    pub(crate) fn write(&mut self, hub: &Hub, child: usize, change: Starts, effects: &mut Vec<Effect>) {
        self.declared[child].merge(hub, &change);
        let listeners = (0..NODES).filter(|to| self.streams.has(*to));
        effects.extend(listeners.map(|to| Effect::Send { to, body: Body::Declare { child, change } }));
    }

    /// Handles an event. Returns the peers to which a new stream begins.
    fn handle(&mut self, hub: &Hub, now: u8, event: Event, effects: &mut Vec<Effect>) -> Nodes {
        match event {
            Event::Message { from, message } => return self.receive(hub, from, message, effects),
            Event::Gap { to } => return [to].into_iter().collect(),
            Event::MemberDown { node } => self.lose(hub, node),
            Event::Alone => self.joining = false,
            Event::Failed { child } => self.fail(hub, child),
            Event::Restarted { child } => self.restart(child, effects),
            Event::Ended { child } if self.instances[child].keeps_state => self.keep_state(child),
            Event::Ended { child } => self.unclaim(child),
            Event::Steer(steer) => self.own_mut().steer(steer),
            Event::Obey { child } => {
                if let Some(grant) = self.due(hub, child) {
                    self.carry_out(hub, &grant, effects);
                }
            }
            Event::Offered { child, heir, source, state } => self.take_state(hub, child, heir, source, state),
            Event::Aborted { child, heir, token } => self.abort_standby(hub, child, heir, token),
            Event::Committed { child } => self.committed(hub, child),
            Event::Begun { child, has_succeeded: true } => self.has_begun(hub, child, effects),
            Event::Begun { child, has_succeeded: false } => self.cannot_begin(hub, child),
            Event::Retry => self.own_mut().refuses = false,
            Event::NotNeeded { child } => self.end(hub, child),
            Event::Proven { child, is_newest: true } => {
                self.instances[child].is_unproven = false;
                self.instances[child].heir = None;
            }
            Event::Proven { child, is_newest: false } => self.unclaim(child),
            Event::Compared(declared) => self.merge(hub, &declared),
            Event::Start { child, start } => self.write(hub, child, Starts::start(start), effects),
            Event::Stop { child } => self.write(hub, child, self.declared[child].stop(), effects),
            Event::Move { child, to } => {
                if let Some(wanted) = self.wanted(hub, child) {
                    let change = self.declared[child].repin(wanted.start, self.at, &wanted.moved_to(to));
                    self.write(hub, child, change, effects);
                }
            }
            Event::Tick => self.expire(hub, now),
            Event::Lease { by, in_my_view } => self.leased(now, by, in_my_view),
        }

        Nodes::default()
    }

    fn receive(&mut self, hub: &Hub, from: usize, message: Message, effects: &mut Vec<Effect>) -> Nodes {
        let mut begins = Nodes::default();
        let known = self.peers[from] == message.boot;
        let in_stream = known && self.reports[from].mark.epoch != 0;
        match message.body {
            Body::Hello { .. } if self.joining => {}
            // A joining node first gets the declared children. It sends another hello once it has them.
            Body::Hello { joining: true, .. } => {
                effects.push(Effect::Send { to: from, body: Body::Listing(self.published(), self.declared) })
            }
            Body::Hello { acted, .. } => {
                let has_dropped_me = known && self.streams.has(from);
                if has_dropped_me || !known && acted {
                    // The peer has acted without this node or had dropped it, so its last mark no longer counts.
                    self.reports[from].mark.members = [0; NODES];
                    self.lose_continuity(hub);
                }

                if !known {
                    self.reports[from] = Report::default();
                }
                self.peers[from] = message.boot;
                begins.add(from);
            }
            Body::Listing(report, declared) => {
                // A second listing means that the sender has restarted its stream, so it may have dropped this node
                // meanwhile.
                if in_stream || !known && report.acted && !self.joining {
                    self.lose_continuity(hub);
                }
                self.joining = false;
                self.peers[from] = message.boot;

                if !self.streams.has(from) {
                    begins.add(from);
                }
                self.merge(hub, &declared);
                self.learn(from, report);
            }
            _ if !in_stream => {}
            Body::Update(report) => self.learn(from, report),
            Body::Declare { child, change } => self.declared[child].merge(hub, &change),
            Body::Grant { view, grant, token } => {
                self.token = self.token.max(token);
                self.accept(hub, from, &view, grant);
            }
            Body::Withdraw { view, child, number } => effects.push(self.withdraw(hub, from, view, child, number)),
            Body::Withdrawn { view, number } if view == self.view => self.acknowledged(hub, from, number),
            Body::Withdrawn { .. } => {}
        }

        begins
    }

    fn learn(&mut self, from: usize, report: Report) {
        self.reports[from] = report;
        self.token = report
            .claims
            .iter()
            .flatten()
            .map(|claim| claim.token)
            .fold(self.token, u8::max);
        self.own_mut().pauses = self.own().pauses.max(report.pauses);
        self.drop_outdated_grants(from);
    }

    fn merge(&mut self, hub: &Hub, declared: &[Starts; CHILDREN]) {
        for (mine, theirs) in self.declared.iter_mut().zip(declared) {
            mine.merge(hub, theirs);
        }
    }

    fn lose(&mut self, hub: &Hub, node: usize) {
        self.flag_unseen_claims(hub, node);
        self.peers[node] = 0;
        self.streams.remove(node);
        self.reports[node] = Report::default();
    }

    /// This node's report as other members see it.
    fn published(&self) -> Report {
        let claims = std::array::from_fn(|child| self.instances[child].published.or(self.own().claims[child]));
        Report { claims, ..*self.own() }
    }

    /// Adds the messages that report this step's changes, and sorts all messages of the step. The order is: a listing,
    /// changes of the declared set, this node's updated report, then grants and acknowledgements.
    fn send_changes(&mut self, begins: Nodes, before: &Report, effects: &mut Vec<Effect>) {
        if begins.len() > 0 {
            for instance in self.instances.iter_mut() {
                instance.published = None;
            }
        }

        let report = self.published();
        for to in 0..NODES {
            if begins.has(to) {
                self.streams.add(to);
                effects.push(Effect::Send { to, body: Body::Listing(report, self.declared) });
            } else if self.streams.has(to) && report != *before {
                effects.push(Effect::Send { to, body: Body::Update(report) });
            }
        }

        effects.sort_by_key(|effect| match effect {
            Effect::Send { body: Body::Listing(..), .. } => 0,
            Effect::Send { body: Body::Declare { .. }, .. } => 1,
            Effect::Send { body: Body::Update(_), .. } => 2,
            _ => 3,
        });
    }
}
